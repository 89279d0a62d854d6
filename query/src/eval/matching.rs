//! Label selection for vector matching and aggregation grouping.

use super::column::is_metadata;
use crate::ast::Matching;
use model::Labels;
use model::labels::{METRIC_NAME, Pairs, push};

/// The labels selected by `by`, `without`, `on` or `ignoring`. A series' key is their canonical encoding.
pub struct LabelChoice<'a> {
    /// The listed label names, sorted by length and then by bytes. Lengths are cheaper to compare.
    names: Vec<&'a str>,
    /// True if `names` are kept (`by`, `on`). False if they and the metric name are dropped (`without`, `ignoring`).
    keep: bool,
}

impl<'a> LabelChoice<'a> {
    /// Creates a selection. Set `keep` for `by` and `on`.
    pub fn new(names: &'a [String], keep: bool) -> LabelChoice<'a> {
        let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
        names.sort_unstable_by_key(|name| (name.len(), *name));
        LabelChoice { names, keep }
    }

    /// Creates the selection for the `on` or `ignoring` clause of a binary operation.
    pub fn of(matching: &'a Matching) -> LabelChoice<'a> {
        LabelChoice::new(&matching.labels, matching.on)
    }

    /// Returns whether `by` or `on` lists `__name__`.
    pub fn keeps_name(&self) -> bool {
        self.keep && self.names.contains(&METRIC_NAME)
    }

    /// Returns whether no label is selected, so that all series form one group.
    pub fn is_empty(&self) -> bool {
        self.keep && self.names.is_empty()
    }

    /// Returns whether the label with this name is selected.
    pub fn takes(&self, name: &[u8]) -> bool {
        let listed =
            self.names.binary_search_by_key(&(name.len(), name), |it| (it.len(), it.as_bytes())).is_ok();
        if self.keep { listed } else { !listed && name != METRIC_NAME.as_bytes() }
    }

    /// Writes the key of a series to `into`, without the metadata labels if `drops_name` is set.
    pub fn key(&self, labels: &Labels, drops_name: bool, into: &mut Vec<u8>) {
        into.clear();
        if self.is_empty() {
            return;
        }
        for (name, value) in Pairs::new(labels.as_bytes()) {
            if self.takes(name) && !(drops_name && is_metadata(name)) {
                push(into, name, value);
            }
        }
    }

    /// Returns the selected labels of a series.
    pub fn labels(&self, labels: &Labels) -> Labels {
        labels.retain_names(|name| self.takes(name))
    }
}
