//! Replays the WAL into the heads.
//!
//! ```text
//!                              ┌─ shard 0 ─┐
//! log ─▶ the caller's thread ─▶├─ shard 1 ─┤─▶ a thread with the heads of shards 0, 2, 4, …
//!        reads and checks      ├─ shard 2 ─┤─▶ a thread with the heads of shards 1, 3, 5, …
//!                              └─ …       ─┘
//!                          buffered records
//! ```
//!
//! The caller's thread does all I/O. Rows are buffered and processed in batches per shard, because one shard's labels
//! fit in the CPU cache and those of all shards do not. Other record types go to every thread, after all earlier rows.
//! With one thread, the caller fills the heads itself.
//!
//! If the heads outgrow their memory, they are dropped. The rest of the log is then only checked and measured, and
//! [`super::spill`] reads it again.
//!
//! Invariant: the resulting data does not depend on the number of threads or on their scheduling.

use crate::engine::deletion::UNLOGGED;
use crate::head::{self, Head, Leftover, Translation};
use crate::wal::{self, Definitions, Other, Record, Rows};
use disk::log::SegmentNumber;
use model::{Deletion, Ledger, Metadata, Reservation, SeriesKey, Share, TimeRange};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

/// Maximum number of worker threads. More would only wait for the reading thread.
const WORKERS_MAX: usize = 8;

/// Maximum total size of the buffered records of all shards.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// The segment and offset of a record.
type RecordPosition = (SegmentNumber, u64);

#[derive(Default)]
struct RecordBatch {
    bytes: Vec<u8>,
    /// Each record's WAL position and its end offset in `bytes`.
    records: Vec<(RecordPosition, usize)>,
}

impl RecordBatch {
    fn push(&mut self, record: &[u8], place: RecordPosition) {
        self.bytes.extend_from_slice(record);
        self.records.push((place, self.bytes.len()));
    }
}

/// The parameters of a replay.
#[derive(Clone)]
pub(super) struct Setup {
    pub key: SeriesKey,
    pub now: i64,
    pub ledger: Ledger,
    /// Memory of the heads above which they are dropped.
    pub bytes_max: u64,
    /// The same for the part that their series take, which no flush would release.
    pub series_bytes_max: u64,
}

/// The result of a replay.
pub(super) struct Replayed {
    /// Indexed by shard.
    pub heads: Vec<Head>,
    /// Whether the heads did not fit into memory. They are then empty.
    pub is_too_large: bool,
    /// By shard, the total [`head::weight`] of the series definitions.
    pub weights: Vec<usize>,
    pub metadata: BTreeMap<String, Metadata>,
    /// The highest WAL generation seen. Each generation numbers its series anew.
    pub generation: u32,
    /// Number of rows that refer to a series whose labels are missing from the WAL, by WAL generation. Generations
    /// before a checkpoint are omitted, because their rows were flushed or logged again.
    pub orphans: BTreeMap<u32, u64>,
    /// Whether the data directory's file manifest reflects the last flush.
    pub is_listed: bool,
    /// Positions of malformed records.
    pub malformed: BTreeSet<RecordPosition>,
}

/// Dispatches WAL records to the workers that own their shards.
pub(super) struct Replay {
    /// Deletions expected in the WAL, each with the last segment that can contain its record. If the record is
    /// missing, the deletion is applied after that segment.
    deletions: VecDeque<(SegmentNumber, Arc<Deletion>)>,
    /// Buffered records, indexed by shard.
    pieces: Vec<RecordBatch>,
    /// Size in bytes at which a shard's batch is dispatched.
    piece_bytes: usize,
    parts: Vec<Worker>,
}

/// The worker that replays a group of shards.
enum Worker {
    /// Runs on the caller's thread.
    Inline(Box<ShardGroup>),
    /// Runs on its own thread.
    Thread(SyncSender<RecordBatch>),
}

impl Replay {
    /// Replays the records that `read` provides into `heads`, one per shard. See [`Replay`] for `deletions`.
    pub fn run<T>(
        threads: Option<usize>,
        setup: &Setup,
        heads: Vec<Head>,
        deletions: VecDeque<(SegmentNumber, Arc<Deletion>)>,
        read: impl FnOnce(&mut Replay) -> T,
    ) -> (T, Replayed) {
        let threads = threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
        let piece_bytes = BUFFERED_BYTES_MAX.min((setup.bytes_max / 8) as usize) / heads.len();
        Replay::run_on((threads.clamp(1, WORKERS_MAX), piece_bytes), setup, heads, deletions, read)
    }

