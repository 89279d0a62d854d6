//! The test data of a run: numbered series, and values derived from seed, series, timestamp and version.
//!
//! Any value read can therefore be checked without a stored copy: it must match a version that was sent. Clients may
//! send several versions of a row, and the conflict rule decides which must be visible.

use crate::random::mix;
use model::histogram::{Counts, ResetHint, Span};
use model::value::{Value, stale};
use model::{Batch, BatchSeries, Histogram, HistogramRow, Labels, Matcher, Samples, SeriesKey, namespace};
use std::sync::Arc;

/// Maximum number of versions of a row.
pub const VERSIONS: usize = 3;

/// One version of a sample. [`Values::value`] derives its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub series: u16,
    /// Timestamp in milliseconds.
    pub t: i64,
    pub version: u8,
}

/// All series of a run.
pub struct Values {
    seed: u64,
    /// Percentage of values that are histograms.
    histograms: u64,
    namespaces: u16,
    labels: Vec<Labels>,
    /// The label sets with their series numbers, sorted for binary search.
    by_labels: Vec<(Labels, u16)>,
}

/// Number of metric names.
const METRICS: u16 = 3;
/// Number of selectors for all namespaces, and for each one.
pub const SELECTORS: u64 = METRICS as u64 + 1;
const NAMESPACES: [&str; 3] = [namespace::DEFAULT, "a", "b"];

impl Values {
    /// Creates `series` series in up to three `namespaces`, which have the same label sets. `histograms` is the
    /// percentage of values that are histograms.
    pub fn new(seed: u64, series: u16, namespaces: u16, histograms: u64) -> Values {
        let of = |series: u16| {
            let (n, prefix) =
                (series / namespaces, namespace::prefix(NAMESPACES[usize::from(series % namespaces)]));
            let (name, instance) = (format!("m{}", n % METRICS), format!("i{n}"));
            let labels =
                Labels::from_pairs([("__name__", name.as_str()), ("instance", &instance), ("job", "sim")]);
            Labels::from_canonical(
                &[&prefix, labels.expect("BUG: labels of the simulation are not valid").as_bytes()].concat(),
            )
        };
        let labels: Vec<Labels> = (0..series).map(of).collect();
        let mut by_labels: Vec<(Labels, u16)> = labels.iter().cloned().zip(0..).collect();
        by_labels.sort();
        Values { seed, histograms, namespaces, labels, by_labels }
    }

    /// Returns the number of the series with the given labels.
    pub fn number_of(&self, labels: &Labels) -> Option<u16> {
        let at = self.by_labels.binary_search_by(|(known, _)| known.cmp(labels)).ok()?;
        Some(self.by_labels[at].1)
    }

    pub fn len(&self) -> u16 {
        self.labels.len() as u16
    }

    pub fn is_empty(&self) -> bool {
        self.labels.is_empty()
    }

    pub fn labels(&self, series: u16) -> &Labels {
        &self.labels[usize::from(series)]
    }

    pub fn value(&self, row: Row) -> Value {
        let bits =
            mix(self.seed ^ mix(u64::from(row.series) << 48 ^ row.t as u64 ^ u64::from(row.version) << 62));
        if mix(bits) % 100 < self.histograms {
            return Value::Histogram(Arc::new(histogram(bits)));
        }
        Value::Float(match bits % 16 {
            0 => stale(),
            1 => f64::from_bits(bits),
            2..=5 => (bits >> 40) as f64,
            _ => (bits >> 34) as f64 / 1000.0 - 500_000.0,
        })
    }

    /// Returns the winning value among the given versions of a row.
    pub fn winner(&self, series: u16, t: i64, versions: impl Iterator<Item = u8>) -> Option<Value> {
        versions.map(|version| self.value(Row { series, t, version })).max_by(Value::cmp_conflict)
    }

