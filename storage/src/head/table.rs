//! Hash table from series id to slot.
//!
//! The table stores only slots and looks up ids through a callback. Ids are already keyed hashes, so they are not
//! hashed again. Entries are never removed: the head is rebuilt to drop series.

use hashbrown::HashTable;
use model::SeriesId;

#[derive(Default)]
pub struct Table(HashTable<u32>);

/// Returns the low half of the id, because the top bits are the same for a whole shard.
#[inline]
fn hash(id: SeriesId) -> u64 {
    id.0 as u64
}

impl Table {
    /// Returns the slot of `id`. `id_in` returns the id stored in a slot.
    #[inline]
    pub fn find(&self, id: SeriesId, id_in: impl Fn(usize) -> SeriesId) -> Option<u32> {
        self.0.find(hash(id), |&slot| id_in(slot as usize) == id).copied()
    }

    /// Inserts an id that is not in the table yet. `id_in` is called only for earlier slots.
    pub fn insert(&mut self, id: SeriesId, slot: u32, id_in: impl Fn(usize) -> SeriesId) {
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
