//! The place of hints in the node.
//!
//! ```text
//!   writes ─► backlog (bounded) ─► thread: Store ◄─ load, remove ─ Delivery ─► peers
//! ```

use super::background::Background;
use super::performer::Thread;
use super::shared::{Data, Shared};
use crate::hints::delivery::{Delivery, Done, Local, perform};
use crate::hints::{Counts, Replayed, Store};
use crate::machine::Now;
use crate::placement::NodeId;
use crate::transport::Kind;
use crate::write::Missed;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Hints that may wait for the disk. Further ones are left to repair.
const BACKLOG_MAX: usize = 1024;
/// Their bytes: a few of the largest.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// A node's hints.
pub(super) struct Hints {
    pub store: Store,
    backlog: Mutex<Backlog>,
    replayed: Mutex<Replayed>,
    /// The last error of the disk that was logged.
    logged: Mutex<String>,
    is_closed: AtomicBool,
}

/// Hints that wait for the disk.
#[derive(Clone, Copy, Default)]
struct Backlog {
    count: usize,
    bytes: usize,
    lost: u64,
}

impl Backlog {
    /// Whether a hint has room. One without room counts as lost.
    fn admit(&mut self, bytes: usize) -> bool {
        let fits = self.count < BACKLOG_MAX && self.bytes + bytes <= BACKLOG_BYTES_MAX;
        match fits {
            true => (self.count, self.bytes) = (self.count + 1, self.bytes + bytes),
            false => self.lost += 1,
        }
        fits
    }

    fn release(&mut self, bytes: usize) {
        (self.count, self.bytes) = (self.count - 1, self.bytes - bytes);
    }
}

/// What became of hints, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HintStatus {
    /// On disk, dropped, expired.
    pub counts: Counts,
    /// Bytes that wait, by node.
    pub waiting: Vec<(NodeId, u64)>,
    /// Bytes that wait for the disk.
    pub queued_bytes: u64,
    /// What became of those that were sent.
    pub replayed: Replayed,
    /// Hints that were not kept because the disk was behind.
    pub lost: u64,
}

impl Hints {
    pub fn new(store: Store) -> Hints {
        Hints {
            store,
            backlog: Mutex::default(),
            replayed: Mutex::default(),
            logged: Mutex::default(),
            is_closed: false.into(),
        }
    }

    pub fn status(&self) -> HintStatus {
        let Backlog { bytes, lost, .. } = *self.backlog.lock();
        let (counts, waiting) = (self.store.counts(), self.store.nodes());
        HintStatus { counts, waiting, queued_bytes: bytes as u64, replayed: *self.replayed.lock(), lost }
    }

    /// Makes the hints durable and takes no more, since the directory is about to be unlocked. Blocks.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.log_failure(&self.store.commit());
    }

    /// Logs an error of the disk, unless it repeats the last one.
    fn log_failure<T>(&self, result: &Result<T, disk::Error>) {
        let Err(error) = result else { return };
        let why = error.to_string();
        if std::mem::replace(&mut *self.logged.lock(), why.clone()) != why {
            tracing::error!(%why, "hints cannot be kept; repair brings what they would have brought");
        }
    }
}

/// Keeps a write that a node has missed, if the disk can follow.
pub(super) fn keep(shared: &Arc<Shared>, missed: Missed) {
    if !shared.open_data().hints.backlog.lock().admit(missed.sections.len()) {
        return;
    }
    let node = shared.clone();
    let add = move || {
        let (_watched, hints) = (node.watch(Delivery::NAME), &node.open_data().hints);
        if !hints.is_closed.load(Ordering::Relaxed) {
            hints.log_failure(&hints.store.add(node.now().wall, &missed));
        }
        hints.backlog.lock().release(missed.sections.len());
    };
    shared.performer.work(Thread::Hints, Box::new(add));
}

impl Background for Delivery {
    type Local = Local;
    type Done = Done;
    type Notice = Infallible;
    type Report = Infallible;

    const NAME: &str = "the delivery of hints";
    const KIND: Kind = Kind::Write;
    const THREAD: Thread = Thread::Hints;

    fn perform(shared: &Shared, data: &Data, local: Local) -> Done {
        let _watched = shared.watch(Self::NAME);
        let done = perform(&data.hints.store, shared.now().wall, local);
        data.hints.log_failure(&done.loaded);
        done
    }

    async fn report(_: &Arc<Shared>, _: &Data, _: Infallible) {}

    fn publish(&self, _: Now, data: &Data) {
        *data.hints.replayed.lock() = self.replayed();
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        self.wake_at_ms(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_for_the_disk_is_bounded_by_bytes_too_and_what_is_not_kept_is_counted() {
        let mut backlog = Backlog::default();
        assert_eq!((0..10).filter(|_| backlog.admit(12 << 20)).count(), 5);
        // Small ones still fit, up to their number.
        assert_eq!((0..BACKLOG_MAX).filter(|_| backlog.admit(1)).count(), BACKLOG_MAX - 5);
        assert_eq!(backlog.lost, 10);
        backlog.release(12 << 20);
        assert!(backlog.admit(12 << 20));
    }
}
