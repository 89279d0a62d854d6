//! The lock that orders deletions with all work that moves rows.
//!
//! ```text
//! a flush, a merge or an import   ──── holds off deletions ────┐
//! a deletion                            ····· waits ···········└─ changes the state ─┐
//! appends                         ─────────────────────────────┘······ wait ·········└───
//! ```
//!
//! A waiting writer of a lock blocks its new readers. Long work therefore has a lock of its own, so that appends
//! continue while a deletion waits for it.
//!
//! Lock order: `long_work` ▸ `state`.

use super::DeletionState;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::ops::{Deref, DerefMut};

pub(in crate::engine) struct DeletionLock {
    long_work: RwLock<()>,
    state: RwLock<DeletionState>,
}

/// Exclusive access to the state. No rows move while it exists.
pub(in crate::engine) struct WriteGuard<'a> {
    state: RwLockWriteGuard<'a, DeletionState>,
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

    pub fn write(&self) -> WriteGuard<'_> {
        let long_work = self.long_work.write();
        WriteGuard { state: self.state.write(), _long_work: long_work }
    }
}

impl Deref for WriteGuard<'_> {
    type Target = DeletionState;

    fn deref(&self) -> &DeletionState {
        &self.state
    }
}

impl DerefMut for WriteGuard<'_> {
    fn deref_mut(&mut self) -> &mut DeletionState {
        &mut self.state
    }
}
