//! The engine's handle on the WAL: appends, group commits, and reopening after a full disk.
//!
//! Invariants:
//! * A failed append, commit or rotation makes the engine read-only before the error is returned.
//! * A full buffer refuses a write before it changes a head. A write that has begun is logged completely, so the buffer
//!   exceeds its limit by at most the running writes.
//! * A log is replaced only after it has failed, by its own successor.
//!
//! Lock order: `closing` ▸ `log` or the health state.

use super::Health;
use crate::critical::Critical;
use crate::{Durability, Result, Stats};
use disk::log::{Log, Position, SegmentNumber};
use model::Error;
use parking_lot::{Condvar, Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Maximum time for which a commit waits for concurrent writes.
const GATHER_MAX: Duration = Duration::from_millis(10);

pub struct Wal {
    pub health: Health,
    /// The current log. Each shard appends rows through its own reference, which is replaced under the shard's lock.
    log: RwLock<Arc<Log>>,
    /// Interval between fsyncs. 0 means that each write waits for its fsync.
    interval_ms: AtomicU64,
    closing: Mutex<bool>,
    /// Wakes the commit loop when the log is closed or replaced.
    changed: Condvar,
    bytes: AtomicU64,
    commits: AtomicU64,
}

impl Wal {
    pub fn new(log: Arc<Log>, health: Health) -> Wal {
        // On a full disk, the log may have failed from the start.
        let _ = health.observe(log.check_open());
        Wal {
            health,
            log: RwLock::new(log),
            interval_ms: AtomicU64::new(0),
            closing: Mutex::new(false),
            changed: Condvar::new(),
            bytes: AtomicU64::new(0),
            commits: AtomicU64::new(0),
        }
    }

    pub fn log(&self) -> Arc<Log> {
        self.log.read().clone()
    }

    pub fn durability(&self) -> Durability {
        match self.interval_ms.load(Relaxed) {
            0 => Durability::Fsync,
            ms => Durability::Interval(Duration::from_millis(ms)),
        }
    }

    pub fn set_durability(&self, durability: Durability) {
        let interval_ms = match durability {
            Durability::Fsync => 0,
            Durability::Interval(interval) => u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1),
        };
        self.interval_ms.store(interval_ms, Relaxed);
    }

    /// Returns the log, or an error if the engine is read-only.
    pub fn writable(&self) -> std::result::Result<Arc<Log>, Error> {
        self.health.check_writable()?;
        Ok(self.log())
    }

    /// Returns the log, or an error if the engine is read-only or too many bytes are waiting for an fsync. Only
    /// the former applies to the rest of a write that [`is_admitted`](model::AppendOptions::is_admitted).
    pub fn admit(&self, is_admitted: bool) -> std::result::Result<Arc<Log>, Error> {
        let log = self.writable()?;
        if !is_admitted && !log.has_room() {
            return Err(Error::Busy(model::Busy::LogBacklog));
        }
        Ok(log)
    }

    /// Appends a record and wakes the commit loop.
    pub fn append(&self, log: &Log, record: &[u8]) -> Result<()> {
        self.append_without_wake(log, record).map(|_| log.wake_committer())
    }

    /// Appends a record without waking the commit loop. The caller must wake it or commit.
    pub fn append_without_wake(&self, log: &Log, record: &[u8]) -> Result<Position> {
        let position = self.health.observe(log.append_without_wake(record))?;
        self.bytes.fetch_add(record.len() as u64, Relaxed);
        Ok(position)
    }

    pub fn rotate(&self, log: &Log) -> Result<SegmentNumber> {
        self.health.observe(log.rotate())
    }

    /// Starts a segment of the current version. An older program refuses that, but would skip the new records as damaged.
    pub fn leave_outdated_segment(&self) -> Result<()> {
        // An empty segment is not rotated.
        let mut record = Vec::new();
        super::encode_metadata(std::iter::empty(), &mut record);
        let log = self.log();
        self.append(&log, &record)?;
        self.rotate(&log).map(drop)
    }

    pub fn commit(&self, log: &Log) -> Result<()> {
        let _critical = Critical::begin("a commit");
        self.health.observe(log.commit(log.appended()))?;
        self.commits.fetch_add(1, Relaxed);
        Ok(())
    }

    /// See [`crate::Engine::commit_loop`].
    pub fn commit_loop(&self) -> Result<()> {
        let _critical = Critical::begin("the commit loop");
        loop {
            let log = self.log();
            let outcome = self.commit_until_closed(&log);
            let mut closing = self.closing.lock();
            while !*closing && Arc::ptr_eq(&log, &*self.log.read()) {
                if self.health.failed().is_some() {
                    return outcome;
                }
                self.changed.wait(&mut closing);
            }
            if *closing {
                return Ok(());
            }
        }
    }

    /// Commits pending records until the log is closed or fails.
    fn commit_until_closed(&self, log: &Log) -> Result<()> {
        while log.wait_pending() {
            if let Durability::Interval(interval) = self.durability() {
                let mut closing = self.closing.lock();
                if !*closing {
                    self.changed.wait_for(&mut closing, interval);
                }
            }
            self.commit(log)?;
            log.gather(GATHER_MAX);
        }
        Ok(())
    }

    /// Replaces the log if it has failed on a full disk, and returns the current one. Nothing is replayed, because the
    /// heads have all logged rows.
    pub fn reopen(&self) -> Result<Arc<Log>> {
        if let Some(successor) = self.log().reopen()? {
            let _closing = self.closing.lock();
            *self.log.write() = Arc::new(successor);
            self.changed.notify_all();
        }
        Ok(self.log())
    }

    /// Ends the commit loop, commits the pending records, and closes the log.
    pub fn close(&self) -> Result<()> {
        *self.closing.lock() = true;
        self.changed.notify_all();
        let log = self.log();
        let outcome = self.commit(&log);
        log.close();
        outcome
    }

    /// Returns statistics in which only the WAL's fields are set.
    pub fn stats(&self) -> Stats {
        let log = self.log();
        Stats {
            wal_segments: log.segments().len() as u64,
            wal_bytes: self.bytes.load(Relaxed),
            wal_pending_bytes: log.pending_bytes() as u64,
            wal_commits: self.commits.load(Relaxed),
            read_only: self.health.reason(),
            ..Stats::default()
        }
    }
}
