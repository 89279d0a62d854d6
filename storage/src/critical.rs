//! Marks critical sections: operations that a panic must not leave incomplete.
//!
//! During an append, the head has rows that are not in the WAL yet, and series numbers that no record defines yet. If
//! the process continued after a panic there, rows acknowledged later would be lost or attributed to the wrong series
//! after a restart. The in-memory state cannot be trusted, so the process exits before any lock is released. The next
//! start replays the WAL, which is consistent up to its last record.
//!
//! This module only records which section a thread is in. The panic hook in `server::log` checks it and exits.

use std::cell::Cell;

thread_local! {
    static WORK: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Returns the name of the critical section that this thread is in, if any.
pub fn work() -> Option<&'static str> {
    WORK.try_with(Cell::get).ok().flatten()
}

/// Guard that marks the current thread as being in a critical section until it is dropped.
#[must_use]
pub(crate) struct Critical {
    around: Option<&'static str>,
}

impl Critical {
    /// Enters a critical section. Sections may be nested.
    pub fn begin(work: &'static str) -> Critical {
        Critical { around: WORK.replace(Some(work)) }
    }
}

impl Drop for Critical {
    fn drop(&mut self) {
        WORK.set(self.around);
    }
}