    fn run_on<T>(
        (count, piece_bytes): (usize, usize),
        setup: &Setup,
        heads: Vec<Head>,
        deletions: VecDeque<(SegmentNumber, Arc<Deletion>)>,
        read: impl FnOnce(&mut Replay) -> T,
    ) -> (T, Replayed) {
        let shards = heads.len();
        let mut parts: Vec<ShardGroup> = (0..count).map(|_| ShardGroup::new(setup, count, shards)).collect();
        for (shard, head) in heads.into_iter().enumerate() {
            parts[shard % count].shards.push(ReplayShard { head, ..ReplayShard::default() });
        }
        thread::scope(|scope| {
            let pieces = (0..shards).map(|_| RecordBatch::default()).collect();
            let mut replay = Replay { deletions, pieces, piece_bytes, parts: Vec::new() };
            if count == 1 {
                replay.parts.extend(parts.pop().map(Box::new).map(Worker::Inline));
            }
            let start = |mut part: ShardGroup| {
                let (sender, receiver) = sync_channel(1);
                replay.parts.push(Worker::Thread(sender));
                scope.spawn(|| {
                    receiver.into_iter().for_each(|piece| part.take(piece));
                    part
                })
            };
            let threads: Vec<_> = parts.into_iter().map(start).collect();
            let outcome = read(&mut replay);
            replay.apply_missing_deletions(None);
            replay.dispatch_all();
            // This drops the senders, which ends the threads. It must come before the joins.
            let here = replay.parts.into_iter().filter_map(|part| match part {
                Worker::Inline(group) => Some(*group),
                Worker::Thread(_) => None,
            });
            let mut groups: Vec<ShardGroup> = here.collect();
            for thread in threads {
                groups.push(thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
            }
            (outcome, Replayed::of(groups, shards, setup.series_bytes_max))
        })
    }

    /// Processes the next WAL record.
    pub fn record(&mut self, record: disk::log::Record<'_>) {
        let place = (record.segment, record.offset);
        self.apply_missing_deletions(Some(record.segment));
        let shard = wal::shard_of(record.payload).map(|shard| usize::from(shard.0));
        match shard.filter(|&shard| shard < self.pieces.len()) {
            Some(shard) => {
                let piece = &mut self.pieces[shard];
                piece.push(record.payload, place);
                if piece.bytes.len() >= self.piece_bytes {
                    self.dispatch(shard);
                }
            }
            None => {
                if let Ok(Record::Deletion(deletion)) = Record::decode(record.payload) {
                    // A record of an unlogged deletion is from a failed attempt, and rows may have followed it.
                    self.deletions
                        .retain(|(last, known)| known.number != deletion.number || *last == UNLOGGED);
                }
                self.broadcast(record.payload, place);
            }
        }
    }

    /// Returns the heads of a replay on one thread, by shard.
    pub fn heads(&mut self) -> impl Iterator<Item = &mut Head> {
        self.dispatch_all();
        let [Worker::Inline(group)] = &mut self.parts[..] else {
            panic!("BUG: the heads are on other threads")
        };
        group.shards.iter_mut().map(|shard| &mut shard.head)
    }

    /// Returns the deletions that come later in the WAL.
    pub fn later_deletions(&self) -> Vec<Arc<Deletion>> {
        self.deletions.iter().map(|(_, deletion)| deletion.clone()).collect()
    }

    /// Applies the expected deletions whose records were not found before `segment`, or all of them if `None`.
    fn apply_missing_deletions(&mut self, segment: Option<SegmentNumber>) {
        let is_due = |(last, _): &mut (SegmentNumber, _)| segment.is_none_or(|segment| *last < segment);
        while let Some((last, deletion)) = self.deletions.pop_front_if(is_due) {
            let mut record = Vec::new();
            wal::encode_deletion(&deletion, &mut record);
            self.broadcast(&record, (last, 0));
        }
    }

    fn broadcast(&mut self, record: &[u8], place: RecordPosition) {
        self.dispatch_all();
        for part in 0..self.parts.len() {
            let mut piece = RecordBatch::default();
            piece.push(record, place);
            self.send(part, piece);
        }
    }

    fn dispatch(&mut self, shard: usize) {
        let piece = std::mem::take(&mut self.pieces[shard]);
        if !piece.records.is_empty() {
            self.send(shard % self.parts.len(), piece);
        }
    }

    fn dispatch_all(&mut self) {
        (0..self.pieces.len()).for_each(|shard| self.dispatch(shard));
    }

    fn send(&mut self, part: usize, piece: RecordBatch) {
        match &mut self.parts[part] {
            Worker::Inline(group) => group.take(piece),
            // Fails only if the thread has panicked, which the join reports.
            Worker::Thread(sender) => drop(sender.send(piece)),
        }
    }
}

impl Replayed {
    fn of(mut parts: Vec<ShardGroup>, shards: usize, series_bytes_max: u64) -> Replayed {
        let heads = parts.iter().flat_map(|part| &part.shards).map(|shard| &shard.head);
        let series_bytes: u64 = heads.map(|head| head.series_bytes() as u64).sum();
        let mut all = Replayed {
            heads: Vec::with_capacity(shards),
            is_too_large: parts.iter().any(|part| part.is_too_large) || series_bytes > series_bytes_max,
            weights: Vec::with_capacity(shards),
            // Every worker saw all records other than rows, so the first worker's copy is complete.
            metadata: std::mem::take(&mut parts[0].metadata),
            is_listed: parts[0].is_listed,
            generation: 0,
            orphans: BTreeMap::new(),
            malformed: BTreeSet::new(),
        };
        for part in &mut parts {
            all.generation = all.generation.max(part.generation);
            all.malformed.append(&mut part.malformed);
            for (&generation, lost) in &part.orphans {
                *all.orphans.entry(generation).or_default() += lost;
            }
        }
        let mut heads: Vec<_> = parts.into_iter().map(|part| part.shards.into_iter()).collect();
        let count = heads.len();
        for mut shard in (0..shards).filter_map(|shard| heads[shard % count].next()) {
            if all.is_too_large {
                shard.head = Head::default();
            }
            // Remove deleted series only now, because later WAL records could still have referred to them by number.
            shard.head.drop_idle();
            all.heads.push(shard.head);
            all.weights.push(shard.weight);
        }
        all
    }
}

/// Placeholder slot for a series number that the WAL did not define.
const UNDEFINED: u32 = u32::MAX;

/// The replay state of one shard.
#[derive(Default)]
struct ReplayShard {
    head: Head,
    generation: u32,
    slots: Slots,
    /// See [`Replayed::weights`].
    weight: usize,
}

impl ReplayShard {
    /// Creates the series that the head lacks, unless the heads are too large, and records their numbers.
    fn define(&mut self, key: SeriesKey, definitions: &Definitions<'_>, is_too_large: bool) {
        let mut translation = Translation::default();
        let mut canonical = Vec::new();
        for (number, positions) in definitions.iter() {
            let labels = positions.iter().map(|&position| (position, definitions.labels[position]));
            canonical.clear();
            labels.clone().for_each(|(_, label)| canonical.extend_from_slice(label));
            self.weight += head::weight(canonical.len());
            let id = key.id(&canonical);
            let known = if is_too_large { Some(0) } else { self.head.find(id) };
            let slot = known.unwrap_or_else(|| self.head.create_translated(id, &mut translation, labels));
            self.slots.define(number, slot);
        }
    }
}

/// Maps a shard's WAL series numbers to head slots. Numbers are normally consecutive, but lost or corrupt records can
/// produce any number, so memory is proportional to the number of definitions and not to the largest number.
#[derive(Default)]
struct Slots {
    near: Vec<u32>,
    /// Sparse storage for numbers far beyond the count of definitions so far.
    far: HashMap<u32, u32>,
    defined: usize,
}

impl Slots {
    /// Number of unused entries allowed in `near`, in addition to one per definition.
    const GAP_MAX: usize = 4096;

