//! The write path: the engine's implementation of [`Sink`].

use super::blocks::flush;
use super::limits::admission::Verdict;
use super::limits::budget::Level;
use super::{Durability, Engine};
use crate::critical::Critical;
use crate::head::{Outcome, Tick};
use crate::shard::{ShardStore, State};
use crate::wal::RowsWriter;
use disk::log::Position;
use model::{
    AppendOptions, AppendOrigin, Appended, Batch, BatchSeries, Busy, Durable, Error, Exemplar, Holding, Lane,
    Metadata, RejectReason, Rejection, SeriesId, SeriesKey, Shard, Sink, TimeRange, Written, value,
};
use planted::plant;
use smallvec::SmallVec;
use std::cell::RefCell;
use std::collections::HashSet;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Approximate size in bytes at which a shard's rows are split into another WAL record.
pub(super) const RECORD_BYTES: usize = 1 << 20;

/// Size of the buffers above which a thread does not keep them.
const SCRATCH_BYTES_MAX: usize = RECORD_BYTES / 2;

/// Number of shards whose cache misses overlap. A core has hardly more of them in flight.
const SHARDS_LOADED_TOGETHER: usize = 16;

/// Per-thread reusable buffers for appends.
#[derive(Default)]
struct Scratch {
    /// End position of each shard's series in `order`.
    starts: Vec<u32>,
    /// Indices into the batch's series, sorted by shard.
    order: Vec<u32>,
    /// Head slots of the current shard's series.
    slots: Vec<Option<u32>>,
    writer: RowsWriter,
    record: Vec<u8>,
}

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// The results of an append, accumulated while the batch is processed.
struct AppendResults {
    now: i64,
    accept: std::ops::RangeInclusive<i64>,
    origin: AppendOrigin,
    /// The oldest timestamp that makes a series active.
    current_since: i64,
    active_until: Tick,
    /// Whether idle series in memory accept old rows.
    takes_backfill: bool,
    /// The reason why a series was skipped, so that the batch must be retried.
    must_wait: Option<Busy>,
    written: Written,
    out_of_order: u64,
    /// Rows before this timestamp are late.
    timely_since: i64,
    late_rows: u64,
    created: u64,
    unknown: Vec<u32>,
    rejected: Vec<Rejection>,
    upto: Option<Position>,
    /// The namespaces that do not wait for the fsync, as long as all series so far are in them.
    relaxed: Option<Arc<HashSet<String>>>,
}

impl Sink for Engine {
    fn key(&self) -> SeriesKey {
        self.key
    }

