//! The latest appends to a shard, which explain why its digests differ from another replica's while writes are in flight.
//!
//! ```text
//! this replica    … a b c   e        its digest without e
//! the other one   … a c b d          equals the other's without d, so the other lacks only rows of e
//! ```
//!
//! The lists only suggest what to subtract. The proof is the equality of the digests, so a list that is incomplete or
//! outdated cannot hide a row.

use super::MINUTE_MS;
use model::{Arrival, Digest, TimeRange};
use planted::plant;
use std::collections::VecDeque;

/// Maximum number of entries. It exceeds what another replica lists, so that its older entries are still found here.
const ENTRIES_MAX: usize = 2 * Arrival::LISTED_MAX;

/// Maximum number of remembered slots, 16 KiB per shard.
const SLOTS_MAX: usize = 4096;

/// Time before the latest append from which appends may still be in flight to another replica.
const IN_FLIGHT_MS: u64 = 500;

/// The rows that one append added to one minute.
struct Entry {
    arrival: Arrival,
    appended_at: i64,
    /// Positions of the first and last of its slots among all that were ever added.
    first: u64,
    last: u64,
}

#[derive(Default)]
pub struct Arrivals {
    entries: VecDeque<Entry>,
    /// Number of entries at the end that belong to the current append.
    open: usize,
    slots: VecDeque<u32>,
    /// Number of slots that were ever added.
    added: u64,
}

impl Arrivals {
    pub fn begin_append(&mut self) {
        self.open = 0;
    }

    /// Records a new row of the series in `slot`.
    #[inline]
    pub fn add(&mut self, now: i64, slot: u32, timestamp: i64, digest: Digest) {
        if self.slots.len() == SLOTS_MAX {
            self.slots.pop_front();
        }
        self.slots.push_back(slot);
        let position = self.added;
        self.added += 1;
        let minute = timestamp.div_euclid(MINUTE_MS).saturating_mul(MINUTE_MS);
        let digest = digest.0 as u64;
        // Current samples span at most two minutes.
        let mut open = self.entries.iter_mut().rev().take(self.open.min(2));
        if let Some(entry) = open.find(|entry| entry.arrival.minute == minute) {
            entry.arrival.digest = entry.arrival.digest.wrapping_add(digest);
            entry.last = position;
            return;
        }
        if self.entries.len() == ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(Entry {
            arrival: Arrival { minute, digest },
            appended_at: now,
            first: position,
            last: position,
        });
        self.open += 1;
    }

    /// See [`model::Replica::arrivals`].
    pub fn latest(&self) -> Vec<Arrival> {
        let newest = self.entries.back().map_or(0, |entry| entry.appended_at);
        let recent =
            self.entries.iter().rev().take_while(|entry| entry.appended_at.abs_diff(newest) <= IN_FLIGHT_MS);
        recent.take(Arrival::LISTED_MAX).map(|entry| entry.arrival).collect()
    }

    /// Returns the slots of the series of which another replica may lack rows in `range`, if the latest appends explain
    /// the `difference` of the digests. That is this replica's digest minus the other's.
    pub fn explain(&self, range: TimeRange, mut difference: u64, theirs: &[u64]) -> Option<Vec<u32>> {
        let own = self.entries.iter().rev().filter(|entry| range.contains(entry.arrival.minute));
        for &digest in theirs {
            if !own.clone().any(|entry| entry.arrival.digest == digest) {
                difference = difference.wrapping_add(digest);
            }
        }
        let mut unlisted = own.filter(|entry| !theirs.contains(&entry.arrival.digest));
        let forgotten = self.added - self.slots.len() as u64;
        let mut slots = Vec::new();
        while difference != 0 {
            let Entry { arrival, first, last, .. } = unlisted.next()?;
            difference = difference.wrapping_sub(arrival.digest);
            plant!(OmitArrivals, continue);
            slots.extend(
                self.slots.range(first.checked_sub(forgotten)? as usize..=(last - forgotten) as usize),
            );
        }
        slots.sort_unstable();
        Some(slots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{DigestKey, SeriesId};
    use proptest::prelude::*;

    /// Appends one row to each slot in turn, and returns the sum of their digests.
    fn replica(slots: impl Iterator<Item = u32>) -> (Arrivals, u64) {
        let mut arrivals = Arrivals::default();
        let mut sum = Digest::default();
        for slot in slots {
            let digest = DigestKey::new(SeriesId(slot.into())).float(1000, 1.0);
            arrivals.begin_append();
            arrivals.add(0, slot, 1000, digest);
            sum += digest;
        }
        (arrivals, sum.0 as u64)
    }

    fn in_flight() -> impl Strategy<Value = Vec<u32>> {
        prop::sample::subsequence(Vec::from_iter(5000..5020), 0..=20).prop_shuffle()
    }

    proptest! {
        #[test]
        fn writes_in_flight_are_explained_and_older_gaps_are_not(here in in_flight(), there in in_flight(), lost in 0u32..2) {
            let (own, own_sum) = replica((0..5000).chain(here.clone()));
            let (other, other_sum) = replica((lost..5000).chain(there.clone()));
            let listed: Vec<u64> = other.latest().iter().map(|arrival| arrival.digest).collect();
            let lacking = (5000..5020).filter(|slot| here.contains(slot) && !there.contains(slot));
            let explained = own.explain(TimeRange::ALL, own_sum.wrapping_sub(other_sum), &listed);
            prop_assert_eq!(explained, (lost == 0).then(|| lacking.collect()));
        }
    }
}
