//! `rate`, `increase`, `delta`, `irate`, `idelta`, `changes` and `resets`.

use super::extended::ExtendedRate;
use super::level::{Level, record_outcome};
use super::range::{Prepared, Slide, Window, sliding};
use crate::annotations::{Merging, Note, Notes};
use crate::ast::Extension;
use crate::engine::Point;
use crate::eval::{Arguments, Samples, Track};
use model::value::is_restart;
use std::ops::Range;

/// Prepares `rate`, `increase` or `delta`.
pub fn rate(args: &Arguments, counter: bool, per_second: bool) -> Prepared {
    let use_starts = args.evaluator.options.start_timestamps && counter;
    match args.extension() {
        Extension::None => sliding(move || Rate::new(counter, per_second, use_starts)),
        extension => {
            let smoothed = extension == Extension::Smoothed;
            sliding(move || ExtendedRate::new(counter, per_second, smoothed))
        }
    }
}

/// Prepares `irate` or `idelta`.
pub fn instant(args: &Arguments, counter: bool) -> Prepared {
    let use_starts = args.evaluator.options.start_timestamps && counter;
    sliding(move || Instant { counter, use_starts })
}

pub fn changes(args: &Arguments) -> Prepared {
    let is_anchored = args.extension() != Extension::None;
    sliding(move || ChangeCounter {
        is_anchored,
        use_starts: false,
        floats: |before, after| before != after && !(before.is_nan() && after.is_nan()),
        histograms: |samples, i| {
            let histograms = &samples.histograms.values;
            !histograms[i - 1].is_same(&histograms[i])
        },
        counts: Vec::new(),
    })
}

pub fn resets(args: &Arguments) -> Prepared {
    let is_anchored = args.extension() != Extension::None;
    let use_starts = args.evaluator.options.start_timestamps && !is_anchored;
    sliding(move || ChangeCounter {
        is_anchored,
        use_starts,
        floats: |before, after| after < before,
        histograms: |samples, i| samples.resets[i],
        counts: Vec::new(),
    })
}

/// The counter resets of a series. They are found once per series, so a window only visits the resets inside it.
#[derive(Default)]
pub struct Resets {
    /// Indexes of the samples that follow a counter reset.
    resets: Vec<usize>,
    /// Indexes of the samples with a new start timestamp that is earlier than the previous sample.
    overlaps: Vec<usize>,
}

impl Resets {
    /// Scans `track` for resets. `fell(i)` returns whether sample `i` is lower than its predecessor.
    fn find<V>(
        &mut self,
        track: &Track<V>,
        is_counter: bool,
        use_starts: bool,
        fell: impl Fn(usize) -> bool,
    ) {
        self.resets.clear();
        self.overlaps.clear();
        let use_starts = use_starts && !track.starts.is_empty();
        if !use_starts && track.gaps.is_empty() {
            return self.resets.extend((1..track.times.len()).filter(|&i| is_counter && fell(i)));
        }
        for i in 1..track.times.len() {
            if track.events_in_gap(i).is_some() {
                self.resets.extend(track.lost_in_gap(i).filter(|_| is_counter).map(|_| i));
                continue;
            }
            if is_counter && fell(i) || use_starts && restarted(track, i) {
                self.resets.push(i);
            }
            if use_starts {
                let start = track.starts[i];
                if start != 0 && start < track.times[i - 1] && start != track.starts[i - 1] {
                    self.overlaps.push(i);
                }
            }
        }
    }

    /// Returns the resets whose sample index is in `range`.
    pub fn within(&self, range: Range<usize>) -> &[usize] {
        within(&self.resets, range)
    }
}

/// The counter resets of a series, separately for floats and histograms.
#[derive(Default)]
pub struct SeriesResets {
    pub floats: Resets,
    pub histograms: Resets,
}

