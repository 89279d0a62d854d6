//! Flushes the heads to blocks and truncates the WAL.
//!
//! The heads are flushed at every multiple `T` of [`crate::engine::Options::flush_interval_ms`], which bounds their memory and the
//! replay. A flush has two steps, so that few samples are logged twice:
//!
//! 1. *Cut*, when data has passed `T`: the WAL starts a new segment `S`, every shard starts a new generation, and the few
//!    samples at or after `T` that are already in the head are logged again ("carried over").
//! 2. *Flush*, a quarter of an interval after `T`: all samples before `T` are written to blocks. Every sample in a segment
//!    before `S` is now in a durable block or was carried over, so those segments are deleted after a checkpoint.
//!
//! After a crash at any point, replay restores the same data: samples in both a block and the WAL are deduplicated.
//!
//! Everything is flushed when the heads use too much memory, the WAL's samples are too large, it is more than two intervals old, or a
//! backfill has sent as many rows as an interval would have. Then `T` is `i64::MAX` and nothing is carried over.

use super::parallel;
use super::store::{BlockStore, Disposal};
use super::writer::BlockWriter;
use crate::critical::Critical;
use crate::engine::limits::admission::UNUSED_SHARE_MAX;
use crate::engine::{Engine, append};
use crate::head::{Flushing, Forgetting, FrozenSeries, Sorted};
use crate::shard::{Change, ShardStore, State, steps};
use crate::wal::{self, RowsWriter};
use crate::{Result, block};
use disk::log::SegmentNumber;
use model::{Lane, Samples, Shard, Share, TimeRange, Timestamp};
use parking_lot::MutexGuard;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Maximum number of blocks per shard and flush. If the data spans more windows, the blocks cover longer ranges.
const BLOCKS_MAX: usize = 16;
/// Unsynced WAL bytes that trigger a commit while in-memory samples are rewritten to a new WAL segment.
const CARRY_BYTES: usize = 8 << 20;
/// Number of series that are carried over in one record, and under one lock.
const CARRIED_AT_ONCE: u32 = 4096;
const STABLE_SLOTS: &str = "BUG: a head was rebuilt during its flush";
/// Maximum time for which a flush for a new replica waits for other maintenance. Its request must not time out.
const COPY_WAIT_MAX: Duration = Duration::from_secs(5);
/// Number of late rows per series from which they pay for the index of their blocks.
const LATE_ROWS_PER_SERIES: u64 = 160;
/// Late rows are not flushed early while there are fewer than one per this many bytes of the WAL's limit.
const WAL_BYTES_PER_LATE_ROW: u64 = 128;

/// A flush boundary, in both sample time and WAL position.
#[derive(Clone, Copy, Debug)]
struct Cut {
    /// Samples before this timestamp are to be flushed.
    before: i64,
    /// First WAL segment that is still needed after the flush.
    segment: SegmentNumber,
    /// First WAL generation that is still needed after the flush.
    generation: u32,
    /// Wall-clock time at which the WAL was rotated for this flush.
    at: Timestamp,
    /// Size of the series definitions that were logged before `segment`.
    label_bytes: u64,
}

/// State kept between maintenance runs.
pub(in crate::engine) struct Maintenance {
    generation: u32,
    /// A flush for which the WAL has been rotated, but whose blocks are not written yet.
    pending: Option<Cut>,
    /// The latest boundary that was flushed.
    flushed: i64,
    /// Wall-clock time of the WAL rotation for the last completed flush, or of startup. Used to estimate the age of the
    /// WAL.
    log_since: Timestamp,
    /// [`Cut::label_bytes`] of the last completed flush.
    removed_label_bytes: u64,
    /// Number of late rows before the last cut.
    earlier_late_rows: u64,
    /// By id, the uptime since which each unreadable block has failed every retry.
    pub unreadable_since_ms: BTreeMap<u128, u64>,
}

impl Maintenance {
    pub fn new(generation: u32, now: Timestamp) -> Maintenance {
        Maintenance {
            generation,
            pending: None,
            flushed: i64::MIN,
            log_since: now,
            removed_label_bytes: 0,
            earlier_late_rows: 0,
            unreadable_since_ms: BTreeMap::new(),
        }
    }

    /// Returns the number of a new WAL generation. Each generation logs series labels anew, so that older segments can
    /// be deleted.
    pub fn next_generation(&mut self) -> u32 {
        self.generation += 1;
        self.generation
    }
}

