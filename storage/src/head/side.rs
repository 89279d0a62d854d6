//! What does not fit the straight path of a series: late samples, histograms, samples with a start timestamp.
//!
//! Rows are kept as they come and put in order when there are enough of them, or when they are read. Nothing here is decided by the order of arrival:
//! the conflict rule settles it.

use super::run::Run;
use crate::merge;
use model::{Histogram, Samples, TimeRange};
use std::sync::Arc;

/// Floats that are gathered before they are packed; also what a reader copies at most.
const FLOATS_MAX: usize = 128;
/// The same for histograms, each of which takes a hundred times the memory until it is packed.
const HISTOGRAMS_MAX: usize = 32;

/// A float with its start timestamp.
type FloatRow = (i64, i64, f64);
/// A histogram with its start timestamp.
type HistogramRow = (i64, i64, Arc<Histogram>);

/// The side buffer of one series.
#[derive(Default)]
pub struct Side {
    floats: Vec<FloatRow>,
    histograms: Vec<HistogramRow>,
    /// They may overlap.
    runs: Vec<Arc<Run>>,
}

/// Puts rows in order and lets the conflict rule settle what shares a timestamp.
fn order(floats: Vec<FloatRow>, histograms: Vec<HistogramRow>) -> Samples {
    let mut samples = Samples { histograms, ..Samples::default() };
    for (t, start, v) in floats {
        merge::push_float(&mut samples, t, v, start);
    }
    merge::normalize(&mut samples);
    samples
}

impl Side {
    /// Takes a float; `bytes` is the head's account of memory.
    pub fn push_float(&mut self, t: i64, start: i64, v: f64, bytes: &mut usize) {
        self.floats.push((t, start, v));
        *bytes += size_of::<FloatRow>();
        self.pack_if_long(bytes);
    }

    /// Takes a histogram.
    pub fn push_histogram(&mut self, t: i64, start: i64, h: Arc<Histogram>, bytes: &mut usize) {
        *bytes += h.memory();
        self.histograms.push((t, start, h));
        self.pack_if_long(bytes);
    }

    fn pack_if_long(&mut self, bytes: &mut usize) {
        if self.floats.len() < FLOATS_MAX && self.histograms.len() < HISTOGRAMS_MAX {
            return;
        }
        *bytes = bytes.saturating_sub(self.loose_bytes());
        let samples = order(std::mem::take(&mut self.floats), std::mem::take(&mut self.histograms));
        if let Some(run) = Run::pack(&samples) {
            *bytes += run.memory();
            self.runs.push(Arc::new(run));
        }
    }

    /// The packed runs that may touch the range, and the samples in it that are in none.
    pub fn snapshot(&self, range: TimeRange) -> (Vec<Arc<Run>>, Samples) {
        let runs = self.runs.iter().filter(|run| run.overlaps(range)).cloned().collect();
        let floats = self.floats.iter().filter(|f| range.contains(f.0)).copied().collect();
        let histograms = self.histograms.iter().filter(|h| range.contains(h.0)).cloned().collect();
        (runs, order(floats, histograms))
    }

    /// Takes out everything before `before` as packed runs, and keeps the rest.
    ///
    /// The runs stay readable as the first runs here until [`Side::forget`] drops them; their number is returned.
    pub fn freeze(&mut self, before: i64) -> usize {
        let (mut frozen, mut rest) = (Vec::new(), Vec::new());
        let (old, new) = std::mem::take(&mut self.floats).into_iter().partition(|f| f.0 < before);
        self.floats = new;
        let (old_histograms, new) =
            std::mem::take(&mut self.histograms).into_iter().partition(|h| h.0 < before);
        self.histograms = new;
        let pack = |samples: &Samples| Run::pack(samples).map(Arc::new);
        for run in std::mem::take(&mut self.runs) {
            match run.bounds() {
                (_, last) if last < before => frozen.push(run),
                (first, _) if first >= before => rest.push(run),
                _ => {
                    let (head, tail) = split(&run.unpack(), before);
                    frozen.extend(pack(&head));
                    rest.extend(pack(&tail));
                }
            }
        }
        frozen.extend(pack(&order(old, old_histograms)));
        let count = frozen.len();
        frozen.append(&mut rest);
        self.runs = frozen;
        count
    }

    /// The first `count` packed runs.
    pub fn frozen(&self, count: usize) -> &[Arc<Run>] {
        &self.runs[..count]
    }

    /// Drops the first `count` packed runs, into `garbage` so that they are freed outside the lock.
    pub fn forget(&mut self, count: usize, garbage: &mut Vec<Arc<Run>>) {
        garbage.extend(self.runs.drain(..count));
    }

    /// Memory, roughly.
    pub fn bytes(&self) -> usize {
        self.loose_bytes() + self.runs.iter().map(|run| run.memory()).sum::<usize>()
    }

    fn loose_bytes(&self) -> usize {
        size_of_val(&self.floats[..]) + self.histograms.iter().map(|h| h.2.memory()).sum::<usize>()
    }

    /// How many rows there are.
    pub fn samples(&self) -> usize {
        let packed = self.runs.iter().map(|run| run.len()).sum::<usize>();
        self.floats.len() + self.histograms.len() + packed
    }

    /// Whether nothing is left.
    pub fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.histograms.is_empty() && self.runs.is_empty()
    }

    /// The first and last timestamp.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        let loose = self.floats.iter().map(|f| f.0).chain(self.histograms.iter().map(|h| h.0));
        loose
            .map(|t| (t, t))
            .chain(self.runs.iter().map(|run| run.bounds()))
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }
}

/// Cuts ordered samples in two: before `at`, and from `at` on.
fn split(samples: &Samples, at: i64) -> (Samples, Samples) {
    let cut = samples.timestamps.partition_point(|&t| t < at);
    let histograms_cut = samples.histograms.partition_point(|h| h.0 < at);
    let starts_cut = cut.min(samples.starts.len());
    let part =
        |floats: std::ops::Range<usize>, starts: std::ops::Range<usize>, h: std::ops::Range<usize>| Samples {
            timestamps: samples.timestamps[floats.clone()].to_vec(),
            values: samples.values[floats].to_vec(),
            starts: samples.starts[starts].to_vec(),
            histograms: samples.histograms[h].to_vec(),
        };
    (
        part(0..cut, 0..starts_cut, 0..histograms_cut),
        part(
            cut..samples.timestamps.len(),
            starts_cut..samples.starts.len(),
            histograms_cut..samples.histograms.len(),
        ),
    )
}
