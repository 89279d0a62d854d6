//! Records which metrics and labels the queries of this node read. The text form is in `docs/format/reads.md`.
//!
//! Invariant: the record may claim that a metric was read when it was not, but never the reverse.

use super::selector;
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use std::collections::{BTreeMap, BTreeSet};

/// Time without a read after which a metric counts as unread.
pub(crate) const UNREAD_MS: i64 = 30 * 86_400_000;
/// Maximum number of keys per namespace, and of selectors among them. A report looks up each selector.
const KEYS_MAX: usize = 20_000;
const SELECTORS_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 1024;
/// Memory of an entry apart from its text.
const ENTRY_BYTES: usize = 96;
/// The selector that stands for the metrics and selectors that there is no room for.
const EVERYTHING: &str = "{}";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadKey {
    /// A label by which a query selects, groups or joins.
    Label(String),
    Metric(String),
    /// A selector that does not name one metric.
    Selector(String),
}

impl ReadKey {
    pub fn of(selector: &[Matcher]) -> impl Iterator<Item = ReadKey> {
        let names = || selector.iter().filter(|one| one.name == METRIC_NAME);
        let metrics = match names().find(|one| one.op == MatchOp::Equal) {
            Some(name) => ReadKey::Metric(name.value.clone()),
            // The other matchers often differ between runs, as with the variables of a dashboard.
            None if names()
                .any(|one| one.op == MatchOp::Matches && !one.matches_missing() && one.value != ".+") =>
            {
                ReadKey::Selector(selector::print(&names().cloned().collect::<Vec<_>>()))
            }
            None => ReadKey::Selector(selector::print(selector)),
        };
        let labels = selector.iter().filter(|one| one.name != METRIC_NAME);
        labels.map(|one| ReadKey::Label(one.name.clone())).chain([metrics])
    }

    pub(crate) fn parts(&self) -> (&'static str, &str) {
        match self {
            ReadKey::Label(text) => ("label", text),
            ReadKey::Metric(text) => ("metric", text),
            ReadKey::Selector(text) => ("selector", text),
        }
    }

