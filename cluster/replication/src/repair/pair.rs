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
    pub mismatches: u32,
    /// Number of windows that differed in the last comparison of the recent windows.
    pub divergent: u64,
    /// Whether the recent windows were compared since this process started and since the peer came back.
    pub is_caught_up: bool,
    /// Timestamp up to which complete comparisons have fetched all of the peer's rows.
    pub compared_until: Option<i64>,
    /// The range of the last complete comparison of the recent windows.
    pub compared_recent: Option<(i64, i64)>,
}

impl Pair {
    /// Records a complete comparison of the recent windows, from `start` to `end`, or of all time before them.
    pub fn note_compared(&mut self, is_recent: bool, (start, end): (i64, i64)) {
        match is_recent {
            true => self.compared_recent = Some((start, end)),
            false => self.compared_until = self.compared_until.max(Some(start.saturating_sub(1))),
        }
        if let (Some(until), Some((start, end))) = (&mut self.compared_until, self.compared_recent)
            && start <= until.saturating_add(1)
        {
            *until = end;
        }
    }
}

/// Returns the exponential backoff after `times` consecutive failures, from `first_ms` up to `max_ms`.
pub(super) fn back_off(first_ms: u64, times: u32, max_ms: u64) -> u64 {
    first_ms.saturating_mul(1u64.checked_shl(times.saturating_sub(1)).unwrap_or(u64::MAX)).min(max_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_count_only_as_far_as_they_leave_no_gap() {
        let mut pair = Pair::default();
        let steps = [(true, 10, 50), (false, 10, 51), (true, 20, 60), (true, 70, 110), (false, 70, 111)];
        let until = steps.map(|(is_recent, start, end)| {
            pair.note_compared(is_recent, (start, end));
            pair.compared_until
        });
        assert_eq!(until, [None, Some(50), Some(60), Some(60), Some(110)]);
    }
}
