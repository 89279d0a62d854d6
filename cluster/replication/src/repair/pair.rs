//! Repair state for one (shard, peer) pair.

/// The schedule and failure history of comparisons with one peer's copy of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pair {
    /// Time of the next comparison of the recent windows.
    pub recent_due_ms: u64,
    /// Time of the next comparison of the older windows.
    pub old_due_ms: u64,
    /// End of the current backoff.
    pub not_before_ms: u64,
    /// Number of consecutive failed pulls.
    pub failures: u32,
    /// Number of consecutive pulls in which the peer's rows did not match its digests.
    pub unlike: u32,
    /// Number of windows that differed in the last comparison of the recent windows.
    pub divergent: u64,
}

/// Returns the exponential backoff after `times` consecutive failures, from `first_ms` up to `max_ms`.
pub(super) fn back_off(first_ms: u64, times: u32, max_ms: u64) -> u64 {
    first_ms.saturating_mul(1u64.checked_shl(times.saturating_sub(1)).unwrap_or(u64::MAX)).min(max_ms)
}
