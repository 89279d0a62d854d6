//! Instant selectors, and the fetching of series.

use super::column::Filler;
use super::outline::Outline;
use super::samples::histogram_at;
use super::scan::{Collect, Collector};
use super::summaries::{Needs, Reading};
use super::{ABSENT, Column, Detail, Evaluator, Samples, Series, Steps, Track, is_absent, metric_name};
use crate::annotations::{Note, Notes};
use crate::ast::{Extension, Span, VectorSelector};
use crate::engine::{Error, Point};
use crate::functions::{Level, between};
use model::histogram::{FloatHistogram, Incompatible, ResetHint};
use model::{MatchOp, Matcher, Selection, SeriesSet, ShardSet, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// A cached selection, reused when a query repeats the same matchers and time range.
pub struct Selected {
    matchers: Vec<Matcher>,
    range: TimeRange,
    set: Arc<dyn SeriesSet>,
}

/// The field of a sample that an instant selector returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    Value,
    /// The timestamp in seconds.
    Time,
    /// The start timestamp in seconds.
    Start,
}

/// The configuration key of the series limit.
pub const SERIES_KEY: &str = "limits.query_series_max";

/// In-memory size of a float sample: a timestamp and a value.
const SAMPLE_BYTES: usize = 16;

/// Size above which the working copies of a series are counted. Smaller series avoid the shared counter.
const LARGE_SERIES_BYTES: usize = 64 << 10;

impl Evaluator<'_> {
    /// Returns the series that match `matchers` in `range`. The result is cached for the rest of the query.
    pub fn select(&self, matchers: &[Matcher], range: TimeRange) -> Result<Arc<dyn SeriesSet>, Error> {
        let piece = self.piece.lock().clone();
        piece.map_or_else(|| self.select_up_to(matchers, range, self.options.series_max), Ok)
    }

    /// Like [`Self::select`], with a lower series limit.
    pub fn select_up_to(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        series_max: usize,
    ) -> Result<Arc<dyn SeriesSet>, Error> {
        let mut selected = self.selected.lock();
        if let Some(known) = selected.iter().find(|s| s.range == range && s.matchers == matchers) {
            return within(known.set.clone(), series_max);
        }
        let set = self.fetch(matchers, range, series_max, None)?;
        selected.push(Selected { matchers: matchers.to_vec(), range, set: set.clone() });
        Ok(set)
    }

    /// Selects series without caching them.
    pub fn fetch(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        series_max: usize,
        shards: Option<ShardSet>,
    ) -> Result<Arc<dyn SeriesSet>, Error> {
        let set = self.source.select(&self.selection(matchers, range, series_max, shards))?;
        let set = within(set.into(), series_max)?;
        let mut annotations = self.annotations.lock();
        set.warnings().iter().for_each(|warning| annotations.add_source_warning(warning));
        Ok(set)
    }

    /// Builds a selection in this query's account.
    pub fn selection(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        series_max: usize,
        shards: Option<ShardSet>,
    ) -> Selection {
        Selection {
            matchers: matchers.to_vec(),
            range,
            series_max,
            shards,
            account: self.params.account.clone(),
        }
    }

    /// Reads the samples of one series into `into`, updates the statistics, and charges them to the budget.
    pub fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut model::Samples,
    ) -> Result<super::budget::Held, Error> {
        set.read(index, range, into)?;
        self.count_read(into, range)
    }

    /// Updates the statistics for samples that were read from `range`, and charges them to the budget.
    pub fn count_read(&self, read: &model::Samples, range: TimeRange) -> Result<super::budget::Held, Error> {
        let histograms: usize = read.histograms.iter().map(|(_, _, histogram)| histogram.memory()).sum();
        let bytes = read.timestamps.len() * SAMPLE_BYTES + histograms;
        self.budget.count_read(read.len(), bytes);
        if let Some(by_step) = &self.by_step {
            let histograms = read.histograms.iter().map(|(timestamp, ..)| *timestamp);
            by_step.count(read.timestamps.iter().copied().chain(histograms), range.max.0);
        }
        // The timestamps, and the copies that functions make.
        let extra = if bytes > LARGE_SERIES_BYTES { bytes + histograms } else { 0 };
        Ok(self.budget.hold_with(bytes / SAMPLE_BYTES, extra)?)
    }

    /// Evaluates an instant selector at all steps.
    pub fn instant_selector(
        &self,
        selector: &VectorSelector,
        span: Span,
        pick: Pick,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        let sinks = self.scan_instant(selector, span, pick, steps, || Collect::new(self, steps))?;
        Ok(Collect::join(sinks))
    }

    /// Returns the evaluation times of an instant selector, and the time range of its samples.
    pub fn instant_times(
        &self,
        selector: &VectorSelector,
        steps: Steps,
    ) -> Result<(Steps, TimeRange), Error> {
        let times = self.evaluation_times(selector.at, self.offset(&selector.offset)?, steps);
        let after = match selector.extension {
            Extension::None => 0,
            Extension::Smoothed => self.lookback,
            Extension::Anchored => {
                return super::fail("anchored modifier can only be used with range selectors");
            }
        };
        // The lower bound is inclusive: a sample just outside the lookback helps detect a reset in the next sample.
        Ok((
            times,
            TimeRange::new(times.start.saturating_sub(self.lookback), times.end().saturating_add(after)),
        ))
    }

    /// Streams the series of an instant selector into one collector per thread.
    pub fn scan_instant<S: Collector>(
        &self,
        selector: &VectorSelector,
        span: Span,
        pick: Pick,
        steps: Steps,
        sink: impl Fn() -> S + Sync,
    ) -> Result<Vec<S>, Error> {
        let (evaluation_times, range) = self.instant_times(selector, steps)?;
        let smoothed = selector.extension == Extension::Smoothed;
        let detail = self.totals_only.detail(span);
        let set = self.select(&selector.matchers, range)?;
        let work = set.len() as u64 * (4 + estimated_samples(range) + steps.count as u64 / 4);
        let (needs, ends) = (Needs::Ends, evaluation_times);
        let reading = Reading { needs, may_skip: !smoothed, use_starts: false, range, ends, width: 0, span };
        self.scan(
            &*set,
            (steps, work),
            pick != Pick::Value,
            Outline::default,
            sink,
            |outline, (labels, index), column| {
                let _held = self.read_outline(&*set, index, &reading, outline)?;
                let read = &mut outline.read;
                if !smoothed {
                    return Ok(latest(read, evaluation_times, self.lookback, pick, detail, column));
                }
                column.reset(steps.count);
                let mut samples = Samples::default();
                samples.take(read, detail);
                let notes =
                    smooth(&samples, evaluation_times, self.lookback, Filler::new(column, &self.budget))?;
                if !notes.is_empty() {
                    self.annotations.lock().note(span, metric_name(labels), &notes);
                }
                Ok(0)
            },
        )
    }
}

