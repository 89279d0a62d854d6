//! The series of a head, indexed by slot.
//!
//! Series are stored in fixed-size arrays, so growing the list neither copies all series nor doubles its capacity.

use super::series::Series;
use std::ops::{Index, IndexMut};

/// Number of series per array: 8 KiB, which is exactly a jemalloc size class.
const PIECE: usize = 64;

#[derive(Default)]
pub struct SeriesList {
    /// All arrays but the last are full.
    pieces: Vec<Vec<Series>>,
}

impl SeriesList {
    pub fn len(&self) -> usize {
        self.pieces.last().map_or(0, |last| (self.pieces.len() - 1) * PIECE + last.len())
    }

    /// Adds a series in the next slot.
    pub fn push(&mut self, series: Series) {
        match self.pieces.last_mut().filter(|last| last.len() < PIECE) {
            Some(last) => last.push(series),
            None => {
                // The first array grows gradually, because a shard with few series never fills it.
                let room = if self.pieces.is_empty() { 1 } else { PIECE };
                let mut piece = Vec::with_capacity(room);
                piece.push(series);
                self.pieces.push(piece);
            }
        }
    }

    /// Iterates in slot order.
    pub fn iter(&self) -> impl Iterator<Item = &Series> {
        self.pieces.iter().flatten()
    }

    /// Returns the memory usage in bytes, excluding each series' own heap allocations.
    pub fn bytes(&self) -> usize {
        self.pieces.first().map_or(0, |first| first.capacity() + (self.pieces.len() - 1) * PIECE)
            * size_of::<Series>()
    }
}

impl Index<usize> for SeriesList {
    type Output = Series;

    #[inline]
    fn index(&self, slot: usize) -> &Series {
        &self.pieces[slot / PIECE][slot % PIECE]
    }
}

impl IndexMut<usize> for SeriesList {
    #[inline]
    fn index_mut(&mut self, slot: usize) -> &mut Series {
        &mut self.pieces[slot / PIECE][slot % PIECE]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::SeriesId;

    #[test]
    fn a_series_is_found_in_its_slot_however_many_follow() {
        let mut list = SeriesList::default();
        for slot in 0..3 * PIECE + 1 {
            assert_eq!(list.len(), slot);
            list.push(Series::new(SeriesId(slot as u128)));
            assert!((0..=slot).all(|slot| list[slot].id == SeriesId(slot as u128)));
        }
        assert!(list.iter().map(|series| series.id.0).eq(0..list.len() as u128));
        assert_eq!(list.bytes(), 4 * PIECE * size_of::<Series>());
    }

    #[test]
    fn a_series_takes_two_cache_lines() {
        assert_eq!(size_of::<Series>(), 128);
    }
}
