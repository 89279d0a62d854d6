//! Reads M3's Graphite series, which have no metric name. The labels `__g0__`, `__g1__` and so on are the nodes of a path.

use super::prompb::{Label, Matcher};
use super::server::Failure;
use super::source::{Consumer, History};
use std::ops::Range;

/// Returns the matcher for all Graphite series.
pub fn any() -> Matcher {
    Matcher::new("__g0__", "!=", "")
}

/// Returns the position of the node that a label has.
fn position(label: &[u8]) -> Option<usize> {
    str::from_utf8(label).ok()?.strip_prefix("__g")?.strip_suffix("__")?.parse().ok()
}

/// Returns a selector for at least the series of `selector`, once their nodes are joined.
pub fn joined_selector(mut selector: Vec<Matcher>) -> Vec<Matcher> {
    selector.retain(|matcher| position(matcher.name.as_bytes()).is_none());
    selector.push(Matcher::new("__name__", "!=", ""));
    selector
}

/// Replaces the nodes with a metric name, unless there is one.
fn join(labels: &mut Vec<Label>) {
    if labels.iter().any(|label| label.name == "__name__") {
        return;
    }

    let mut nodes = Vec::from_iter(labels.extract_if(.., |label| position(&label.name).is_some()));
    nodes.sort_by_key(|node| position(&node.name));
    let path = Vec::from_iter(nodes.iter().map(|node| &node.value[..])).join(&b'.');
    labels.push(Label { name: "__name__".into(), value: path.into() });
    labels.sort_by(|a, b| a.name.cmp(&b.name));
}

/// The series of a history, with their paths as metric names.
pub struct Paths<'a>(pub &'a dyn History);

impl History for Paths<'_> {
    fn read(&self, matchers: &[Matcher], range: Range<i64>, consume: &mut Consumer) -> Result<(), Failure> {
        self.0.read(matchers, range, &mut |mut series| {
            join(&mut series.labels);
            consume(series)
        })
    }

    /// The server cannot select by path, so a read is divided only by time.
    fn metric_names(&self, _: &[Matcher], _: Range<i64>) -> Option<Vec<String>> {
        None
    }
}