    /// Builds a write batch from rows that are sorted by series.
    pub fn batch(&self, key: SeriesKey, rows: &[Row], checked: bool) -> Batch {
        let mut batch = Batch::default();
        for group in rows.chunk_by(|a, b| a.series == b.series) {
            let labels = self.labels(group[0].series).as_bytes();
            let (floats_at, histograms_at) = (batch.timestamps.len() as u32, batch.histograms.len() as u32);
            for row in group {
                match self.value(*row) {
                    Value::Float(value) => {
                        batch.timestamps.push(row.t);
                        batch.values.push(value.to_bits());
                    }
                    Value::Histogram(histogram) => batch.histograms.push(HistogramRow {
                        timestamp: row.t,
                        start: 0,
                        histogram: Arc::unwrap_or_clone(histogram),
                    }),
                }
            }
            batch.series.push(BatchSeries {
                id: key.id(labels),
                checked,
                labels_at: batch.bytes.len() as u32,
                labels_len: labels.len() as u32,
                floats_at,
                floats_len: batch.timestamps.len() as u32 - floats_at,
                histograms_at,
                histograms_len: batch.histograms.len() as u32 - histograms_at,
            });
            batch.bytes.extend_from_slice(labels);
        }
        batch
    }

    /// Returns the matchers for selector number `which`. Of each [`SELECTORS`] numbers, the first selects all series and
    /// the others one metric. The first such group covers all namespaces, and each further one a single namespace.
    pub fn matchers(&self, which: u64) -> Vec<Matcher> {
        let matcher = match which % SELECTORS {
            0 => Matcher::equal("job", "sim"),
            n => Matcher::equal("__name__", format!("m{}", n - 1)),
        };
        match which / SELECTORS {
            0 if self.namespaces > 1 => vec![matcher, namespace::any()],
            group => namespace::confine(NAMESPACES[group.saturating_sub(1) as usize], &[matcher]),
        }
    }

    /// Returns whether the [`Values::matchers`] for `which` match only series of one namespace.
    pub fn is_in_one_namespace(&self, which: u64) -> bool {
        self.namespaces == 1 || which >= SELECTORS
    }

    /// Returns whether the [`Values::matchers`] for `which` match a series.
    pub fn matches(&self, which: u64, series: u16) -> bool {
        let (metric, namespace) = (series / self.namespaces % METRICS, series % self.namespaces);
        [0, u64::from(metric) + 1].contains(&(which % SELECTORS))
            && [0, u64::from(namespace) + 1].contains(&(which / SELECTORS))
    }
}

/// Derives a histogram from `bits`: exponential or custom buckets, integer or float counts, sometimes a stale marker.
fn histogram(bits: u64) -> Histogram {
    let (a, b) = (bits >> 8 & 0xff, bits >> 16 & 0xffff);
    let spans = vec![Span { offset: (bits >> 32) as i32 % 100, length: 1 }, Span { offset: 3, length: 1 }];
    let custom = bits.is_multiple_of(4);
    let sum = if bits >> 50 & 15 == 1 { stale() } else { b as f64 / 8.0 };
    let counts = match bits % 3 {
        0 => Counts::Integer { count: a + b, zero: 0, positive: vec![a as i64, b as i64], negative: vec![] },
        _ => Counts::Float {
            count: (a + b) as f64,
            zero: 0.0,
            positive: vec![a as f64, b as f64],
            negative: vec![],
        },
    };
    Histogram {
        reset_hint: ResetHint::default(),
        schema: if custom { model::histogram::CUSTOM_BUCKETS_SCHEMA } else { (bits >> 40 & 7) as i32 },
        zero_threshold: if custom { 0.0 } else { 1e-128 },
        sum,
        counts,
        positive_spans: if custom { vec![Span { offset: 0, length: 2 }] } else { spans },
        negative_spans: vec![],
        custom_values: if custom { vec![1.0, 2.5] } else { vec![] },
    }
}

/// Returns floats and histograms together, sorted by timestamp.
pub fn rows(samples: &Samples) -> Vec<(i64, Value)> {
    let floats = samples.timestamps.iter().zip(&samples.values).map(|(t, value)| (*t, Value::Float(*value)));
    let histograms = samples.histograms.iter().map(|(t, _, value)| (*t, Value::Histogram(value.clone())));
    let mut rows: Vec<(i64, Value)> = floats.chain(histograms).collect();
    rows.sort_by_key(|(t, _)| *t);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_such_as_a_sender_may_send_and_of_every_kind() {
        let values = Values::new(1, 3, 1, 50);
        let mut kinds = std::collections::BTreeSet::new();
        for t in 0..1_000 {
            if let Value::Histogram(histogram) = values.value(Row { series: 1, t, version: 0 }) {
                histogram.validate().unwrap();
                let integer = matches!(histogram.counts, Counts::Integer { .. });
                kinds.insert((integer, histogram.custom_values.is_empty(), histogram.is_stale()));
            }
        }
        assert_eq!(kinds.len(), 8);
    }
}