impl SeriesResets {
    /// Scans all samples. A decrease counts as a reset only if `is_counter` is set.
    pub fn find(&mut self, samples: &Samples, is_counter: bool, use_starts: bool) {
        let values = &samples.floats.values;
        self.floats.find(&samples.floats, is_counter, use_starts, |i| values[i] < values[i - 1]);
        self.histograms.find(&samples.histograms, is_counter, use_starts, |i| samples.resets[i]);
    }
}

/// Returns the part of the sorted `indices` that lies in `range`.
#[inline]
fn within(indices: &[usize], range: Range<usize>) -> &[usize] {
    if indices.is_empty() {
        return indices;
    }
    let from = &indices[indices.partition_point(|i| *i < range.start)..];
    &from[..from.partition_point(|i| *i < range.end)]
}

/// Returns whether the start timestamp of sample `i` indicates a restart after sample `i - 1`.
fn restarted<V>(track: &Track<V>, i: usize) -> bool {
    is_restart(track.times[i - 1], track.starts[i - 1], track.times[i], track.starts[i])
}

/// `rate`, `increase` and `delta`: the difference between the first and last sample, extrapolated to the window edges.
///
/// With start timestamps, a start after the previous sample also counts as a reset. If the first sample's start lies
/// inside the window, the counter is taken to be zero at that time.
pub struct Rate {
    counter: bool,
    use_starts: bool,
    restarts: SeriesResets,
    extrapolation: Extrapolation,
}

impl Rate {
    pub fn new(counter: bool, per_second: bool, use_starts: bool) -> Rate {
        let extrapolation = Extrapolation { counter, per_second, last: Coverage::default() };
        Rate { counter, use_starts, restarts: SeriesResets::default(), extrapolation }
    }

    /// Computes the result for a window that contains only floats or only histograms.
    #[inline]
    fn of<L: Level>(
        &mut self,
        window: &Window,
        track: &Track<L>,
        inside: Range<usize>,
        restarts: impl Fn(&SeriesResets) -> &Resets,
        notes: &mut Notes,
    ) -> Option<Point> {
        let (first, last) = (inside.start, inside.end.checked_sub(1)?);
        let start = if self.use_starts { track.starts.get(first).copied().unwrap_or(0) } else { 0 };
        let started = (start > window.start && start < track.times[first] && start != 0).then_some(start);
        if first >= last && started.is_none() {
            return None;
        }
        let levels = &track.values;
        let restarts = restarts(&self.restarts);
        let mut resets = restarts.within(first + 1..inside.end);
        // A reset right after the first histogram makes it irrelevant. Subtracting it and adding it again would leave
        // its schema, its zero threshold or a sum of NaN in the result.
        let is_first_lost = resets.first() == Some(&(first + 1)) && track.events_in_gap(first + 1).is_none();
        let origin = if is_first_lost { levels[first + 1].empty_like() } else { None };
        if origin.is_some() {
            resets = &resets[1..];
        }
        // For incompatible buckets, `delta` emits only this warning. `idelta` also warns that the histograms are not
        // gauges.
        if !self.counter && !levels[first].is_compatible(&levels[last]) {
            notes.add(Note::MixedLayouts);
            return None;
        }
        if !L::are_comparable(&levels[inside.clone()], self.counter, origin.is_some(), notes) {
            return None;
        }
        let mut result = levels[last].clone();
        record_outcome(
            result.subtract(origin.as_ref().unwrap_or(&levels[first])),
            Merging::Subtraction,
            notes,
        )?;
        for &i in resets {
            record_outcome(result.add(track.lost_before(i)), Merging::Addition, notes)?;
        }
        if started.is_some() {
            record_outcome(result.add(&levels[first]), Merging::Addition, notes)?;
        }
        if !within(&restarts.overlaps, first + 1..inside.end).is_empty() {
            notes.add(Note::StartsOverlap);
        }
        let (count, times) = (track.count(&inside), &track.times[inside]);
        let (first, increase) = (levels[first].amount(), result.amount());
        result.scale(self.extrapolation.factor(window, count, times, started, first, increase));
        Some(result.into_point())
    }
}

