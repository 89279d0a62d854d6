//! Tells whether the input of a query is complete, from the samples themselves.
//!
//! A series is *late* if it has had samples at a regular interval, has no stale marker, and lacks the next sample. The
//! cause does not matter: a stalled sender, refused writes, a failover and a failed rule all look alike.

use model::downsample::{Resolution, Summary, Tiers};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::value::is_stale;
use model::{
    Error, LabelQuery, Labels, Limited, Metadata, Samples, Selection, SeriesId, SeriesSet, Source, TimeRange,
    Timestamp,
};
use parking_lot::Mutex;
use query::{Answer, Engine, Params};
use std::sync::Arc;

/// Time by which the samples of a healthy sender may be late.
pub const LATENCY_MS: i64 = 10_000;
/// Time before and after a missing sample in which its neighbors are looked for.
pub const REACH_MS: i64 = 300_000;
/// Time by which a timestamp may miss its interval.
const JITTER_MS: i64 = 1_000;
/// Maximum offset of a selector that a late series is continued in.
const OFFSET_MAX_MS: i64 = 3_600_000;
/// Number of gaps between samples from which their interval is estimated.
const GAPS: usize = 5;

/// The samples that a query expects.
#[derive(Clone, Copy, Debug)]
pub struct Expectation {
    pub now_ms: i64,
    /// A series whose next sample was due by this time has ended.
    pub since_ms: i64,
    /// The interval to assume for series without a regular one, after an outage or the failure of an input.
    pub interval_ms: Option<i64>,
}

/// The samples that a query gets for a late series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    Stored,
    /// Its samples are moved forward in time, as if it had gone on like that.
    Continued,
    /// Like `Continued`, with other values. Results that depend on the series change.
    Distorted,
    /// None, unless it is late only by the usual latency.
    Omitted,
}

/// The state of the series that a query has read. Of a query in fragments, only this node's part counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrivals {
    pub on_time: u64,
    pub late: u64,
    /// The earliest time at which a missing sample was due.
    pub due_ms: Option<i64>,
    pub newest_ms: Option<i64>,
}

/// One instant query. Clones share their arrivals.
#[derive(Clone)]
pub struct Watch {
    pub(crate) at_ms: i64,
    pub(crate) expectation: Expectation,
    pub(crate) treatment: Treatment,
    pub(crate) arrivals: Arc<Mutex<Arrivals>>,
}

impl Watch {
    pub(crate) fn evaluate(
        &self,
        engine: &Engine,
        source: &dyn Source,
        expr: &str,
        params: &Params,
    ) -> Result<Answer, query::Error> {
        let at = Timestamp(self.at_ms);
        match engine.instant(&Watched { source, watch: self }, expr, at, params) {
            // The wider time range may have selected too many series.
            Err(query::Error::Source(Error::Limit { .. })) => engine.instant(source, expr, at, params),
            result => result,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrival {
    OnTime,
    Late { due_ms: i64, interval_ms: i64 },
    Ended,
    Irregular,
}

/// Returns the gap that most of the newest samples have between them, given their times in descending order.
fn interval(times: impl Iterator<Item = i64> + Clone) -> Option<i64> {
    let mut gaps = [0; GAPS];
    let mut count = 0;
    for (later, earlier) in times.clone().zip(times.skip(1)).take(GAPS) {
        gaps[count] = later - earlier;
        count += 1;
    }
    let gaps = &mut gaps[..count];
    gaps.sort_unstable();
    let median = *gaps.get(count / 2)?;
    let alike = gaps.iter().filter(|gap| (**gap - median).abs() <= median / 4).count();
    (alike >= 2 && 2 * alike > count).then_some(median)
}

impl Expectation {
    /// Returns the time of the newest sample, and the state of its series at `end_ms`.
    fn judge(&self, samples: &Samples, end_ms: i64) -> Option<(i64, Arrival)> {
        let Samples { timestamps, values, histograms, .. } = samples;
        let (last_ms, has_ended, interval_ms) = match histograms.last() {
            Some((time, _, last)) if Some(time) > timestamps.last() => {
                (*time, last.is_stale(), interval(histograms.iter().rev().map(|row| row.0)))
            }
            _ => (*timestamps.last()?, is_stale(*values.last()?), interval(timestamps.iter().rev().copied())),
        };
        // A sample that is due exactly at the end may come from a later rule of the same turn.
        let expected_ms = end_ms + i64::from(self.interval_ms.is_some());
        let arrival = match interval_ms.or(self.interval_ms) {
            _ if last_ms >= end_ms => Arrival::OnTime,
            _ if has_ended => Arrival::Ended,
            None => Arrival::Irregular,
            Some(interval_ms) => match last_ms + interval_ms {
                due_ms if due_ms >= expected_ms => Arrival::OnTime,
                due_ms if due_ms <= self.since_ms => Arrival::Ended,
                due_ms => Arrival::Late { due_ms, interval_ms },
            },
        };
        Some((last_ms, arrival))
    }
}

struct Watched<'a> {
    source: &'a dyn Source,
    watch: &'a Watch,
}

impl Watched<'_> {
    /// Returns the time up to which samples are needed. A series moves equally under all short offsets, so that differences stay.
    fn end_ms(&self, selection: &Selection) -> i64 {
        let Watch { at_ms, treatment, .. } = *self.watch;
        let is_moved = treatment == Treatment::Continued && selection.range.max.0 >= at_ms - OFFSET_MAX_MS;
        if is_moved { at_ms } else { selection.range.max.0.min(at_ms) }
    }

    /// Returns the range in which arrivals are judged, and the selection that covers it, unless it is too old to wait for.
    fn widen(&self, selection: &Selection) -> Option<(TimeRange, Selection)> {
        let Expectation { now_ms, since_ms, interval_ms } = self.watch.expectation;
        let end_ms = Some(self.end_ms(selection)).filter(|end_ms| *end_ms > since_ms)?;
        // A later sample shows that a gap is final, except after a failure: backlogs may come in any order.
        let ahead_ms = if interval_ms.is_some() { JITTER_MS } else { REACH_MS };
        let recent = TimeRange::new(since_ms - REACH_MS, now_ms.clamp(end_ms, end_ms + ahead_ms));
        let mut range = selection.range;
        if self.watch.treatment != Treatment::Stored {
            range.min.0 = range.min.0.saturating_sub(end_ms - recent.min.0);
        }
        Some((recent, Selection { range: range.hull(recent), ..selection.clone() }))
    }
}

impl Source for Watched<'_> {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let Some((recent, wide)) = self.widen(selection) else { return self.source.select(selection) };
        let end_ms = self.end_ms(selection);
        let set = self.source.select(&wide)?;
        Ok(Box::new(WatchedSet {
            set,
            watch: self.watch.clone(),
            start_ms: wide.range.min.0,
            end_ms,
            recent,
        }))
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        let mut division = self.source.divide(selection)?;
        // Other nodes would not treat their series.
        division.is_delegated &= self.watch.treatment == Treatment::Stored;
        Some(division)
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.source.delegate(fragment, parts, each)
    }

    fn replacements(
        &self,
        selector: &[model::Matcher],
        range: TimeRange,
    ) -> Result<Vec<model::rollup::Replacement>, Error> {
        self.source.replacements(selector, range)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.source.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_values(name, query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        self.source.metadata(family)
    }
}

