//! Builds a batch from formats in which one label set is shared by several series, such as the fields of an Influx line.
//!
//! The labels are sorted and encoded once. Each series then costs a copy and a hash, and no allocation. As for remote
//! write, labels are validated only if the sink does not know the series.

use crate::limits::Budget;
use crate::{Limits, Refusal};
use model::batch::HistogramRow;
use model::labels::{self, METRIC_NAME};
use model::{Batch, BatchSeries, SeriesKey};
use std::ops::Range;

/// The precedence of a label among those with the same name. The lowest rank wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank<'a> {
    Override,
    /// Repeating the name makes the series invalid.
    Unique,
    /// The values are joined with `;`, in the order of these keys.
    Joined(&'a [u8]),
    Fallback,
}

/// The position of one encoded label in [`LabelSet::added`].
struct Entry<'a> {
    start: usize,
    /// The [`prefix`] of the name, which decides most comparisons.
    prefix: u64,
    name: Range<usize>,
    value: Range<usize>,
    rank: Rank<'a>,
}

/// Returns the first eight bytes of a name as a number that sorts like them.
#[inline]
fn prefix(name: &[u8]) -> u64 {
    match name.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => (0..).zip(name).fold(0, |prefix, (at, byte)| prefix | u64::from(*byte) << (56 - 8 * at)),
    }
}

/// The labels of a group of series, without the metric name.
#[derive(Default)]
pub(crate) struct LabelSet<'a> {
    added: Vec<u8>,
    entries: Vec<Entry<'a>>,
    /// The sorted labels, after [`LabelSet::finish`].
    encoded: Vec<u8>,
    /// Offset in `encoded` at which the metric name belongs.
    name_at: usize,
    /// The name of a label that differs between the series, and the bytes of `encoded` that it replaces.
    varying: (&'static str, Range<usize>),
}

impl<'a> LabelSet<'a> {
    pub fn clear(&mut self) {
        self.added.clear();
        self.entries.clear();
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| self.added[entry.name.clone()] == *name.as_bytes())
    }

    /// Adds a label, unless its value is empty or it is the metric name.
    #[inline]
    pub fn push(&mut self, name: &[u8], value: &[u8], rank: Rank<'a>) {
        if value.is_empty() || name == METRIC_NAME.as_bytes() {
            return;
        }
        let start = self.added.len();
        labels::push(&mut self.added, name, value);
        let value = self.added.len() - value.len()..self.added.len();
        // A tag and a varint lie between the name and the value.
        let name_end = value.start - 2 - value.len().ilog2() as usize / 7;
        let (prefix, name) = (prefix(name), name_end - name.len()..name_end);
        self.entries.push(Entry { start, prefix, name, value, rank });
    }

    /// Sorts the labels and resolves equal names. `varying` is empty, or a name that sorts after the metric name.
    pub fn finish(&mut self, varying: &'static str) {
        let LabelSet { added, entries, encoded, .. } = self;
        let name = |entry: &Entry| &added[entry.name.clone()];
        entries.sort_unstable_by(|a, b| {
            let in_full = || (name(a), a.rank, a.start).cmp(&(name(b), b.rank, b.start));
            a.prefix.cmp(&b.prefix).then_with(in_full)
        });
        encoded.clear();
        let (mut name_at, mut replaced) = (0, 0..0);
        for group in entries.chunk_by(|a, b| a.prefix == b.prefix && name(a) == name(b)) {
            let (first, start) = (&group[0], encoded.len());
            match first.rank {
                Rank::Joined(_) if group.len() > 1 => {
                    let joined = group.iter().filter(|entry| matches!(entry.rank, Rank::Joined(_)));
                    let values: Vec<_> = joined.map(|entry| &added[entry.value.clone()]).collect();
                    labels::push(encoded, name(first), &values.join(&b';'));
                }
                Rank::Unique => {
                    for entry in group.iter().filter(|entry| entry.rank == Rank::Unique) {
                        encoded.extend_from_slice(&added[entry.start..entry.value.end]);
                    }
                }
                _ => encoded.extend_from_slice(&added[first.start..first.value.end]),
            }
            // The metric name has eight bytes, so its prefix is all of it.
            if first.prefix < prefix(METRIC_NAME.as_bytes()) {
                name_at = encoded.len();
            }
            if !varying.is_empty() && name(first) <= varying.as_bytes() {
                replaced =
                    if name(first) == varying.as_bytes() { start } else { encoded.len() }..encoded.len();
            }
        }
        (self.name_at, self.varying) = (name_at, (varying, replaced));
    }
}

