//! The summary of one interval of a series.
//!
//! A sample is a summary of one, and appending summaries gives the summary of their samples. The first tier is made
//! from samples, and each other tier from the previous one.

use super::pauses::SILENCE_MS;
use super::{Pause, Pauses, Resolution};
use crate::histogram::{FloatHistogram, ResetHint};
use crate::value::{is_restart, is_stale};
use crate::{Samples, TimeRange, dedup};
use std::sync::Arc;

/// Number of low bits of a version that count corrections. The other bits count samples.
const CORRECTION_BITS: u32 = 24;

/// Returns the number of rows that a summary of this version stands for, with stale markers and duplicates.
pub fn summarized_rows(version: i64) -> u64 {
    version.max(0) as u64 >> CORRECTION_BITS
}

/// The timestamp and the start timestamp of a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub time: i64,
    /// 0 if unset.
    pub start: i64,
}

/// The parts of a summary that have the type of its samples.
#[derive(Clone, Debug, Default)]
pub struct Values<V> {
    pub first: V,
    pub last: V,
    pub sum: V,
    /// The sum of the values that precede a counter reset, for each kind in [`Summary::resets`].
    pub lost: [Option<V>; 2],
}

/// The summary of the samples in the interval `(after, end]`.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub after: i64,
    pub end: i64,
    /// Decides between two summaries of one interval. See [`Summary::supersedes`].
    pub version: i64,
    /// Number of samples, without stale markers. If it is 0, only `stale` has a meaning.
    pub count: u32,
    pub first: Stamp,
    pub last: Stamp,
    pub floats: Values<f64>,
    /// Replaces `floats`, `min` and `max` if the samples are native histograms.
    pub histograms: Option<Box<Values<Arc<FloatHistogram>>>>,
    /// NaN only if all samples are.
    pub min: f64,
    pub max: f64,
    /// Numbers of counter resets: those at which the value fell, and those that only a start timestamp shows.
    pub resets: [u32; 2],
    /// Number of floats that differ from the previous one. It is an upper bound if an earlier release made the summary.
    pub changes: u32,
    /// Number of samples before the first change.
    pub lead: u32,
    pub pauses: Pauses,
    /// Timestamp of the first stale marker after the last sample.
    pub stale: Option<i64>,
    /// Whether functions may give other results or annotations than for the samples: their type or bucket layout
    /// changed, their start timestamps overlap, or their sum overflowed. After a change of type, only the later samples
    /// are summarized.
    pub is_irregular: bool,
    /// The rounding error of the sum of floats, while samples are added.
    pub(super) sum_error: f64,
}

/// The value of a sample.
trait Level: Clone {
    fn fell_since(&self, before: &Self) -> bool;

    fn add(&mut self, other: &Self);
}

impl Level for f64 {
    #[inline]
    fn fell_since(&self, before: &f64) -> bool {
        self < before
    }

    #[inline]
    fn add(&mut self, other: &f64) {
        *self += other;
    }
}

impl Level for Arc<FloatHistogram> {
    fn fell_since(&self, before: &Self) -> bool {
        self.was_reset_since(before)
    }

    fn add(&mut self, other: &Self) {
        // Incompatible buckets make the summary irregular. The later layout is kept, like the later type.
        if Arc::make_mut(self).add(other).is_err() {
            *self = other.clone();
        }
    }
}

fn values_of<V: Level>(value: V) -> Values<V> {
    Values { first: value.clone(), last: value.clone(), sum: value, lost: [None, None] }
}

/// Appends `next` to `values`, and counts a counter reset between them in `resets`.
#[inline]
fn append_values<V: Level>(values: &mut Values<V>, next: &Values<V>, restarted: bool, resets: &mut [u32; 2]) {
    let add = |total: &mut Option<V>, more: &V| match total {
        Some(total) => total.add(more),
        None => *total = Some(more.clone()),
    };
    let fell = next.first.fell_since(&values.last);
    if fell || restarted {
        resets[usize::from(!fell)] += 1;
        add(&mut values.lost[usize::from(!fell)], &values.last);
    }
    for (total, more) in values.lost.iter_mut().zip(&next.lost) {
        more.iter().for_each(|more| add(total, more));
    }
    values.sum.add(&next.sum);
    values.last = next.last.clone();
}

impl Summary {
    pub(super) fn empty(resolution: Resolution, interval: i64) -> Summary {
        let after = interval * resolution.ms();
        Summary { after, end: after + resolution.ms(), ..Summary::default() }
    }