/// The result of one call to [`Engine::maintain`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// Number of blocks written.
    pub flushed: u64,
    /// Number of blocks removed by retention.
    pub expired: u64,
    /// Number of WAL segments removed.
    pub segments_removed: u64,
}

/// The inputs to the flush decision.
#[derive(Clone, Copy, Debug)]
struct View {
    now: i64,
    interval: i64,
    /// Oldest and newest timestamp in the heads.
    head: Option<(i64, i64)>,
    /// See [`is_full`].
    is_full: bool,
    /// Size of the WAL without the labels that this process has logged. A flush would only log them again.
    wal_bytes: u64,
    wal_bytes_max: u64,
    backfill_bytes_max: u64,
    series: u64,
    /// Number of rows since the last cut that arrived later than [`delay_ms`].
    late_rows: u64,
    flushed: i64,
    pending: Option<i64>,
    log_since: i64,
    /// Whether the WAL contains a deletion, and with it deleted samples.
    has_deletion: bool,
}

/// The next flush action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    Cut(i64),
    Flush,
    /// Rotate the WAL and flush all samples immediately.
    FlushAll,
}

/// Returns whether heads of `bytes` should be flushed to release the part `releasable`. `is_pressed` means that other
/// work needs the memory.
pub(in crate::engine) fn is_full(bytes: u64, releasable: u64, bytes_max: u64, is_pressed: bool) -> bool {
    // If active series use the memory, repeated flushes would only create many small blocks.
    (bytes > bytes_max || is_pressed) && releasable > bytes_max / 8
}

/// Returns the time after a boundary at which the samples before it are flushed.
pub(in crate::engine) const fn delay_ms(interval_ms: i64) -> i64 {
    interval_ms / 4
}

impl View {
    fn decide(&self) -> Step {
        let long_log = self.wal_bytes > self.wal_bytes_max;
        let old_log = self.now.saturating_sub(self.log_since) > self.interval.saturating_mul(2);
        let late_rows_allowed = self.wal_bytes_max.min(self.backfill_bytes_max) / WAL_BYTES_PER_LATE_ROW;
        let late_rows_max = (LATE_ROWS_PER_SERIES * self.series).max(late_rows_allowed);
        let Some((oldest, newest)) = self.head else {
            // Even with empty heads, the WAL can contain samples that have since been removed.
            return if long_log || (old_log && self.has_deletion) {
                Step::FlushAll
            } else if self.pending.is_some() {
                Step::Flush
            } else {
                Step::Nothing
            };
        };
        // Retry a full flush that failed.
        let again = self.pending == Some(i64::MAX);
        if self.is_full || long_log || old_log || again || self.late_rows > late_rows_max {
            return Step::FlushAll;
        }
        let has_summaries = Lane::at(newest) == Lane::Summaries;
        // Samples from the future must not cause the current interval to be flushed early. Rows in flight belong before
        // the cut, or a replay would bring them back after their flush.
        let settled = newest.min(self.now).saturating_sub(self.interval / 64);
        let boundary = settled.div_euclid(self.interval).saturating_mul(self.interval);
        if self.pending.is_none_or(|pending| pending < boundary)
            && boundary > self.flushed
            && oldest < boundary
        {
            // Summaries from repair would be carried over for ever, because their rows are far in the future.
            return if has_summaries { Step::FlushAll } else { Step::Cut(boundary) };
        }
        match self.pending {
            Some(pending) if self.now >= pending.saturating_add(delay_ms(self.interval)) => Step::Flush,
            _ => Step::Nothing,
        }
    }
}

impl Engine {
    /// Runs due background work: retention, the free space check, quarantining, flushes, and deleting obsolete files.
    /// Call it every few seconds. Work that fails is retried by the next call.
    pub fn maintain(&self) -> Result<Maintained> {
        let mut maintenance = self.tasks.maintenance.lock();
        let mut done = Maintained::default();
        let read = self.retention.observe();
        self.release_deleted(&maintenance);
        self.release_idle(&maintenance);
        // Expire first to free space. A failed step does not stop the others.
        let expired = self.expire(&maintenance, &mut done).map(drop);
        let looked = self.check_free_space(&mut maintenance);
        let quarantined = self.quarantine(&mut maintenance);
        let flushed = self.flush_due(&mut maintenance, &mut done);
        let listed = self.list_contents(None);
        let forgotten = self.forget_deletions();
        let saved = self.save_exemplars();
        let outcome = read.and(expired).and(looked).and(quarantined).and(flushed).and(listed).and(forgotten);
        let marked = self.wal.log().sync_end().map_err(Into::into);
        outcome.and(saved).and(marked).map(|()| done)
    }