    fn append(&self, batch: &Arc<Batch>, options: AppendOptions<'_>) -> Result<Appended, Error> {
        let AppendOptions { only, origin, is_admitted } = options;
        let _critical = Critical::begin("an append");
        // The wait for a deletion may be long, so the limits are checked after it.
        let deletion_state = self.deleted.read();
        let log = self.wal.admit(is_admitted)?;
        if self.lacks_room_for(batch) {
            return Err(Error::Busy(Busy::HeadFull));
        }
        if let Some(deleted) = origin.deleted() {
            deletion_state.admit(deleted)?;
        }

        let now = self.clock.now().0;
        let (oldest, newest) = match origin {
            AppendOrigin::Client => self.retention.accepted(),
            AppendOrigin::Replica { .. } | AppendOrigin::Repair { .. } => (i64::MIN, i64::MAX),
        };
        plant!(DropByOwnClock if oldest == i64::MIN, let oldest = now.saturating_sub(self.retention.ms()));
        let mut outcomes = AppendResults {
            now,
            // A full flush covers timestamps before `i64::MAX`, so a sample at `i64::MAX` could never be flushed.
            accept: oldest..=newest.min(i64::MAX - 1),
            origin,
            current_since: self.admission.current_since(now),
            active_until: self.admission.active_until(),
            takes_backfill: !self.budget.is_above(Level::Backfill),
            must_wait: None,
            written: Written::default(),
            out_of_order: 0,
            timely_since: now.saturating_sub(flush::delay_ms(self.options.flush_interval_ms())),
            late_rows: 0,
            created: 0,
            unknown: Vec::new(),
            rejected: Vec::new(),
            upto: None,
            relaxed: self.admission.namespaces.relaxed(),
        };

        let appended = SCRATCH.with_borrow_mut(|scratch| {
            let appended = self.append_all(batch, only, scratch, &mut outcomes);
            if scratch.record.capacity() + size_of_val(&scratch.order[..]) > SCRATCH_BYTES_MAX {
                *scratch = Scratch::default();
            }
            appended
        });
        // Wake the commit thread once, so that all shards share an fsync. Records may be pending even after an error.
        log.wake_committer();
        self.count(&outcomes);
        appended?;
        if let Some(reason) = outcomes.must_wait {
            return Err(Error::Busy(reason));
        }

        plant!(DropByOwnClock, outcomes.rejected.clear());
        let durable: Durable = match (outcomes.upto, self.wal.durability()) {
            (Some(upto), Durability::Fsync) if outcomes.relaxed.is_none() => {
                let ticket = log.ticket(upto);
                Box::pin(async move { ticket.await.map_err(|e| crate::Error::from(e).into()) })
            }
            _ => Box::pin(std::future::ready(Ok(()))),
        };
        let AppendResults { written, unknown, rejected, .. } = outcomes;
        let is_admitted = is_admitted || written != Written::default();
        Ok(Appended { durable, written, unknown, rejected, is_admitted })
    }

    fn describe(&self, metadata: &[Metadata], is_admitted: bool) -> Result<(), Error> {
        let _critical = Critical::begin("an append");
        let is_shared = self.admission.namespaces.counts.lock().has_several();
        self.metadata.update(&self.wal, metadata, is_shared, is_admitted)
    }

    fn append_exemplars(&self, exemplars: &[Exemplar]) -> Result<u64, Error> {
        self.wal.health.check_writable()?;
        let deleted = self.deleted.read();
        let (oldest, newest) = self.retention.accepted();
        Ok(self.exemplars.append(deleted.applied(), TimeRange::new(oldest, newest), exemplars))
    }
}

impl Engine {
    fn append_all(
        &self,
        batch: &Batch,
        only: Option<&[u32]>,
        scratch: &mut Scratch,
        outcomes: &mut AppendResults,
    ) -> Result<(), Error> {
        let Scratch { starts, order, slots, writer, record } = scratch;
        group(batch, only, self.options.shards, starts, order);
        let begins = [0].into_iter().chain(starts.iter().copied());
        let rows = begins.zip(&*starts).map(|(begin, &end)| &order[begin as usize..end as usize]);
        let mut untried = self.shards.iter().zip(rows).filter(|(_, rows)| !rows.is_empty());
        load_first_series(untried.clone().map(|(shard, rows)| (shard, batch.series[rows[0] as usize].id)));

        let mut busy = Vec::new();
        loop {
            // Locked shards come last. Otherwise this write would follow a scan, or another write, through all shards.
            let (shard, rows, mut state) = if let Some((shard, rows)) = untried.next() {
                let Some(state) = shard.state.try_lock() else {
                    busy.push((shard, rows));
                    continue;
                };
                (shard, rows, state)
            } else if let Some((shard, rows)) = busy.pop() {
                (shard, rows, shard.state.lock())
            } else {
                return Ok(());
            };
            if let Some(arrivals) = &mut state.head.arrivals {
                arrivals.begin_append();
            }
            self.wal.health.check_writable()?;
            state.head.locate(rows.iter().map(|&index| batch.series[index as usize].id), slots);
            let new = rows.iter().zip(&*slots).filter(|(_, slot)| slot.is_none());
            load_labels(batch, new.map(|(&index, _)| &batch.series[index as usize]));
            let mut recorded = None;
            for (&index, &slot) in rows.iter().zip(&*slots) {
                match (slot, outcomes.scraped_row(batch, &batch.series[index as usize])) {
                    (Some(slot), Some(row)) if state.head.is_active(slot) => {
                        state.head.set_active(slot, outcomes.active_until);
                        append_scraped(&mut state, slot, row, &mut recorded, writer, outcomes);
                    }
                    (Some(slot), Some(row)) if row.0 < outcomes.current_since && outcomes.takes_backfill => {
                        append_scraped(&mut state, slot, row, &mut recorded, writer, outcomes);
                    }
                    _ => self.append_series(&mut state, batch, index, slot, writer, outcomes),
                }
                if writer.len() >= RECORD_BYTES {
                    self.log_rows(shard.number, &mut state, writer, record)?;
                }
            }
            let State { head, counted, .. } = &mut *state;
            self.budget.update_samples(head, counted);
            outcomes.relaxed.take_if(|relaxed| {
                let mut stored = rows.iter().filter_map(|&index| head.find(batch.series[index as usize].id));
                stored.any(|slot| !relaxed.contains(head.index.namespace(slot)))
            });
            self.log_rows(shard.number, &mut state, writer, record)?;
            // Wait for the fsync even for duplicate rows, because the original write may not be durable yet.
            outcomes.upto = outcomes.upto.max(state.logged);
        }
    }