/// Computes the factor that scales the difference between the first and last sample to the whole window.
struct Extrapolation {
    counter: bool,
    per_second: bool,
    /// Cached result for the previous window. Samples are usually evenly spaced, so it often applies again. Without the
    /// cache, the divisions would account for half the cost of `rate`.
    last: Coverage,
}

/// The position of the samples within a window, and the extrapolation derived from it.
#[derive(Default)]
struct Coverage {
    /// The cache key: the sample count, then the milliseconds before the first sample, from first to last, and after.
    times: (usize, i64, i64, i64),
    /// Time from the first to the last sample, in seconds.
    sampled: f64,
    /// Extrapolation before the first sample, in seconds.
    before: f64,
    /// Extrapolation after the last sample, in seconds.
    after: f64,
    /// The extrapolation factor, valid unless it would take a counter below zero.
    factor: f64,
}

impl Extrapolation {
    #[inline(always)]
    fn factor(
        &mut self,
        window: &Window,
        count: usize,
        times: &[i64],
        started: Option<i64>,
        first: f64,
        increase: f64,
    ) -> f64 {
        let (from, to) = (times[0], times[times.len() - 1]);
        let reach = (count, from.saturating_sub(window.start), to - from, window.end - to);
        if reach != self.last.times {
            self.last = self.reach(reach, window);
        }
        let Coverage { sampled, before, after, factor, .. } = self.last;
        if let Some(start) = started {
            return self.whole(seconds(to - start), 0.0, after, window);
        }
        // A counter is never extrapolated below zero. Test by multiplication to avoid a division in the common case.
        let is_near_zero = self.counter
            && increase > 0.0
            && first >= 0.0
            && first * sampled <= before * increase * (1.0 + 1e-9);
        if is_near_zero {
            return self.whole(sampled, before.min(sampled * (first / increase)), after, window);
        }
        factor
    }

    fn reach(&self, times: (usize, i64, i64, i64), window: &Window) -> Coverage {
        let (count, before, sampled, after) = times;
        let sampled = seconds(sampled);
        let interval = if count > 1 { sampled / (count - 1) as f64 } else { 0.0 };
        // Extrapolate to the window edge if it is close, otherwise by half the average sample interval.
        let limit = interval * 1.1;
        let extend = |distance: f64| if distance >= limit { interval / 2.0 } else { distance };
        let (before, after) = (extend(seconds(before)), extend(seconds(after)));
        Coverage { times, sampled, before, after, factor: self.whole(sampled, before, after, window) }
    }

    #[inline]
    fn whole(&self, sampled: f64, before: f64, after: f64, window: &Window) -> f64 {
        let factor = (sampled + before + after) / sampled;
        if self.per_second { factor / window.seconds() } else { factor }
    }
}

#[inline]
fn seconds(millis: i64) -> f64 {
    millis as f64 / 1000.0
}

impl Slide for Rate {
    fn begin(&mut self, samples: &Samples) {
        self.restarts.find(samples, self.counter, self.use_starts);
    }

    #[inline]
    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        if window.is_mixed(notes) {
            return None;
        }
        let samples = window.samples;
        if window.histograms.is_empty() {
            self.of(window, &samples.floats, window.floats.clone(), |all| &all.floats, notes)
        } else {
            self.of(window, &samples.histograms, window.histograms.clone(), |all| &all.histograms, notes)
        }
    }
}

/// `irate` and `idelta`, computed from the last two samples.
struct Instant {
    /// True for `irate`, which handles resets and divides by the time between the samples.
    counter: bool,
    /// Whether start timestamps are used to detect resets.
    use_starts: bool,
}