    /// Makes new exemplars durable, unless the engine is read-only.
    pub(in crate::engine) fn save_exemplars(&self) -> Result<()> {
        if self.wal.health.check_writable().is_err() {
            return Ok(());
        }
        let _no_deletion = self.deleted.hold_off();
        let applied = self.deleted.read().applied();
        self.exemplars.save(applied)
    }

    fn flush_due(&self, maintenance: &mut Maintenance, done: &mut Maintained) -> Result<()> {
        let _critical = Critical::begin("a flush");
        loop {
            match self.view(maintenance).decide() {
                Step::Nothing => return Ok(()),
                Step::Cut(before) => maintenance.pending = Some(self.cut(maintenance, before)?),
                Step::Flush => self.flush(maintenance, done)?,
                Step::FlushAll => return self.flush_everything(maintenance, done),
            }
        }
    }

    /// Flushes everything if memory is short. Leaves the retry of a failed flush to [`Engine::maintain`].
    pub(in crate::engine) fn flush_if_full(&self) -> Result<Maintained> {
        let mut done = Maintained::default();
        if self.is_head_full()
            && let Some(mut maintenance) = self.tasks.maintenance.try_lock()
            && maintenance.pending.is_none_or(|cut| cut.before < i64::MAX)
            && self.view(&maintenance).decide() == Step::FlushAll
        {
            self.flush_everything(&mut maintenance, &mut done)?;
        }
        Ok(done)
    }

    /// Flushes everything in memory to blocks.
    pub fn flush_all(&self) -> Result<Maintained> {
        let mut done = Maintained::default();
        self.flush_everything(&mut self.tasks.maintenance.lock(), &mut done)?;
        Ok(done)
    }

    pub(in crate::engine) fn flush_everything(
        &self,
        maintenance: &mut Maintenance,
        done: &mut Maintained,
    ) -> Result<()> {
        let _critical = Critical::begin("a flush");
        maintenance.pending = Some(self.cut(maintenance, i64::MAX)?);
        self.flush(maintenance, done)
    }

    fn view(&self, maintenance: &Maintenance) -> View {
        let mut head: Option<(i64, i64)> = None;
        for shard in &self.shards {
            let state = shard.state.lock();
            if let (Some(a), Some(b)) = (state.head.oldest(), state.head.newest) {
                head = Some(head.map_or((a, b), |(c, d)| (a.min(c), b.max(d))));
            }
        }
        let wal_bytes: u64 = self.wal.log().segments().iter().map(|segment| segment.bytes).sum();
        let label_bytes = self.counters.logged_label_bytes.load(Relaxed) - maintenance.removed_label_bytes;
        View {
            now: self.clock.now().0,
            interval: self.options.flush_interval_ms(),
            head,
            is_full: self.is_head_full(),
            wal_bytes: wal_bytes.saturating_sub(head.map_or(0, |_| label_bytes)),
            wal_bytes_max: self.options.wal_bytes_max,
            backfill_bytes_max: self.options.backfill_bytes_max,
            series: self.series_count(),
            late_rows: self.counters.late_rows.load(Relaxed) - maintenance.earlier_late_rows,
            flushed: maintenance.flushed,
            pending: maintenance.pending.map(|cut| cut.before),
            log_since: maintenance.log_since.0,
            has_deletion: self.deleted.read().is_logged(),
        }
    }

