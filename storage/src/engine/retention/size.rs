//! Size-based retention: when the blocks exceed the size limit, the oldest windows are deleted in all shards.
//! A lowered limit takes effect only after the grace period ([`super::history`]).
//!
//! Blocks are deleted whole, so no block may hold a large share of the data. Compaction therefore treats the time span
//! that fits in the limit, estimated from the current blocks, like a time-based retention.

use crate::block::Reader;
use crate::engine::Engine;
use crate::engine::summaries::summarized::times_of;
use model::{Deletion, Lane, TimeRange, namespace};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Engine {
    /// Limits the total size of the blocks in bytes. `None` means unlimited. A lower limit than before applies after
    /// [`crate::engine::Options::retention_grace_ms`]; until then, raising it again keeps all data.
    pub fn set_size_limit(&self, max: Option<u64>) {
        self.retention.set_bytes_max(max);
    }

    /// Sets whether other nodes have copies of the data. Repair would then restore what the size limit removes here, so
    /// the caller must delete the [excess](Engine::size_excess) on all nodes instead.
    pub fn set_replicated(&self, is_replicated: bool) {
        self.retention.is_replicated.store(is_replicated, Relaxed);
    }

    /// Returns the timestamp before which samples must be deleted to meet the size limit, unless they already are.
    pub fn size_excess(&self) -> Option<i64> {
        let end = self.size_cut_off(self.retention.effective_bytes_max());
        let everything = [[namespace::any()]];
        let is_left = self.map_blocks(|block| {
            let covers =
                |one: &Arc<Deletion>| time_span(block).max <= one.range.max && one.selectors == everything;
            time_span(block).max.0 < end && !block.deletions().iter().any(covers)
        });
        is_left.contains(&true).then_some(end)
    }

    /// Returns the oldest timestamp that the configured size limit keeps, if the blocks exceed it.
    pub fn oldest_within_size(&self) -> Option<i64> {
        Some(self.size_cut_off(self.retention.bytes_max())).filter(|time| *time > i64::MIN)
    }

    /// Returns the time span and the size in bytes of every block.
    fn block_sizes(&self) -> Vec<(TimeRange, u64)> {
        self.map_blocks(|block| (time_span(block), block.meta().bytes))
    }

    /// Like [`Engine::block_sizes`], without the blocks of summaries.
    fn sample_sizes(&self) -> Vec<(TimeRange, u64)> {
        let mut sizes = self.map_blocks(|block| (block.meta().span, block.meta().bytes));
        sizes.retain(|(span, _)| Lane::of(*span) == Lane::Samples);
        sizes
    }

    /// Returns the timestamp before which blocks must be deleted to fit in `max` bytes, or `i64::MIN` if they fit.
    pub(in crate::engine) fn size_cut_off(&self, max: u64) -> i64 {
        if max == u64::MAX {
            return i64::MIN;
        }
        let ends = self.block_sizes().into_iter().map(|(span, bytes)| (span.max.0, bytes));
        first_to_keep(ends.collect(), self.options.block_window_ms, max)
    }

    /// Returns the effective retention: the configured one, or the time span that fits in the size limit if shorter.
    pub(in crate::engine) fn effective_retention_ms(&self) -> i64 {
        match self.retention.bytes_max() {
            u64::MAX => self.retention.ms(),
            max => self.retention.ms().min(fitting_ms(self.sample_sizes(), max)),
        }
    }
}

/// Returns the time that a block has samples or summaries of.
pub(in crate::engine) fn time_span(block: &Reader) -> TimeRange {
    let span = block.meta().span;
    times_of(span).filter(|_| Lane::of(span) == Lane::Summaries).reduce(TimeRange::hull).unwrap_or(span)
}

/// Estimates the time span that fits in `max` bytes. Gaps between the blocks do not count, because one sender with a
/// wrong clock can make them years long.
fn fitting_ms(mut blocks: Vec<(TimeRange, u64)>, max: u64) -> i64 {
    blocks.sort_unstable_by_key(|(span, _)| span.min);
    let (mut covered_ms, mut end, mut bytes) = (0u128, i64::MIN, 0u128);
    for (span, size) in blocks {
        covered_ms += u128::from(span.max.0.max(end).abs_diff(span.min.0.max(end)));
        end = end.max(span.max.0);
        bytes += u128::from(size);
    }
    let fitting = (covered_ms * u128::from(max)).checked_div(bytes);
    fitting.and_then(|ms| i64::try_from(ms).ok()).unwrap_or(i64::MAX)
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
    use super::*;

    #[test]
    fn a_block_from_long_ago_does_not_stretch_the_time_that_fits() {
        let block = |min, max| (TimeRange::new(min, max), 10);
        let blocks = vec![block(0, 100), block(50, 200), block(60, 70), block(-1 << 40, -1 << 40)];
        assert_eq!(fitting_ms(blocks, 80), 400);
        assert_eq!(fitting_ms(Vec::new(), 80), i64::MAX);
    }

    #[test]
    fn the_oldest_windows_go_until_the_rest_fits() {
        let blocks = vec![(39, 5), (12, 5), (28, 5), (19, 5), (21, 5)];
        for (max, first) in [(25, i64::MIN), (24, 20), (15, 20), (14, 30), (5, 30), (4, 40), (0, 40)] {
            assert_eq!(first_to_keep(blocks.clone(), 10, max), first, "{max}");
        }
        assert_eq!(first_to_keep(vec![], 10, 0), i64::MIN);
    }
}