    #[inline]
    fn of_float(stamp: Stamp, value: f64) -> Summary {
        if is_stale(value) {
            return Summary { stale: Some(stamp.time), ..Summary::default() };
        }
        let (first, last, min, max) = (stamp, stamp, value, value);
        Summary { count: 1, lead: 1, first, last, floats: values_of(value), min, max, ..Summary::default() }
    }

    /// Returns the interval as an inclusive range.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.after + 1, self.end)
    }

    /// Returns whether some sample is known to repeat the previous value.
    pub(super) fn has_repeats(&self) -> bool {
        self.changes + 1 < self.count
    }

    /// Returns the memory in bytes.
    pub fn memory(&self) -> usize {
        size_of::<Summary>() + self.histograms.as_ref().map_or(0, |values| 4 * 16 * values.sum.size())
    }

    /// Adds the samples of `next`, which are all later.
    #[inline(always)]
    fn append(&mut self, next: &Summary) {
        self.is_irregular |= next.is_irregular;
        if next.count == 0 {
            self.stale = self.stale.or(next.stale);
            return;
        }
        if self.count == 0 || self.histograms.is_some() != next.histograms.is_some() {
            let Summary { after, end, version, stale, .. } = *self;
            let is_irregular = self.is_irregular || self.count > 0;
            *self = Summary { after, end, version, is_irregular, ..next.clone() };
            if stale.is_some() {
                self.pauses = Pauses::default();
                self.append_pauses(stale, next.first.time, next.pauses);
            }
            return;
        }
        if self.stale.is_some()
            || next.pauses.known[0].is_some()
            || next.first.time - self.last.time > SILENCE_MS
        {
            self.append_pauses(self.stale, next.first.time, next.pauses);
        }
        let [previous, value] = [self.floats.last, next.floats.first];
        let is_change =
            self.histograms.is_none() && previous != value && !(previous.is_nan() && value.is_nan());
        if self.changes == 0 && !is_change {
            self.lead += next.lead;
        }
        self.changes += u32::from(is_change) + next.changes;
        let (before, now) = (self.last, next.first);
        let restarted = is_restart(before.time, before.start, now.time, now.start);
        self.is_irregular |= now.start != 0 && now.start < before.time && now.start != before.start;
        if let (Some(values), Some(next)) = (&mut self.histograms, &next.histograms) {
            let shape =
                |h: &FloatHistogram| (h.layout.clone(), h.zero_threshold, h.reset_hint == ResetHint::Gauge);
            self.is_irregular |= shape(&values.last) != shape(&next.first) || values.last.sum.is_nan();
            append_values(values, next, restarted, &mut self.resets);
        } else {
            let (a, b) = (self.floats.sum, next.floats.sum);
            append_values(&mut self.floats, &next.floats, restarted, &mut self.resets);
            match self.floats.sum {
                sum if !sum.is_finite() => self.is_irregular |= a.is_finite() && b.is_finite(),
                sum if a.abs() >= b.abs() => self.sum_error += (a - sum) + b,
                sum => self.sum_error += (b - sum) + a,
            }
            if next.min < self.min || self.min.is_nan() {
                self.min = next.min;
            }
            if next.max > self.max || self.max.is_nan() {
                self.max = next.max;
            }
        }
        self.resets = [self.resets[0] + next.resets[0], self.resets[1] + next.resets[1]];
        (self.count, self.last, self.stale) = (self.count + next.count, next.last, next.stale);
    }

    /// Adds the pause before the sample at the time `to`, if there is one, and the `later` ones.
    #[cold]
    fn append_pauses(&mut self, marker: Option<i64>, to: i64, later: Pauses) {
        let marker = marker.or(later.opening(to));
        let pause = Pause { from: marker.unwrap_or(self.last.time), to, is_marked: marker.is_some() };
        let pause = Some(pause).filter(|pause| pause.is_marked || to - pause.from > SILENCE_MS);
        for pause in pause.into_iter().chain(later.known.into_iter().flatten().filter(|pause| pause.to != to))
        {
            self.pauses.push(pause, self.first.time);
        }
        self.pauses.other_seconds += later.other_seconds;
    }

    /// Completes a summary to which samples were added, and returns whether it must be stored in place of `stored`.
    ///
    /// The summary of more samples wins. If the numbers are equal and the summaries are not, a value was overwritten or
    /// a setting has changed. This then raises the version above the stored one, unless it has missed the overwrite.
    pub fn supersedes(&mut self, stored: Option<&Summary>) -> bool {
        let Values { sum, lost, .. } = &mut self.floats;
        if self.sum_error != 0.0 {
            *sum += std::mem::take(&mut self.sum_error);
        }
        // Processors differ in the NaNs that they generate, but replicas must not.
        lost.iter_mut().flatten().chain([sum]).filter(|sum| sum.is_nan()).for_each(|sum| *sum = f64::NAN);
        let Some(stored) = stored else { return true };
        if self.version >> CORRECTION_BITS != stored.version >> CORRECTION_BITS {
            return self.version > stored.version;
        }
        self.version = stored.version + 1;
        !self.has_same_rows(stored) && !self.has_missed_overwrite(stored)
    }

    /// Returns whether `other` summarizes the same floats with a greater sum, which an overwrite never lowers.
    fn has_missed_overwrite(&self, other: &Summary) -> bool {
        // Deduplication may pick other samples from the same rows.
        let counts_every_row =
            |one: &Summary| one.histograms.is_none() && u64::from(one.count) == summarized_rows(one.version);
        let span = |one: &Summary| (one.first.time, one.last.time);

        counts_every_row(self)
            && counts_every_row(other)
            && span(self) == span(other)
            && self.floats.sum < other.floats.sum
    }
}

