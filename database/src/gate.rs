//! A concurrency limit with a wait timeout.

use crate::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A FIFO semaphore that rejects a request if it waits too long.
#[derive(Debug)]
pub struct Gate {
    permits: Arc<Semaphore>,
    size: u64,
    wait: Duration,
    /// Description of the exhausted resource, for the error message. `key` is the configuration key of the limit.
    full: &'static str,
    key: &'static str,
    waiting: AtomicU64,
    refused: AtomicU64,
}

/// Delay before a rejected request should be retried, in seconds.
const RETRY_AFTER_S: u32 = 5;

impl Gate {
    /// Creates a gate with `size` places and the timeout `wait`. `key` is the configuration key of the size, and `full`
    /// completes the error message "timed out after 10 s in the queue: …".
    pub fn new(size: u64, wait: Duration, full: &'static str, key: &'static str) -> Gate {
        let size = size.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize) as u64);
        Gate {
            permits: Arc::new(Semaphore::new(size as usize)),
            size,
            wait,
            full,
            key,
            waiting: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    /// Takes a place. Dropping the permit releases it.
    pub async fn enter(&self) -> Result<OwnedSemaphorePermit, Error> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            return Ok(permit);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        // The guard decrements the counter even if this future is dropped while waiting.
        let _waiting = WaitingGuard(&self.waiting);
        match tokio::time::timeout(self.wait, Arc::clone(&self.permits).acquire_owned()).await {
            Ok(permit) => Ok(permit.expect("BUG: the semaphore is never closed")),
            Err(_) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                let Gate { full, key, size, .. } = *self;
                let wait = self.wait.as_secs_f64();
                let message = format!("timed out after {wait} s in the queue: {full} (`{key}` is {size})");
                Err(Error::Overloaded { message, key, retry_after_s: RETRY_AFTER_S })
            }
        }
    }

    /// Returns the number of places in use.
    pub fn taken(&self) -> u64 {
        self.size - self.permits.available_permits() as u64
    }

    pub fn waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Returns the number of requests rejected since startup.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

struct WaitingGuard<'a>(&'a AtomicU64);

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_too_many_waits_and_is_sent_away_with_a_time_to_come_back() {
        let gate = Gate::new(2, Duration::from_millis(5), "queries", "limits.x");
        let held = (gate.enter().await.unwrap(), gate.enter().await.unwrap());
        let error = gate.enter().await.unwrap_err();
        assert!(matches!(error, Error::Overloaded { retry_after_s: RETRY_AFTER_S, .. }));
        assert!(error.to_string().contains("limits.x"), "{error}");
        assert_eq!((gate.taken(), gate.waiting(), gate.refused()), (2, 0, 1));
        drop(held);
        assert!(gate.enter().await.is_ok());
    }

    #[tokio::test]
    async fn one_that_gives_up_leaves_the_line() {
        let gate = Gate::new(1, Duration::from_secs(60), "x", "limits.x");
        let _held = gate.enter().await.unwrap();
        let waits = tokio::time::timeout(Duration::from_millis(1), gate.enter()).await;
        assert!(waits.is_err());
        assert_eq!(gate.waiting(), 0);
    }
}
