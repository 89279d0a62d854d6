//! Decides whether one replica's sample fits between the stored samples of a series.

use super::Election;
use model::value::is_stale;

/// Maximum difference between the replicas' clocks that causes no false counter reset.
const SKEW_MS: i64 = 10_000;

/// The stored samples of one series around a failover.
pub struct Gaps<'a> {
    stored: &'a [(i64, f64)],
    is_counter: bool,
    /// Minimum distance to a stored sample: just over half the scrape interval, or 0 if that is unknown.
    margin_ms: i64,
    /// The time from which a sample needs stored samples on both sides.
    enclosed_from_ms: i64,
}

impl<'a> Gaps<'a> {
    /// Prepares to check samples of `replica` from `oldest_ms` on. `stored` is sorted, and has no stale markers. The
    /// value of a histogram is its count.
    pub fn new(
        stored: &'a [(i64, f64)],
        is_counter: bool,
        election: &Election,
        replica: &str,
        oldest_ms: i64,
    ) -> Gaps<'a> {
        let is_elected = election.replica == replica;
        // Several nodes store their held samples at once, so the distances after a handover are not yet the interval.
        let is_incomplete =
            |time| is_elected && oldest_ms < election.settled_ms && time > election.handover_ms;
        let complete = &stored[..stored.partition_point(|(time, _)| !is_incomplete(*time))];
        let mut distances: Vec<i64> =
            complete.array_windows().map(|[a, b]| b.0.saturating_sub(a.0)).collect();
        let interval_ms = match distances.len() {
            0 => 0,
            count => *distances.select_nth_unstable((count - 1) / 2).1,
        };
        let enclosed_from_ms = if is_elected { i64::MAX } else { election.settled_ms };
        Gaps { stored, is_counter, margin_ms: interval_ms / 16 * 9, enclosed_from_ms }
    }

    /// Returns whether the sample fills a gap, without adding a second sample for one scrape or a false counter reset.
    pub fn admits(&self, time: i64, value: f64) -> bool {
        let (before, after) = self.stored.split_at(self.stored.partition_point(|sample| sample.0 < time));
        let (previous, next) = (before.last(), after.first());
        if time >= self.enclosed_from_ms && (previous.is_none() || next.is_none()) {
            return false;
        }
        if is_stale(value) {
            return next.is_none();
        }
        // A repeated sample may be visible without being durable, so it is stored again.
        if let Some(same) = next.filter(|next| next.0 == time) {
            return same.1.to_bits() == value.to_bits();
        }
        let is_within = |sample: &(i64, f64), distance_ms: i64| sample.0.abs_diff(time) < distance_ms as u64;
        if previous.into_iter().chain(next).any(|sample| is_within(sample, self.margin_ms)) {
            return false;
        }
        // A counter that returns to a value of the last seconds was read earlier than its timestamp says. After a real
        // reset it is lower than that.
        let earlier = before.iter().rfind(|sample| !is_within(sample, SKEW_MS)).or(before.first());
        let is_behind = earlier.zip(previous).is_some_and(|(low, high)| (low.1..high.1).contains(&value));
        let is_ahead = next.is_some_and(|next| {
            is_within(next, SKEW_MS) && value > next.1 && previous.is_none_or(|previous| previous.1 <= next.1)
        });
        !(self.is_counter && (is_behind || is_ahead))
    }
}
