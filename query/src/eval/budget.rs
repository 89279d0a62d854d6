//! Per-query accounting of the samples read, and of the samples and bytes held in memory.

use model::{Account, Error, Reservation};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Memory of a sample in a column.
const SAMPLE_BYTES: u64 = size_of::<f64>() as u64;

/// Enforces the limit on samples held in memory, and reserves the query's memory. Shared by all threads of one query.
#[derive(Debug)]
pub struct Budget {
    held: AtomicU64,
    /// Bytes held in addition to [`SAMPLE_BYTES`] for each of the `held` samples.
    extra: AtomicU64,
    peak: AtomicU64,
    samples: AtomicU64,
    bytes: AtomicU64,
    max: u64,
    /// Covers the peak so far. It does not shrink, so most calls of [`Budget::hold`] never reach the ledger.
    memory: Mutex<Reservation>,
    /// The size of `memory`, readable without its lock.
    reserved: AtomicU64,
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
    pub fn new(max: u64, account: &Account) -> Arc<Budget> {
        let [held, extra, peak, samples, bytes, reserved] = Default::default();
        let memory = Mutex::new(account.charge(0));
        Arc::new(Budget { held, extra, peak, samples, bytes, max, memory, reserved })
    }

    /// Reserves `samples` until the returned guard is dropped. Fails if that exceeds a limit.
    pub fn hold(self: &Arc<Budget>, samples: usize) -> Result<Held, Error> {
        self.hold_with(samples, 0)
    }

    /// Like [`Budget::hold`], with `extra_bytes` that do not count as samples.
    pub fn hold_with(self: &Arc<Budget>, samples: usize, extra_bytes: usize) -> Result<Held, Error> {
        let (samples, extra) = (samples as u64, extra_bytes as u64);
        let now = self.held.fetch_add(samples, Relaxed) + samples;
        if extra > 0 {
            self.extra.fetch_add(extra, Relaxed);
        }
        let held = Held(Some((self.clone(), samples, extra)));
        self.peak.fetch_max(now, Relaxed);
        if now > self.max {
            return Err(Error::Limit {
                what: "samples held in memory by one query",
                key: "limits.query_samples_max",
                max: self.max,
                got: now,
            });
        }
        let bytes = now * SAMPLE_BYTES + self.extra.load(Relaxed);
        if bytes > self.reserved.load(Relaxed) {
            let mut memory = self.memory.lock();
            memory.cover(bytes as usize)?;
            self.reserved.store(memory.bytes(), Relaxed);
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

/// Samples and extra bytes reserved in a [`Budget`], released on drop.
#[derive(Debug, Default)]
pub struct Held(Option<(Arc<Budget>, u64, u64)>);

impl Held {
    /// Absorbs another reservation from the same budget.
    pub fn join(&mut self, mut other: Held) {
        match (&mut self.0, other.0.take()) {
            (Some(mine), Some(theirs)) => (mine.1, mine.2) = (mine.1 + theirs.1, mine.2 + theirs.2),
            (mine @ None, theirs) => *mine = theirs,
            (Some(_), None) => {}
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some((budget, samples, extra)) = &self.0 {
            budget.held.fetch_sub(*samples, Relaxed);
            if *extra > 0 {
                budget.extra.fetch_sub(*extra, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_is_given_back_and_the_peak_stays() {
        let budget = Budget::new(10, &Account::default());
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
