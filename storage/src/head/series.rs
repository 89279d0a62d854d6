//! One series in memory.

use super::chunk::Chunk;
use super::open::Open;
use super::run::Run;
use super::side::Side;
use crate::block::{FLOAT_BYTES, Slices};
use model::{Histogram, Lane, Samples, SeriesId, TimeRange, value};
use planted::plant;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of newest rows searched for a duplicate of an out-of-order row. This catches a sender's retries.
const REPEATED_ROWS: usize = 16;

/// Decoded size of a series' side runs from which their rows are measured one by one. Runs of shuffled samples span the
/// same time, so their bounds do not tell where to slice.
const MEASURED_BYTES_MIN: usize = 1 << 20;

/// The result of appending a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The row was stored, and is later than all others of its series.
    Newest,
    /// The row was stored. It may still turn out to be a duplicate.
    Taken,
    /// The row was dropped: it is a duplicate, or lost the conflict with an existing row.
    Known,
}

/// A series and its samples.
#[repr(C)]
pub struct Series {
    pub id: SeriesId,
    /// WAL generation in which the series' labels were last logged. Each generation logs them anew.
    pub generation: u32,
    /// Number by which WAL records of `generation` refer to the series.
    pub number: u32,
    rest: Option<Box<Overflow>>,
    open: Open,
}

/// A series' compressed chunks and out-of-order buffer. Allocated lazily, because new and ended series have neither.
#[derive(Default)]
struct Overflow {
    /// Sorted by time and disjoint.
    sealed: Vec<Chunk>,
    /// Number of samples in `sealed`, cached because statistics read it often.
    sealed_rows: usize,
    side: Option<Box<Side>>,
}

/// Reusable buffers for compression.
#[derive(Default)]
pub struct Scratch {
    timestamps: Vec<i64>,
    values: Vec<f64>,
    pub(super) bytes: Vec<u8>,
}

/// The part of a series that is being flushed. In-order rows that arrive meanwhile are later than `last`, and new runs
/// follow the frozen ones.
#[derive(Clone, Copy)]
pub struct Frozen {
    /// The in-order floats up to and including this timestamp.
    last: i64,
    /// Number of leading runs of the side buffer.
    runs: usize,
    /// The rows of those runs that are earlier than this timestamp.
    before: i64,
}

impl Series {
    pub fn new(id: SeriesId) -> Series {
        Series { id, generation: 0, number: 0, rest: None, open: Open::default() }
    }

    fn sealed(&self) -> &[Chunk] {
        self.rest.as_ref().map_or(&[], |rest| &rest.sealed)
    }

    fn side(&self) -> Option<&Side> {
        self.rest.as_ref()?.side.as_deref()
    }

    fn rest_mut(&mut self, bytes: &mut usize) -> &mut Overflow {
        *bytes += if self.rest.is_none() { size_of::<Overflow>() } else { 0 };
        self.rest.get_or_insert_default()
    }

    fn side_mut(&mut self, bytes: &mut usize) -> &mut Side {
        *bytes += if self.side().is_none() { size_of::<Side>() } else { 0 };
        self.rest_mut(bytes).side.get_or_insert_default()
    }

    /// Prefetches the series' second cache line by returning a value stored in it.
    #[inline]
    pub fn prefetch(&self) -> usize {
        self.open.bytes()
    }

    /// Returns whether a float can take the fast append path: it is in order and has no start timestamp.
    #[inline]
    pub fn is_in_order(&self, t: i64, start: i64) -> bool {
        self.open.is_next(t) && start == 0
    }

    /// Appends a float and updates the head's memory counter `bytes`.
    #[inline]
    pub fn append_float(
        &mut self,
        t: i64,
        start: i64,
        v: f64,
        scratch: &mut Scratch,
        bytes: &mut usize,
    ) -> Outcome {
        if self.is_in_order(t, start) {
            if !self.open.has_room(t) {
                self.seal(scratch, bytes);
            }
            self.open.push(t, v, bytes);
            return Outcome::Newest;
        }
        self.append_to_side(t, start, v, scratch, bytes)
    }