    fn clear(&mut self) {
        self.near.clear();
        self.far.clear();
        self.defined = 0;
    }

    fn define(&mut self, number: u32, slot: u32) {
        self.defined += 1;
        let place = number as usize;
        if place >= self.near.len() && place < 2 * self.defined + Slots::GAP_MAX {
            self.near.resize(place + 1, UNDEFINED);
        }
        match self.near.get_mut(place) {
            Some(near) => *near = slot,
            None => drop(self.far.insert(number, slot)),
        }
    }

    #[inline]
    fn get(&self, number: u32) -> Option<u32> {
        match self.near.get(number as usize) {
            Some(&slot) if slot != UNDEFINED => Some(slot),
            _ => self.far.get(&number).copied(),
        }
    }
}

/// The shards replayed by one worker. See [`Replayed`] for the result fields.
struct ShardGroup {
    setup: Setup,
    /// The size of the heads. It is kept when they are dropped, so that the other workers drop theirs too.
    reservation: Reservation,
    is_too_large: bool,
    /// Number of workers.
    count: usize,
    /// Total number of shards of all workers.
    shards_count: usize,
    /// This worker's shards. Shard `s` is at index `s / count`.
    shards: Vec<ReplayShard>,
    metadata: BTreeMap<String, Metadata>,
    generation: u32,
    orphans: BTreeMap<u32, u64>,
    is_listed: bool,
    malformed: BTreeSet<RecordPosition>,
}

impl ShardGroup {
    fn new(setup: &Setup, count: usize, shards_count: usize) -> ShardGroup {
        ShardGroup {
            setup: setup.clone(),
            reservation: setup.ledger.charge(Share::Head, 0),
            is_too_large: false,
            count,
            shards_count,
            shards: Vec::new(),
            metadata: BTreeMap::new(),
            generation: 0,
            orphans: BTreeMap::new(),
            is_listed: true,
            malformed: BTreeSet::new(),
        }
    }

