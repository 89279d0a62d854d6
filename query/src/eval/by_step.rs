//! Per-step statistics: the number of samples that a query first needs at each step.

use super::Steps;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Sample counts per step, shared by all threads of one query.
#[derive(Debug)]
pub struct ByStep {
    steps: Steps,
    counts: Vec<AtomicU64>,
}

impl ByStep {
    pub fn new(steps: Steps) -> ByStep {
        ByStep { steps, counts: (0..steps.count).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Counts each timestamp at the first step that needs it. `end` is the latest time that the last step reads, which
    /// an offset can shift away from the query's end.
    pub fn count(&self, timestamps: impl Iterator<Item = i64>, end: i64) {
        let first = end.saturating_sub(self.steps.end()).saturating_add(self.steps.start);
        let step = self.steps.step.unsigned_abs().max(1);
        for timestamp in timestamps {
            let after = u64::try_from(timestamp.saturating_sub(first)).unwrap_or(0);
            let index = usize::try_from(after.div_ceil(step)).unwrap_or(usize::MAX);
            if let Some(count) = self.counts.get(index.min(self.counts.len().saturating_sub(1))) {
                count.fetch_add(1, Relaxed);
            }
        }
    }

    /// Adds the counts of a fragment that ran on another node.
    pub fn add(&self, counts: &[u64]) {
        for (count, more) in self.counts.iter().zip(counts) {
            count.fetch_add(*more, Relaxed);
        }
    }

    /// Returns the timestamp and sample count of each step.
    pub fn finish(self) -> Vec<(i64, u64)> {
        self.steps.iter().zip(self.counts.into_iter().map(AtomicU64::into_inner)).collect()
    }
}
