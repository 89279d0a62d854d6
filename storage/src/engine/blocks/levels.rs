//! The compaction policy: pure functions that choose which blocks of a shard to merge next.
//!
//! ```text
//! flush           ┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆┆    30 min each, with the range of their window
//! first merge     │   │   │   │   │   │   │   │   │   one window: 2 h
//! second merge    │                               … │ 16 windows: 32 h
//! third merge     │                               … │ 32 × 16 windows: 43 days
//! ```
//!
//! Time is divided into fixed *cells*, so that replicas produce the same blocks without coordination. A cell's blocks
//! are merged once no more are expected: the cell has no rows in the head and does not contain the current time. Each
//! sample is then written four times. Late data stays in separate blocks until there is enough of it to justify
//! rewriting the merged block.
//!
//! A cell whose merge would exceed the size limit of a block is halved until its parts fit.
//!
//! A sender whose clock stands still keeps its cell waiting for ever, and adds a block to it with every flush. Blocks
//! with the same time range are therefore merged without waiting when there are many.

use model::TimeRange;
use std::cmp::Reverse;

/// Time range that the first merge of several windows covers, in windows.
const FIRST: i64 = 16;
/// Maximum time range that a compaction merges, in flush windows.
const LONGEST: i64 = 16 * 32;
/// A compacted block spans at most `1 / PARTS_OF_RETENTION` of the retention, because a block is deleted only when all
/// of it has expired.
const PARTS_OF_RETENTION: i64 = 8;
/// A block is rewritten when the smaller blocks in its compaction range total at least `1 / REWRITE_RATIO` of its size.
const REWRITE_RATIO: u64 = 4;
/// Number of blocks with the same time range at which they are merged even though more blocks are expected.
const SAME_RANGE_MAX: usize = 8;
/// Minimum size counted for a block, which accounts for the fixed cost of each block.
const SMALL_BYTES: u64 = 64 << 10;

/// The properties of a block that the policy uses.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Candidate {
    pub range: TimeRange,
    pub bytes: u64,
}

/// Returns the length of each compaction level's time ranges in milliseconds, ascending. A `retention_ms` of `i64::MAX`
/// means forever. None is longer than `cold_after_ms`, because a block goes cold only as a whole.
pub(in crate::engine) fn cells(window_ms: i64, retention_ms: i64, cold_after_ms: i64) -> Vec<i64> {
    let longest = ((retention_ms / PARTS_OF_RETENTION).min(cold_after_ms) / window_ms).min(LONGEST);
    // Use powers of two, so that shorter compaction ranges nest in longer ones.
    let power = |windows: i64| if windows < 2 { 1 } else { 1 << windows.ilog2() };
    let (first, last) = (power(longest.min(FIRST)), power(longest));
    let mut lengths = if last < 4 * first { vec![1, last] } else { vec![1, first, last] };
    lengths.dedup();
    lengths.into_iter().map(|length| length * window_ms).collect()
}

/// Returns the indices of the blocks to merge next. `waits` returns whether more blocks are expected in a time range.
pub(in crate::engine) fn choose(
    blocks: &[Candidate],
    cells: &[i64],
    bytes_max: u64,
    waits: impl Fn(TimeRange) -> bool,
) -> Option<Vec<usize>> {
    let mut shorter = cells.first()? - 1;
    for &length in cells {
        let mut part = length;
        while part > shorter {
            let group = |range| cell(range, length).filter(|cell| !waits(*cell)).and(cell(range, part));
            if let Some(chosen) = choose_group(blocks, group, 2, bytes_max) {
                return Some(chosen);
            }
            part /= 2;
        }
        shorter = length;
    }
    choose_group(blocks, Some, SAME_RANGE_MAX, bytes_max)
}

/// Returns the cell of this length that contains `range`, if there is one.
pub(in crate::engine) fn cell(range: TimeRange, length: i64) -> Option<TimeRange> {
    let min = range.min.0.checked_sub(range.min.0.rem_euclid(length))?;
    let cell = TimeRange::new(min, min.checked_add(length - 1)?);
    (range.max <= cell.max).then_some(cell)
}

/// Groups the blocks by the result of `group` for their time range. Returns the blocks to merge from one group that has
/// at least `count_min` blocks, if they have at most `bytes_max` in total.
fn choose_group(
    blocks: &[Candidate],
    group: impl Fn(TimeRange) -> Option<TimeRange>,
    count_min: usize,
    bytes_max: u64,
) -> Option<Vec<usize>> {
    let mut inside: Vec<(TimeRange, usize)> =
        blocks.iter().enumerate().filter_map(|(number, block)| Some((group(block.range)?, number))).collect();
    // Newest group first, because it is read most.
    inside.sort_unstable_by_key(|&(range, number)| (Reverse((range.min, range.max)), number));
    let groups = inside.chunk_by(|a, b| a.0 == b.0);
    let fits =
        |chosen: &Vec<usize>| chosen.iter().map(|&number| blocks[number].bytes).sum::<u64>() <= bytes_max;
    groups
        .filter(|group| group.len() >= count_min)
        .find_map(|group| choose_by_size(blocks, group).filter(fits))
}

