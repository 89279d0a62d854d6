//! The samples of one series, prepared for functions: stale markers are removed and histograms are in float form.

use super::Detail;
use model::histogram::{FloatHistogram, ResetHint};
use std::ops::Range;
use std::sync::Arc;

/// Samples of one value type, in parallel columns sorted by time.
#[derive(Clone, Debug)]
pub struct Track<V> {
    /// Timestamps in milliseconds.
    pub times: Vec<i64>,
    /// Start timestamps in milliseconds, 0 for unset; empty when no sample has one.
    pub starts: Vec<i64>,
    pub values: Vec<V>,
    /// The gap before each sample, with a running total of [`Gap::samples`]. Empty if no sample is from a summary.
    pub gaps: Vec<Gap>,
    /// The amount lost to counter resets in the gap before a timestamp, if there is any.
    pub lost: Vec<(i64, V)>,
}

/// The samples that a summary leaves out before one of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gap {
    pub samples: u64,
    /// Number of counter resets since the previous sample, or of changes for `changes`, or `None` if comparing the two tells.
    pub events: Option<u32>,
}

impl<V> Track<V> {
    /// Returns the number of samples in the index range `range`, including those that summaries leave out.
    #[inline]
    pub fn count(&self, range: &Range<usize>) -> usize {
        let left_out =
            |end: usize| end.checked_sub(1).and_then(|i| self.gaps.get(i)).map_or(0, |gap| gap.samples);
        range.len() + (left_out(range.end) - left_out(range.start)) as usize
    }

    /// Returns [`Gap::events`] for sample `i`.
    #[inline]
    pub fn events_in_gap(&self, i: usize) -> Option<u32> {
        self.gaps.get(i)?.events
    }

    /// Returns the amount that was lost to counter resets in the gap before sample `i`.
    pub fn lost_in_gap(&self, i: usize) -> Option<&V> {
        let at = self.lost.binary_search_by_key(&self.times[i], |lost| lost.0).ok()?;
        Some(&self.lost[at].1)
    }

    /// Returns the amount that was lost before sample `i`, which follows a counter reset.
    pub fn lost_before(&self, i: usize) -> &V {
        self.lost_in_gap(i).unwrap_or(&self.values[i - 1])
    }

    fn clear_gaps(&mut self) {
        self.gaps.clear();
        self.lost.clear();
    }
}

impl<V> Default for Track<V> {
    fn default() -> Track<V> {
        Track {
            times: Vec::new(),
            starts: Vec::new(),
            values: Vec::new(),
            gaps: Vec::new(),
            lost: Vec::new(),
        }
    }
}

/// The samples of one series. Timestamps are unique.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    pub floats: Track<f64>,
    pub histograms: Track<Arc<FloatHistogram>>,
    /// For each histogram, whether there was a counter reset since the previous histogram.
    pub resets: Vec<bool>,
}

impl Samples {
    /// Replaces the contents with the samples in `read`, and hands the old float buffers to `read` for reuse.
    pub fn take(&mut self, read: &mut model::Samples, detail: Detail) {
        std::mem::swap(&mut self.floats.times, &mut read.timestamps);
        std::mem::swap(&mut self.floats.values, &mut read.values);
        std::mem::swap(&mut self.floats.starts, &mut read.starts);
        drop_stale(&mut self.floats);
        self.floats.clear_gaps();
        self.clear_histograms();
        let mut before: Option<Arc<FloatHistogram>> = None;
        for (time, start, sample) in read.histograms.drain(..).filter(|(_, _, sample)| !sample.is_stale()) {
            let mut histogram = FloatHistogram::new(&sample, before.as_deref());
            let was_reset = before.map(|before| histogram.was_reset_since(&before));
            histogram.reset_hint = known(histogram.reset_hint, was_reset, detail);
            let whole = Arc::new(histogram);
            let asked = if detail == Detail::Whole { whole.clone() } else { Arc::new(whole.totals()) };
            self.push_histogram(time, start, asked, was_reset == Some(true));
            before = Some(whole);
        }
    }

    /// Removes all samples but keeps the allocations.
    pub fn clear(&mut self) {
        self.floats.times.clear();
        self.floats.starts.clear();
        self.floats.values.clear();
        self.floats.clear_gaps();
        self.clear_histograms();
    }

    fn clear_histograms(&mut self) {
        self.histograms.times.clear();
        self.histograms.starts.clear();
        self.histograms.values.clear();
        self.histograms.clear_gaps();
        self.resets.clear();
    }

    /// Appends a histogram computed by a subquery. Its counter reset hint refers to a different preceding sample, so
    /// the reset is detected again.
    pub fn push_computed(&mut self, time: i64, histogram: &Arc<FloatHistogram>) {
        let before = self.histograms.values.last();
        let was_reset = before.is_some_and(|before| histogram.was_reset_since(before));
        self.push_histogram(time, 0, histogram.clone(), was_reset);
    }

    fn push_histogram(&mut self, time: i64, start: i64, histogram: Arc<FloatHistogram>, was_reset: bool) {
        self.histograms.times.push(time);
        self.histograms.starts.push(start);
        self.histograms.values.push(histogram);
        self.resets.push(was_reset);
    }

    pub fn is_empty(&self) -> bool {
        self.floats.times.is_empty() && self.histograms.times.is_empty()
    }
}

/// Converts the histogram at `index` to float form, with the given level of detail.
pub fn histogram_at(read: &model::Samples, index: usize, detail: Detail) -> FloatHistogram {
    let mut histogram = FloatHistogram::from(&*read.histograms[index].2);
    let before = index.checked_sub(1).map(|before| &read.histograms[before].2).filter(|h| !h.is_stale());
    let was_reset =
        before.map(|before| histogram.was_reset_since(&FloatHistogram::new(before, Some(&histogram))));
    histogram.reset_hint = known(histogram.reset_hint, was_reset, detail);
    if detail == Detail::Whole { histogram } else { histogram.totals() }
}

/// Returns a histogram's reset hint relative to its predecessor. `Reset` is reported only when the buckets are
/// omitted, because the reset can then no longer be detected from them.
fn known(hint: ResetHint, was_reset: Option<bool>, detail: Detail) -> ResetHint {
    match (hint, was_reset) {
        (ResetHint::Gauge, _) => ResetHint::Gauge,
        (_, Some(false)) => ResetHint::NoReset,
        (_, Some(true)) if detail == Detail::Totals => ResetHint::Reset,
        _ => ResetHint::Unknown,
    }
}

fn drop_stale(floats: &mut Track<f64>) {
    // Unlike `any`, a fold has no early exit and can be vectorized.
    if !floats.values.iter().fold(false, |found, value| found | super::is_absent(*value)) {
        return;
    }
    let mut kept = 0;
    for i in 0..floats.values.len() {
        if !super::is_absent(floats.values[i]) {
            floats.values[kept] = floats.values[i];
            floats.times[kept] = floats.times[i];
            if let Some(start) = floats.starts.get(i).copied() {
                floats.starts[kept] = start;
            }
            kept += 1;
        }
    }
    floats.values.truncate(kept);
    floats.times.truncate(kept);
    floats.starts.truncate(kept);
}