struct WatchedSet {
    set: Box<dyn SeriesSet>,
    watch: Watch,
    start_ms: i64,
    /// The time up to which the query needs the samples.
    end_ms: i64,
    recent: TimeRange,
}

impl WatchedSet {
    /// Judges and counts a series. The samples that the query has `read` are usually enough.
    fn arrival(&self, index: usize, read: &Samples) -> Result<Arrival, Error> {
        let judge = |samples: &Samples| self.watch.expectation.judge(samples, self.end_ms);
        let mut found = judge(read);
        if !matches!(found, Some((_, Arrival::OnTime))) || self.watch.expectation.interval_ms.is_some() {
            let mut recent = Samples::default();
            self.set.read(index, self.recent, &mut recent)?;
            found = judge(&recent);
        }
        let Some((last_ms, arrival)) = found else { return Ok(Arrival::Ended) };
        let mut all = self.watch.arrivals.lock();
        all.newest_ms = all.newest_ms.max(Some(last_ms));
        match arrival {
            Arrival::OnTime | Arrival::Irregular => all.on_time += 1,
            Arrival::Late { due_ms, .. } => {
                all.late += 1;
                all.due_ms = Some(all.due_ms.map_or(due_ms, |known| known.min(due_ms)));
            }
            Arrival::Ended => {}
        }
        Ok(arrival)
    }
}

impl SeriesSet for WatchedSet {
    fn len(&self) -> usize {
        self.set.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        self.set.id(index)
    }

    fn labels(&self, index: usize) -> Labels {
        self.set.labels(index)
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        self.set.read(index, range, into)?;
        let treatment = if self.tiers(index).is_some() { Treatment::Stored } else { self.watch.treatment };
        if treatment == Treatment::Stored && range.max.0 < self.end_ms {
            return Ok(());
        }
        let Arrival::Late { due_ms, interval_ms } = self.arrival(index, into)? else { return Ok(()) };
        match treatment {
            Treatment::Omitted if self.watch.expectation.now_ms - due_ms > LATENCY_MS => into.clear(),
            Treatment::Omitted | Treatment::Stored => {}
            Treatment::Continued | Treatment::Distorted => {
                let shift_ms = ((self.end_ms - due_ms) / interval_ms + 1) * interval_ms;
                self.set.read(
                    index,
                    TimeRange::new(range.min.0.saturating_sub(shift_ms), range.max.0 - shift_ms),
                    into,
                )?;
                let histograms = into.histograms.iter_mut().flat_map(|(time, start, _)| [time, start]);
                let times = into.timestamps.iter_mut().chain(&mut into.starts).chain(histograms);
                times.filter(|time| **time != 0).for_each(|time| *time = time.saturating_add(shift_ms));
            }
        }
        if treatment == Treatment::Distorted {
            into.values
                .iter_mut()
                .filter(|value| !value.is_nan())
                .for_each(|value| *value = 2.0 * *value + value.signum());
        }
        Ok(())
    }

    /// Summaries cannot be treated, so a treatment uses them only where the samples are gone.
    fn tiers(&self, index: usize) -> Option<&Tiers> {
        self.set
            .tiers(index)
            .filter(|tiers| self.watch.treatment == Treatment::Stored || tiers.horizon >= self.start_ms)
    }

    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        self.set.read_summaries(index, resolution, range, into)
    }
}