/// Returns the summary of the interval that contains `t`, and inserts it if it is missing from the sorted `list`.
fn entry(list: &mut Vec<Summary>, resolution: Resolution, t: i64) -> &mut Summary {
    let is_new = list.last().is_none_or(|last| last.end < t);
    let at = if is_new { list.len() } else { list.partition_point(|summary| summary.end < t) };
    if list.get(at).is_none_or(|summary| summary.after >= t) {
        list.insert(at, Summary::empty(resolution, resolution.interval(t)));
    }
    &mut list[at]
}

/// Adds the samples in `range` to the summaries in `into`, which may only have earlier ones.
///
/// With `dedup_ms`, `samples` must cover the [widened](dedup::widen) range, and are deduplicated in place.
pub fn summarize(
    resolution: Resolution,
    samples: &mut Samples,
    range: TimeRange,
    dedup_ms: Option<i64>,
    into: &mut Vec<Summary>,
) {
    // Versions count duplicates too, so that they never fall when deduplication is turned on.
    by_interval(resolution, samples, range, into, |summary, floats, histograms| {
        summary.version += ((floats.len() + histograms.len()) as i64) << CORRECTION_BITS;
    });
    dedup_ms.into_iter().for_each(|interval_ms| dedup::thin(samples, interval_ms));
    let samples = &*samples;
    by_interval(resolution, samples, range, into, |summary, mut floats, histograms| {
        let mut add_floats = |summary: &mut Summary, before: i64| {
            while floats.start < floats.end && samples.timestamps[floats.start] < before {
                let at = floats.start;
                let stamp = Stamp {
                    time: samples.timestamps[at],
                    start: samples.starts.get(at).copied().unwrap_or(0),
                };
                summary.append(&Summary::of_float(stamp, samples.values[at]));
                floats.start += 1;
            }
        };
        for (time, start, histogram) in &samples.histograms[histograms] {
            add_floats(summary, *time);
            let mut one = Summary::of_float(Stamp { time: *time, start: *start }, dedup::level(histogram));
            if !histogram.is_stale() {
                let like = summary.histograms.as_ref().map(|values| &*values.last);
                one.histograms = Some(Box::new(values_of(Arc::new(FloatHistogram::new(histogram, like)))));
            }
            summary.append(&one);
        }
        add_floats(summary, i64::MAX);
    });
}

/// Calls `each` with the summary of every interval that has samples in `range`, and the indexes of those floats and
/// histograms.
fn by_interval(
    resolution: Resolution,
    Samples { timestamps, histograms, .. }: &Samples,
    range: TimeRange,
    into: &mut Vec<Summary>,
    mut each: impl FnMut(&mut Summary, std::ops::Range<usize>, std::ops::Range<usize>),
) {
    let until = |t: i64| (timestamps.partition_point(|&x| x <= t), histograms.partition_point(|h| h.0 <= t));
    let mut from = until(range.min.0 - 1);
    while let Some(&t) = timestamps.get(from.0).into_iter().chain(histograms.get(from.1).map(|h| &h.0)).min()
        && t <= range.max.0
    {
        let summary = entry(into, resolution, t);
        let to = until(summary.end.min(range.max.0));
        each(summary, from.0..to.0, from.1..to.1);
        from = to;
    }
}

/// Returns the summaries at `resolution` of sorted summaries whose resolution divides it.
pub fn coarsen(resolution: Resolution, finer: &[Summary]) -> Vec<Summary> {
    let mut coarse = Vec::new();
    for part in finer {
        let summary = entry(&mut coarse, resolution, part.end);
        summary.version += part.version >> CORRECTION_BITS << CORRECTION_BITS;
        summary.append(part);
    }
    coarse
}
