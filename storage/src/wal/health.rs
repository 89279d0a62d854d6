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

use model::Error;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const FREE_SPACE: &str = "writes resume automatically when there is room";

/// The reason for rejecting writes.
enum ReadOnly {
    Full(String),
    Interrupted(String),
    Failed(String),
}

/// Whether the engine accepts writes. The default state is healthy.
#[derive(Default)]
pub struct Health {
    state: Mutex<Option<ReadOnly>>,
    /// Whether `state` is `Some`, readable without the lock.
    is_read_only: AtomicBool,
}

impl Health {
    /// Creates the state of an engine that never accepts writes.
    pub fn read_only() -> Health {
        Health::rejecting(ReadOnly::Failed("the data directory was opened read-only".to_owned()))
    }

    /// Creates the state of an engine that must flush everything before it accepts writes.
    pub fn interrupted() -> Health {
        let reason = format!("the log lacks a deletion, and must be flushed; {FREE_SPACE}");
        Health::rejecting(ReadOnly::Interrupted(reason))
    }

    fn rejecting(state: ReadOnly) -> Health {
        Health { state: Mutex::new(Some(state)), is_read_only: true.into() }
    }

    /// Returns the reason if writes are rejected until a restart.
    pub fn failed(&self) -> Option<String> {
        match &*self.state.lock() {
            Some(ReadOnly::Failed(reason)) => Some(reason.clone()),
            Some(ReadOnly::Full(_) | ReadOnly::Interrupted(_)) | None => None,
        }
    }

    /// Returns the reason if writes are currently rejected.
    pub fn reason(&self) -> Option<String> {
        let state = self.state.lock();
        let (ReadOnly::Full(reason) | ReadOnly::Interrupted(reason) | ReadOnly::Failed(reason)) =
            state.as_ref()?;
        Some(reason.clone())
    }

    /// Returns an error if writes are rejected. The success path is one atomic load.
    #[inline]
    pub fn check_writable(&self) -> Result<(), Error> {
        if !self.is_read_only.load(Relaxed) {
            return Ok(());
        }
        self.reason().map_or(Ok(()), |reason| Err(Error::ReadOnly { reason }))
    }

    /// Returns an error if the heads may have rows that are not in the WAL, which is possible after a WAL failure.
    pub fn check_logged(&self) -> Result<(), Error> {
        match &*self.state.lock() {
            Some(ReadOnly::Interrupted(reason) | ReadOnly::Failed(reason)) => {
                Err(Error::ReadOnly { reason: reason.clone() })
            }
            Some(ReadOnly::Full(_)) | None => Ok(()),
        }
    }

    /// Passes the result of a WAL operation through, and makes the engine read-only if it is an error.
    pub(super) fn observe<T>(&self, outcome: Result<T, disk::Error>) -> crate::Result<T> {
        if let Err(error) = &outcome {
            let mut state = self.state.lock();
            if !matches!(*state, Some(ReadOnly::Failed(_))) {
                let new = match error {
                    // The log works, but a head has the rows of a record that was too long.
                    disk::Error::Limit { .. } => ReadOnly::Interrupted(error.to_string()),
                    _ if error.is_full() => ReadOnly::Interrupted(format!("{error}; {FREE_SPACE}")),
                    _ => ReadOnly::Failed(format!("{error}; restart on a healthy disk")),
                };
                self.set(&mut state, Some(new));
            }
        }
        Ok(outcome?)
    }

    /// Records whether free space is below the reserve, unless the WAL has failed. Returns whether it must be reopened.
    pub fn report_shortage(&self, shortage: Option<String>) -> bool {
        let mut state = self.state.lock();
        if matches!(*state, None | Some(ReadOnly::Full(_))) {
            self.set(&mut state, shortage.map(ReadOnly::Full));
        }
        matches!(*state, Some(ReadOnly::Interrupted(_)))
    }

    /// Resumes after a WAL write failed on a full disk. The engine stays read-only if the reopened WAL has failed
    /// permanently meanwhile.
    pub fn resume(&self, shortage: Option<String>) {
        let mut state = self.state.lock();
        if matches!(*state, Some(ReadOnly::Interrupted(_))) {
            self.set(&mut state, shortage.map(ReadOnly::Full));
        }
    }

    fn set(&self, state: &mut Option<ReadOnly>, new: Option<ReadOnly>) {
        self.is_read_only.store(new.is_some(), Relaxed);
        *state = new;
    }
}