    #[cold]
    fn append_to_side(
        &mut self,
        t: i64,
        start: i64,
        v: f64,
        scratch: &mut Scratch,
        bytes: &mut usize,
    ) -> Outcome {
        let is_known = |row: (i64, f64)| row.0 == t && value::cmp_floats(v, row.1).is_le();
        let is_among = start == 0 && self.open.bounds().is_some_and(|(first, _)| first <= t);
        let is_aside = |side: &Side| {
            side.latest_floats().take(REPEATED_ROWS).any(|row| row.1 == start && is_known((row.0, row.2)))
        };
        if is_among && self.open.backwards().take(REPEATED_ROWS).any(is_known)
            || self.side().is_some_and(is_aside)
        {
            return Outcome::Known;
        }
        self.side_mut(bytes).push_float(t, start, v, bytes);
        self.note_side_row(t, scratch, bytes)
    }

    pub fn append_histogram(
        &mut self,
        t: i64,
        start: i64,
        h: Arc<Histogram>,
        scratch: &mut Scratch,
        bytes: &mut usize,
    ) -> Outcome {
        self.side_mut(bytes).push_histogram(t, start, h, bytes);
        self.note_side_row(t, scratch, bytes)
    }

    /// Keeps the open rows later than all samples of the side buffer, so that one comparison tells whether a row is new.
    fn note_side_row(&mut self, t: i64, scratch: &mut Scratch, bytes: &mut usize) -> Outcome {
        if !self.open.is_next(t) || Lane::at(t) == Lane::Summaries {
            return Outcome::Taken;
        }
        self.seal(scratch, bytes);
        self.open.skip_to(t);
        Outcome::Newest
    }

    /// Compresses the open rows into a chunk.
    fn seal(&mut self, scratch: &mut Scratch, bytes: &mut usize) {
        if self.open.len() == 0 {
            return;
        }
        let Scratch { timestamps, values, bytes: packed } = scratch;
        timestamps.clear();
        values.clear();
        self.open.unpack(TimeRange::ALL, timestamps, values);
        self.open.clear(bytes);
        let chunk = Chunk::seal(timestamps, values, packed);
        *bytes += chunk.bytes() + size_of::<Chunk>();
        let Overflow { sealed, sealed_rows, .. } = self.rest_mut(bytes);
        *sealed_rows += chunk.len();
        // Doubling would waste up to half of the capacity in every series.
        if sealed.len() == sealed.capacity() {
            sealed.reserve_exact(1 + sealed.len() / 16);
        }
        sealed.push(chunk);
    }

