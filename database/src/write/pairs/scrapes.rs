//! Decides whether the elected replica has made the scrape for which a series has no sample.
//!
//! A series also lacks a sample if it did not exist when the elected replica scraped its target. The target's series `up`
//! tells the two cases apart, because it has a sample for every scrape:
//!
//! ```text
//! up of the elected replica      1     1     0     0     1           1     stale
//! scrapes of the standby      c     c     c     m     m     m     m     c     m     (covered, missing)
//! ```
//!
//! Only samples that [`Gaps`](super::gaps::Gaps) finds missing are judged here.

use super::gaps::{Verdict, interval};
use model::value::is_stale;
use std::ops::RangeInclusive;

/// Maximum age of an exporter's own timestamps for which a failover leaves no gap.
const OWN_AGE_MAX_MS: i64 = 120_000;

/// How long samples wait for the scrapes of the elected replica.
#[derive(Clone, Copy, Debug)]
pub enum Wait {
    /// The scrapes up to `complete_ms` have arrived, and samples wait for later ones.
    Running { complete_ms: i64 },
    /// The node stops. Samples are dropped, unless a scrape up to `complete_ms` is absent.
    Stopping { complete_ms: i64 },
    /// The sender of the samples has replaced a replica whose scrapes end at `handover_ms`.
    Replaced { handover_ms: i64 },
}

/// The stored scrapes of one target.
#[derive(Default)]
pub struct Scrapes {
    /// The sorted samples of `up`, including stale markers.
    up: Vec<(i64, f64)>,
    /// The time in which samples of `up` may be a standby's.
    filled: Option<RangeInclusive<i64>>,
    interval_ms: Option<i64>,
}

impl Scrapes {
    pub fn new(mut up: Vec<(i64, f64)>, filled: Option<RangeInclusive<i64>>, wait: Wait) -> Scrapes {
        if let Wait::Replaced { handover_ms } = wait {
            up.retain(|(time, _)| *time <= handover_ms);
        }
        // A single gap may be an outage, unless it ends with a stale marker.
        let has_ended = up.last().is_some_and(|(_, value)| is_stale(*value));
        let interval_ms = interval(&up, if has_ended { 1 } else { 2 });
        Scrapes { up, filled, interval_ms }
    }

    fn is_filled(&self, time: i64) -> bool {
        self.filled.as_ref().is_some_and(|filled| filled.contains(&time))
    }
}

/// One series beside the scrapes of its target.
pub struct Scraped<'a> {
    scrapes: &'a Scrapes,
    /// The sorted samples of the series, including stale markers.
    stored: &'a [(i64, f64)],
    /// The samples in `stored` that have the timestamp of a scrape. Empty if the exporter sets the timestamps.
    aligned: Vec<(i64, f64)>,
    /// Estimate of the scrape interval, for a target with too few scrapes.
    estimate_ms: i64,
    wait: Wait,
}

/// Returns the last sample up to `time`, and the first one after it.
fn around(samples: &[(i64, f64)], time: i64) -> [Option<(i64, f64)>; 2] {
    let (before, after) = samples.split_at(samples.partition_point(|sample| sample.0 <= time));
    [before.last().copied(), after.first().copied()]
}

fn value_at(samples: &[(i64, f64)], time: i64) -> Option<f64> {
    samples.binary_search_by_key(&time, |sample| sample.0).ok().map(|index| samples[index].1)
}

fn is_live(sample: &(i64, f64)) -> bool {
    !is_stale(sample.1)
}

