//! Label selection for vector matching and aggregation grouping.

use crate::ast::Matching;
use model::Labels;
use model::labels::{METRIC_NAME, push};

/// The labels selected by `by`, `without`, `on` or `ignoring`. A series' key is their canonical encoding.
pub struct LabelChoice<'a> {
    /// The listed label names, sorted.
    names: Vec<&'a str>,
    /// True if `names` are kept (`by`, `on`). False if they and the metric name are dropped (`without`, `ignoring`).
    keep: bool,
}

impl<'a> LabelChoice<'a> {
    /// Creates a selection. Set `keep` for `by` and `on`.
    pub fn new(names: &'a [String], keep: bool) -> LabelChoice<'a> {
        let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
        names.sort_unstable();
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

    fn takes(&self, name: &str) -> bool {
        let listed = self.names.binary_search(&name).is_ok();
        if self.keep { listed } else { !listed && name != METRIC_NAME }
    }

    /// Writes the key of a series to `into`, omitting the labels for which `skip` returns true.
    pub fn key(&self, labels: &Labels, skip: impl Fn(&str) -> bool, into: &mut Vec<u8>) {
        into.clear();
        if self.keep && self.names.is_empty() {
            return;
        }
        for (name, value) in labels.iter() {
            if self.takes(name) && !skip(name) {
                push(into, name.as_bytes(), value.as_bytes());
            }
        }
    }

    /// Returns the selected labels of a series.
    pub fn labels(&self, labels: &Labels) -> Labels {
        labels.retain(|name, _| self.takes(name))
    }
}