    /// Returns the first and last timestamp.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        let (first, last) = self.open.bounds().unzip();
        let first = self.sealed().first().map(Chunk::first).or(first);
        let last = last.or_else(|| self.sealed().last().map(Chunk::last));
        let straight = first.zip(last);
        let side = self.side().and_then(Side::bounds);
        match (straight, side) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (one, other) => one.or(other),
        }
    }

    /// Returns whether `range` overlaps the series' time bounds. Checks the newest rows first to avoid a cache miss.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        let overlaps = |(first, last)| TimeRange::new(first, last).overlaps(&range);
        self.open.bounds().is_some_and(overlaps) || self.bounds().is_some_and(overlaps)
    }

    /// Returns a cheap snapshot that contains at least the samples in `range`, or `None` if there are none.
    pub fn snapshot(&self, range: TimeRange) -> Option<Snapshot> {
        let is_recent = self.open.bounds().is_some_and(|(first, _)| first <= range.min.0);
        let sealed = if is_recent { &[] } else { self.sealed() };
        let from = sealed.partition_point(|chunk| chunk.last() < range.min.0);
        let chunks: Box<[Chunk]> =
            sealed[from..].iter().take_while(|chunk| chunk.first() <= range.max.0).cloned().collect();
        let open = self.open.backwards_in(range).next().map(|_| self.open.clone());
        let (runs, loose) = self.side().map(|side| side.snapshot(range)).unwrap_or_default();
        if chunks.is_empty() && open.is_none() && runs.is_empty() && loose.is_empty() {
            return None;
        }
        Some(Snapshot { chunks, open: open.unwrap_or_default(), runs, loose })
    }

    /// Freezes the samples earlier than `before`, so that a flush can write them while appends continue. Returns `None`
    /// if there are none. The snapshot may also have later samples. Frozen samples remain visible to reads.
    pub fn freeze(&mut self, before: i64) -> Option<(Frozen, Snapshot)> {
        let side = self.rest.as_mut().and_then(|rest| rest.side.as_mut());
        let runs = side.map_or(Vec::new(), |side| side.freeze(before).to_vec());
        let chunks: Box<[Chunk]> =
            self.sealed().iter().take_while(|chunk| chunk.first() < before).cloned().collect();
        let open = self.open.bounds().filter(|(first, _)| *first < before);
        let last = open.map(|(_, last)| last).or(chunks.last().map(Chunk::last));
        if last.is_none() && runs.is_empty() {
            return None;
        }
        let frozen =
            Frozen { last: last.map_or(i64::MIN, |last| last.min(before - 1)), runs: runs.len(), before };
        plant!(ForgetUnflushedRows, let frozen = Frozen { last: last.unwrap_or(i64::MIN), ..frozen });
        let open = open.map(|_| self.open.clone()).unwrap_or_default();
        Some((frozen, Snapshot { chunks, open, runs, loose: Samples::default() }))
    }

    /// Removes the flushed samples. Chunks and runs are moved into `garbage`, to be freed outside the lock.
    pub fn forget(&mut self, frozen: Frozen, scratch: &mut Scratch, garbage: &mut Garbage) {
        self.open.remove_until(frozen.last, &mut 0);
        let Some(rest) = &mut self.rest else { return };
        let flushed = rest.sealed.partition_point(|chunk| chunk.last() <= frozen.last);
        garbage.chunks.extend(rest.sealed.drain(..flushed));
        if let Some(chunk) = rest.sealed.first_mut().filter(|chunk| chunk.first() <= frozen.last) {
            *chunk = chunk.after(frozen.last, &mut scratch.timestamps);
        }
        rest.sealed_rows = rest.sealed.iter().map(Chunk::len).sum();
        if let Some(side) = &mut rest.side {
            side.forget(frozen.runs, frozen.before, &mut garbage.runs);
        }
        self.release_overflow();
    }

    /// Frees the parts of the overflow that have no samples.
    fn release_overflow(&mut self) {
        self.rest.take_if(|rest| {
            rest.side.take_if(|side| side.is_empty());
            rest.sealed.is_empty() && rest.side.is_none()
        });
    }

    /// Removes the samples in `range`, one chunk at a time. No samples may be frozen.
    pub fn delete(&mut self, range: TimeRange, scratch: &mut Scratch) {
        if self.bounds().is_some_and(|(first, last)| range.contains(first) && range.contains(last)) {
            self.rest = None;
            self.open = Open::default();
            return;
        }

        if self.open.backwards_in(range).next().is_some() {
            self.seal(scratch, &mut 0);
        }
        let Some(rest) = &mut self.rest else { return };
        let mut samples = Samples::default();
        let without = |chunk: Chunk| {
            if !chunk.overlaps(range) {
                return Some(chunk);
            }
            samples.clear();
            chunk.unpack(&mut samples.timestamps, &mut samples.values);
            samples.cut_out(0, 0, range);
            (!samples.is_empty())
                .then(|| Chunk::seal(&samples.timestamps, &samples.values, &mut scratch.bytes))
        };
        rest.sealed = std::mem::take(&mut rest.sealed).into_iter().filter_map(without).collect();
        rest.sealed_rows = rest.sealed.iter().map(Chunk::len).sum();
        if let Some(side) = &mut rest.side {
            side.delete(range);
        }
        self.release_overflow();
        if self.is_empty() {
            self.open = Open::default();
        }
    }

    /// Returns whether the series has a sample at `since` or later, and has not ended with a stale marker.
    pub fn is_current(&self, since: i64) -> bool {
        let has_ended =
            |last| self.open.backwards().next().is_some_and(|(t, v)| t == last && value::is_stale(v));
        self.bounds().is_some_and(|(_, last)| last >= since && !has_ended(last))
    }

    pub fn is_empty(&self) -> bool {
        self.open.len() == 0 && self.rest.is_none()
    }

    /// Returns the approximate heap memory usage in bytes.
    pub fn bytes(&self) -> usize {
        let Some(rest) = &self.rest else { return self.open.bytes() };
        size_of::<Overflow>()
            + self.open.bytes()
            + rest.sealed.capacity() * size_of::<Chunk>()
            + rest.sealed.iter().map(Chunk::bytes).sum::<usize>()
            + rest.side.as_ref().map_or(0, |side| side.bytes())
    }

    /// Returns the number of samples. Out-of-order duplicates may be counted more than once.
    pub fn samples(&self) -> usize {
        self.open.len()
            + self.rest.as_ref().map_or(0, |rest| rest.sealed_rows)
            + self.side().map_or(0, Side::samples)
    }
}

/// Flushed chunks and runs that are waiting to be freed.
#[derive(Default)]
pub struct Garbage {
    chunks: Vec<Chunk>,
    runs: Vec<Arc<Run>>,
}