/// Appends series to a batch, within the limits of a request.
pub(crate) struct Builder<'a> {
    pub batch: &'a mut Batch,
    pub budget: Budget,
    key: SeriesKey,
}

impl<'a> Builder<'a> {
    /// Clears `batch`.
    pub fn new(batch: &'a mut Batch, key: SeriesKey, limits: &Limits) -> Builder<'a> {
        batch.clear();
        Builder { batch, budget: limits.budget(), key }
    }

    /// Begins a series. `varying` is the value of the label that was named in [`LabelSet::finish`].
    #[inline]
    pub fn series(&mut self, name: &[u8], set: &LabelSet, varying: Option<&str>) -> Result<(), Refusal> {
        /// Upper bound of the encoded size of the two added labels, without their values.
        const OVERHEAD: usize = 48;
        self.budget.take(set.encoded.len() + name.len() + varying.map_or(0, str::len) + OVERHEAD)?;
        let bytes = &mut self.batch.bytes;
        let (start, mut rest) = (bytes.len(), set.name_at);
        bytes.extend_from_slice(&set.encoded[..rest]);
        labels::push(bytes, METRIC_NAME.as_bytes(), name);
        if let Some(value) = varying {
            let (name, replaced) = &set.varying;
            bytes.extend_from_slice(&set.encoded[rest..replaced.start]);
            labels::push(bytes, name.as_bytes(), value.as_bytes());
            rest = replaced.end;
        }
        bytes.extend_from_slice(&set.encoded[rest..]);
        self.begin(start)
    }

    /// Begins a series with encoded labels.
    pub fn encoded_series(&mut self, labels: &[u8]) -> Result<(), Refusal> {
        self.budget.take(labels.len())?;
        self.batch.bytes.extend_from_slice(labels);
        self.begin(self.batch.bytes.len() - labels.len())
    }

    #[inline]
    fn begin(&mut self, labels_at: usize) -> Result<(), Refusal> {
        self.budget.take(size_of::<BatchSeries>())?;
        let labels = &self.batch.bytes[labels_at..];
        self.batch.series.push(BatchSeries {
            id: self.key.hash(labels),
            checked: false,
            labels_at: labels_at as u32,
            labels_len: labels.len() as u32,
            floats_at: self.batch.timestamps.len() as u32,
            floats_len: 0,
            histograms_at: self.batch.histograms.len() as u32,
            histograms_len: 0,
        });
        Ok(())
    }

    /// Adds a sample to the current series. `start` is 0 if unknown.
    #[inline]
    pub fn float(&mut self, timestamp: i64, start: i64, value: f64) -> Result<(), Refusal> {
        self.budget.take(24)?;
        let Batch { timestamps, values, starts, .. } = &mut *self.batch;
        if start != 0 || !starts.is_empty() {
            starts.resize(timestamps.len(), 0);
            starts.push(start);
        }
        timestamps.push(timestamp);
        values.push(value.to_bits());
        self.current().floats_len += 1;
        Ok(())
    }

    /// Adds a valid histogram to the current series.
    pub fn histogram(&mut self, row: HistogramRow) -> Result<(), Refusal> {
        self.budget.take(row.histogram.memory())?;
        self.batch.histograms.push(row);
        self.current().histograms_len += 1;
        Ok(())
    }

    #[inline]
    fn current(&mut self) -> &mut BatchSeries {
        self.batch.series.last_mut().expect("BUG: a sample without a series")
    }
}
