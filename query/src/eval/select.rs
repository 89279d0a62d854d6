//! Instant selectors, and how series are fetched and streamed.

use super::samples::histogram_at;
use super::{ABSENT, Column, Detail, Evaluator, Samples, Series, Steps, Track, is_absent, metric_name};
use crate::annotations::{Note, Notes};
use crate::ast::{Extension, Span, VectorSelector};
use crate::engine::{Error, Point};
use crate::functions::{Level, between};
use model::histogram::{FloatHistogram, Incompatible, ResetHint};
use model::{Labels, Matcher, Selection, SeriesSet, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// What was fetched, for selectors that occur more than once in a query.
pub struct Selected {
    matchers: Vec<Matcher>,
    range: TimeRange,
    set: Arc<dyn SeriesSet>,
}

/// Which side of the sample an instant selector yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// The value.
    Value,
    /// The timestamp in seconds.
    Time,
    /// The start timestamp in seconds.
    Start,
}

/// Takes series one after the other as they are computed.
pub trait Collector: Send {
    /// One series. The column is the caller's scratch; a sink that wants to keep it takes its content.
    fn push(&mut self, labels: Labels, drop_name: bool, column: &mut Column) -> Result<(), Error>;
}

/// Keeps all series.
pub struct Collect<'a> {
    evaluator: &'a Evaluator<'a>,
    series: Vec<Series>,
}

impl<'a> Collect<'a> {
    /// Nothing yet.
    pub fn new(evaluator: &'a Evaluator<'a>) -> Collect<'a> {
        Collect { evaluator, series: Vec::new() }
    }

    /// All series of several sinks, in order.
    pub fn join(sinks: Vec<Collect<'_>>) -> Vec<Series> {
        let mut sinks = sinks.into_iter().map(|s| s.series);
        let mut all = sinks.next().unwrap_or_default();
        sinks.for_each(|series| all.extend(series));
        all
    }
}

impl Collector for Collect<'_> {
    fn push(&mut self, labels: Labels, drop_name: bool, column: &mut Column) -> Result<(), Error> {
        let mut column = std::mem::take(column);
        column.held = self.evaluator.budget.hold(column.size())?;
        self.series.push(Series { labels, drop_name, column });
        Ok(())
    }
}

/// A float sample in memory: its time and its value.
const SAMPLE_BYTES: usize = 16;

impl Evaluator<'_> {
    /// The series that match and their samples in `range`.
    pub fn select(&self, matchers: &[Matcher], range: TimeRange) -> Result<Arc<dyn SeriesSet>, Error> {
        let mut selected = self.selected.lock();
        if let Some(known) = selected.iter().find(|s| s.range == range && s.matchers == matchers) {
            return Ok(known.set.clone());
        }
        let series_max = self.options.series_max;
        let selection = Selection { matchers: matchers.to_vec(), range, series_max, shards: None };
        let set: Arc<dyn SeriesSet> = Arc::from(self.source.select(&selection)?);
        if set.len() > series_max {
            return Err(Error::Source(model::Error::Limit {
                what: "series fetched by one selector",
                key: "limits.query_series_max",
                max: series_max as u64,
                got: set.len() as u64,
            }));
        }
        let mut annotations = self.annotations.lock();
        set.warnings().iter().for_each(|warning| annotations.source_warned(warning));
        selected.push(Selected { matchers: matchers.to_vec(), range, set: set.clone() });
        Ok(set)
    }

    /// Reads one series into a buffer and counts it.
    pub fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut model::Samples,
    ) -> Result<super::budget::Held, Error> {
        set.read(index, range, into)?;
        let histograms: usize = into.histograms.iter().map(|(_, _, histogram)| histogram.memory()).sum();
        let bytes = into.timestamps.len() * SAMPLE_BYTES + histograms;
        self.budget.count_read(into.timestamps.len() + into.histograms.len(), bytes);
        if let Some(by_step) = &self.by_step {
            let histograms = into.histograms.iter().map(|(timestamp, ..)| *timestamp);
            by_step.count(into.timestamps.iter().copied().chain(histograms), range.max.0);
        }
        Ok(self.budget.hold(bytes / SAMPLE_BYTES)?)
    }

    /// An instant selector at all steps.
    pub fn instant_selector(
        &self,
        selector: &VectorSelector,
        span: Span,
        pick: Pick,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        let sinks = self.scan_instant(selector, span, pick, steps, || Collect::new(self))?;
        Ok(Collect::join(sinks))
    }

    /// Streams the series of an instant selector.
    pub fn scan_instant<S: Collector>(
        &self,
        selector: &VectorSelector,
        span: Span,
        pick: Pick,
        steps: Steps,
        sink: impl Fn() -> S + Sync,
    ) -> Result<Vec<S>, Error> {
        let moments = self.moments(selector.at, self.offset(&selector.offset)?, steps);
        let smoothed = match selector.extension {
            Extension::None => false,
            Extension::Smoothed => true,
            Extension::Anchored => {
                return super::fail("anchored modifier can only be used with range selectors");
            }
        };
        let after = if smoothed { self.lookback } else { 0 };
        // The sample just outside tells whether the counter of the next one was reset.
        let range =
            TimeRange::new(moments.start.saturating_sub(self.lookback), moments.end().saturating_add(after));
        let detail = self.totals_only.detail(span);
        let set = self.select(&selector.matchers, range)?;
        let work = set.len() as u64 * (4 + estimated_samples(range) + steps.count as u64 / 4);
        let states = self.for_each(
            set.len(),
            work,
            || (model::Samples::default(), Column::default(), sink()),
            |(read, column, sink), index| {
                let _held = self.read(&*set, index, range, read)?;
                column.reset(steps.count);
                if smoothed {
                    let mut samples = Samples::default();
                    samples.take(read, detail);
                    let notes = smooth(&samples, moments, self.lookback, column);
                    if !notes.is_empty() {
                        self.annotations.lock().note(span, metric_name(&set.labels(index)), &notes);
                    }
                } else {
                    latest(read, moments, self.lookback, pick, detail, column);
                }
                if column.is_empty() {
                    return Ok(());
                }
                sink.push(set.labels(index), pick != Pick::Value, column)
            },
        )?;
        Ok(states.into_iter().map(|(_, _, sink)| sink).collect())
    }
}

