//! The side buffer of a series: out-of-order samples, histograms, and samples with a start timestamp.
//!
//! Rows are buffered in arrival order, and sorted when the buffer is full or is read. Arrival order never affects the
//! result, because the conflict rule resolves duplicate timestamps.

use super::run::Run;
use crate::merge;
use model::{Histogram, Samples, TimeRange};
use std::sync::Arc;

/// Number of buffered floats that triggers compression. Also bounds how many a reader copies.
const FLOATS_MAX: usize = 128;
/// Number of buffered histograms that triggers compression. Uncompressed, each takes a hundred times the memory.
const HISTOGRAMS_MAX: usize = 32;

/// Timestamp, start timestamp and value.
type FloatRow = (i64, i64, f64);
/// Timestamp, start timestamp and histogram.
type HistogramRow = (i64, i64, Arc<Histogram>);

/// The side buffer of one series.
#[derive(Default)]
pub struct Side {
    floats: Vec<FloatRow>,
    histograms: Vec<HistogramRow>,
    /// Sorted runs, which may overlap each other.
    runs: Vec<Arc<Run>>,
}

/// Sorts rows and resolves duplicate timestamps by the conflict rule.
fn order(floats: Vec<FloatRow>, histograms: Vec<HistogramRow>) -> Samples {
    let mut samples = Samples { histograms, ..Samples::default() };
    for (t, start, v) in floats {
        merge::push_float(&mut samples, t, v, start);
    }
    merge::normalize(&mut samples);
    samples
}

/// Appends a row, and adds the capacity that this allocates to `bytes`.
fn push<T>(rows: &mut Vec<T>, row: T, bytes: &mut usize) {
    let before = rows.capacity();
    rows.push(row);
    *bytes += (rows.capacity() - before) * size_of::<T>();
}

impl Side {
    /// Adds a float and updates the head's memory counter `bytes`.
    pub fn push_float(&mut self, t: i64, start: i64, v: f64, bytes: &mut usize) {
        push(&mut self.floats, (t, start, v), bytes);
        self.pack_if_long(bytes);
    }

    pub fn push_histogram(&mut self, t: i64, start: i64, h: Arc<Histogram>, bytes: &mut usize) {
        *bytes += h.memory();
        push(&mut self.histograms, (t, start, h), bytes);
        self.pack_if_long(bytes);
    }

    /// Returns the uncompressed floats, the last to arrive first.
    pub fn latest_floats(&self) -> impl Iterator<Item = &FloatRow> {
        self.floats.iter().rev()
    }

    fn pack_if_long(&mut self, bytes: &mut usize) {
        if self.floats.len() < FLOATS_MAX && self.histograms.len() < HISTOGRAMS_MAX {
            return;
        }
        *bytes = bytes.saturating_sub(self.loose_bytes());
        let samples = order(std::mem::take(&mut self.floats), std::mem::take(&mut self.histograms));
        if let Some(run) = Run::pack(samples) {
            *bytes += run.memory();
            self.runs.push(Arc::new(run));
        }
    }

    /// Returns the compressed runs that overlap `range`, and the uncompressed samples in `range`.
    pub fn snapshot(&self, range: TimeRange) -> (Vec<Arc<Run>>, Samples) {
        let runs = self.runs.iter().filter(|run| run.overlaps(range)).cloned().collect();
        let floats = self.floats.iter().filter(|f| range.contains(f.0)).copied().collect();
        let histograms = self.histograms.iter().filter(|h| range.contains(h.0)).cloned().collect();
        (runs, order(floats, histograms))
    }

    /// Makes the runs with samples earlier than `before` the leading ones, and returns them. They may also have later
    /// samples, and remain readable until [`Side::forget`]. Nothing is compressed.
    pub fn freeze(&mut self, before: i64) -> &[Arc<Run>] {
        let floats = self.floats.extract_if(.., |row| row.0 < before).collect();
        let histograms = self.histograms.extract_if(.., |row| row.0 < before).collect();
        self.floats.shrink_to_fit();
        self.histograms.shrink_to_fit();
        self.runs.extend(Run::plain(order(floats, histograms)).map(Arc::new));
        self.runs.sort_by_key(|run| run.bounds().0 >= before);
        &self.runs[..self.runs.partition_point(|run| run.bounds().0 < before)]
    }

    /// Removes the samples earlier than `before` from the first `count` runs. Those runs are moved into `garbage`, to be
    /// freed outside the lock.
    pub fn forget(&mut self, count: usize, before: i64, garbage: &mut Vec<Arc<Run>>) {
        let rests: Vec<_> =
            self.runs[..count].iter().filter_map(|run| run.since(before)).map(Arc::new).collect();
        garbage.extend(self.runs.splice(..count, rests));
    }

    /// Removes the samples in `range`.
    pub fn delete(&mut self, range: TimeRange) {
        self.floats.retain(|row| !range.contains(row.0));
        self.histograms.retain(|row| !range.contains(row.0));
        let without = |run: Arc<Run>| {
            if !run.overlaps(range) {
                return Some(run);
            }
            let mut samples = run.unpack();
            samples.cut_out(0, 0, range);
            Run::pack(samples).map(Arc::new)
        };
        self.runs = std::mem::take(&mut self.runs).into_iter().filter_map(without).collect();
    }

    /// Returns the approximate memory usage in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<Side>() + self.loose_bytes() + self.runs.iter().map(|run| run.memory()).sum::<usize>()
    }

    fn loose_bytes(&self) -> usize {
        self.floats.capacity() * size_of::<FloatRow>()
            + self.histograms.capacity() * size_of::<HistogramRow>()
            + self.histograms.iter().map(|h| h.2.memory()).sum::<usize>()
    }

    /// Returns the number of rows, including duplicates.
    pub fn samples(&self) -> usize {
        let packed = self.runs.iter().map(|run| run.len()).sum::<usize>();
        self.floats.len() + self.histograms.len() + packed
    }

    pub fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.histograms.is_empty() && self.runs.is_empty()
    }

    /// Returns the first and last timestamp.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        let loose = self.floats.iter().map(|f| f.0).chain(self.histograms.iter().map(|h| h.0));
        loose
            .map(|t| (t, t))
            .chain(self.runs.iter().map(|run| run.bounds()))
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }
}
