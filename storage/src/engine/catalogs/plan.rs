//! The catalog policy: pure functions that choose what to index together next.
//!
//! ```text
//! blocks      │   32 h   │   32 h   │ … │   32 h   │ 2 h │ 2 h │ … │ 2 h │┆┆┆
//! catalogs    │               256 h                │        32 h         │2 h│
//! ```
//!
//! A catalog covers the blocks of one *cell*, which is longer than each of them. It is written again with each new
//! block. The newest blocks have their own cell, so that a flush does not rewrite the catalog of a day, and a merge of
//! their window does not discard it.

use crate::block::catalog::BLOCKS_MAX;
use model::TimeRange;
use std::cmp::Reverse;

/// Length of the shortest cell of merged blocks, in windows.
const FIRST_WINDOWS: i128 = 16;
/// Ratio of the lengths of successive cells. A short query may visit the ended series of this many blocks.
const GROWTH: i128 = 8;
/// A catalog is written again if the new sources have at least `1 / REWRITE_RATIO` of its series.
const REWRITE_RATIO: u64 = 4;

/// A period whose blocks share a catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell {
    start_ms: i128,
    length_ms: i128,
}

impl Cell {
    /// Returns the cell of a block with this time range and compaction level.
    pub fn of(range: TimeRange, level: u8, window_ms: i64, now_ms: i64) -> Cell {
        let [min, max, window_ms, now_ms] = [range.min.0, range.max.0, window_ms, now_ms].map(i128::from);
        let awaits_merge = level == 0 && max - min < window_ms && (max - now_ms).abs() < window_ms;

        let mut length_ms = if awaits_merge { window_ms } else { FIRST_WINDOWS * window_ms };
        while !awaits_merge && length_ms <= max - min + 1 {
            length_ms *= GROWTH;
        }
        Cell { start_ms: min - min.rem_euclid(length_ms), length_ms }
    }
}

/// The properties of a catalog, or of a block without one, that the policy uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub cell: Cell,
    /// The size of a block's own index, or `None` for a catalog.
    pub index_bytes: Option<u64>,
    pub series: u64,
    pub blocks: usize,
    pub cursor_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Total size of the indexes up to which the blocks of a cell need no catalog.
    pub index_bytes_min: u64,
    /// Maximum memory for reading the sources of one catalog.
    pub cursor_bytes_max: usize,
}

/// Returns the sources of each catalog that is due, as indices into `candidates`. The newest cell comes first.
pub(super) fn due(candidates: &[Candidate], limits: Limits) -> Vec<Vec<usize>> {
    let mut order = Vec::from_iter(0..candidates.len());
    order.sort_by_key(|&at| {
        let candidate = &candidates[at];
        (Reverse(candidate.cell), candidate.index_bytes.is_none(), candidate.series)
    });
    let cells = order.chunk_by(|&a, &b| candidates[a].cell == candidates[b].cell);
    cells.filter_map(|cell| choose(candidates, cell, limits)).collect()
}

/// Chooses among the candidates of one cell. Its blocks come first, and then its catalogs from the smallest on.
fn choose(candidates: &[Candidate], cell: &[usize], limits: Limits) -> Option<Vec<usize>> {
    let index_bytes: u64 = cell.iter().filter_map(|&at| candidates[at].index_bytes).sum();
    let takes_blocks = index_bytes > limits.index_bytes_min;

    let mut chosen = Vec::new();
    let mut series = 0;
    let mut blocks = 0;
    let mut cursor_bytes = 0;
    for &at in cell.iter().filter(|&&at| takes_blocks || candidates[at].index_bytes.is_none()) {
        let next = &candidates[at];
        let is_worthwhile = next.index_bytes.is_some() || next.series <= REWRITE_RATIO * series;
        let fits =
            blocks + next.blocks <= BLOCKS_MAX && cursor_bytes + next.cursor_bytes <= limits.cursor_bytes_max;
        if chosen.is_empty() || is_worthwhile && fits {
            chosen.push(at);
            series += next.series;
            blocks += next.blocks;
            cursor_bytes += next.cursor_bytes;
        }
    }
    (takes_blocks || chosen.len() > 1).then_some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOW: i64 = 7_200_000;
    const LIMITS: Limits = Limits { index_bytes_min: 1_000, cursor_bytes_max: 100 };

    fn windows(first: i64, count: i64) -> TimeRange {
        TimeRange::new(first * WINDOW, (first + count) * WINDOW - 1)
    }

    fn block(series: u64) -> Candidate {
        let cell = Cell::of(windows(0, 1), 1, WINDOW, 0);
        Candidate { cell, index_bytes: Some(50 * series), series, blocks: 1, cursor_bytes: 1 }
    }

    fn catalog(series: u64) -> Candidate {
        Candidate { index_bytes: None, ..block(series) }
    }

    #[test]
    fn cell_is_longer_than_its_blocks_unless_they_await_their_first_merge() {
        let now_ms = 100 * WINDOW + 5;
        let length = |range, level| Cell::of(range, level, WINDOW, now_ms).length_ms / i128::from(WINDOW);
        assert_eq!([100, 99, 98].map(|window| length(windows(window, 1), 0)), [1, 1, 16]);
        assert_eq!([1, 16, 512].map(|count| length(windows(0, count), 1)), [16, 128, 1024]);
        assert!(length(TimeRange::ALL, 1) > 0);
    }

    #[test]
    fn new_block_joins_the_catalog_unless_it_is_much_smaller() {
        assert_eq!(due(&[catalog(2_000), block(1_000)], LIMITS), [[1, 0]]);
        assert_eq!(due(&[catalog(2_000), block(100)], LIMITS), [[1]]);
        assert!(due(&[catalog(2_000), catalog(100), block(10)], LIMITS).is_empty());
    }

    proptest! {
        #[test]
        fn indexing_ends_and_leaves_only_small_blocks_without_a_catalog(
            sizes in prop::collection::vec((1u64..5_000, 1usize..150), 0..200)
        ) {
            let sized = |&(series, cursor_bytes)| Candidate { cursor_bytes, ..block(series) };
            let mut all = Vec::from_iter(sizes.iter().map(sized));
            while let Some(mut chosen) = due(&all, LIMITS).pop() {
                chosen.sort_unstable();
                let sources = Vec::from_iter(chosen.iter().rev().map(|&at| all.remove(at)));
                let blocks = sources.iter().map(|source| source.blocks).sum();
                prop_assert!(blocks <= BLOCKS_MAX);
                all.push(Candidate { blocks, ..catalog(sources.iter().map(|source| source.series).sum()) });
            }
            prop_assert!(all.iter().filter_map(|one| one.index_bytes).sum::<u64>() <= LIMITS.index_bytes_min);
        }
    }
}