    /// Logs the rows in `writer`. The shard lock is held, so records are in the same order as the changes to the head.
    /// The caller must commit, or wake the commit thread after the last record.
    pub(super) fn log_rows(
        &self,
        shard: Shard,
        state: &mut State,
        writer: &mut RowsWriter,
        record: &mut Vec<u8>,
    ) -> crate::Result<()> {
        if !writer.is_empty() {
            if let bytes @ 1.. = writer.definitions.len() {
                self.counters.logged_label_bytes.fetch_add(bytes as u64, Relaxed);
            }
            writer.finish(shard, state.generation, record);
            state.logged = Some(self.wal.append_without_wake(&state.log, record)?);
        }
        Ok(())
    }

    #[inline(never)]
    fn append_series(
        &self,
        state: &mut State,
        batch: &Batch,
        index: u32,
        located: Option<u32>,
        writer: &mut RowsWriter,
        outcomes: &mut AppendResults,
    ) {
        let series = &batch.series[index as usize];
        let refused = outcomes.reject_out_of_bounds(batch, series, index);
        // Do not create a series whose rows were all rejected.
        if refused == series.floats_len + series.histograms_len {
            return;
        }
        // An earlier entry of this batch may have created the series since it was looked up.
        let found = located.or_else(|| state.head.find(series.id));
        match found {
            Some(slot) if series.checked && !state.head.has_labels(slot, batch.labels(series)) => {
                return outcomes.reject_all(batch, series, index, RejectReason::IdCollision);
            }
            None if !series.checked => {
                outcomes.forget(index);
                outcomes.unknown.push(index);
                return;
            }
            None if outcomes.origin != AppendOrigin::Client && !self.has_valid_id(batch, series) => {
                return outcomes.reject_all(batch, series, index, RejectReason::IdCollision);
            }
            _ => {}
        }
        let slot = match found {
            Some(slot) if state.head.is_active(slot) => {
                if !outcomes.is_repair() {
                    let until = if has_ended(batch, series) { 0 } else { outcomes.active_until };
                    state.head.set_active(slot, until);
                }
                slot
            }
            Some(slot) if !outcomes.is_current(batch, series) => {
                if !outcomes.takes_backfill {
                    outcomes.must_wait = Some(Busy::HeadFull);
                    return;
                }
                slot
            }
            _ => match self.admit(state, batch, index, found, outcomes) {
                Some(slot) => slot,
                None => return,
            },
        };
        let number = define(state, slot, writer);
        let State { head, digests, .. } = state;
        let (mut first, mut last) = (i64::MAX, i64::MIN);
        for row in series.floats() {
            let (t, v, start) = (batch.timestamps[row], f64::from_bits(batch.values[row]), batch.start(row));
            if refused > 0 && !outcomes.accept.contains(&t) {
                continue;
            }
            outcomes.written.floats += 1;
            let outcome = head.append_float(outcomes.now, slot, t, start, v);
            outcomes.out_of_order += u64::from(outcome != Outcome::Newest || start != 0);
            if outcome == Outcome::Known {
                continue;
            }
            (first, last) = (first.min(t), last.max(t));
            if start == 0 {
                writer.float(number, t, v);
            } else {
                writer.float_with_start(number, t, start, v);
            }
        }
        for row in &batch.histograms[series.histograms()] {
            if refused > 0 && !outcomes.accept.contains(&row.timestamp) {
                continue;
            }
            outcomes.written.histograms += 1;
            outcomes.out_of_order += 1;
            head.append_histogram(outcomes.now, slot, row.timestamp, row.start, row.histogram.clone());
            (first, last) = (first.min(row.timestamp), last.max(row.timestamp));
            writer.histogram(number, row.timestamp, row.start, &row.histogram);
        }
        if first <= last {
            if last < outcomes.timely_since {
                outcomes.late_rows += u64::from(series.floats_len + series.histograms_len - refused);
            }
            head.record_range(TimeRange::new(first, last));
            digests.changed(TimeRange::new(first, last));
        }
    }

