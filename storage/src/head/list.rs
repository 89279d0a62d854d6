//! The series of a head, indexed by slot.
//!
//! Series are stored in fixed-size arrays, so growing the list neither copies all series nor doubles its capacity.
//!
//! A series' *position* in those arrays is its slot, except between [`SeriesList::renumber`] and the end of the
//! compaction that follows it. Invariant: positions ascend with slots.

use super::series::Series;
use model::SeriesId;
use std::ops::{Index, IndexMut};

/// Number of series per array: 8 KiB, which is exactly a jemalloc size class.
const PIECE: usize = 64;

#[derive(Default)]
pub struct SeriesList {
    stored: Pieces,
    compaction: Option<Compaction>,
}

/// The state of a list whose series are being moved to their slots.
struct Compaction {
    /// By slot, the position of the series.
    positions: Vec<u32>,
    /// Number of leading slots that equal their position.
    done: usize,
}

/// The series by position. All arrays but the last are full, and none is empty.
#[derive(Default)]
struct Pieces(Vec<Vec<Series>>);

impl Pieces {
    fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * PIECE + last.len())
    }

    /// Adds a series, and returns its position.
    fn push(&mut self, series: Series) -> u32 {
        match self.0.last_mut().filter(|last| last.len() < PIECE) {
            Some(last) => last.push(series),
            None => {
                // The first array grows gradually, because a shard with few series never fills it.
                let room = if self.0.is_empty() { 1 } else { PIECE };
                let mut piece = Vec::with_capacity(room);
                piece.push(series);
                self.0.push(piece);
            }
        }
        self.len() as u32 - 1
    }

    fn pop(&mut self) {
        self.0.last_mut().and_then(Vec::pop);
        self.0.pop_if(|last| last.is_empty());
        if let [only] = &mut self.0[..] {
            only.shrink_to(only.len().next_power_of_two());
        }
    }

    #[inline]
    fn get_mut(&mut self, position: usize) -> &mut Series {
        &mut self.0[position / PIECE][position % PIECE]
    }

    /// Returns the series at `position`, and leaves a placeholder.
    fn take(&mut self, position: u32) -> Series {
        std::mem::replace(self.get_mut(position as usize), Series::new(SeriesId(0)))
    }
}

impl SeriesList {
    pub fn len(&self) -> usize {
        self.compaction.as_ref().map_or_else(|| self.stored.len(), |compaction| compaction.positions.len())
    }

    #[inline]
    fn position(&self, slot: usize) -> usize {
        self.compaction.as_ref().map_or(slot, |compaction| compaction.positions[slot] as usize)
    }

    /// Adds a series in the next slot.
    pub fn push(&mut self, series: Series) {
        let position = self.stored.push(series);
        if let Some(compaction) = &mut self.compaction {
            compaction.positions.push(position);
        }
    }

    /// Keeps only the series of the distinct `slots`, and numbers them in that order. Only those that are out of
    /// order are moved now; [`SeriesList::compact`] moves the others and frees the rest.
    pub fn renumber(&mut self, slots: Vec<u32>) {
        self.compact(u32::MAX);

        let mut positions = slots;
        let mut previous = 0;
        for position in &mut positions {
            if *position < previous {
                let series = self.stored.take(*position);
                *position = self.stored.push(series);
            }
            previous = *position;
        }
        self.compaction = Some(Compaction { positions, done: 0 });
    }

    /// Moves or frees up to `count` series, and returns whether the list is compact. No slot changes.
    pub fn compact(&mut self, count: u32) -> bool {
        let Some(Compaction { positions, done }) = &mut self.compaction else { return true };
        for _ in 0..count {
            if let Some(position) = positions.get_mut(*done) {
                *self.stored.get_mut(*done) = self.stored.take(*position);
                *position = *done as u32;
                *done += 1;
            } else if self.stored.len() > positions.len() {
                self.stored.pop();
            } else {
                self.compaction = None;
                return true;
            }
        }
        false
    }

    /// Returns the memory usage in bytes, excluding each series' own heap allocations.
    pub fn bytes(&self) -> usize {
        let pieces = &self.stored.0;
        pieces.first().map_or(0, |first| first.capacity() + (pieces.len() - 1) * PIECE) * size_of::<Series>()
    }
}

impl Index<usize> for SeriesList {
    type Output = Series;

    #[inline]
    fn index(&self, slot: usize) -> &Series {
        let position = self.position(slot);
        &self.stored.0[position / PIECE][position % PIECE]
    }
}

impl IndexMut<usize> for SeriesList {
    #[inline]
    fn index_mut(&mut self, slot: usize) -> &mut Series {
        self.stored.get_mut(self.position(slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids(list: &SeriesList) -> Vec<u128> {
        (0..list.len()).map(|slot| list[slot].id.0).collect()
    }

    proptest! {
        #[test]
        fn series_keep_their_new_slots_during_a_compaction(
            rounds in prop::collection::vec(
                (0u32..200, prop::collection::vec(0u8..8, 1..50), 0u32..300),
                1..6,
            )
        ) {
            let mut list = SeriesList::default();
            let mut expected = Vec::new();
            let mut new_ids = 1..;
            for (added, fates, count) in rounds {
                // Additions and the next renumbering meet an unfinished compaction.
                for id in new_ids.by_ref().take(added as usize) {
                    list.push(Series::new(SeriesId(id)));
                    expected.push(id);
                }
                prop_assert_eq!(&ids(&list), &expected);

                // Most series stay in order, some come last, and some are dropped.
                let fate = |slot: &u32| fates[*slot as usize % fates.len()];
                let all = 0..expected.len() as u32;
                let in_order = all.clone().filter(|slot| fate(slot) > 3);
                let slots = Vec::from_iter(in_order.chain(all.filter(|slot| fate(slot) == 3)));
                expected = slots.iter().map(|&slot| expected[slot as usize]).collect();
                list.renumber(slots);
                list.compact(count);
                prop_assert_eq!(&ids(&list), &expected);
            }

            prop_assert!(list.compact(u32::MAX));
            prop_assert_eq!(&ids(&list), &expected);
            prop_assert!(list.bytes() <= expected.len().next_multiple_of(PIECE) * size_of::<Series>());
        }
    }

    #[test]
    fn a_series_is_found_in_its_slot_however_many_follow() {
        let mut list = SeriesList::default();
        for slot in 0..3 * PIECE + 1 {
            assert_eq!(list.len(), slot);
            list.push(Series::new(SeriesId(slot as u128)));
            assert!((0..=slot).all(|slot| list[slot].id == SeriesId(slot as u128)));
        }
        assert_eq!(list.bytes(), 4 * PIECE * size_of::<Series>());
    }

    #[test]
    fn a_series_takes_two_cache_lines() {
        assert_eq!(size_of::<Series>(), 128);
    }
}