/// Returns the largest block of a group that is worth rewriting, together with all smaller blocks of the group.
fn choose_by_size(blocks: &[Candidate], cell: &[(TimeRange, usize)]) -> Option<Vec<usize>> {
    let bytes = |number: usize| blocks.get(number).map_or(0, |block| block.bytes.max(SMALL_BYTES));
    let mut cell: Vec<usize> = cell.iter().map(|&(_, number)| number).collect();
    cell.sort_by_key(|&number| Reverse(bytes(number)));
    let mut smaller: u64 = cell.iter().map(|&number| bytes(number)).sum();
    let first = cell.iter().position(|&number| {
        smaller -= bytes(number);
        smaller.saturating_mul(REWRITE_RATIO) >= bytes(number)
    })?;
    let chosen = cell.split_off(first);
    (chosen.len() > 1).then_some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOW: i64 = 7_200_000;

    fn window(number: i64, bytes: u64) -> Candidate {
        Candidate { range: TimeRange::new(number * WINDOW, (number + 1) * WINDOW - 1), bytes }
    }

    /// Merges until no merge is due, and returns the number of bytes written.
    fn sum_stored(blocks: &mut Vec<Candidate>, cells: &[i64], until: i64) -> u64 {
        merge_within(blocks, cells, until, u64::MAX)
    }

    fn merge_within(blocks: &mut Vec<Candidate>, cells: &[i64], until: i64, bytes_max: u64) -> u64 {
        let mut written = 0;
        while let Some(chosen) = choose(blocks, cells, bytes_max, |cell| cell.max.0 >= until) {
            assert!(chosen.len() > 1);
            let merged = chosen
                .iter()
                .map(|&number| blocks[number])
                .reduce(|a, b| Candidate { range: a.range.hull(b.range), bytes: a.bytes + b.bytes });
            let mut number = 0;
            blocks.retain(|_| {
                number += 1;
                !chosen.contains(&(number - 1))
            });
            blocks.extend(merged);
            written += merged.unwrap().bytes;
        }
        written
    }

    #[test]
    fn five_years_are_a_few_dozen_blocks_written_four_times() {
        let cells = cells(WINDOW, i64::MAX, i64::MAX);
        assert_eq!(cells, [WINDOW, 16 * WINDOW, 512 * WINDOW]);
        let windows = 5 * 365 * 12;
        let (mut blocks, mut written, mut most) = (Vec::new(), 0, 0);
        for number in 0..windows {
            blocks.extend([window(number, 250_000); 4]);
            written += 1_000_000 + sum_stored(&mut blocks, &cells, (number + 1) * WINDOW);
            most = most.max(blocks.len());
        }
        assert!(most <= 93, "{most} blocks of one shard");
        assert!(written <= 4 * windows as u64 * 1_000_000);
    }

    #[test]
    fn a_cell_above_the_limit_is_merged_in_parts_that_fit() {
        let cells = cells(WINDOW, i64::MAX, i64::MAX);
        for (window_mib, count) in [(4, 1), (20, 4), (185, 32), (600, 128), (5_000, 512)] {
            let mut blocks = Vec::new();
            let mut written = 0;
            for number in 0..512 {
                blocks.push(window(number, window_mib << 20));
                written += merge_within(&mut blocks, &cells, (number + 1) * WINDOW, 4 << 30);
            }
            assert_eq!(blocks.len(), count, "{window_mib} MiB");
            assert!(written <= 2 * 512 * (window_mib << 20));
        }
    }

    #[test]
    fn no_block_outlives_the_retention_by_more_than_an_eighth() {
        for days in [1, 2, 7, 15, 30, 90, 400, 4_000] {
            let retention = days * 86_400_000;
            assert!(
                cells(WINDOW, retention, i64::MAX).iter().all(|&length| length <= retention / 8),
                "{days} days"
            );
        }
        assert_eq!(cells(WINDOW, 15 * 86_400_000, i64::MAX), [WINDOW, 16 * WINDOW]);
        assert_eq!(cells(WINDOW, 3_600_000, i64::MAX), [WINDOW]);
    }

    #[test]
    fn a_little_that_comes_late_does_not_rewrite_weeks_and_much_of_it_does() {
        let cells = cells(WINDOW, i64::MAX, i64::MAX);
        let all = Candidate { range: TimeRange::new(0, 512 * WINDOW - 1), bytes: 1 << 30 };
        let late = |count: i64, bytes| (0..count).map(move |number| window(17 * number, bytes));
        let mut blocks: Vec<Candidate> = [all].into_iter().chain(late(20, 1 << 20)).collect();
        assert_eq!(sum_stored(&mut blocks, &cells, i64::MAX), 20 << 20);
        assert_eq!(blocks.len(), 2);
        blocks.extend(late(20, 1 << 24));
        sum_stored(&mut blocks, &cells, i64::MAX);
        assert_eq!(blocks.len(), 1);
    }

    proptest! {
        #[test]
        fn merging_ends_and_leaves_few_blocks_whatever_there_was(
            ranges in prop::collection::vec((any::<i64>(), 0i64..1 << 34, 0u64..1 << 36), 0..60),
            near in prop::collection::vec((0i64..600, 0u64..1 << 32), 0..200),
            until in any::<i64>()
        ) {
            let cells = cells(WINDOW, i64::MAX, i64::MAX);
            let far = ranges.iter().map(|&(min, length, bytes)| Candidate {
                range: TimeRange::new(min, min.saturating_add(length)),
                bytes,
            });
            let mut blocks: Vec<Candidate> = far.chain(near.iter().map(|&(n, bytes)| window(n, bytes))).collect();
            sum_stored(&mut blocks, &cells, until);
            for length in cells {
                let mut by_cell = std::collections::BTreeMap::<i64, u32>::new();
                for block in &blocks {
                    let (a, b) = (block.range.min.0.div_euclid(length), block.range.max.0.div_euclid(length));
                    if a == b && (a + 1).checked_mul(length).is_some_and(|end| end <= until) {
                        *by_cell.entry(a).or_default() += 1;
                    }
                }
                // Each remaining block is more than four times as large as all smaller ones together.
                prop_assert!(by_cell.values().all(|&count| count <= 12), "{:?}", by_cell);
            }
        }
    }
}