impl<'a> Scraped<'a> {
    pub fn new(scrapes: &'a Scrapes, stored: &'a [(i64, f64)], estimate_ms: i64, wait: Wait) -> Scraped<'a> {
        let is_aligned = |sample: &(i64, f64)| value_at(&scrapes.up, sample.0).is_some();
        let mut aligned = Vec::from_iter(stored.iter().copied().filter(is_aligned));
        // An exporter's timestamp can equal that of a scrape by chance.
        if stored.len() > 1 && !stored.array_windows().any(|[a, b]| is_aligned(a) && is_aligned(b)) {
            aligned.clear();
        }
        Scraped { scrapes, stored, aligned, estimate_ms, wait }
    }

    pub fn judge(&self, time: i64, value: f64) -> Verdict {
        // An earlier attempt has stored the sample, but perhaps not durably.
        if value_at(self.stored, time).is_some_and(|stored| stored.to_bits() == value.to_bits()) {
            return Verdict::Missing;
        }
        if !is_stale(value) {
            return self.judge_sample(time);
        }
        match around(self.stored, time) {
            [_, Some(_)] => Verdict::Covered,
            [Some(last), None] if is_live(&last) => self.await_scrape_after(last.0),
            // The marker is needed only if the standby's previous sample is.
            _ => self.judge_sample(time.saturating_sub(self.interval_ms())),
        }
    }

    fn judge_sample(&self, time: i64) -> Verdict {
        let [previous, next] = around(&self.scrapes.up, time);
        // An equal timestamp shows the standby's own `up` before the other nodes have reported it.
        let is_own =
            |scrape_ms| self.scrapes.is_filled(scrape_ms) || scrape_ms == time && !self.has_own_timestamps();
        if previous.iter().chain(&next).any(|scrape| is_own(scrape.0)) {
            return Verdict::Missing;
        }

        let is_stopping = matches!(self.wait, Wait::Stopping { .. });
        match (previous.filter(is_live), next) {
            (Some(last), None) if is_stopping && !self.has_succeeded(last) && self.continues(time) => {
                Verdict::Missing
            }
            // The stale markers of a removed target arrive more than an interval late.
            (Some(last), None) if is_stopping && time - last.0 < self.interval_ms() => Verdict::Covered,
            (Some(last), None) => self.await_scrape_after(last.0),
            (None, None) if self.stored.is_empty() || previous.is_some() => self.await_scrape_after(time),
            (None, None) => Verdict::Missing,
            _ if self.scrapes.interval_ms.is_none() => {
                self.await_scrape_after(self.scrapes.up.last().map_or(time, |last| last.0))
            }
            (None, Some(first)) => self.judge_before(time, first),
            (Some(previous), Some(next)) => self.judge_between(previous, time, next),
        }
    }

    /// Judges a sample that precedes the first scrape of its target.
    fn judge_before(&self, time: i64, first: (i64, f64)) -> Verdict {
        let is_near = match around(self.stored, time) {
            [_, Some(own)] if own.0 < first.0 => own.0 - time < 2 * self.interval_ms(),
            _ => first.0 - time <= self.interval_ms(),
        };
        if is_near && self.has_succeeded(first) { Verdict::Covered } else { Verdict::Missing }
    }

    fn judge_between(&self, previous: (i64, f64), time: i64, next: (i64, f64)) -> Verdict {
        if next.0 - previous.0 >= self.interval_ms() / 2 * 3 {
            return Verdict::Missing;
        }
        if !self.has_succeeded(previous) {
            // If the target was down for both replicas, the standby has only seen its return first.
            let has_returned = self.has_succeeded(next) && !self.continues(time);
            return if has_returned { Verdict::Covered } else { Verdict::Missing };
        }

        // Each scrape continues a live series or marks it stale, so the sender has dropped a batch if neither is stored.
        if let Some(last) = self.aligned.iter().rfind(|own| own.0 <= time && !self.scrapes.is_filled(own.0))
            && is_live(last)
            && (last.0 < previous.0 || value_at(self.stored, next.0).is_none())
        {
            return self.await_scrape_after(last.0);
        }

        // A sample with an old timestamp may be from a later scrape, which the elected replica has yet to make.
        let may_be_later = self.has_own_timestamps() && self.stored.last().is_some_and(|last| last.0 < time);
        match self.wait {
            Wait::Running { complete_ms }
                if may_be_later && complete_ms < time.saturating_add(OWN_AGE_MAX_MS) =>
            {
                Verdict::Undecided
            }
            Wait::Replaced { .. } if self.has_own_timestamps() => Verdict::Missing,
            _ => Verdict::Covered,
        }
    }

    /// Returns the verdict on a sample that is missing unless the scrape after `last_ms` still arrives.
    fn await_scrape_after(&self, last_ms: i64) -> Verdict {
        let next_ms = last_ms.saturating_add(self.interval_ms());
        // Prometheus writes the stale markers of a removed target 1.1 intervals after their timestamp.
        let written_ms = next_ms.saturating_add(self.interval_ms() / 8 * 9);
        let due_ms = if self.scrapes.up.is_empty() { next_ms } else { written_ms };
        match self.wait {
            Wait::Running { complete_ms } if complete_ms < due_ms => Verdict::Undecided,
            Wait::Stopping { complete_ms } if complete_ms < next_ms => Verdict::Covered,
            _ => Verdict::Missing,
        }
    }

    /// Series such as `up` and `scrape_duration_seconds` also get a sample from a failed scrape.
    fn has_succeeded(&self, (time, up): (i64, f64)) -> bool {
        up > 0.0 || value_at(self.stored, time).is_some_and(|value| !is_stale(value))
    }

    /// Returns whether the series has a live sample shortly before `time`.
    fn continues(&self, time: i64) -> bool {
        let recent = time.saturating_sub(2 * self.interval_ms())..time;
        self.stored.iter().any(|sample| recent.contains(&sample.0) && is_live(sample))
    }

    fn has_own_timestamps(&self) -> bool {
        self.aligned.is_empty() && !self.stored.is_empty()
    }

    fn interval_ms(&self) -> i64 {
        self.scrapes.interval_ms.unwrap_or(self.estimate_ms)
    }
}
