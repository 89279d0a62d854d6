//! Samples from files, which are copied and compared together.

use super::prompb::{Histogram, Matcher, Sample, TimeSeries};
use super::server::Failure;
use super::source::{Consumer, History};
use prost::Message;
use regex_syntax::escape;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Memory of the samples, and number of parts of series, from which a batch is full.
const BYTES_MAX: usize = 16 << 20;
const SERIES_MAX: usize = 2000;
/// Maximum total length of the patterns in a selector, and their maximum number.
const SELECTOR_BYTES_MAX: usize = 64 << 10;
const PATTERNS_MAX: usize = 8;

#[derive(Default)]
pub struct Batch {
    series: Vec<TimeSeries>,
    bytes: usize,
    /// The time that the samples span, if there are any.
    pub range: Option<Range<i64>>,
}

impl Batch {
    pub fn push(&mut self, mut series: TimeSeries) {
        let Some(own) = series.range() else { return };
        series.forget_resets();
        widen(&mut self.range, own);
        // An encoded bucket takes at least one byte.
        let histograms = series.histograms.iter().map(|one| size_of::<Histogram>() + 8 * one.encoded_len());
        self.bytes += series.samples.len() * size_of::<Sample>() + histograms.sum::<usize>();
        self.series.push(series);
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX || self.series.len() >= SERIES_MAX
    }

    /// Returns a selector for the series. It matches few others, because the series of a batch are neighbours.
    pub fn selector(&self) -> Vec<Matcher> {
        let mut values = BTreeMap::<_, Vec<_>>::new();
        for label in self.series.iter().flat_map(|series| &series.labels) {
            if let (Ok(name), Ok(value)) = (str::from_utf8(&label.name), str::from_utf8(&label.value)) {
                values.entry(name).or_default().push(value);
            }
        }

        let mut matchers = Vec::new();
        let mut patterns = 0;
        let mut room = SELECTOR_BYTES_MAX;
        for (name, values) in values.into_iter().filter(|(_, values)| values.len() == self.series.len()) {
            if values.iter().all(|value| *value == values[0]) {
                matchers.push(Matcher::new(name, "=", values[0]));
                continue;
            }

            let pattern = Vec::from_iter(BTreeSet::from_iter(values).into_iter().map(escape)).join("|");
            if pattern.len() <= room && patterns < PATTERNS_MAX {
                patterns += 1;
                room -= pattern.len();
                matchers.push(Matcher::new(name, "=~", &pattern));
            }
        }
        if matchers.iter().all(|matcher| matcher.name != "__name__") {
            matchers.push(Matcher::new("__name__", "!=", ""));
        }
        matchers
    }
}

/// Extends `span` so that it covers `range`.
pub fn widen(span: &mut Option<Range<i64>>, range: Range<i64>) {
    let span = span.get_or_insert(range.clone());
    *span = span.start.min(range.start)..span.end.max(range.end);
}

impl History for Batch {
    /// Ignores the matchers, which select all series of the batch.
    fn read(&self, _: &[Matcher], range: Range<i64>, consume: &mut Consumer) -> Result<(), Failure> {
        for mut series in self.series.iter().cloned() {
            series.retain(|time| range.contains(&time));
            if series.count() > 0 {
                consume(series)?;
            }
        }
        Ok(())
    }

    fn metric_names(&self, _: &[Matcher], _: Range<i64>) -> Option<Vec<String>> {
        None
    }
}