/// Fails if `set` has more than `series_max` series.
fn within(set: Arc<dyn SeriesSet>, series_max: usize) -> Result<Arc<dyn SeriesSet>, Error> {
    let (what, max, got) = ("series fetched by one selector", series_max as u64, set.len() as u64);
    if got > max {
        Err(Error::Source(model::Error::Limit { what, key: SERIES_KEY, max, got }))
    } else {
        Ok(set)
    }
}

/// Returns whether `matchers` select a single metric.
pub fn has_metric_name(matchers: &[Matcher]) -> bool {
    matchers.iter().any(|matcher| matcher.name == model::labels::METRIC_NAME && matcher.op == MatchOp::Equal)
}

/// Estimates the number of samples per series in `range`. Used only to choose the number of threads.
pub fn estimated_samples(range: TimeRange) -> u64 {
    const INTERVAL_MS: u64 = 15_000;
    let width = range.max.0.saturating_sub(range.min.0).max(0);
    (width as u64 / INTERVAL_MS).min(1 << 20)
}

/// Fills `column` with the latest sample in `(t - lookback, t]` for each evaluation time `t`. A stale marker leaves
/// the slot empty, since it has the same bits as [`ABSENT`]. Returns the step at which the column begins.
fn latest(
    samples: &model::Samples,
    evaluation_times: Steps,
    lookback: i64,
    pick: Pick,
    detail: Detail,
    column: &mut Column,
) -> usize {
    let (times, values) = (&samples.timestamps[..], &samples.values[..]);
    let mut next = 0;
    let mut histograms = Histograms { samples, detail, next: 0, known: None };
    let seen = evaluation_times.seeing(span(samples), lookback);
    column.reset(seen.len());
    for (step, t) in seen.clone().map(|step| evaluation_times.at(step)).enumerate() {
        while next < times.len() && times[next] <= t {
            next += 1;
        }
        let mut float_time = i64::MIN;
        if next > 0 && times[next - 1] > t.saturating_sub(lookback) {
            float_time = times[next - 1];
            let value = values[next - 1];
            column.floats[step] = match pick {
                _ if is_absent(value) => ABSENT,
                Pick::Value => value,
                Pick::Time => float_time as f64 / 1000.0,
                Pick::Start => samples.starts.get(next - 1).copied().unwrap_or(0) as f64 / 1000.0,
            };
        }
        if samples.histograms.is_empty() {
            continue;
        }
        let Some(index) = histograms.last_at(t) else { continue };
        let (time, start, histogram) = &samples.histograms[index];
        if *time > t.saturating_sub(lookback) && *time > float_time {
            column.floats[step] = ABSENT;
            if !histogram.is_stale() {
                column.set(
                    step,
                    match pick {
                        Pick::Value => Point::Histogram(histograms.value(index)),
                        Pick::Time => Point::Float(*time as f64 / 1000.0),
                        Pick::Start => Point::Float(*start as f64 / 1000.0),
                    },
                );
            }
        }
    }
    seen.start
}