    /// Returns the slot of a series that is new or becomes active, unless its rows are refused or must wait.
    fn admit(
        &self,
        state: &mut State,
        batch: &Batch,
        index: u32,
        found: Option<u32>,
        outcomes: &mut AppendResults,
    ) -> Option<u32> {
        let series = &batch.series[index as usize];
        let State { head, counted, .. } = state;
        let shard = series.id.shard(self.options.shards);
        let holding = self.admission.holding(&self.shards[usize::from(shard.0)]);
        let is_current = holding != Holding::Left && outcomes.is_current(batch, series);
        let mut admit = |labels: &[u8]| self.admission.admit(&self.budget, counted, shard, holding, labels);
        let verdict = match found {
            _ if !is_current => self.admission.admit_backfill(&self.budget),
            // Another node sends only the id of a known series.
            Some(slot) => admit(head.labels(slot).as_bytes()),
            None => admit(batch.labels(series)),
        };
        match verdict {
            Verdict::Admit => {}
            Verdict::Wait(reason) => outcomes.must_wait = Some(reason),
            Verdict::Refuse => outcomes.reject_all(batch, series, index, RejectReason::SeriesLimit),
        }
        if verdict != Verdict::Admit {
            return None;
        }
        let slot = found.unwrap_or_else(|| {
            outcomes.created += 1;
            self.counters.series.fetch_add(1, Relaxed);
            head.create(series.id, batch.labels(series))
        });
        if is_current {
            head.set_active(slot, outcomes.active_until);
        }
        self.budget.update(head, counted);
        Some(slot)
    }

    /// Returns whether labels received from another node are canonical and hash to the claimed id.
    fn has_valid_id(&self, batch: &Batch, series: &BatchSeries) -> bool {
        let labels = batch.labels(series);
        model::labels::is_canonical(labels) && self.key.id(labels) == series.id
    }

    fn count(&self, outcomes: &AppendResults) {
        let c = &self.counters;
        let add = |counter: &AtomicU64, n: u64| {
            if n > 0 {
                counter.fetch_add(n, Relaxed);
            }
        };
        add(&c.floats, outcomes.written.floats);
        add(&c.histograms, outcomes.written.histograms);
        add(&c.out_of_order, outcomes.out_of_order);
        add(&c.late_rows, outcomes.late_rows);
        add(&c.series_created, outcomes.created);
    }
}

