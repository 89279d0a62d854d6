//! The record of a namespace's recent writes, from which rules learn whether samples are on their way. No I/O.

use model::TimeRange;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;

/// Number of seconds before the last write that are remembered.
const WINDOW_S: i64 = 180;
/// Maximum age of an arriving sample that counts as the usual delay of its sender.
const DELAY_MAX_MS: i64 = 60_000;
/// Length of the periods of which two must show a delay before it counts as usual.
const PERIOD_S: i64 = 15;
/// Maximum age of a backlog. Older samples are history.
const BACKLOG_AGE_MAX_MS: i64 = 2 * 3_600_000;
/// Time for which a backlog or a failover counts after its last sign.
const LINGER_MS: i64 = 5_000;
/// Allowance for the jitter of requests, and for the clocks of other nodes.
const SLACK_MS: i64 = 2_000;
/// Minimum time between the first and the last write of a namespace whose silence counts.
const SPAN_MIN_S: i64 = 10;

/// The message in which nodes tell each other about their writes. Times are Unix times.
#[derive(Clone, PartialEq, Message)]
pub struct Arrivals {
    /// The seconds in which senders have stored samples, in ascending order.
    #[prost(message, repeated, tag = "1")]
    seconds: Vec<Second>,
    /// The start of the last write that its sender must retry.
    #[prost(int64, tag = "2")]
    pub refused_ms: i64,
    /// The last time at which a pair was failing over.
    #[prost(int64, tag = "3")]
    pub failover_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Second {
    #[prost(uint32, tag = "1")]
    unix_s: u32,
    /// The greatest age of a sample, up to [`DELAY_MAX_MS`].
    #[prost(uint32, tag = "2")]
    delay_ms: u32,
    /// The greatest age of the newest sample of a request.
    #[prost(uint32, tag = "3")]
    lag_ms: u32,
}

impl Second {
    fn start_s(&self) -> i64 {
        self.unix_s.into()
    }
}

/// The ages of the samples of one write.
#[derive(Clone, Copy)]
pub struct Arrival {
    now_ms: i64,
    delay_ms: i64,
    lag_ms: i64,
}

impl Arrival {
    /// Measures a write, given the times of each series.
    pub fn new(now_ms: i64, series: impl IntoIterator<Item = TimeRange>) -> Arrival {
        let mut delay_ms = 0;
        let mut lag_ms = i64::MAX;
        for times in series {
            let ages = [times.min, times.max].map(|time| now_ms.saturating_sub(time.0).max(0));
            delay_ms = delay_ms.max(ages.into_iter().find(|age_ms| *age_ms <= DELAY_MAX_MS).unwrap_or(0));
            lag_ms = lag_ms.min(ages[1]);
        }
        Arrival { now_ms, delay_ms, lag_ms }
    }
}

impl Arrivals {
    /// Records a write.
    pub fn record(&mut self, Arrival { now_ms, delay_ms, lag_ms }: Arrival) {
        if lag_ms <= BACKLOG_AGE_MAX_MS {
            self.forget_after(now_ms);
            let unix_s = (now_ms / 1000) as u32;
            self.add(Second { unix_s, delay_ms: delay_ms as u32, lag_ms: lag_ms as u32 });
        }
    }

    /// Adds the record of another node.
    pub fn merge(&mut self, now_ms: i64, mut other: Arrivals) {
        other.seconds.sort_by_key(Second::start_s);
        other.forget_after(now_ms);
        other.seconds.into_iter().for_each(|second| self.add(second));
        self.refused_ms = self.refused_ms.max(other.refused_ms);
        self.failover_ms = self.failover_ms.max(other.failover_ms);
    }

    /// Forgets the events that a wrong clock has put into the future.
    pub(crate) fn forget_after(&mut self, now_ms: i64) {
        let latest_ms = now_ms + SLACK_MS;
        while self.seconds.pop_if(|second| second.start_s() * 1000 > latest_ms).is_some() {}
        for time_ms in [&mut self.refused_ms, &mut self.failover_ms] {
            if *time_ms > latest_ms {
                *time_ms = 0;
            }
        }
    }

    fn add(&mut self, new: Second) {
        match self.seconds.binary_search_by_key(&new.unix_s, |second| second.unix_s) {
            Ok(at) => {
                let known = &mut self.seconds[at];
                known.delay_ms = known.delay_ms.max(new.delay_ms);
                known.lag_ms = known.lag_ms.max(new.lag_ms);
            }
            Err(at) => {
                self.seconds.insert(at, new);
                let oldest_s = self.last_ms() / 1000 - WINDOW_S;
                self.seconds.retain(|second| second.start_s() >= oldest_s);
            }
        }
    }