/// Returns the time range from the first sample to the last.
fn span(samples: &model::Samples) -> Option<TimeRange> {
    let (times, histograms) = (&samples.timestamps, &samples.histograms);
    let first = times.first().into_iter().chain(histograms.first().map(|row| &row.0)).min()?;
    let last = times.last().into_iter().chain(histograms.last().map(|row| &row.0)).max()?;
    Some(TimeRange::new(*first, *last))
}

/// A cursor over the native histograms of a series that converts them to float form on demand.
struct Histograms<'a> {
    samples: &'a model::Samples,
    detail: Detail,
    next: usize,
    /// The most recently converted histogram and its index.
    known: Option<(usize, Arc<FloatHistogram>)>,
}

impl Histograms<'_> {
    /// Returns the index of the last histogram at or before `t`. `t` must not decrease between calls.
    fn last_at(&mut self, t: i64) -> Option<usize> {
        while self.samples.histograms.get(self.next).is_some_and(|(time, ..)| *time <= t) {
            self.next += 1;
        }
        self.next.checked_sub(1)
    }

    fn value(&mut self, index: usize) -> Arc<FloatHistogram> {
        match &self.known {
            Some((known, histogram)) if *known == index => histogram.clone(),
            _ => {
                let histogram = Arc::new(histogram_at(self.samples, index, self.detail));
                self.known = Some((index, histogram.clone()));
                histogram
            }
        }
    }
}

/// Fills `column` by interpolating between the samples around each evaluation time, or with the previous value if no
/// sample follows. Skips a step if the nearby samples mix floats and histograms, or incompatible histograms.
fn smooth(
    samples: &Samples,
    evaluation_times: Steps,
    lookback: i64,
    mut column: Filler,
) -> Result<Notes, Error> {
    let mut notes = Notes::default();
    let around = |times: &[i64], t: i64| {
        let (earliest, last) = (t.saturating_sub(lookback), t.saturating_add(lookback));
        times.partition_point(|x| *x <= earliest)..times.partition_point(|x| *x <= last)
    };
    for step in 0..evaluation_times.count {
        let t = evaluation_times.at(step);
        let floats = around(&samples.floats.times, t);
        let histograms = around(&samples.histograms.times, t);
        if !floats.is_empty() && !histograms.is_empty() {
            notes.add(Note::Mixed);
            continue;
        }
        let point = if histograms.is_empty() {
            level_at(&samples.floats, floats, t, |_| false).map(|level| level.map(Point::Float))
        } else {
            let was_reset =
                |i: usize| samples.resets[i] && samples.histograms.values[i].reset_hint != ResetHint::Gauge;
            level_at(&samples.histograms, histograms, t, was_reset).map(|level| level.map(Point::Histogram))
        };
        match point {
            Ok(Some(point)) => column.set(step, point)?,
            Ok(None) => {}
            Err(Incompatible) => notes.add(Note::MixedLayouts),
        }
    }
    Ok(notes)
}

/// Returns the value at `t`, interpolated from the samples in the index range `around`.
fn level_at<L: Level>(
    track: &Track<L>,
    around: Range<usize>,
    t: i64,
    was_reset: impl Fn(usize) -> bool,
) -> Result<Option<L>, Incompatible> {
    let (times, levels) = (&track.times, &track.values);
    let after = times.partition_point(|x| *x <= t);
    if after <= around.start {
        return Ok(None);
    }
    let before = after - 1;
    if after == around.end || times[before] == t {
        return Ok(Some(levels[before].clone()));
    }
    let part = (t - times[before]) as f64 / (times[after] - times[before]) as f64;
    if !levels[before].is_compatible(&levels[after]) {
        return Err(Incompatible);
    }
    between(&levels[before], &levels[after], part, was_reset(after)).map(Some)
}