    pub(crate) fn from_parts(kind: &str, text: &str) -> Option<ReadKey> {
        let keys = [ReadKey::Label, ReadKey::Metric, ReadKey::Selector].map(|key| key(text.to_owned()));
        keys.into_iter().find(|key| key.parts().0 == kind)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Read {
    pub last_ms: i64,
    /// Query time since the node started.
    pub seconds: f64,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Reads {
    /// The time at which recording began.
    pub(crate) since_ms: i64,
    pub(crate) namespaces: BTreeMap<String, BTreeMap<ReadKey, Read>>,
    /// Memory of the entries.
    pub(crate) bytes: usize,
    bytes_max: usize,
}

impl Reads {
    /// Continues the record in `saved`, or begins one at `now_ms`.
    pub fn new(saved: Option<&str>, now_ms: i64, bytes_max: usize) -> Reads {
        let empty = |since_ms| Reads { since_ms, namespaces: BTreeMap::new(), bytes: 0, bytes_max };
        let parse = |text: &str| {
            let mut lines = text.lines();
            let mut reads = empty(lines.next()?.strip_prefix("since = ")?.parse().ok()?);
            for line in lines.filter_map(|line| line.strip_prefix("read = ")) {
                let (last_ms, namespace, kind, text): (i64, String, String, String) =
                    serde_json::from_str(line).ok()?;
                reads.add(&namespace, ReadKey::from_parts(&kind, &text)?, Read { last_ms, seconds: 0.0 });
            }
            Some(reads)
        };
        saved.and_then(parse).unwrap_or_else(|| empty(now_ms))
    }

    pub(crate) fn render(&self) -> String {
        let mut text = format!("since = {}\n", self.since_ms);
        for (namespace, reads) in &self.namespaces {
            for (key, read) in reads {
                let (kind, name) = key.parts();
                text.push_str(&format!(
                    "read = {}\n",
                    serde_json::json!([read.last_ms, namespace, kind, name])
                ));
            }
        }
        text
    }

    /// Records a query. Its time is divided among its metrics, and counts in full for each label.
    pub(crate) fn record(&mut self, namespace: &str, keys: BTreeSet<ReadKey>, now_ms: i64, seconds: f64) {
        let is_label = |key: &ReadKey| matches!(key, ReadKey::Label(_));
        let each = seconds / keys.iter().filter(|key| !is_label(key)).count().max(1) as f64;
        for key in keys {
            let seconds = if is_label(&key) { seconds } else { each };
            self.add(namespace, key, Read { last_ms: now_ms, seconds });
        }
    }

    fn add(&mut self, namespace: &str, mut key: ReadKey, read: Read) {
        if !self.namespaces.contains_key(namespace) {
            self.namespaces.insert(namespace.to_owned(), BTreeMap::new());
        }
        let Some(reads) = self.namespaces.get_mut(namespace) else { return };
        if !reads.contains_key(&key) {
            let selectors = || reads.range(ReadKey::Selector(String::new())..).count();
            let own = || reads.keys().map(|key| (ENTRY_BYTES + key.parts().1.len()) as u64).sum();
            let is_full = !resources::fair::admits(self.bytes as u64, self.bytes_max as u64, own)
                || reads.len() >= KEYS_MAX
                || key.parts().1.len() > TEXT_BYTES_MAX;
            match key {
                ReadKey::Label(_) if is_full => return,
                ReadKey::Selector(_) if selectors() >= SELECTORS_MAX => {
                    key = ReadKey::Selector(EVERYTHING.to_owned())
                }
                _ if is_full => key = ReadKey::Selector(EVERYTHING.to_owned()),
                _ => {}
            }
        }
        let bytes = ENTRY_BYTES + key.parts().1.len();
        let known = reads.entry(key).or_insert_with(|| {
            self.bytes += bytes;
            Read { seconds: 0.0, ..read }
        });
        *known = Read { last_ms: known.last_ms.max(read.last_ms), seconds: known.seconds + read.seconds };
    }

    /// Forgets old reads, and those of the namespaces that no longer exist.
    pub(crate) fn prune(&mut self, now_ms: i64, exists: impl Fn(&str) -> bool) {
        self.namespaces.retain(|namespace, reads| {
            reads.retain(|_, read| read.last_ms >= now_ms.saturating_sub(UNREAD_MS));
            !reads.is_empty() && exists(namespace)
        });
        let keys = self.namespaces.values().flat_map(BTreeMap::keys);
        self.bytes = keys.map(|key| ENTRY_BYTES + key.parts().1.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(reads: &mut Reads, now_ms: i64, selectors: &[&str]) {
        let selectors: Vec<_> = selectors.iter().map(|text| selector::parse(text).unwrap()).collect();
        reads.record("a", selectors.iter().flat_map(|one| ReadKey::of(one)).collect(), now_ms, 6.0);
    }

    #[test]
    fn the_saved_text_stays_readable() {
        const SAVED: &str = r#"since = 5
read = [9,"a","label","job"]
read = [7,"a","metric","up"]
read = [7,"a","selector","{__name__=~\"node_.*\"}"]
read = [9,"a","selector","{job=\"x\"}"]
"#;
        let mut reads = Reads::new(None, 5, usize::MAX);
        record(&mut reads, 7, &["up{job='x'}", "{__name__=~'node_.*',job='y'}"]);
        record(&mut reads, 9, &["{job='x'}"]);
        assert_eq!(
            reads.namespaces["a"].values().map(|read| read.seconds).collect::<Vec<_>>(),
            [12.0, 3.0, 3.0, 6.0]
        );
        assert_eq!(reads.render(), SAVED);
        assert_eq!(Reads::new(Some(SAVED), 100, usize::MAX).render(), SAVED);
        assert_eq!(Reads::new(Some("since = 5\nread = ?\n"), 100, usize::MAX).render(), "since = 100\n");
        reads.prune(UNREAD_MS + 8, |_| true);
        assert_eq!(reads.namespaces["a"].len(), 2);
    }

    #[test]
    fn a_full_record_counts_everything_as_read() {
        let mut reads = Reads::new(None, 0, 1000);
        (0..100).for_each(|n| record(&mut reads, n, &[&format!("m{n}{{l{n}='x'}}")]));
        assert!(reads.bytes < 1300, "{}", reads.bytes);
        assert_eq!(reads.namespaces["a"][&ReadKey::Selector(EVERYTHING.into())].last_ms, 99);
    }

    #[test]
    fn one_namespace_leaves_room_for_the_reads_of_another() {
        let mut reads = Reads::new(None, 0, 100_000);
        let key = |number: u32| ReadKey::Metric(number.to_string());
        reads.record("noisy", (0..2_000).map(key).collect(), 1, 0.0);
        reads.record("quiet", [key(0)].into(), 1, 0.0);
        assert!(reads.namespaces["noisy"].len() < 1_000 && reads.namespaces["quiet"].contains_key(&key(0)));
    }
}
