//! From series id to slot.
//!
//! The table holds slots only, and asks its owner for the id in a slot. Ids are keyed hashes already and are not hashed again. Nothing is ever
//! removed: a head that drops series is rebuilt.

use hashbrown::HashTable;
use model::SeriesId;

/// Maps ids to slots.
#[derive(Default)]
pub struct Table(HashTable<u32>);

/// The low half of the id, because the top bits are the same for a whole shard.
#[inline]
fn hash(id: SeriesId) -> u64 {
    id.0 as u64
}

impl Table {
    /// The slot of `id`. `id_in` gives the id in a slot.
    #[inline]
    pub fn find(&self, id: SeriesId, id_in: impl Fn(usize) -> SeriesId) -> Option<u32> {
        self.0.find(hash(id), |&slot| id_in(slot as usize) == id).copied()
    }

    /// Adds an id that is not there. `id_in` is asked only for earlier slots.
    pub fn insert(&mut self, id: SeriesId, slot: u32, id_in: impl Fn(usize) -> SeriesId) {
        self.0.insert_unique(hash(id), slot, |&slot| hash(id_in(slot as usize)));
    }

    /// Bytes of memory.
    pub fn bytes(&self) -> usize {
        self.0.allocation_size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