/// Has the effect of [`Engine::append_series`] for a [scraped row](AppendResults::scraped_row) that needs no admission,
/// as nearly all entries of a remote write are. `recorded` is the last timestamp that such a row has added to this shard.
#[inline(always)]
fn append_scraped(
    state: &mut State,
    slot: u32,
    (t, v): (i64, f64),
    recorded: &mut Option<i64>,
    writer: &mut RowsWriter,
    outcomes: &mut AppendResults,
) {
    let number = define(state, slot, writer);
    let outcome = state.head.append_float(outcomes.now, slot, t, 0, v);
    outcomes.written.floats += 1;
    outcomes.out_of_order += u64::from(outcome != Outcome::Newest);
    if outcome == Outcome::Known {
        return;
    }

    writer.float(number, t, v);
    outcomes.late_rows += u64::from(t < outcomes.timely_since);
    if recorded.replace(t) != Some(t) {
        state.head.record_range(TimeRange::new(t, t));
        state.digests.changed(TimeRange::new(t, t));
    }
}

/// Returns whether the last row of a series is a stale marker.
#[inline]
fn has_ended(batch: &Batch, series: &BatchSeries) -> bool {
    match (batch.values[series.floats()].last(), batch.histograms[series.histograms()].last()) {
        (Some(&bits), None) => bits == value::STALE_NAN_BITS,
        (None, Some(row)) => value::is_stale(row.histogram.sum),
        _ => false,
    }
}

/// Finds and prefetches the first series that a batch has in each shard.
///
/// Reaching a series takes a chain of five cache misses, and a small request has hardly more series than shards. The chains
/// of several shards overlap only if no lock is taken between them. Shards that are in use are skipped.
fn load_first_series<'a>(firsts: impl Iterator<Item = (&'a ShardStore, SeriesId)> + Clone) {
    black_box(firsts.clone().filter(|(shard, _)| shard.state.is_locked()).count());

    let mut locked = firsts.filter_map(|(shard, id)| Some((shard.state.try_lock()?, id))).peekable();
    while locked.peek().is_some() {
        let mut states = SmallVec::<_, SHARDS_LOADED_TOGETHER>::new();
        states.extend(locked.by_ref().take(SHARDS_LOADED_TOGETHER));
        states.iter_mut().for_each(|(state, id)| state.head.expect(*id));
        black_box(states.iter().fold(0, |sum, (state, _)| sum ^ state.head.prefetch_expected()));
    }
}

/// Prefetches the labels of new series. They are scattered over the request, and this loop overlaps the cache misses.
fn load_labels<'a>(batch: &Batch, series: impl Iterator<Item = &'a BatchSeries>) {
    const CACHE_LINE: usize = 64;
    let lines =
        series.filter(|series| series.checked).flat_map(|series| batch.labels(series).chunks(CACHE_LINE));
    black_box(lines.fold(0, |sum, line| sum ^ line[0]));
}

/// Returns the number by which the records of the current WAL generation refer to a series. The first call in a generation
/// adds its labels to `writer`.
#[inline]
pub(super) fn define(state: &mut State, slot: u32, writer: &mut RowsWriter) -> u32 {
    let series = &state.head.series[slot as usize];
    if series.generation == state.generation { series.number } else { define_anew(state, slot, writer) }
}

#[inline(never)]
fn define_anew(state: &mut State, slot: u32, writer: &mut RowsWriter) -> u32 {
    let series = &mut state.head.series[slot as usize];
    series.generation = state.generation;
    series.number = state.next_number;
    state.next_number += 1;
    let index = &state.head.index;
    writer.definitions.push(series.number, index.labels_in(slot), |label| index.label(label));
    series.number
}

