//! One series in memory.

use super::chunk::Chunk;
use super::open::Open;
use super::run::Run;
use super::side::Side;
use model::{Histogram, Samples, SeriesId, TimeRange, value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A late row is compared with so many of the newest rows. That finds what a sender repeats.
const REPEATED_ROWS: usize = 16;

/// What happened to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is new, or may be, or wins over a lesser value.
    Taken,
    /// It was there already, or lost to what was there.
    Known,
}

/// A series and its samples.
#[repr(C)]
pub struct Series {
    /// The id of the series.
    pub id: SeriesId,
    /// The WAL generation in which it was last defined...
    pub generation: u32,
    /// ...and its number there.
    pub number: u32,
    rest: Option<Box<Rest>>,
    open: Open,
}

/// What a series has besides its open rows. Many have nothing: those that are new, and those that ended.
#[derive(Default)]
struct Rest {
    /// Ascending, disjoint.
    sealed: Vec<Chunk>,
    /// Samples in `sealed`; statistics ask for them often.
    sealed_rows: usize,
    side: Option<Box<Side>>,
}

/// Working memory for packing.
#[derive(Default)]
pub struct Scratch {
    timestamps: Vec<i64>,
    values: Vec<f64>,
    bytes: Vec<u8>,
}

/// How much of a series a flush has taken: the first so many sealed chunks and ordered runs of the side buffer.
#[derive(Clone, Copy, Default)]
pub struct Frozen {
    pub chunks: u32,
    pub runs: u32,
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

    fn side_mut(&mut self) -> &mut Side {
        self.rest.get_or_insert_default().side.get_or_insert_default()
    }

    /// Loads the series' second cache line, and gives something that depends on it.
    #[inline]
    pub fn approach(&self) -> usize {
        self.open.bytes()
    }

    /// Whether a float is the next one in order and goes into the open rows.
    #[inline]
    pub fn is_straight(&self, t: i64, start: i64) -> bool {
        self.open.is_next(t) && start == 0
    }

    /// Appends a float; `bytes` is the head's account of memory.
    #[inline]
    pub fn append_float(
        &mut self,
        t: i64,
        start: i64,
        v: f64,
        scratch: &mut Scratch,
        bytes: &mut usize,
    ) -> Outcome {
        if self.is_straight(t, start) {
            if !self.open.has_room(t) {
                self.seal(t, scratch, bytes);
            }
            self.open.push(t, v, bytes);
            return Outcome::Taken;
        }
        self.append_aside(t, start, v, bytes)
    }

    #[cold]
    fn append_aside(&mut self, t: i64, start: i64, v: f64, bytes: &mut usize) -> Outcome {
        let is_known = |row: (i64, f64)| row.0 == t && value::cmp_floats(v, row.1).is_le();
        let is_among = start == 0 && self.open.bounds().is_some_and(|(first, _)| first <= t);
        if is_among && self.open.backwards().take(REPEATED_ROWS).any(is_known) {
            return Outcome::Known;
        }
        self.side_mut().push_float(t, start, v, bytes);
        Outcome::Taken
    }

    /// Appends a histogram.
    pub fn append_histogram(&mut self, t: i64, start: i64, h: Arc<Histogram>, bytes: &mut usize) -> Outcome {
        self.side_mut().push_histogram(t, start, h, bytes);
        Outcome::Taken
    }

    /// Packs the open rows before `before`.
    fn seal(&mut self, before: i64, scratch: &mut Scratch, bytes: &mut usize) {
        if self.open.bounds().is_none_or(|(first, _)| first >= before) {
            return;
        }
        let Scratch { timestamps, values, bytes: packed } = scratch;
        timestamps.clear();
        values.clear();
        self.open.unpack(TimeRange::ALL, timestamps, values);
        self.open.clear(bytes);
        let cut = timestamps.partition_point(|&t| t < before);
        timestamps.drain(cut..).zip(values.drain(cut..)).for_each(|(t, v)| self.open.push(t, v, bytes));
        let chunk = Chunk::seal(timestamps, values, packed);
        *bytes += chunk.bytes();
        let Rest { sealed, sealed_rows, .. } = &mut **self.rest.get_or_insert_default();
        *sealed_rows += chunk.len();
        // Doubling would leave half of the room empty, in every series.
        sealed.reserve_exact(1);
        sealed.push(chunk);
    }

    /// The first and last timestamp there is.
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

