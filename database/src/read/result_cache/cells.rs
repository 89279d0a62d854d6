//! Divides time into the cells by whose digests a cached answer is validated.
//!
//! ```text
//! │    16 h    │   8 h   │ 4 h │ 2 h │ 24 min │ … │ 2 min │ 1 min │ 1 min │
//! ```
//!
//! Changes are most likely in recent data, so cells grow with their age. That also bounds their number.

use model::time::WINDOW_MS;
use model::{TimeRange, Timestamp};

/// Replicas know the digests of minutes only for the last four hours.
const MINUTE_MS: i64 = 60_000;

/// A time range and the digest of all samples in it.
pub type Cell = (TimeRange, u64);

/// Returns adjacent aligned ranges, in time order, that cover `samples` as far as it lies within `readable`.
pub fn covering(samples: TimeRange, readable: TimeRange) -> Vec<TimeRange> {
    let floor = |time: Timestamp, size: i64| time.0 - time.0.rem_euclid(size);
    let first = match floor(samples.min, WINDOW_MS) {
        first if first < readable.min.0 => floor(readable.min, WINDOW_MS) + WINDOW_MS,
        first => first,
    };
    let end = floor(samples.max.min(readable.max), MINUTE_MS) + MINUTE_MS;
    let (mut cells, mut at) = (Vec::new(), end);
    while at > first.max(samples.min.0) {
        // Each size divides the next.
        let sizes = [2, 4, 8, 24].map(|minutes| minutes * MINUTE_MS).into_iter();
        let sizes = sizes.chain((0..32).map(|doublings| WINDOW_MS << doublings));
        let size = sizes.take_while(|size| at % size == 0 && *size <= end - at).last().unwrap_or(MINUTE_MS);
        cells.push(TimeRange::new(first.max(at - size), at - 1));
        at -= size;
    }
    cells.reverse();
    cells
}

/// Returns the time range of each run of adjacent cells.
pub fn runs(cells: &[Cell]) -> impl Iterator<Item = TimeRange> {
    cells.chunk_by(|a, b| a.0.max.0 + 1 == b.0.min.0).map(|run| run[0].0.hull(run[run.len() - 1].0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_few_adjacent_cells_cover_any_range(min in -1i64 << 42..1 << 42, len in 0i64..1 << 42, shift in 0..42) {
            let samples = TimeRange::new(min, min + (len >> shift));
            let cells: Vec<Cell> = covering(samples, TimeRange::ALL).into_iter().map(|cell| (cell, 0)).collect();
            let [run] = runs(&cells).collect::<Vec<_>>()[..] else { panic!("{cells:?}") };
            prop_assert_eq!(run.intersection(samples), samples);
            prop_assert!(cells.len() <= cluster_replication::read::RANGES_MAX / 2, "{} cells", cells.len());
        }
    }
}
