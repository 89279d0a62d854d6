//! The states in which the engine rejects writes, and how it recovers from them.
//!
//! ```text
//! healthy ──disk nearly full──▶ Full ──space freed──▶ healthy
//! healthy ──WAL write hit a full disk──▶ Interrupted ──space freed: reopen the WAL, flush everything──▶ healthy or Full
//! healthy ──other WAL failure──▶ Failed          (until restart: fsync is never trusted again after an error)
//! ```
//!
//! Reads work in every state. After a WAL failure the heads have rows that were never logged, so finding a duplicate in
//! the head does not prove that a row is durable. The heads are therefore flushed completely before writes resume.
//! Appends recheck the state under each shard's lock, so that no row is added in between.

use super::{Engine, flush};
use crate::Result;
use crate::shard::ShardStore;
use disk::log::Log;
use model::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Upper bound of [`Engine::free_floor`].
const FLOOR_BYTES_MAX: u64 = 16 << 20;

/// The reason for rejecting writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReadOnly {
    Full(String),
    Interrupted(String),
    Failed(String),
}

impl ReadOnly {
    pub fn reason(&self) -> &str {
        match self {
            ReadOnly::Full(reason) | ReadOnly::Interrupted(reason) | ReadOnly::Failed(reason) => reason,
        }
    }
}

impl Engine {
    /// Returns the current WAL.
    pub(super) fn log(&self) -> Arc<Log> {
        self.log.read().clone()
    }

    /// Returns the reason if writes are rejected until a restart.
    pub fn failed(&self) -> Option<String> {
        match &*self.read_only.lock() {
            Some(ReadOnly::Failed(why)) => Some(why.clone()),
            Some(ReadOnly::Full(_) | ReadOnly::Interrupted(_)) | None => None,
        }
    }

    /// Returns the reason if writes are currently rejected.
    pub fn read_only(&self) -> Option<String> {
        self.read_only.lock().as_ref().map(|state| state.reason().to_owned())
    }

    /// Returns an error if writes are rejected. The success path is one atomic load.
    #[inline]
    pub(super) fn check_writable(&self) -> std::result::Result<(), Error> {
        if !self.is_read_only.load(Relaxed) {
            return Ok(());
        }
        match &*self.read_only.lock() {
            Some(state) => Err(Error::ReadOnly { reason: state.reason().to_owned() }),
            None => Ok(()),
        }
    }

    /// Returns an error if the heads may have rows that are not in the WAL, which is possible after a WAL failure.
    pub(super) fn check_logged(&self) -> std::result::Result<(), Error> {
        match &*self.read_only.lock() {
            Some(ReadOnly::Interrupted(reason) | ReadOnly::Failed(reason)) => {
                Err(Error::ReadOnly { reason: reason.clone() })
            }
            Some(ReadOnly::Full(_)) | None => Ok(()),
        }
    }

    /// Passes the result of a WAL operation through, and makes the engine read-only if it is an error.
    pub(super) fn noted<T>(&self, outcome: std::result::Result<T, disk::Error>) -> Result<T> {
        if let Err(error) = &outcome {
            let mut now = self.read_only.lock();
            if !matches!(*now, Some(ReadOnly::Failed(_))) {
                *now = Some(match error {
                    disk::Error::Failed { full: true, .. } => ReadOnly::Interrupted(error.to_string()),
                    disk::Error::Limit { .. } => ReadOnly::Interrupted(error.to_string()),
                    error if error.is_full() => ReadOnly::Interrupted(error.to_string()),
                    error => ReadOnly::Failed(format!("{error}; restart on a healthy disk")),
                });
            }
            self.is_read_only.store(true, Relaxed);
        }
        Ok(outcome?)
    }

    /// Returns whether `bytes` can be written while leaving `free_min` bytes free.
    pub(super) fn has_room(&self, bytes: u64, free_min: u64) -> Result<bool> {
        Ok(self.vfs.space(&self.options.dir)?.free >= bytes.saturating_add(free_min))
    }

    /// Returns the part of the reserve that even cleaning leaves free, for the small files that record its progress.
    pub(super) fn free_floor(&self) -> u64 {
        (self.options.disk_reserve_bytes / 2).min(FLOOR_BYTES_MAX)
    }

    /// Returns whether a flush of everything would stay above [`Engine::free_floor`].
    pub(super) fn has_room_to_flush(&self) -> Result<bool> {
        let of_head = |shard: &ShardStore| {
            let state = shard.state.lock();
            (state.head.rows_bytes() + state.head.index.bytes()) as u64
        };
        // The last segment returns its unused space before the next one is allocated.
        let last = self.log().segments().last().map_or(0, |segment| segment.bytes);
        self.has_room(self.shards.iter().map(of_head).sum::<u64>() + last, self.free_floor())
    }

    /// Returns [`ReadOnly::Full`] if free space is below the reserve.
    fn shortage(&self) -> Result<Option<ReadOnly>> {
        let (free, reserve) = (self.vfs.space(&self.options.dir)?.free, self.options.disk_reserve_bytes);
        Ok((free < reserve).then(|| {
            ReadOnly::Full(format!(
                "{free} bytes are free where {} lies and {reserve} are kept in reserve (`limits.disk_free_min`); free some space, or shorten the retention and run `sarsen ns purge`: writes go on by themselves",
                self.options.dir.display()
            ))
        }))
    }

    /// Stops accepting writes while free space is below the reserve, and resumes when there is enough again.
    pub(super) fn look_at_space(&self, maintenance: &mut flush::Maintenance) -> Result<()> {
        let shortage = self.shortage()?;
        let mut state = self.read_only.lock();
        match *state {
            Some(ReadOnly::Failed(_)) => {}
            Some(ReadOnly::Interrupted(_)) => {
                drop(state);
                // Reopen the WAL even below the reserve, because a deletion needs it.
                if shortage.is_none() || self.has_room_to_flush()? {
                    self.resume(maintenance)?;
                }
            }
            None | Some(ReadOnly::Full(_)) => {
                self.is_read_only.store(shortage.is_some(), Relaxed);
                *state = shortage;
            }
        }
        Ok(())
    }

    /// Reopens the WAL after it hit a full disk, flushes the heads, and resumes writes if there is enough space.
    fn resume(&self, maintenance: &mut flush::Maintenance) -> Result<()> {
        let wal = self.options.dir.join("wal");
        // No replay is needed, because the heads already have all logged rows.
        let (log, _) = Log::recover(self.vfs.clone(), &wal, self.options.wal.clone(), &mut |_| ())?;
        let log = Arc::new(log);
        *self.log.write() = log.clone();
        let generation = maintenance.next_generation();
        for shard in &self.shards {
            let mut state = shard.state.lock();
            state.log = log.clone();
            state.logged = None;
            // Series definitions may have been lost in the failure, so start a new generation.
            state.generation = generation;
            state.next_number = 0;
        }
        self.flush_everything(maintenance, &mut flush::Maintained::default())?;
        let shortage = self.shortage()?;
        let mut read_only = self.read_only.lock();
        // Stay read-only if the new WAL has failed permanently meanwhile.
        if matches!(*read_only, Some(ReadOnly::Interrupted(_))) {
            self.is_read_only.store(shortage.is_some(), Relaxed);
            *read_only = shortage;
        }
        drop(read_only);
        // Wake the commit thread so that it switches to the new WAL.
        let _closing = self.closing.lock();
        self.closed.notify_all();
        Ok(())
    }
}
