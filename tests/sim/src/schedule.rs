//! The event queue and the simulated clock.

use std::collections::{BTreeMap, VecDeque};

/// Time span of the ring buffer. Most events are due within it.
const SOON_MS: u64 = 1_024;

/// A queue of events, ordered by due time and then by insertion.
pub struct Schedule<E> {
    now_ms: u64,
    planned: u64,
    /// Ring buffer with one queue per upcoming millisecond.
    soon: Vec<VecDeque<Box<E>>>,
    /// Events beyond the ring's span. Each was inserted before any ring event with the same due time.
    later: BTreeMap<(u64, u64), Box<E>>,
}

impl<E> Default for Schedule<E> {
    fn default() -> Schedule<E> {
        let soon = (0..SOON_MS).map(|_| VecDeque::new()).collect();
        Schedule { now_ms: 0, planned: 0, soon, later: BTreeMap::new() }
    }
}

impl<E> Schedule<E> {
    /// Returns the time since the start of the run.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Schedules an event after `delay_ms`.
    pub fn after(&mut self, delay_ms: u64, event: E) {
        let (at_ms, event) = (self.now_ms + delay_ms, Box::new(event));
        if delay_ms < SOON_MS {
            self.soon[(at_ms % SOON_MS) as usize].push_back(event);
        } else {
            self.planned += 1;
            self.later.insert((at_ms, self.planned), event);
        }
    }

    /// Takes the next event before `end_ms` and advances the clock to it. Without one, the clock advances to `end_ms`.
    pub fn next_before(&mut self, end_ms: u64) -> Option<Box<E>> {
        let later_ms = self.later.first_key_value().map_or(u64::MAX, |((at_ms, _), _)| *at_ms);
        while self.now_ms < end_ms {
            if self.now_ms == later_ms {
                return self.later.pop_first().map(|(_, event)| event);
            }
            if let Some(event) = self.soon[(self.now_ms % SOON_MS) as usize].pop_front() {
                return Some(event);
            }
            self.now_ms += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use std::collections::BTreeSet;

    #[test]
    fn events_come_in_the_order_of_their_time_and_then_of_planning() {
        let mut random = Random::announced("schedule");
        let (mut schedule, mut sorted) = (Schedule::default(), BTreeSet::new());
        for number in 0..20_000 {
            // Few distinct delays on both sides of the ring's end, so that many events share a time.
            let delay_ms = (random.below(4) * SOON_MS / 2 + random.below(3)).saturating_sub(1);
            schedule.after(delay_ms, number);
            sorted.insert((schedule.now_ms() + delay_ms, number));
            let end_ms = schedule.now_ms() + random.below(3);
            let due = sorted.first().copied().filter(|(at_ms, _)| *at_ms < end_ms);
            assert_eq!(schedule.next_before(end_ms).map(|number| (schedule.now_ms(), *number)), due);
            match due {
                Some(due) => drop(sorted.remove(&due)),
                None => assert_eq!(schedule.now_ms(), end_ms),
            }
        }
        assert!(schedule.now_ms() > 2 * SOON_MS);
    }
}