    /// First step of a flush: starts a new WAL segment, and logs the in-memory samples at or after `before` again, so
    /// that older segments can be deleted after the flush.
    fn cut(&self, maintenance: &mut Maintenance, before: i64) -> Result<Cut> {
        // Hold off series deletions. Otherwise deleted samples could be logged again after the deletion's WAL record.
        let _no_deletion = self.deleted.hold_off();
        let log = self.wal.log();
        let segment = self.wal.rotate(&log)?;
        let label_bytes = self.counters.logged_label_bytes.load(Relaxed);
        let generation = maintenance.next_generation();
        maintenance.earlier_late_rows = self.counters.late_rows.load(Relaxed);
        for shard in &self.shards {
            let mut state = shard.state.lock();
            state.generation = generation;
            state.next_number = 0;
            let all = if before < i64::MAX { state.head.slots() } else { 0..0 };
            for slots in steps(all, CARRIED_AT_ONCE) {
                self.carry_over(shard.number, &mut state, slots, TimeRange::new(before, i64::MAX))?;
                let is_full = log.pending_bytes() > CARRY_BYTES || !log.has_room();
                MutexGuard::unlocked_fair(&mut state, || if is_full { self.commit() } else { Ok(()) })?;
            }
            log.wake_committer();
        }
        self.metadata.log_all(|record| self.wal.append(&log, record))?;
        Ok(Cut { before, segment, generation, at: self.clock.now(), label_bytes })
    }

    /// Logs the samples of `slots` in `range` again.
    fn carry_over(&self, shard: Shard, state: &mut State, slots: Range<u32>, range: TimeRange) -> Result<()> {
        let writer = &mut RowsWriter::default();
        let record = &mut Vec::new();
        let mut straight = Samples::default();
        for slot in slots {
            let Some(snapshot) = state.head.series[slot as usize].snapshot(range) else { continue };
            let number = append::define(state, slot, writer);
            let mut side = Vec::new();
            straight.clear();
            snapshot.runs(range, &mut straight, &mut side);
            for (&t, &v) in straight.timestamps.iter().zip(&straight.values) {
                writer.float(number, t, v);
            }
            for run in side {
                for (i, (&t, &v)) in run.timestamps.iter().zip(&run.values).enumerate() {
                    match run.starts.get(i) {
                        Some(&start) if start != 0 => writer.float_with_start(number, t, start, v),
                        _ => writer.float(number, t, v),
                    }
                }
                for (t, start, h) in &run.histograms {
                    writer.histogram(number, *t, *start, h);
                }
            }
            if writer.len() >= append::RECORD_BYTES {
                self.log_rows(shard, state, writer, record)?;
            }
        }
        self.log_rows(shard, state, writer, record)
    }

    /// Second step of a flush, after the WAL rotation: writes the blocks and truncates the WAL.
    fn flush(&self, maintenance: &mut Maintenance, done: &mut Maintained) -> Result<()> {
        let Some(cut) = maintenance.pending else { return Ok(()) };
        let written = parallel::map(self.options.block_threads, &self.shards, &mut || true, |shard, _| {
            self.flush_shard(shard, cut.before)
        });
        done.flushed += written?.iter().sum::<u64>();
        self.list_contents(Some(cut.segment))?;
        let log = self.wal.log();
        let mut record = Vec::new();
        wal::encode_checkpoint(cut.generation, &mut record);
        self.wal.append(&log, &record)?;
        self.log_listed(&log)?;
        // The samples that were logged again must be durable before their original segments are deleted.
        self.commit()?;
        let before = log.segments().len();
        log.remove_before(cut.segment)?;
        done.segments_removed += (before - log.segments().len()) as u64;
        maintenance.pending = None;
        maintenance.log_since = cut.at;
        maintenance.removed_label_bytes = cut.label_bytes;
        if cut.before < i64::MAX {
            maintenance.flushed = maintenance.flushed.max(cut.before);
        }
        self.counters.flushes.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Flushes one shard, so that a new replica can copy its samples as files. They stay in the WAL until the next flush.
    pub(in crate::engine) fn flush_for_copy(&self, shard: &ShardStore) -> Result<()> {
        let Some(_maintenance) = self.tasks.maintenance.try_lock_for(COPY_WAIT_MAX) else { return Ok(()) };
        let bytes = shard.state.lock().head.bytes() as u64;
        if self.read_only().is_some() || !self.dir.has_room(bytes, self.options.disk_reserve_bytes)? {
            return Ok(());
        }
        plant!(TruncateLogForOneShard, self.wal.log().remove_before(self.wal.rotate(&self.wal.log())?)?);
        self.flush_shard(shard, i64::MAX).map(drop)
    }

    /// Writes a shard's samples before `before` to blocks, and then removes them from the head.
    fn flush_shard(&self, shard: &ShardStore, before: i64) -> Result<u64> {
        // Hold off series deletions, which cannot remove samples that are being flushed.
        let _no_deletion = self.deleted.hold_off();
        let _critical = Critical::begin("a flush");
        let mut flushing = Flushing::with_capacity(shard.state.lock().head.series.len());
        drop(shard.in_steps(|head, slots| head.freeze(slots, before, &mut flushing)).expect(STABLE_SLOTS));

        let removable = self.retention.removable();
        let kept = TimeRange::new(removable, before.saturating_sub(1));
        let blocks = self.blocks.write(shard.number, flushing.series, kept)?;
        let written = blocks.len() as u64;
        let bytes = blocks.iter().map(|block| block.meta().bytes).sum();
        self.counters.flushed_bytes.fetch_add(bytes, Relaxed);
        // Expired samples were dropped, so cached digests must no longer include them.
        let differs = Some(TimeRange::new(i64::MIN, removable.saturating_sub(1)));
        let change = Change { add: blocks, differs, ..Change::default() };
        let changed = self.blocks.change(shard, change, Disposal::Delete, |_| ());
        changed.expect("BUG: a change that only adds blocks cannot fail");

        let mut state = forget(shard, &mut flushing.forgetting);
        let State { head, blocks, .. } = &mut *state;
        head.restore_minutes(blocks);
        drop(state);
        drop(flushing.forgetting);
        self.drop_unused(shard, if before == i64::MAX { f64::MIN_POSITIVE } else { UNUSED_SHARE_MAX });
        Ok(written)
    }
}

/// Removes the frozen samples from a shard's head, recomputes its size and spans, and returns the lock. The caller holds
/// off deletions.
pub(in crate::engine) fn forget<'a>(
    shard: &'a ShardStore,
    progress: &mut Forgetting,
) -> MutexGuard<'a, State> {
    let mut state = shard.in_steps(|head, slots| head.forget(slots, progress)).expect(STABLE_SLOTS);
    state.head.finish_forgetting(progress);
    state
}

