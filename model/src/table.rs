//! Hash table from series ids, or other 128-bit hashes, to slots.
//!
//! The table stores only slots and looks up ids through a callback. Ids are already keyed hashes, so they are not
//! hashed again. Slots are numbered from 0 without gaps, and entries are never removed.

use hashbrown::HashTable;
use std::ops::DerefMut;

/// Consecutive wrong predictions after which [`Table::locate`] treats the remaining ids as unordered.
const MISSES_MAX: u32 = 2;

#[derive(Debug, Default)]
pub struct Table(HashTable<u32>);

/// Returns the low half of the id, because the top bits are the same for a whole shard.
#[inline]
fn hash(id: impl Into<u128>) -> u64 {
    id.into() as u64
}

impl Table {
    /// Returns the slot of `id`. `id_in` returns the id stored in a slot.
    #[inline]
    pub fn find<I: Copy + Eq + Into<u128>>(&self, id: I, mut id_in: impl FnMut(usize) -> I) -> Option<u32> {
        self.0.find(hash(id), |&slot| id_in(slot as usize) == id).copied()
    }

    /// Returns the first slot whose id shares a few bits of the hash with `id`. It is usually the right one.
    #[inline]
    pub fn guess(&self, id: impl Into<u128>) -> Option<u32> {
        self.0.find(hash(id), |_| true).copied()
    }

    /// Appends the result of [`Table::find`] for each id to `slots`, overlapping the cache misses.
    ///
    /// Most senders repeat their series in the same order, so the slot `next` is tried first. It is then set to the
    /// slot after the one found. Unordered ids are looked up in two passes of independent loads.
    #[inline]
    pub fn locate<I: Copy + Eq + Into<u128>>(
        &self,
        mut ids: impl Iterator<Item = I> + Clone,
        next: &mut u32,
        mut id_in: impl FnMut(usize) -> I,
        slots: &mut (impl Extend<Option<u32>> + DerefMut<Target = [Option<u32>]>),
    ) {
        let (mut predicted, mut misses) = (*next, 0);
        while misses < MISSES_MAX
            && let Some(id) = ids.next()
        {
            let is_hit = (predicted as usize) < self.0.len() && id_in(predicted as usize) == id;
            let slot = if is_hit { Some(predicted) } else { self.find(id, &mut id_in) };
            misses = if is_hit { 0 } else { misses + 1 };
            predicted = slot.map_or(predicted, |slot| slot + 1);
            slots.extend([slot]);
        }

        let unordered = slots.len();
        slots.extend(ids.clone().map(|id| self.guess(id)));
        for (slot, id) in slots[unordered..].iter_mut().zip(ids) {
            if slot.is_some_and(|slot| id_in(slot as usize) != id) {
                *slot = self.find(id, &mut id_in);
            }
            predicted = slot.map_or(predicted, |slot| slot + 1);
        }
        *next = predicted;
    }

    /// Inserts an id that is not in the table yet. `id_in` is called only for earlier slots.
    pub fn insert<I: Into<u128>>(&mut self, id: I, slot: u32, id_in: impl Fn(usize) -> I) {
        self.0.insert_unique(hash(id), slot, |&slot| hash(id_in(slot as usize)));
    }

    /// Returns the memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.0.allocation_size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeriesId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ids_are_located_in_any_order(
            batches in prop::collection::vec(prop::collection::vec((0u32..300, 1u32..6), 0..30), 1..5)
        ) {
            // Few distinct hashes, so that the first candidate is often wrong.
            let id = |slot: usize| (slot as u128) << 64 | (slot % 40) as u128;
            let (mut table, mut next) = (Table::default(), 0);
            (0..200).for_each(|slot| table.insert(id(slot), slot as u32, id));
            for runs in batches {
                let mut slots = Vec::new();
                let wanted = runs.iter().flat_map(|&(first, len)| first..first + len);
                table.locate(wanted.clone().map(|slot| id(slot as usize)), &mut next, id, &mut slots);
                prop_assert_eq!(&slots, &wanted.map(|slot| (slot < 200).then_some(slot)).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn every_id_is_found_again_while_the_table_grows() {
        let mut table = Table::default();
        let mut ids = Vec::new();
        let mut state = 1u128;
        for slot in 0..5000u32 {
            state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(7);
            // Few distinct hashes, so that whole ids must be compared.
            let id = SeriesId(state << 64 | u128::from(slot % 700));
            assert_eq!(table.find(id, |slot| ids[slot]), None);
            table.insert(id, slot, |slot| ids[slot]);
            ids.push(id);
        }
        for (slot, &id) in ids.iter().enumerate() {
            assert_eq!(table.find(id, |slot| ids[slot]), Some(slot as u32));
        }
    }
}