    fn take(&mut self, piece: RecordBatch) {
        let mut from = 0;
        for (place, to) in piece.records {
            self.record(&piece.bytes[from..to], place);
            from = to;
        }
        if !self.is_too_large {
            self.reservation.set(self.shards.iter().map(|shard| shard.head.bytes() as u64).sum());
            self.is_too_large = self.setup.ledger.used(Share::Head) > self.setup.bytes_max;
            if self.is_too_large {
                self.shards.iter_mut().for_each(|shard| shard.head = Head::default());
            }
        }
    }

    fn record(&mut self, payload: &[u8], place: RecordPosition) {
        match Record::decode(payload) {
            Ok(Record::Rows(rows)) if usize::from(rows.shard.0) < self.shards_count => {
                self.rows(&rows);
            }
            Ok(Record::Metadata(all)) => self.metadata.extend(all.into_iter().map(|m| (m.family.clone(), m))),
            Ok(Record::MetadataRemoval(families)) => {
                families.iter().for_each(|family| _ = self.metadata.remove(family));
            }
            Ok(Record::Checkpoint(wal::LISTED)) => self.is_listed = true,
            Ok(Record::Checkpoint(generation)) => {
                self.is_listed = false;
                self.generation = self.generation.max(generation);
                self.orphans = self.orphans.split_off(&generation);
            }
            Ok(Record::Deletion(deletion)) => {
                for ReplayShard { head, .. } in &mut self.shards {
                    match head.delete(&deletion, self.setup.now) {
                        Ok(Leftover::Nothing) => {}
                        Ok(Leftover::Totals | Leftover::Series) => head.recount(),
                        Err(_) => drop(self.malformed.insert(place)),
                    }
                }
            }
            Ok(Record::Rows(_)) | Err(_) => drop(self.malformed.insert(place)),
        }
    }

