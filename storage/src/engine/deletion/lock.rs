//! The lock that orders deletions with all work that moves rows.
//!
//! ```text
//! a flush, a merge or an import   ──── holds off deletions ────┐
//! a deletion                            ····· waits ···········└─ reads blocks ─┬─ changes the state ─┐
//! appends                         ──────────────────────────────────────────────┘······ wait ·········└───
//! ```
//!
//! A waiting writer of a lock blocks its new readers. Long work therefore has a lock of its own, so that appends
//! continue while a deletion waits for it.
//!
//! Lock order: `long_work` ▸ `state`.

use super::DeletionState;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

pub(in crate::engine) struct DeletionLock {
    long_work: RwLock<()>,
    state: RwLock<DeletionState>,
}

/// The exclusive right to change the state. No rows move into or between blocks while it exists, but appends continue.
pub(in crate::engine) struct Exclusive<'a> {
    state: &'a RwLock<DeletionState>,
    _long_work: RwLockWriteGuard<'a, ()>,
}

impl DeletionLock {
    pub fn new(state: DeletionState) -> DeletionLock {
        DeletionLock { long_work: RwLock::new(()), state: RwLock::new(state) }
    }

    /// Holds off deletions during short work, such as an append.
    pub fn read(&self) -> RwLockReadGuard<'_, DeletionState> {
        self.state.read()
    }

    /// Holds off deletions during work that grows with the data. The caller may also [read](DeletionLock::read).
    pub fn hold_off(&self) -> RwLockReadGuard<'_, ()> {
        self.long_work.read()
    }

    /// Waits for long work and for other deletions. The caller may also [read](DeletionLock::read).
    pub fn exclusive(&self) -> Exclusive<'_> {
        Exclusive { state: &self.state, _long_work: self.long_work.write() }
    }
}

impl Exclusive<'_> {
    /// Blocks appends, and returns the state.
    pub fn write(&self) -> RwLockWriteGuard<'_, DeletionState> {
        self.state.write()
    }
}