/// Counting-sorts the selected series by shard. Afterwards, `starts[s]` is the end of shard `s` in `order`.
fn group(batch: &Batch, only: Option<&[u32]>, shards: u32, starts: &mut Vec<u32>, order: &mut Vec<u32>) {
    starts.clear();
    starts.resize(shards as usize + 1, 0);
    let shard = |index: u32| batch.series[index as usize].id.shard(shards).0 as usize;
    let all = 0..batch.series.len() as u32;
    let count = only.map_or(all.len(), <[u32]>::len);
    let wanted = || (0..count).map(|i| only.map_or(i as u32, |only| only[i]));
    for index in wanted() {
        starts[shard(index) + 1] += 1;
    }
    for s in 1..starts.len() {
        starts[s] += starts[s - 1];
    }
    order.clear();
    order.resize(count, 0);
    for index in wanted() {
        let at = &mut starts[shard(index)];
        order[*at as usize] = index;
        *at += 1;
    }
}

impl AppendResults {
    fn is_repair(&self) -> bool {
        matches!(self.origin, AppendOrigin::Repair { .. })
    }

    /// Returns the only row of an entry if it needs no further check: it is an accepted float without a start timestamp,
    /// neither ends its series nor repairs it, and comes without labels to compare.
    #[inline(always)]
    fn scraped_row(&self, batch: &Batch, series: &BatchSeries) -> Option<(i64, f64)> {
        if series.floats_len != 1 || series.histograms_len != 0 || series.checked || self.is_repair() {
            return None;
        }
        let row = series.floats_at as usize;
        let t = batch.timestamps[row];
        let bits = batch.values[row];
        let is_plain = self.accept.contains(&t) && bits != value::STALE_NAN_BITS && batch.start(row) == 0;
        is_plain.then(|| (t, f64::from_bits(bits)))
    }

    /// Returns whether the rows of a series make it active.
    #[inline]
    fn is_current(&self, batch: &Batch, series: &BatchSeries) -> bool {
        let histograms = batch.histograms[series.histograms()].iter().map(|row| &row.timestamp);
        let mut times = batch.timestamps[series.floats()].iter().chain(histograms).rev();
        times
            .any(|t| (self.current_since..=Lane::Samples.rows().max.0).contains(t) && self.accept.contains(t))
            && !self.is_repair()
            && !has_ended(batch, series)
    }

    /// Rejects the rows outside the accepted time range and returns their number.
    #[inline]
    fn reject_out_of_bounds(&mut self, batch: &Batch, series: &BatchSeries, index: u32) -> u32 {
        let floats = &batch.timestamps[series.floats()];
        let histograms = &batch.histograms[series.histograms()];
        let outside = |t: i64| !self.accept.contains(&t);
        if !floats.iter().any(|&t| outside(t)) && !histograms.iter().any(|h| outside(h.timestamp)) {
            return 0;
        }
        let times = || floats.iter().copied().chain(histograms.iter().map(|h| h.timestamp));
        let mut refused = 0;
        let mut note = |reason, is: &dyn Fn(i64) -> bool| {
            if let Some(timestamp) = times().find(|&t| is(t)) {
                let rows = times().filter(|&t| is(t)).count() as u32;
                refused += rows;
                self.rejected.push(Rejection { series: index, timestamp, rows, reason });
            }
        };
        let (min, max) = (*self.accept.start(), *self.accept.end());
        note(RejectReason::TooOld, &|t| t < min);
        note(RejectReason::TooFarInFuture, &|t| t > max);
        refused
    }

    /// Rejects all rows of a series that were not already rejected for their timestamp.
    fn reject_all(&mut self, batch: &Batch, series: &BatchSeries, index: u32, reason: RejectReason) {
        let floats = batch.timestamps[series.floats()].iter().copied();
        let histograms = batch.histograms[series.histograms()].iter().map(|h| h.timestamp);
        let mut within = floats.chain(histograms).filter(|t| self.accept.contains(t));
        if let Some(timestamp) = within.next() {
            let rows = 1 + within.count() as u32;
            self.rejected.push(Rejection { series: index, timestamp, rows, reason });
        }
    }

    /// Discards the rejections of a series that the caller will resubmit.
    fn forget(&mut self, index: u32) {
        while self.rejected.last().is_some_and(|r| r.series == index) {
            self.rejected.pop();
        }
    }
}