    fn rows(&mut self, rows: &Rows<'_>) {
        let ShardGroup {
            setup: Setup { key, now, .. },
            is_too_large,
            count,
            shards,
            orphans,
            generation,
            ..
        } = self;
        let shard = &mut shards[usize::from(rows.shard.0) / *count];
        *generation = (*generation).max(rows.generation);
        if shard.generation != rows.generation {
            shard.generation = rows.generation;
            shard.slots.clear();
        }
        shard.define(*key, &rows.definitions, *is_too_large);
        let head = &mut shard.head;
        let slots = &shard.slots;
        let mut recorded = None;
        let mut lost = 0;
        let mut slot = |number: u32| {
            let slot = slots.get(number);
            lost += u64::from(slot.is_none());
            slot.filter(|_| !*is_too_large)
        };
        for &(number, t, v) in &rows.floats {
            let Some(slot) = slot(number) else { continue };
            head.append_float(*now, slot, t, 0, v);
            if recorded.replace(t) != Some(t) {
                head.record_range(TimeRange::new(t, t));
            }
        }
        for (number, t, start, other) in rows.others() {
            let Some(slot) = slot(number) else { continue };
            match other {
                Other::Float(v) => _ = head.append_float(*now, slot, t, start, v),
                Other::Histogram(h) => head.append_histogram(*now, slot, t, start, h),
            }
            head.record_range(TimeRange::new(t, t));
        }
        if lost > 0 {
            *orphans.entry(rows.generation).or_default() += lost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{RowsWriter, encode_checkpoint};
    use model::Labels;
    use proptest::prelude::*;

    const SHARDS: u16 = 5;

    /// Generates a rows record (possibly with undefined series or an invalid shard), a checkpoint, or garbage.
    fn record() -> impl Strategy<Value = Vec<u8>> {
        let floats = prop::collection::vec((0u32..6, 0i64..1000), 0..6);
        let rows = (0..=SHARDS, 1u32..4, 0u32..3, prop::collection::vec(0u8..9, 0..3), floats).prop_map(
            |(shard, generation, first, defined, floats)| {
                let (mut writer, mut bytes) = (RowsWriter::default(), Vec::new());
                for (number, value) in (first..).zip(defined) {
                    let labels = Labels::from_pairs([("a", value.to_string().as_str()), ("b", "c")]).unwrap();
                    writer.define(number, labels.as_bytes());
                }
                floats.iter().for_each(|&(number, t)| writer.float(number, t, t as f64));
                writer.finish(model::Shard(shard), generation, &mut bytes);
                bytes
            },
        );
        let checkpoint = (0u32..4).prop_map(|generation| {
            let mut bytes = Vec::new();
            encode_checkpoint(generation, &mut bytes);
            bytes
        });
        prop_oneof![8 => rows, 1 => checkpoint, 1 => Just(vec![9]), 1 => Just(vec![1, 2, 3])]
    }

    /// Replays `records` and renders the result as text.
    fn outcome(records: &[Vec<u8>], threads: usize, piece_bytes: usize) -> String {
        let heads = (0..SHARDS).map(|_| Head::default()).collect();
        let setup = Setup {
            key: SeriesKey([1, 2, 3, 4]),
            now: 0,
            ledger: Ledger::unlimited(),
            bytes_max: u64::MAX,
            series_bytes_max: u64::MAX,
        };
        let ((), replayed) =
            Replay::run_on((threads, piece_bytes), &setup, heads, VecDeque::new(), |replay| {
                for (offset, payload) in (0..).zip(records) {
                    replay.record(disk::log::Record { segment: SegmentNumber(1), offset, payload });
                }
            });
        let Replayed { heads, generation, orphans, is_listed, malformed, .. } = replayed;
        let mut text = format!("{generation} {orphans:?} {is_listed} {malformed:?}");
        for (shard, head) in heads.iter().enumerate() {
            let digest = head.minutes.digest(TimeRange::new(0, 59_999));
            text += &format!("\n{shard}: {:?} {:?} {digest:?}", head.oldest(), head.newest);
            for (slot, series) in head.slots().map(|slot| (slot, &head.series[slot as usize])) {
                text += &format!(" {} {:?} {}", head.labels(slot), series.bounds(), series.samples());
            }
        }
        text
    }

    proptest! {
        #[test]
        fn any_number_of_threads_comes_to_what_one_does_that_takes_record_by_record(
            records in prop::collection::vec(record(), 0..60), threads in 1usize..7, piece_bytes in 0usize..300
        ) {
            prop_assert_eq!(outcome(&records, threads, piece_bytes), outcome(&records, 1, 0));
        }

        #[test]
        fn slots_are_found_by_any_number_and_memory_is_that_of_the_definitions(
            defined in prop::collection::vec((prop_oneof![0u32..50, 4_000u32..9_000, any::<u32>()], 0u32..1_000), 0..200),
            asked in prop::collection::vec(prop_oneof![0u32..60, any::<u32>()], 0..20)
        ) {
            let (mut slots, mut truth) = (Slots::default(), BTreeMap::new());
            for &(number, slot) in &defined {
                slots.define(number, slot);
                truth.insert(number, slot);
            }
            for number in asked.into_iter().chain(truth.keys().copied()) {
                prop_assert_eq!(slots.get(number), truth.get(&number).copied());
            }
            prop_assert!(slots.near.len() <= 2 * defined.len() + Slots::GAP_MAX);
            slots.clear();
            prop_assert!(truth.keys().all(|number| slots.get(*number).is_none()));
        }
    }
}
