//! The arrival times of a shard's new blocks, by their time range. Compaction leaves a range alone while more may come.

use model::TimeRange;

/// The ranges of the latest new blocks, each with the uptime of its arrival. Merged blocks do not count.
pub(crate) struct Additions(Vec<(TimeRange, u64)>);

impl Additions {
    /// Treats all time as changed at the start, because a backfill may have been running.
    pub fn since(now_ms: u64) -> Additions {
        Additions(vec![(TimeRange::ALL, now_ms)])
    }

    pub fn add(&mut self, range: TimeRange, now_ms: u64) {
        self.0.retain(|(other, _)| *other != range);
        self.0.push((range, now_ms));
    }

    /// Returns the ranges that have received a block in the last `ms`.
    pub fn within(&self, ms: u64, now_ms: u64) -> impl Iterator<Item = TimeRange> {
        self.0.iter().filter(move |(_, at_ms)| now_ms.saturating_sub(*at_ms) < ms).map(|(range, _)| *range)
    }

    /// Forgets all but the last `ms`.
    pub fn retain(&mut self, ms: u64, now_ms: u64) {
        self.0.retain(|(_, at_ms)| now_ms.saturating_sub(*at_ms) < ms);
    }
}