    /// Returns the end of the last second with a write, or 0.
    pub fn last_ms(&self) -> i64 {
        self.seconds.last().map_or(0, |second| second.start_s() * 1000 + 999)
    }

    /// Returns whether a write was stored within `times`.
    pub fn has_any(&self, times: Range<i64>) -> bool {
        self.seconds.iter().any(|second| times.contains(&(second.start_s() * 1000)))
    }

    /// Returns the time that samples usually take to arrive, with a margin.
    pub fn latency_ms(&self) -> i64 {
        let mut by_period = BTreeMap::<i64, i64>::new();
        for second in &self.seconds {
            let delay_ms = by_period.entry(second.start_s() / PERIOD_S).or_default();
            *delay_ms = i64::from(second.delay_ms).max(*delay_ms);
        }
        (second_greatest(by_period.into_values()).unwrap_or(0) * 5 / 4).min(DELAY_MAX_MS)
    }

    /// Returns whether a sender has just delivered a request whose samples were all older than usual.
    pub fn has_backlog(&self, now_ms: i64) -> bool {
        let usual_ms = self.latency_ms() + SLACK_MS;
        let mut recent =
            self.seconds.iter().rev().take_while(|second| now_ms - second.start_s() * 1000 < LINGER_MS);
        recent.any(|second| i64::from(second.lag_ms) > usual_ms)
    }

    pub fn is_failing_over(&self, now_ms: i64) -> bool {
        self.failover_ms > now_ms - LINGER_MS
    }

    /// Returns the time by which the next write is due, if writes have been arriving for a while.
    pub fn due_ms(&self) -> Option<i64> {
        let first_s = self.seconds.first()?.start_s();
        let last_s = self.seconds.last()?.start_s();
        let pauses = self.seconds.array_windows().map(|[a, b]| b.start_s() - a.start_s());
        let pause_s = second_greatest(pauses).unwrap_or(last_s - first_s);
        (last_s - first_s >= SPAN_MIN_S).then_some((last_s + pause_s + 1) * 1000)
    }
}

/// Returns the greatest value that is not a single outlier.
fn second_greatest(values: impl Iterator<Item = i64>) -> Option<i64> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.into_iter().nth_back(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the record of writes, each given by its second and the age of its sample in seconds.
    fn arrivals(writes: impl IntoIterator<Item = (i64, i64)>) -> Arrivals {
        let mut arrivals = Arrivals::default();
        for (at_s, age_s) in writes {
            let time_ms = (at_s - age_s) * 1000;
            arrivals.record(Arrival::new(at_s * 1000, [TimeRange::new(time_ms, time_ms)]));
        }
        arrivals
    }

    #[test]
    fn a_repeated_delay_is_the_latency_and_a_single_one_is_a_backlog() {
        let steady = arrivals((0..10).map(|step| (1000 + 10 * step, 20)));
        assert_eq!((steady.latency_ms(), steady.has_backlog(1_090_000)), (25_000, false));
        let late = arrivals([(1000, 4), (1020, 4), (1040, 50)]);
        assert_eq!(late.latency_ms(), 5_000);
        assert_eq!([1_044_000, 1_045_000].map(|now_ms| late.has_backlog(now_ms)), [true, false]);
    }

    #[test]
    fn history_is_neither_an_arrival_nor_a_delay() {
        assert_eq!(arrivals([(100_000, 10_000)]), Arrivals::default());
        let mut overlapping = Arrivals::default();
        for now_ms in [1_000_000, 1_020_000] {
            overlapping.record(Arrival::new(now_ms, [TimeRange::new(now_ms - 300_000, now_ms)]));
        }
        assert_eq!(overlapping.latency_ms(), 0);
    }

    #[test]
    fn a_write_is_due_after_the_usual_pause_but_not_after_one_import() {
        let due = |seconds: &[i64]| arrivals(seconds.iter().map(|at_s| (*at_s, 0))).due_ms();
        assert_eq!([due(&[]), due(&[1000]), due(&[1000, 1001, 1002])], [None; 3]);
        assert_eq!(due(&[1000, 1015, 1030, 1120, 1135]), Some(1_151_000));
    }

    #[test]
    fn records_of_nodes_are_merged_without_the_future() {
        let mut own = arrivals([(1000, 1), (1020, 1)]);
        own.merge(
            1_030_000,
            Arrivals { refused_ms: i64::MAX, ..arrivals([(1010, 1), (1020, 3), (1100, 1)]) },
        );
        assert_eq!(own, arrivals([(1000, 1), (1010, 1), (1020, 3)]));
    }
}
