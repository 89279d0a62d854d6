//! Size-based retention: when the blocks exceed the size limit, the oldest windows are deleted in all shards.
//!
//! Blocks are deleted whole, so no block may hold a large share of the data. Compaction therefore treats the time span
//! that fits in the limit, estimated from the current blocks, like a time-based retention.

use super::Engine;
use std::sync::atomic::Ordering::Relaxed;

/// A summary of the blocks of all shards.
struct Blocks {
    /// Last timestamp and size in bytes of each block.
    ends: Vec<(i64, u64)>,
    /// Earliest timestamp in any block.
    oldest: i64,
}

impl Engine {
    /// Limits the total size of the blocks in bytes. `None` means unlimited.
    ///
    /// Use this only without replication, because repair would restore the deleted data from another replica.
    pub fn keep_bytes(&self, max: Option<u64>) {
        self.kept.bytes_max.store(max.unwrap_or(u64::MAX), Relaxed);
    }

    fn blocks_bound(&self) -> Option<(u64, Blocks)> {
        let max = Some(self.kept.bytes_max.load(Relaxed)).filter(|max| *max < u64::MAX)?;
        let mut blocks = Blocks { ends: Vec::new(), oldest: i64::MAX };
        for shard in &self.shards {
            for block in &*shard.state.lock().blocks {
                let meta = block.meta();
                blocks.ends.push((meta.span.max.0, meta.bytes));
                blocks.oldest = blocks.oldest.min(meta.span.min.0);
            }
        }
        Some((max, blocks))
    }

    /// Returns the timestamp before which blocks must be deleted to meet the size limit, or `i64::MIN` if it is met.
    pub(super) fn oversize(&self) -> i64 {
        self.blocks_bound()
            .map_or(i64::MIN, |(max, blocks)| first_to_keep(blocks.ends, self.options.block_window_ms, max))
    }

    /// Returns the effective retention: the configured one, or the time span that fits in the size limit if shorter.
    pub(super) fn kept_ms(&self) -> i64 {
        let by_size = self.blocks_bound().and_then(|(max, blocks)| {
            let newest = blocks.ends.iter().map(|&(end, _)| end).max()?;
            let bytes = blocks.ends.iter().map(|&(_, bytes)| bytes).sum::<u64>().max(1);
            let time = u128::from(newest.abs_diff(blocks.oldest)) * u128::from(max) / u128::from(bytes);
            Some(i64::try_from(time).unwrap_or(i64::MAX))
        });
        self.retention_ms().min(by_size.unwrap_or(i64::MAX))
    }
}

/// Returns the start of the first window to keep, such that the blocks ending in it or later total at most `max` bytes.
/// All shards keep the same windows.
fn first_to_keep(mut ends: Vec<(i64, u64)>, window_ms: i64, max: u64) -> i64 {
    let mut bytes: u64 = ends.iter().map(|&(_, bytes)| bytes).sum();
    ends.sort_unstable();
    let mut first = i64::MIN;
    for (end, size) in ends {
        if bytes <= max && end >= first {
            break;
        }
        bytes -= size;
        first = (end.div_euclid(window_ms) + 1).saturating_mul(window_ms);
    }
    first
}

#[cfg(test)]
mod tests {
    use super::first_to_keep;

    #[test]
    fn the_oldest_windows_go_until_the_rest_fits() {
        let blocks = vec![(39, 5), (12, 5), (28, 5), (19, 5), (21, 5)];
        for (max, first) in [(25, i64::MIN), (24, 20), (15, 20), (14, 30), (5, 30), (4, 40), (0, 40)] {
            assert_eq!(first_to_keep(blocks.clone(), 10, max), first, "{max}");
        }
        assert_eq!(first_to_keep(vec![], 10, 0), i64::MIN);
    }
}