/// A consistent view of one series, independent of the head.
pub struct Snapshot {
    chunks: Box<[Chunk]>,
    open: Open,
    runs: Vec<Arc<Run>>,
    /// Uncompressed samples from the side buffer, which holds everything but in-order plain floats.
    loose: Samples,
}

impl Snapshot {
    /// Appends the samples in `range`: the in-order floats to `straight`, and the side buffer's sorted runs to `side`.
    pub fn runs(&self, range: TimeRange, straight: &mut Samples, side: &mut Vec<Samples>) {
        let Samples { timestamps, values, .. } = straight;
        for chunk in self.chunks.iter().filter(|chunk| chunk.overlaps(range)) {
            let at = timestamps.len();
            chunk.unpack(timestamps, values);
            if chunk.last() > range.max.0 {
                let end = at + timestamps[at..].partition_point(|&t| t <= range.max.0);
                timestamps.truncate(end);
                values.truncate(end);
            }
            if chunk.first() < range.min.0 {
                let from = at + timestamps[at..].partition_point(|&t| t < range.min.0);
                timestamps.drain(at..from);
                values.drain(at..from);
            }
        }
        self.open.unpack(range, timestamps, values);
        let runs = self.runs.iter().filter(|run| run.overlaps(range)).map(|run| run.unpack());
        for mut run in runs.chain((!self.loose.is_empty()).then(|| self.loose.clone())) {
            let before = run.len();
            run.restrict(range);
            match run.len() {
                0 => {}
                // A clone has no spare capacity.
                left if left < before => side.push(run.clone()),
                _ => side.push(run),
            }
        }
    }

    /// Records the decoded size of the compressed samples that may be in `range`.
    pub fn measure(&self, range: TimeRange, into: &mut Slices) {
        for chunk in self.chunks.iter().filter(|chunk| chunk.overlaps(range)) {
            into.add(chunk.first(), chunk.len() * FLOAT_BYTES);
        }
        let runs = || self.runs.iter().filter(|run| run.overlaps(range));
        if runs().map(|run| run.decoded_bytes as usize).sum::<usize>() < MEASURED_BYTES_MIN {
            return runs().for_each(|run| into.add(run.bounds().0, run.decoded_bytes as usize));
        }
        for samples in runs().map(|run| run.unpack()) {
            samples.timestamps.iter().for_each(|&t| into.add(t, FLOAT_BYTES));
            samples.histograms.iter().for_each(|(t, _, histogram)| into.add(*t, histogram.memory()));
        }
    }

    /// Returns the heap memory in bytes, apart from the chunks and runs that are shared with the head.
    pub fn memory(&self) -> usize {
        size_of_val(&*self.chunks) + size_of_val(&*self.runs) + self.loose.memory()
    }

    /// Estimates the largest possible decoded size in constant time. Runs may hold large histograms.
    pub fn decoded_bytes_max(&self) -> u64 {
        (crate::codec::CHUNK_MAX * (16 * self.chunks.len() + (4 << 10) * self.runs.len())) as u64
    }

    /// Returns whether the snapshot has out-of-order samples, histograms or start timestamps.
    pub fn has_side(&self) -> bool {
        !self.runs.is_empty() || !self.loose.is_empty()
    }

    /// Inserts the number of each `window`-millisecond window that has samples into `into`.
    pub fn windows(&self, window: i64, into: &mut BTreeSet<i64>) {
        let (mut timestamps, mut values) = (Vec::new(), Vec::new());
        for chunk in &self.chunks {
            if chunk.first().div_euclid(window) == chunk.last().div_euclid(window) {
                into.insert(chunk.first().div_euclid(window));
                continue;
            }
            // Decode the chunk instead of inserting every window in its bounds, which may span thousands of years.
            timestamps.clear();
            values.clear();
            chunk.unpack(&mut timestamps, &mut values);
            into.extend(timestamps.iter().map(|t| t.div_euclid(window)));
        }
        match self.open.bounds().map(|(first, last)| (first.div_euclid(window), last.div_euclid(window))) {
            Some((first, last)) if last - first <= 1 => into.extend([first, last]),
            _ => into.extend(self.open.backwards().map(|row| row.0.div_euclid(window))),
        }
        let mut add = |samples: &Samples| {
            into.extend(samples.timestamps.iter().map(|t| t.div_euclid(window)));
            into.extend(samples.histograms.iter().map(|h| h.0.div_euclid(window)));
        };
        self.runs.iter().for_each(|run| add(&run.unpack()));
        add(&self.loose);
    }
}
