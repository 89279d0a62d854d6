//! The series and times that `--match`, `--start` and `--end` choose.

use crate::import::prompb::{Label, Matcher};
use go_regex::Anchored;
use prost::bytes::Bytes;
use std::ops::Range;

pub struct Selection {
    pub range: Range<i64>,
    matchers: Vec<(Matcher, Option<Anchored>)>,
}

impl Selection {
    pub fn new(matchers: Vec<Matcher>, range: Range<i64>) -> anyhow::Result<Selection> {
        let compile = |matcher: Matcher| {
            let regex =
                matcher.operator().ends_with('~').then(|| Anchored::new(&matcher.value)).transpose()?;
            Ok((matcher, regex))
        };
        Ok(Selection { range, matchers: matchers.into_iter().map(compile).collect::<anyhow::Result<_>>()? })
    }

    pub fn has_series(&self, labels: &[Label]) -> bool {
        self.matches(labels, Some(b""))
    }

    /// Returns whether a series with these `labels` and any further ones can be selected.
    pub fn may_have_series(&self, labels: &[Label]) -> bool {
        self.matches(labels, None)
    }

    /// Returns whether only series with a label of this name are selected.
    pub fn requires(&self, name: &Bytes) -> bool {
        !self.may_have_series(&[Label { name: name.clone(), value: Bytes::new() }])
    }

    /// Returns the selected part of `range`, if any.
    pub fn clip(&self, range: &Range<i64>) -> Option<Range<i64>> {
        Some(range.start.max(self.range.start)..range.end.min(self.range.end)).filter(|part| !part.is_empty())
    }

    /// `missing` is the value of the other labels, if it is known.
    fn matches(&self, labels: &[Label], missing: Option<&[u8]>) -> bool {
        self.matchers.iter().all(|(matcher, regex)| {
            let value = labels.iter().find(|label| label.name == matcher.name).map(|label| &*label.value);
            value.or(missing).map(String::from_utf8_lossy).is_none_or(|value| {
                let is_match = regex.as_ref().map_or(value == matcher.value, |regex| regex.is_match(&value));
                is_match != matcher.operator().starts_with('!')
            })
        })
    }
}
