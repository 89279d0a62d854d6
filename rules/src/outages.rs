//! The times in which a group could not store its turns. Senders could not write then either, so they do not count
//! towards the wait for late samples. They are the gaps between checkpoints, so every node finds the same.

use std::ops::Range;

/// Minimum delay of a turn that counts as an outage.
pub const OUTAGE_MIN_MS: i64 = 30_000;
/// Maximum time after an outage for which irregular senders are waited for too.
pub const RECOVERY_MAX_MS: i64 = 120_000;
/// Maximum age of an outage that counts.
pub const AGE_MAX_MS: i64 = 86_400_000;

#[derive(Clone, Default)]
pub struct Outages {
    served_ms: Option<i64>,
    gaps: Vec<Range<i64>>,
}

impl Outages {
    /// Records that a turn was stored at some time within `during`.
    pub fn serve(&mut self, during: Range<i64>, interval_ms: i64) {
        match self.served_ms {
            Some(last_ms) if during.start - last_ms >= interval_ms + OUTAGE_MIN_MS => {
                self.gaps.retain(|gap| during.start - gap.end < AGE_MAX_MS);
                self.gaps.push(last_ms..during.end);
                self.served_ms = Some(during.end);
            }
            last_ms => self.served_ms = last_ms.max(Some(during.start)),
        }
    }

    /// Returns the time since which there has been `wait_ms` of service.
    pub fn before(&self, now_ms: i64, wait_ms: i64) -> i64 {
        let skip = |time_ms, gap: &Range<i64>| {
            if gap.end > time_ms { time_ms - (gap.end - gap.start) } else { time_ms }
        };
        self.gaps.iter().rev().fold(now_ms - wait_ms.min(AGE_MAX_MS), skip).max(now_ms - AGE_MAX_MS)
    }

    /// Returns the end of the last outage.
    pub fn end_ms(&self) -> Option<i64> {
        self.gaps.last().map(|gap| gap.end)
    }

    /// Returns whether the last outage has been over for less time than it took.
    pub fn is_recovering(&self, now_ms: i64) -> bool {
        self.gaps.last().is_some_and(|gap| now_ms - gap.end < (gap.end - gap.start).min(RECOVERY_MAX_MS))
    }
}
