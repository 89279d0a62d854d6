//! The engine's memory limits, derived from the node's [`Ledger`], and the count of its heads.
//!
//! Active series may take 14/32 of the budget. The room for samples and idle series begins above them, or at 8/32 if they
//! take less:
//!
//! ```text
//! that room is used above  2/32 of the budget   everything is flushed, idle series are released, and large batches wait
//!                          3/32                 backfills are slowed down
//!                          5/32                 backfills and repair of series that are not in memory wait
//!                          6/32                 all backfills and repair wait
//!                          7/32                 new active series wait, and a start replays the log into blocks
//!                          8/32                 all writes wait, which happens only if flushes fail or cannot keep up
//! ```

use crate::Result;
use crate::block::FLOAT_BYTES;
use crate::engine::Engine;
use crate::engine::blocks::flush;
use crate::head::Head;
use model::{Batch, Ledger, Pressure, Reservation, SeriesLoad, Share};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Granularity of a head's reservation, so that most appends touch no shared counter.
const STEP_BYTES: usize = 4096;

/// Maximum memory of the active series, in thirty-seconds of the budget. With [`Level::Full`], this is [`Share::Head`].
const ACTIVE_MAX: u64 = 14;
/// Memory that samples may use in place of active series, in thirty-seconds of the budget.
const ACTIVE_MIN: u64 = 8;

/// A size of the heads above their active series, in thirty-seconds of the budget.
#[derive(Clone, Copy)]
pub(in crate::engine) enum Level {
    Flush = 2,
    SlowBackfill = 3,
    NewBackfill = 5,
    Backfill = 6,
    NewSeries = 7,
    Full = 8,
}

/// The totals of all heads.
pub(in crate::engine) struct Budget {
    pub ledger: Ledger,
    block_threads: usize,
    pub active_series: AtomicU64,
    active_bytes: AtomicU64,
    head_bytes: AtomicU64,
}

/// One head's part of the totals in [`Budget`].
pub(crate) struct Counted {
    pub(in crate::engine) active_series: u64,
    active_bytes: u64,
    /// The head's sample bytes at the last update.
    sample_bytes: usize,
    reservation: Reservation,
}

impl Counted {
    pub(in crate::engine) fn active(&self) -> SeriesLoad {
        SeriesLoad { count: self.active_series, bytes: self.active_bytes }
    }
}

impl Budget {
    pub fn new(ledger: Ledger, block_threads: usize) -> Budget {
        Budget {
            ledger,
            block_threads,
            active_series: 0.into(),
            active_bytes: 0.into(),
            head_bytes: 0.into(),
        }
    }

    /// Starts counting a head.
    pub fn add(&self, head: &Head) -> Counted {
        let reservation = self.ledger.charge(Share::Head, 0);
        let mut counted = Counted { active_series: 0, active_bytes: 0, sample_bytes: 0, reservation };
        self.update(head, &mut counted);
        counted
    }

    /// Updates the totals after `head` has changed.
    pub fn update(&self, head: &Head, counted: &mut Counted) {
        let update = |total: &AtomicU64, before: &mut u64, now: usize| {
            // Atomic addition wraps, so this also subtracts.
            let change = (now as u64).wrapping_sub(std::mem::replace(before, now as u64));
            if change != 0 {
                total.fetch_add(change, Relaxed);
            }
        };
        let bytes = head.bytes().next_multiple_of(STEP_BYTES);
        update(&self.active_series, &mut counted.active_series, head.active_count());
        update(&self.active_bytes, &mut counted.active_bytes, head.active_bytes());
        update(&self.head_bytes, &mut counted.reservation.bytes(), bytes);
        counted.reservation.set(bytes as u64);
        counted.sample_bytes = head.sample_bytes;
    }

    /// Like [`Budget::update`], after rows were appended to existing series. Skips changes below [`STEP_BYTES`].
    #[inline]
    pub fn update_samples(&self, head: &Head, counted: &mut Counted) {
        if head.sample_bytes.abs_diff(counted.sample_bytes) >= STEP_BYTES
            || head.active_count() as u64 != counted.active_series
        {
            self.update(head, counted);
        }
    }

