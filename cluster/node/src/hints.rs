//! Connects hinted handoff to the node: stores the writes that peers missed, and drives their delivery.
//!
//! ```text
//!   writes ─► backlog (bounded) ─► thread: Store ◄─ load, remove ─ Delivery ─► peers
//! ```

use super::background::Background;
use super::performer::{Moment, Queue, Thread};
use super::shared::{Data, Shared};
use cluster_core::machine::Now;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_replication::hints::delivery::{Delivery, Done, HintWork, perform};
use cluster_replication::hints::{Counts, Replayed, Store};
use cluster_replication::write::Missed;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Maximum number of hints queued for the disk. Further hints are dropped, and repair fills the gap.
const BACKLOG_MAX: usize = 1024;

/// A node's hint store, with its write queue and statistics.
pub(super) struct Hints {
    pub store: Store,
    backlog: Mutex<Backlog>,
    replayed: Mutex<Replayed>,
    /// The most recently logged disk error.
    logged: Mutex<String>,
    is_closed: AtomicBool,
}

/// Accounting for the hints queued for the disk.
#[derive(Clone, Copy, Default)]
struct Backlog {
    count: usize,
    bytes: usize,
    lost: u64,
}

impl Backlog {
    /// Reserves space for a hint. If it does not fit, counts it as lost and returns false.
    fn admit(&mut self, bytes: usize, bytes_max: usize) -> bool {
        let fits = self.count < BACKLOG_MAX && self.bytes + bytes <= bytes_max;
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

/// Hint statistics for status reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HintStatus {
    /// Counts of stored, dropped and expired hints.
    pub counts: Counts,
    /// Bytes of undelivered hints, by destination node.
    pub waiting: Vec<(NodeId, u64)>,
    /// Bytes queued for the disk.
    pub queued_bytes: u64,
    /// Outcomes of delivery.
    pub replayed: Replayed,
    /// Number of hints dropped because the disk queue was full.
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

    /// Syncs the hints and stops storing new ones. Must be called before the data directory is unlocked. Blocks.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.log_failure(&self.store.commit());
    }

    /// Logs a disk error unless it is the same as the previous one.
    fn log_failure<T>(&self, result: &Result<T, disk::Error>) {
        let Err(error) = result else { return };
        let why = error.to_string();
        if std::mem::replace(&mut *self.logged.lock(), why.clone()) != why {
            tracing::error!(%why, "cannot store hints; repair will deliver the missed writes instead");
        }
    }
}

/// Queues a missed write to be stored as a hint, or drops it if the disk queue is full.
pub(super) fn keep(shared: &Arc<Shared>, missed: Missed) {
    let bytes_max = shared.options.bounds.queue_bytes_max;
    if !shared.open_data().hints.backlog.lock().admit(missed.sections.len(), bytes_max) {
        return shared.performer.observe(Moment::Full(Queue::Hints));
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
    type Work = HintWork;
    type Done = Done;
    type Notice = Infallible;
    type Report = Infallible;

    const NAME: &str = "the delivery of hints";
    const KIND: Kind = Kind::Write;
    const THREAD: Thread = Thread::Hints;

    fn perform(shared: &Shared, data: &Data, local: HintWork) -> Done {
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
    fn the_backlog_is_bounded_in_bytes_and_counts_dropped_hints() {
        let mut backlog = Backlog::default();
        assert_eq!((0..10).filter(|_| backlog.admit(12 << 20, 64 << 20)).count(), 5);
        // Small hints still fit, up to the count limit.
        assert_eq!((0..BACKLOG_MAX).filter(|_| backlog.admit(1, 64 << 20)).count(), BACKLOG_MAX - 5);
        assert_eq!(backlog.lost, 10);
        backlog.release(12 << 20);
        assert!(backlog.admit(12 << 20, 64 << 20));
    }
}