impl Instant {
    /// Computes the result from the samples `last - 1` and `last` of `track`.
    fn of<L: Level>(
        &self,
        track: &Track<L>,
        last: usize,
        fell: impl Fn(usize) -> bool,
        notes: &mut Notes,
    ) -> Option<Point> {
        let levels = &track.values[last - 1..=last];
        let was_reset = fell(last) || self.use_starts && !track.starts.is_empty() && restarted(track, last);
        let is_lost = self.counter && was_reset && track.events_in_gap(last).is_none();
        if !L::are_comparable(levels, self.counter, is_lost, notes) {
            return None;
        }
        let mut result = levels[1].clone();
        if !is_lost {
            record_outcome(result.subtract(&levels[0]), Merging::Subtraction, notes)?;
        }
        if self.counter {
            if let Some(lost) = track.lost_in_gap(last) {
                record_outcome(result.add(lost), Merging::Addition, notes)?;
            }
            let seconds = (track.times[last] - track.times[last - 1]) as f64 / 1000.0;
            result.divide(seconds);
        }
        Some(result.into_point())
    }
}

impl Slide for Instant {
    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        let samples = window.samples;
        let (floats, histograms) = (&window.floats, &window.histograms);
        // Only the types of the last two samples matter. Earlier samples may be of either type.
        let time = |track: &[i64], range: &Range<usize>, back: usize| {
            range.len().checked_sub(back).map(|at| track[range.start + at])
        };
        let float = |back| time(&samples.floats.times, floats, back);
        let histogram = |back| time(&samples.histograms.times, histograms, back);
        let values = &samples.floats.values;
        if float(2) > histogram(1) {
            return self.of(&samples.floats, floats.end - 1, |i| values[i] < values[i - 1], notes);
        }
        if histogram(2) > float(1) {
            return self.of(&samples.histograms, histograms.end - 1, |i| samples.resets[i], notes);
        }
        if !floats.is_empty() && !histograms.is_empty() {
            notes.add(Note::Mixed);
        }
        None
    }
}

/// `changes` and `resets`: counts adjacent samples that differ. Prefix sums per series make each window O(1).
struct ChangeCounter {
    /// Whether the last sample before the window is treated as the window's first sample.
    is_anchored: bool,
    /// Whether a restart indicated by start timestamps also counts.
    use_starts: bool,
    /// Returns whether two adjacent floats count as a change or reset.
    floats: fn(f64, f64) -> bool,
    /// Returns whether the histogram at an index counts as a change or reset from its predecessor.
    histograms: fn(&Samples, usize) -> bool,
    /// Cumulative count at each sample, with floats and histograms merged in time order.
    counts: Vec<u32>,
}

impl ChangeCounter {
    fn restarted<V>(&self, track: &Track<V>, i: usize) -> bool {
        self.use_starts && !track.starts.is_empty() && restarted(track, i)
    }
}

impl Slide for ChangeCounter {
    fn begin(&mut self, samples: &Samples) {
        self.counts.clear();
        let (floats, histograms) = (&samples.floats, &samples.histograms);
        let (mut float, mut histogram, mut count) = (0, 0, 0);
        let mut was_float = true;
        while float < floats.times.len() || histogram < histograms.times.len() {
            let is_float = match (floats.times.get(float), histograms.times.get(histogram)) {
                (Some(a), Some(b)) => a < b,
                (a, _) => a.is_some(),
            };
            let differs = || match is_float {
                // A switch between float and histogram always counts.
                _ if is_float != was_float => true,
                true => {
                    (self.floats)(floats.values[float - 1], floats.values[float])
                        || self.restarted(floats, float)
                }
                false => (self.histograms)(samples, histogram) || self.restarted(histograms, histogram),
            };
            let known =
                if is_float { floats.events_in_gap(float) } else { histograms.events_in_gap(histogram) };
            count += known.unwrap_or_else(|| u32::from(!self.counts.is_empty() && differs()));
            self.counts.push(count);
            was_float = is_float;
            if is_float { float += 1 } else { histogram += 1 }
        }
    }

    fn at(&mut self, window: &Window, _notes: &mut Notes) -> Option<Point> {
        let start = window.floats.start + window.histograms.start;
        let end = window.floats.end + window.histograms.end;
        if start == end {
            return None;
        }
        let first = if self.is_anchored && window.has_anchor() { start - 1 } else { start };
        Some(Point::Float(f64::from(self.counts[end - 1] - self.counts[first])))
    }
}