    fn thirty_seconds(&self, count: u64) -> u64 {
        self.ledger.budget() / 32 * count
    }

    pub fn active_bytes_max(&self) -> u64 {
        self.thirty_seconds(ACTIVE_MAX)
    }

    /// Returns the size of the heads at `level`, with the series that are active now.
    pub fn bytes_at(&self, level: Level) -> u64 {
        let active = self.active_bytes().clamp(self.thirty_seconds(ACTIVE_MIN), self.active_bytes_max());
        active + self.thirty_seconds(level as u64)
    }

    /// Returns the size of the heads at `level` on a node that is at its series limit.
    pub fn bytes_max_at(&self, level: Level) -> u64 {
        self.thirty_seconds(ACTIVE_MAX + level as u64)
    }

    pub fn head_bytes(&self) -> u64 {
        self.head_bytes.load(Relaxed)
    }

    pub fn is_above(&self, level: Level) -> bool {
        self.head_bytes() > self.bytes_at(level)
    }

    /// Returns the part of the heads that a flush cannot release.
    pub fn active_bytes(&self) -> u64 {
        self.active_bytes.load(Relaxed)
    }

    /// Returns the maximum memory of the metric metadata.
    pub fn metadata_bytes_max(&self) -> usize {
        self.thirty_seconds(1) as usize
    }

    /// Returns the maximum memory of the exemplars.
    pub fn exemplar_bytes_max(&self) -> usize {
        self.thirty_seconds(2) as usize
    }

    /// Returns the maximum memory of one block builder, and of the inputs of one merge.
    pub fn work_bytes_max(&self) -> usize {
        (self.ledger.limit(Share::Maintenance) / 4) as usize / self.block_threads
    }
}

impl Engine {
    /// Frees memory if the node is short of it: empties the caches, and then flushes the heads. Call it several times
    /// a second. It takes no lock when there is nothing to do.
    pub fn relieve(&self) -> Result<flush::Maintained> {
        if self.budget.ledger.pressure() >= Pressure::Caches {
            self.blocks.files.clear();
            self.caches.lookups.clear();
            self.caches.selections.clear();
        }
        self.flush_if_full()
    }

    /// Returns whether a flush should release memory now.
    pub(in crate::engine) fn is_head_full(&self) -> bool {
        let (bytes, max) = (self.budget.head_bytes(), self.budget.bytes_at(Level::Flush));
        let is_pressed = self.budget.ledger.pressure() >= Pressure::Head;
        let releasable = bytes.saturating_sub(self.budget.active_bytes());
        flush::is_full(bytes, releasable, max.min(self.options.head_bytes_max), is_pressed)
    }

    /// Returns whether `batch` must wait for a flush. While a flush is due, a batch may take only a sixteenth of the
    /// room that is left, so that heavy senders cannot fill it.
    pub(in crate::engine) fn lacks_room_for(&self, batch: &Batch) -> bool {
        self.budget.is_above(Level::Flush) && {
            let room = self.budget.bytes_at(Level::Full).saturating_sub(self.budget.head_bytes());
            let histograms: usize = batch.histograms.iter().map(|row| row.histogram.memory()).sum();
            let bytes = (FLOAT_BYTES * batch.timestamps.len() + histograms) as u64;
            room == 0 || (bytes > room / 16 && self.is_head_full())
        }
    }

    /// Returns whether `batch` is a backfill, and flushes are behind. Its sender should be slowed down.
    pub fn is_outrunning_flushes(&self, batch: &Batch) -> bool {
        self.budget.is_above(Level::SlowBackfill) && self.is_head_full() && {
            let since = self.admission.current_since(self.clock.now().0);
            batch
                .timestamps
                .iter()
                .chain(batch.histograms.iter().map(|row| &row.timestamp))
                .any(|&t| t < since)
        }
    }
}
