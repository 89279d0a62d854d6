//! The times at which a namespace's senders have written, from which their silence is judged. No I/O.
//!
//! Merging is a union, so nodes can pass the record to each other, and it outlasts a rolling restart.

use prost::Message;

/// Longest pause within a burst, and the length from which a burst shows a steady sender.
const STEADY_S: i64 = 20;
/// Number of bursts that are remembered.
const BURSTS_MAX: usize = 8;
/// Number of short bursts that show a periodic sender.
const PERIODIC_BURSTS: usize = 4;
/// Number of usual pauses after which the senders count as silent.
const MISSED_PAUSES: i64 = 3;
/// Longest silence that is usual for steady senders.
const STEADY_LIMIT_S: i64 = 300;
/// Time for which a silence is reported. After it, the senders are assumed to have been retired.
const REPORTED_S: i64 = 24 * 3600;
/// Allowance for the clocks of other nodes.
const SLACK_S: i64 = 60;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Rhythm {
    /// Sorted, and more than [`STEADY_S`] apart.
    #[prost(message, repeated, tag = "1")]
    bursts: Vec<Burst>,
}

/// The Unix times of the first and last write of a period without a long pause.
#[derive(Clone, Copy, PartialEq, Message)]
struct Burst {
    #[prost(uint32, tag = "1")]
    first_s: u32,
    #[prost(uint32, tag = "2")]
    last_s: u32,
}

impl Burst {
    fn length_s(&self) -> i64 {
        i64::from(self.last_s) - i64::from(self.first_s)
    }

    fn pause_s(&self, next: &Burst) -> i64 {
        i64::from(next.first_s) - i64::from(self.last_s)
    }
}

/// The state of a namespace's senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    /// Writes arrive at least every few minutes.
    Steady,
    /// Writes are rare, or too few to expect more.
    Occasional,
    /// Writes are overdue. Holds the seconds since the last one.
    Silent(u64),
}

impl Rhythm {
    pub fn record(&mut self, now_s: i64) {
        self.add(now_s, [Burst { first_s: now_s as u32, last_s: now_s as u32 }]);
    }

    pub fn merge(&mut self, now_s: i64, other: Rhythm) {
        self.add(now_s, other.bursts);
    }

    fn add(&mut self, now_s: i64, bursts: impl IntoIterator<Item = Burst>) {
        self.bursts.extend(bursts);
        // A write that a wrong clock has put into the future would hide every silence until then.
        self.bursts.retain(|burst| i64::from(burst.last_s) <= now_s + SLACK_S);
        self.bursts.sort_by_key(|burst| burst.first_s);
        self.bursts.dedup_by(|next, burst| {
            let is_same = burst.pause_s(next) <= STEADY_S;
            if is_same {
                burst.last_s = burst.last_s.max(next.last_s);
            }
            is_same
        });
        self.bursts.drain(..self.bursts.len().saturating_sub(BURSTS_MAX));
    }

    /// Returns `None` if no write is known, or if the senders have been retired.
    pub fn judge(&self, now_s: i64) -> Option<Sending> {
        let last = self.bursts.last()?;
        let silence_s = now_s - i64::from(last.last_s);
        let is_regular =
            self.bursts.len() >= PERIODIC_BURSTS || self.bursts.iter().any(|one| one.length_s() >= STEADY_S);
        let limit_s = MISSED_PAUSES * self.usual_pause_s(last);

        if silence_s > limit_s + REPORTED_S {
            None
        } else if is_regular && silence_s > limit_s {
            Some(Sending::Silent(silence_s.unsigned_abs()))
        } else if is_regular && limit_s <= STEADY_LIMIT_S {
            Some(Sending::Steady)
        } else {
            Some(Sending::Occasional)
        }
    }

    /// Returns the longest pause that has recurred. A pause that the `last` burst has outlasted was an outage.
    fn usual_pause_s(&self, last: &Burst) -> i64 {
        let pauses = self.bursts.windows(2).map(|pair| pair[0].pause_s(&pair[1]));
        let mut pauses = Vec::from_iter(pauses.filter(|pause_s| *pause_s > last.length_s()));
        pauses.sort_unstable();
        pauses.into_iter().nth_back(1).unwrap_or(STEADY_S)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(times: impl IntoIterator<Item = i64>) -> Rhythm {
        let mut rhythm = Rhythm::default();
        times.into_iter().for_each(|time| rhythm.record(time));
        rhythm
    }

    #[test]
    fn periodic_sender_is_silent_only_after_it_stops() {
        for period_s in [1, 15, 20, 21, 60, 300, 3600, 86_400] {
            let mut rhythm = Rhythm::default();
            for turn in 0..=30 {
                assert!(!matches!(rhythm.judge(turn * period_s), Some(Sending::Silent(_))), "{period_s}");
                rhythm.record(turn * period_s);
            }
            let late_s = 3 * period_s.max(STEADY_S) + 1;
            assert_eq!(rhythm.judge(30 * period_s + late_s), Some(Sending::Silent(late_s as u64)));
            assert_eq!(rhythm.judge(30 * period_s + late_s + REPORTED_S), None);
        }
    }

    #[test]
    fn single_write_is_never_missed() {
        assert_eq!(of([0]).judge(3600), Some(Sending::Occasional));
    }

    #[test]
    fn earlier_outage_does_not_delay_the_next_report() {
        assert_eq!(of((0..100).chain(10_000..=10_100)).judge(10_161), Some(Sending::Silent(61)));
    }

    #[test]
    fn sender_that_moves_to_another_node_is_not_silent() {
        let mut rhythm = of(0..100);
        rhythm.merge(500, of(100..500));
        assert_eq!(rhythm.judge(500), Some(Sending::Steady));
        rhythm.merge(600, of([1_000_000]));
        assert_eq!(rhythm.judge(600), Some(Sending::Silent(101)), "a clock that is far ahead");
    }
}
