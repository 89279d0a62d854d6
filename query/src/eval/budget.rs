//! Per-query accounting of the samples read and the samples held in memory.

use model::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Enforces the limit on samples held in memory. Shared by all threads of one query.
#[derive(Debug, Default)]
pub struct Budget {
    held: AtomicU64,
    peak: AtomicU64,
    samples: AtomicU64,
    bytes: AtomicU64,
    max: u64,
}

/// The amount of data that a query has decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    pub samples: u64,
    /// In-memory size of the decoded samples.
    pub bytes: u64,
}

impl Budget {
    /// Creates a budget that allows `max` samples in memory at once.
    pub fn new(max: u64) -> Arc<Budget> {
        Arc::new(Budget { max, ..Budget::default() })
    }

    /// Reserves `samples` until the returned guard is dropped. Fails if that exceeds the limit.
    pub fn hold(self: &Arc<Budget>, samples: usize) -> Result<Held, Error> {
        let samples = samples as u64;
        let now = self.held.fetch_add(samples, Relaxed) + samples;
        let held = Held(Some((self.clone(), samples)));
        self.peak.fetch_max(now, Relaxed);
        if now > self.max {
            return Err(Error::Limit {
                what: "samples held in memory by one query",
                key: "limits.query_samples_max",
                max: self.max,
                got: now,
            });
        }
        Ok(held)
    }

    /// Records decoded samples and their in-memory size.
    pub fn count_read(&self, samples: usize, bytes: usize) {
        self.samples.fetch_add(samples as u64, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Returns the totals decoded so far.
    pub fn read(&self) -> Read {
        Read { samples: self.samples.load(Relaxed), bytes: self.bytes.load(Relaxed) }
    }

    /// Returns the peak number of samples held so far.
    pub fn peak(&self) -> u64 {
        self.peak.load(Relaxed)
    }
}

/// A reservation in a [`Budget`], released on drop.
#[derive(Debug, Default)]
pub struct Held(Option<(Arc<Budget>, u64)>);

impl Held {
    /// Absorbs another reservation from the same budget.
    pub fn join(&mut self, mut other: Held) {
        match (&mut self.0, other.0.take()) {
            (Some((_, mine)), Some((_, theirs))) => *mine += theirs,
            (mine @ None, theirs) => *mine = theirs,
            (Some(_), None) => {}
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some((budget, samples)) = &self.0 {
            budget.held.fetch_sub(*samples, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_is_given_back_and_the_peak_stays() {
        let budget = Budget::new(10);
        let first = budget.hold(6).unwrap();
        assert!(budget.hold(5).is_err());
        drop(first);
        let mut second = budget.hold(6).unwrap();
        second.join(budget.hold(4).unwrap());
        assert!(budget.hold(1).is_err());
        drop(second);
        drop(budget.hold(10).unwrap());
        assert_eq!(budget.peak(), 11);
    }
}