impl BlockStore {
    /// Writes the blocks of each window that has samples, dropping the samples outside of `kept`. After an error, none
    /// of them remains.
    pub fn write(
        &self,
        shard: Shard,
        series: FrozenSeries,
        kept: TimeRange,
    ) -> Result<Vec<Arc<block::Reader>>> {
        let mut blocks = Vec::new();
        if !series.snapshots.is_empty() {
            let _copies = self.ledger.charge(Share::Maintenance, series.memory() as u64);
            self.write_windows(shard, &series.sorted(), kept, &mut blocks)
                .inspect_err(|_| self.discard(&blocks))?;
        }
        Ok(blocks)
    }

    fn write_windows(
        &self,
        shard: Shard,
        series: &Sorted<'_>,
        kept: TimeRange,
        blocks: &mut Vec<Arc<block::Reader>>,
    ) -> Result<()> {
        self.dir.vfs.create_dir_all(&self.dir.blocks(shard))?;
        let mut windows = BTreeSet::new();
        for (_, _, snapshot) in series.iter() {
            snapshot.windows(self.window_ms, &mut windows);
        }
        let windows: Vec<i64> = windows.range(..=kept.max.0.div_euclid(self.window_ms)).copied().collect();
        let groups = |shift: u32| windows.chunk_by(move |a, b| a >> shift == b >> shift);
        let shift = (0..63).find(|&shift| groups(shift).count() <= BLOCKS_MAX).unwrap_or(63);
        // Use `i128`, because the first and last window extend beyond the range of `i64`.
        let length = i128::from(self.window_ms);
        let clamp = |t: i128| t.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64;
        let mut samples = Samples::default();
        for group in groups(shift) {
            // Cover only the windows with samples. Otherwise a few senders with wrong clocks would put the current
            // samples into a block whose time range is too long to ever be compacted.
            let (first, last) = (i128::from(group[0]), i128::from(group[group.len() - 1]));
            let (first, last) = (clamp(first * length), clamp((last + 1) * length - 1));
            let range = TimeRange::new(first.max(kept.min.0), last.min(kept.max.0));
            if range.min > range.max {
                continue;
            }
            let mut writer = BlockWriter::new(self, shard, TimeRange::new(first, last), 0);
            for (id, labels, snapshot) in series.iter() {
                let mut slices = block::Slices::default();
                snapshot.measure(range, &mut slices);
                for slice in slices.split(range) {
                    crate::engine::read::select::combine(
                        slice,
                        Some(snapshot),
                        &[],
                        &mut Default::default(),
                        &mut samples,
                    )?;
                    writer.add(id, labels, &samples)?;
                }
            }
            blocks.extend(writer.finish()?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIEW: View = View {
        now: 1050,
        interval: 100,
        head: Some((950, 1049)),
        is_full: false,
        wal_bytes: 20,
        wal_bytes_max: 20,
        backfill_bytes_max: 4 << 30,
        series: 1,
        late_rows: 0,
        flushed: i64::MIN,
        pending: None,
        log_since: 1000,
        has_deletion: false,
    };

    #[test]
    fn an_interval_is_cut_when_data_has_passed_its_end_and_flushed_a_quarter_later() {
        let early = View { now: 1001, head: Some((950, 999)), ..VIEW };
        // No sample has reached the window boundary at 1000. The clock alone does not start a flush.
        assert_eq!(View { flushed: 900, ..early }.decide(), Step::Nothing);
        // Rows before the boundary may still be in flight.
        assert_eq!(View { flushed: 900, head: Some((950, 1000)), ..early }.decide(), Step::Nothing);
        let reached = View { now: 1001, head: Some((950, 1001)), ..VIEW };
        assert_eq!(reached.decide(), Step::Cut(1000));
        let cut = View { pending: Some(1000), ..reached };
        assert_eq!(cut.decide(), Step::Nothing);
        assert_eq!(View { now: 1025, ..cut }.decide(), Step::Flush);
    }

    #[test]
    fn late_samples_of_a_flushed_window_wait_for_the_next_boundary() {
        let late = View { flushed: 1000, ..VIEW };
        assert_eq!(late.decide(), Step::Nothing);
        assert_eq!(View { now: 1101, head: Some((950, 1101)), ..late }.decide(), Step::Cut(1100));
    }

    #[test]
    fn memory_and_an_old_log_flush_everything() {
        assert!(!is_full(11, 1, 10, false) && is_full(11, 2, 10, false));
        assert!(!is_full(10, 2, 10, false) && is_full(10, 2, 10, true) && !is_full(10, 1, 10, true));
        assert_eq!(View { is_full: true, ..VIEW }.decide(), Step::FlushAll);
        assert_eq!(View { log_since: 849, ..VIEW }.decide(), Step::FlushAll);
        assert_eq!(View { head: None, log_since: 0, ..VIEW }.decide(), Step::Nothing);
        assert_eq!(View { head: None, log_since: 0, has_deletion: true, ..VIEW }.decide(), Step::FlushAll);
    }

    #[test]
    fn a_long_log_flushes_everything() {
        assert_ne!(VIEW.decide(), Step::FlushAll);
        let long = View { wal_bytes: 21, ..VIEW };
        assert_eq!(long.decide(), Step::FlushAll);
        assert_eq!(View { pending: Some(1000), ..long }.decide(), Step::FlushAll);
        assert_eq!(View { head: None, ..long }.decide(), Step::FlushAll);
    }

    #[test]
    fn a_backfill_is_flushed_when_its_series_are_long_and_it_has_many_rows() {
        let backfill = View { flushed: 1000, wal_bytes_max: 128_000, series: 10, late_rows: 1_601, ..VIEW };
        assert_eq!(backfill.decide(), Step::FlushAll);
        assert_eq!(View { series: 11, ..backfill }.decide(), Step::Nothing);
        assert_eq!(View { wal_bytes_max: 256_000, ..backfill }.decide(), Step::Nothing);
        let large = View { wal_bytes_max: 64 << 30, late_rows: 40_000_000, ..backfill };
        assert_eq!(large.decide(), Step::FlushAll);
        assert_eq!(View { backfill_bytes_max: 64 << 30, ..large }.decide(), Step::Nothing);
    }

    #[test]
    fn what_could_not_be_flushed_is_flushed_later() {
        assert_eq!(View { pending: Some(1000), now: 1030, ..VIEW }.decide(), Step::Flush);
        assert_eq!(View { pending: Some(i64::MAX), ..VIEW }.decide(), Step::FlushAll);
        assert_eq!(View { pending: Some(i64::MAX), head: None, ..VIEW }.decide(), Step::Flush);
    }

    #[test]
    fn samples_from_the_future_close_no_window() {
        assert_eq!(View { now: 990, head: Some((950, 1005)), flushed: 900, ..VIEW }.decide(), Step::Nothing);
    }
}