    /// Whether the range overlaps its bounds. The open rows are asked first, since its chunks lie elsewhere in memory.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        let overlaps = |(first, last)| TimeRange::new(first, last).overlaps(&range);
        self.open.bounds().is_some_and(overlaps) || self.bounds().is_some_and(overlaps)
    }

    /// The samples in `range`, or a little more, as cheap shares and copies.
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

    /// Sets everything before `before` apart, so that a flush can write it while appends go on, and tells how much that
    /// is. Reads still see it.
    pub fn freeze(&mut self, before: i64, scratch: &mut Scratch, bytes: &mut usize) -> Frozen {
        self.seal(before, scratch, bytes);
        let Some(rest) = &mut self.rest else { return Frozen::default() };
        let Rest { sealed, side, .. } = &mut **rest;
        let mut chunks = sealed.partition_point(|chunk| chunk.last() < before);
        if let Some(straddling) = sealed.get(chunks).filter(|chunk| chunk.first() < before) {
            let Scratch { timestamps, values, bytes: packed } = scratch;
            timestamps.clear();
            values.clear();
            straddling.unpack(timestamps, values);
            *bytes = bytes.saturating_sub(straddling.bytes());
            let cut = timestamps.partition_point(|&t| t < before);
            let tail = Chunk::seal(&timestamps[cut..], &values[cut..], packed);
            let front = Chunk::seal(&timestamps[..cut], &values[..cut], packed);
            *bytes += front.bytes() + tail.bytes();
            sealed.splice(chunks..=chunks, [front, tail]);
            chunks += 1;
        }
        let runs = side.as_mut().map_or(0, |side| side.freeze(before));
        Frozen { chunks: chunks as u32, runs: runs as u32 }
    }

    /// The frozen samples.
    pub fn frozen(&self, frozen: Frozen) -> Option<Snapshot> {
        if frozen.chunks == 0 && frozen.runs == 0 {
            return None;
        }
        let runs = self.side().map_or(Vec::new(), |side| side.frozen(frozen.runs as usize).to_vec());
        let chunks = self.sealed()[..frozen.chunks as usize].into();
        Some(Snapshot { chunks, open: Open::default(), runs, loose: Samples::default() })
    }

    /// Drops what a flush has taken, into `garbage` so that it is freed outside the lock.
    pub fn forget(&mut self, frozen: Frozen, garbage: &mut Garbage) {
        let Some(rest) = &mut self.rest else { return };
        let chunks = rest.sealed.drain(..frozen.chunks as usize);
        garbage.chunks.extend(chunks.inspect(|chunk| rest.sealed_rows -= chunk.len()));
        if let Some(side) = &mut rest.side {
            side.forget(frozen.runs as usize, &mut garbage.runs);
            if side.is_empty() {
                rest.side = None;
            }
        }
        if rest.sealed.is_empty() && rest.side.is_none() {
            self.rest = None;
        }
    }

    /// Takes out the samples in `range`. Nothing may be frozen.
    pub fn delete(&mut self, range: TimeRange, scratch: &mut Scratch) {
        let Some(all) = self.snapshot(TimeRange::ALL) else { return };
        let (mut straight, mut side) = (Samples::default(), Vec::new());
        all.runs(TimeRange::ALL, &mut straight, &mut side);
        let Series { id, generation, number, .. } = *self;
        *self = Series { generation, number, ..Series::new(id) };
        let mut bytes = 0;
        for run in std::iter::once(&straight).chain(&side) {
            for (i, (&t, &v)) in run.timestamps.iter().zip(&run.values).enumerate() {
                if !range.contains(t) {
                    let start = run.starts.get(i).copied().unwrap_or(0);
                    self.append_float(t, start, v, scratch, &mut bytes);
                }
            }
            for (t, start, histogram) in run.histograms.iter().filter(|row| !range.contains(row.0)) {
                self.append_histogram(*t, *start, histogram.clone(), &mut bytes);
            }
        }
    }

    /// Whether it has no samples.
    pub fn is_empty(&self) -> bool {
        self.open.len() == 0 && self.rest.is_none()
    }

    /// Memory behind this series, roughly.
    pub fn bytes(&self) -> usize {
        let Some(rest) = &self.rest else { return self.open.bytes() };
        size_of::<Rest>()
            + self.open.bytes()
            + rest.sealed.capacity() * size_of::<Chunk>()
            + rest.sealed.iter().map(Chunk::bytes).sum::<usize>()
            + rest.side.as_ref().map_or(0, |side| side.bytes())
    }

    /// How many samples it has; the side buffer's may be counted more than once.
    pub fn samples(&self) -> usize {
        self.open.len()
            + self.rest.as_ref().map_or(0, |rest| rest.sealed_rows)
            + self.side().map_or(0, Side::samples)
    }
}

/// What a flush made superfluous.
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
    /// What the side buffer has not packed yet.
    loose: Samples,
}

impl Snapshot {
    /// Appends the samples in `range` as ordered runs: first the straight path, then the side buffer's.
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
        side.extend(self.runs.iter().map(|run| run.unpack()));
        if !self.loose.is_empty() {
            side.push(self.loose.clone());
        }
    }

    /// Whether there is something beside the straight path.
    pub fn has_side(&self) -> bool {
        !self.runs.is_empty() || !self.loose.is_empty()
    }

    /// The windows of `window` milliseconds, by their numbers, that have samples.
    pub fn windows(&self, window: i64, into: &mut BTreeSet<i64>) {
        let (mut timestamps, mut values) = (Vec::new(), Vec::new());
        for chunk in &self.chunks {
            if chunk.first().div_euclid(window) == chunk.last().div_euclid(window) {
                into.insert(chunk.first().div_euclid(window));
                continue;
            }
            // Between two samples there may be thousands of years.
            timestamps.clear();
            values.clear();
            chunk.unpack(&mut timestamps, &mut values);
            into.extend(timestamps.iter().map(|t| t.div_euclid(window)));
        }
        let mut last = None;
        for number in self.open.backwards().map(|row| row.0.div_euclid(window)) {
            if last.replace(number) != Some(number) {
                into.insert(number);
            }
        }
        let mut add = |samples: &Samples| {
            into.extend(samples.timestamps.iter().map(|t| t.div_euclid(window)));
            into.extend(samples.histograms.iter().map(|h| h.0.div_euclid(window)));
        };
        self.runs.iter().for_each(|run| add(&run.unpack()));
        add(&self.loose);
    }
}