/// How many samples a series may have in the range, only to decide on the number of threads.
pub fn estimated_samples(range: TimeRange) -> u64 {
    const INTERVAL_MS: u64 = 15_000;
    let width = range.max.0.saturating_sub(range.min.0).max(0);
    (width as u64 / INTERVAL_MS).min(1 << 20)
}

/// Fills `column` with the latest sample in `(t - lookback, t]` of each moment `t`. A stale marker is an empty slot by
/// its very bits.
fn latest(
    samples: &model::Samples,
    moments: Steps,
    lookback: i64,
    pick: Pick,
    detail: Detail,
    column: &mut Column,
) {
    let (times, values) = (&samples.timestamps[..], &samples.values[..]);
    let mut next = 0;
    let mut histograms = Histograms { samples, detail, next: 0, known: None };
    let Some(TimeRange { min, max }) = span(samples) else { return };
    // Many series of a long query have samples in a small part of it.
    for step in moments.before(min.0)..moments.before(max.0.saturating_add(lookback)) {
        let t = moments.at(step);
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
}

/// From the first sample to the last.
fn span(samples: &model::Samples) -> Option<TimeRange> {
    let (times, histograms) = (&samples.timestamps, &samples.histograms);
    let first = times.first().into_iter().chain(histograms.first().map(|row| &row.0)).min()?;
    let last = times.last().into_iter().chain(histograms.last().map(|row| &row.0)).max()?;
    Some(TimeRange::new(*first, *last))
}

/// The native histograms of a series, of which only those that are picked are made ready to compute with.
struct Histograms<'a> {
    samples: &'a model::Samples,
    detail: Detail,
    next: usize,
    /// The last one that was picked.
    known: Option<(usize, Arc<FloatHistogram>)>,
}

impl Histograms<'_> {
    /// The last one at or before `t`, which only grows.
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

/// Fills `column` with values interpolated between the samples around each moment; after the last sample its value holds.
/// Steps are left out where floats and histograms, or histograms of two kinds, are mixed around them.
fn smooth(samples: &Samples, moments: Steps, lookback: i64, column: &mut Column) -> Notes {
    let mut notes = Notes::default();
    let around = |times: &[i64], t: i64| {
        let (earliest, last) = (t.saturating_sub(lookback), t.saturating_add(lookback));
        times.partition_point(|x| *x <= earliest)..times.partition_point(|x| *x <= last)
    };
    for step in 0..moments.count {
        let t = moments.at(step);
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
            Ok(Some(point)) => column.set(step, point),
            Ok(None) => {}
            Err(Incompatible) => notes.add(Note::MixedLayouts),
        }
    }
    notes
}

/// The level at `t` among the samples `around` it.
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
    if !levels[before].is_of_kind(&levels[after]) {
        return Err(Incompatible);
    }
    between(&levels[before], &levels[after], part, was_reset(after)).map(Some)
}
