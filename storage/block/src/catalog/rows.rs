//! The rows of a catalog, and the two tables that lead to them.
//!
//! ```text
//! rows         := runs of 32 rows, each run compressed with Snappy
//! row          := edits of the labels | presence | places: bytes, all relative to the previous row of the run
//! directory    := start of each run in `rows`: u32 | the end of `rows`: u32
//! fingerprints := ascending (low 24 bits of the series id | row: 24 bits), big-endian
//! ```

use super::dictionary::{put_bytes, shared_len};
use super::pages::{Stream, Writer, take_offset, take_range};
use super::presence::Presence;
use super::{BLOCKS_MAX, Catalog, Part};
use crate::Result;
use crate::series::Offsets;
use model::{Input, SeriesId, labels, varint};

/// Number of rows in a run, and so the maximum number that is decoded to reach a row.
const RUN: u32 = 32;
/// Maximum number of rows in a part. A row's number has 24 bits.
pub(super) const PART_ROWS_MAX: usize = 1 << 24;
/// Size of a part's rows at which it is completed. The directory has 32 bits per offset.
const PART_BYTES_MAX: usize = 1 << 31;
const FINGERPRINT_BYTES: usize = 6;

/// The edits that turn the previous row's labels into the next one's. Each is a varint of `count * 4 + kind`.
mod edit {
    /// Keep the next `count` bytes. A count of zero ends the edits.
    pub const KEEP: u64 = 0;
    /// Skip the next `count` bytes.
    pub const SKIP: u64 = 1;
    /// Keep the next label's name and the first `count` bytes of its value. The rest of the value follows.
    pub const CHANGE: u64 = 2;
    /// Insert the `count` bytes that follow.
    pub const INSERT: u64 = 3;
}

/// The location of a series in one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// Position of the block in the catalog.
    pub block: usize,
    /// Number of the series in the block.
    pub number: u32,
    pub offsets: Offsets,
}

/// A series of a catalog.
pub(super) struct Row {
    pub labels: Vec<u8>,
    /// The union of the series' spans in all blocks.
    pub presence: Presence,
    /// Ordered by block.
    pub locations: Vec<Location>,
}

impl Row {
    pub fn new(presence: Presence) -> Row {
        Row { labels: Vec::new(), presence, locations: Vec::new() }
    }
}

/// Returns the canonical bytes of each label, with its name and value.
pub(super) fn split(mut canonical: &[u8]) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (name, value, rest) = labels::take_pair(canonical)?;
        let label = &canonical[..canonical.len() - rest.len()];
        canonical = rest;
        Some((label, name, value))
    })
}

fn encode_labels(mut before: &[u8], labels: &[u8], out: &mut Vec<u8>) {
    let put = |out: &mut Vec<u8>, kind: u64, count: usize| varint::put(out, (count as u64) << 2 | kind);
    let mut kept = 0;
    for (label, name, value) in split(labels) {
        let earlier = split(before).take_while(|(_, old_name, _)| *old_name < name);
        let skipped = if before.starts_with(label) { 0 } else { earlier.map(|(old, ..)| old.len()).sum() };
        before = &before[skipped..];
        let is_kept = before.starts_with(label);
        if kept > 0 && (skipped > 0 || !is_kept) {
            put(out, edit::KEEP, std::mem::take(&mut kept));
        }
        if skipped > 0 {
            put(out, edit::SKIP, skipped);
        }

        if is_kept {
            kept += label.len();
            before = &before[label.len()..];
        } else if let Some((_, old_value, rest)) = labels::take_pair(before).filter(|old| old.0 == name) {
            let shared = shared_len(old_value, value);
            put(out, edit::CHANGE, shared);
            put_bytes(out, &value[shared..]);
            before = rest;
        } else {
            put(out, edit::INSERT, label.len());
            out.extend_from_slice(label);
        }
    }
    if kept > 0 {
        put(out, edit::KEEP, kept);
    }
    put(out, edit::KEEP, 0);
}

/// Appends the labels of the next row to `out`.
#[inline]
fn decode_labels(input: &mut Input<'_>, before: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut before = Input(before);
    loop {
        let word = input.varint()?;
        let count = usize::try_from(word >> 2).ok()?;
        match word & 3 {
            edit::KEEP if count == 0 => return Some(()),
            edit::KEEP => out.extend_from_slice(before.take(count)?),
            edit::SKIP => _ = before.take(count)?,
            edit::CHANGE => before.0 = labels::push_changed(out, before.0, count, input.bytes()?)?,
            _ => out.extend_from_slice(input.take(count)?),
        }
    }
}

/// The state from which the locations of the next row in a run are predicted.
///
/// ```text
/// places   := blocks, XOR those of the previous row: varint | location for each of them
/// location := [number: varint | offset of the values: varint, if the block is new in the run]
///             | zigzag(column + 1, less that of the previous location) * 2 + has extras: varint
///             | length of the values: varint | [offset and length of the extras: 2 x varint]
/// ```
struct Prediction {
    /// The blocks of the previous row, and those of all previous rows.
    last_blocks: u64,
    seen_blocks: u64,
    next: [Next; BLOCKS_MAX],
}

#[derive(Clone, Copy, Default)]
struct Next {
    number: u32,
    values_at: usize,
    /// The previous column's offset plus one, or zero for none.
    column: i64,
}

impl Prediction {
    fn new() -> Prediction {
        Prediction { last_blocks: 0, seen_blocks: 0, next: [Next::default(); BLOCKS_MAX] }
    }

    fn reset(&mut self) {
        self.last_blocks = 0;
        self.seen_blocks = 0;
    }

    fn encode(&mut self, locations: &[Location], out: &mut Vec<u8>) {
        let blocks = locations.iter().fold(0, |blocks, location| blocks | 1 << location.block);
        varint::put(out, blocks ^ self.last_blocks);
        for Location { block, number, offsets } in locations {
            let next = &mut self.next[*block];
            if self.seen_blocks & 1 << block == 0 {
                varint::put(out, u64::from(*number));
                varint::put(out, offsets.values.start as u64);
                next.column = 0;
            }

            let column = offsets.column.map_or(0, |at| at as i64 + 1);
            varint::put(out, varint::zigzag(column - next.column) << 1 | u64::from(offsets.extras.is_some()));
            varint::put(out, offsets.values.len() as u64);
            if let Some(extras) = &offsets.extras {
                varint::put(out, extras.start as u64);
                varint::put(out, extras.len() as u64);
            }
            next.column = column;
        }
        self.last_blocks = blocks;
        self.seen_blocks |= blocks;
    }

    /// Appends the locations in the `wanted` blocks to `out`.
    #[inline]
    fn decode(&mut self, mut input: Input<'_>, wanted: u64, out: &mut Vec<Location>) -> Option<()> {
        self.last_blocks ^= input.varint()?;
        // The locations after the last wanted block affect no wanted one.
        let mut rest = self.last_blocks & u64::MAX.checked_shr(wanted.leading_zeros()).unwrap_or(0);
        while rest != 0 {
            let block = rest.trailing_zeros() as usize;
            rest &= rest - 1;
            let next = &mut self.next[block];
            if self.seen_blocks & 1 << block == 0 {
                *next = Next { number: input.number()?, values_at: take_offset(&mut input)?, column: 0 };
            }

            let word = input.varint()?;
            next.column = next.column.checked_add(varint::unzigzag(word >> 1))?;
            let values = next.values_at..next.values_at + take_offset(&mut input)?;
            let extras = if word & 1 != 0 { Some(take_range(&mut input)?) } else { None };
            let number = next.number;
            next.number = number.checked_add(1)?;
            next.values_at = values.end;
            if wanted & 1 << block != 0 {
                let column = usize::try_from(next.column).ok()?.checked_sub(1);
                out.push(Location { block, number, offsets: Offsets { column, values, extras } });
            }
        }
        self.seen_blocks |= self.last_blocks;
        Some(())
    }
}

/// Writes the rows of one part.
pub(super) struct Encoder {
    rows_at: usize,
    /// The presence that each run starts from.
    base: Presence,
    last: Row,
    prediction: Prediction,
    directory: Vec<u8>,
    fingerprints: Vec<u64>,
    /// The rows of the current run.
    run: Vec<u8>,
    compressor: snap::raw::Encoder,
    buffer: Vec<u8>,
}

impl Encoder {
    pub fn new(base: Presence, out: &Writer<'_>) -> Encoder {
        Encoder {
            rows_at: out.len(),
            base,
            last: Row::new(base),
            prediction: Prediction::new(),
            directory: Vec::new(),
            fingerprints: Vec::new(),
            run: Vec::new(),
            compressor: snap::raw::Encoder::new(),
            buffer: Vec::new(),
        }
    }

    pub fn count(&self) -> u32 {
        self.fingerprints.len() as u32
    }

    pub fn memory(&self) -> usize {
        self.directory.capacity() + size_of::<u64>() * self.fingerprints.capacity()
    }

    pub fn is_full(&self, out: &Writer<'_>) -> bool {
        self.fingerprints.len() == PART_ROWS_MAX || out.len() - self.rows_at >= PART_BYTES_MAX
    }

    /// Adds the next row. All series of a block must be added, in their order.
    pub fn add(&mut self, id: SeriesId, row: &Row, out: &mut Writer<'_>) -> Result<()> {
        if self.count().is_multiple_of(RUN) {
            self.end_run(out)?;
        }

        encode_labels(&self.last.labels, &row.labels, &mut self.run);
        row.presence.encode(self.last.presence, &mut self.run);
        self.buffer.clear();
        self.prediction.encode(&row.locations, &mut self.buffer);
        put_bytes(&mut self.run, &self.buffer);

        self.fingerprints.push(u64::from(fingerprint(id)) << 24 | u64::from(self.count()));
        self.last.labels.clone_from(&row.labels);
        self.last.presence = row.presence;
        Ok(())
    }

    /// Writes the current run, if there is one, and begins the next.
    fn end_run(&mut self, out: &mut Writer<'_>) -> Result<()> {
        if !self.run.is_empty() {
            self.buffer.resize(snap::raw::max_compress_len(self.run.len()), 0);
            let len =
                self.compressor.compress(&self.run, &mut self.buffer).expect("BUG: a run has gigabytes");
            out.put(&self.buffer[..len])?;
        }
        self.directory.extend(((out.len() - self.rows_at) as u32).to_le_bytes());

        self.run.clear();
        self.last.labels.clear();
        self.last.presence = self.base;
        self.prediction.reset();
        Ok(())
    }

    /// Writes the directory and the fingerprints. Returns the offsets of the rows and of these two.
    pub fn finish(mut self, out: &mut Writer<'_>) -> Result<[usize; 3]> {
        self.end_run(out)?;
        let directory = out.put(&self.directory)?;

        self.fingerprints.sort_unstable();
        for entry in &self.fingerprints {
            out.put(&entry.to_be_bytes()[8 - FINGERPRINT_BYTES..])?;
        }
        Ok([self.rows_at, directory.start, directory.end])
    }
}

fn fingerprint(id: SeriesId) -> u32 {
    id.0 as u32 & 0xff_ffff
}

/// Appends the rows of a part that may have this id.
pub(super) fn find(stream: &mut Stream<'_>, part: &Part, id: SeriesId, out: &mut Vec<u32>) -> Result<()> {
    let mut entry = |position: u32| {
        let at = part.fingerprints_at + FINGERPRINT_BYTES * position as usize;
        let bytes = stream.get(at..at + FINGERPRINT_BYTES)?;
        let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
        Ok::<_, crate::Error>((number(&bytes[..3]), number(&bytes[3..])))
    };

    let mut range = 0..part.row_count;
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        match entry(middle)?.0 < fingerprint(id) {
            true => range.start = middle + 1,
            false => range.end = middle,
        }
    }

    for position in range.start..part.row_count {
        match entry(position)? {
            (found, row) if found == fingerprint(id) => out.push(row),
            _ => break,
        }
    }
    Ok(())
}

/// Reads the rows of a part. With ascending numbers, no row is decoded twice.
pub(super) struct Cursor<'a> {
    catalog: &'a Catalog,
    part: &'a Part,
    directory: Stream<'a>,
    rows: Stream<'a>,
    /// The blocks whose locations are decoded.
    wanted: u64,
    /// The current run, and the offset of its next row.
    run: Vec<u8>,
    at: usize,
    /// Number of the next row, or 0 if no run is loaded.
    next: u32,
    row: Row,
    prediction: Prediction,
    spare_labels: Vec<u8>,
}

impl<'a> Cursor<'a> {
    pub fn new(catalog: &'a Catalog, part: &'a Part, wanted: u64) -> Cursor<'a> {
        Cursor {
            catalog,
            part,
            directory: Stream::new(catalog),
            rows: Stream::new(catalog),
            wanted,
            run: Vec::new(),
            at: 0,
            next: 0,
            row: Row::new(Presence::of(catalog.span())),
            prediction: Prediction::new(),
            spare_labels: Vec::new(),
        }
    }

    /// Creates a cursor for one pass over all rows and blocks.
    pub fn uncached(catalog: &'a Catalog, part: &'a Part) -> Cursor<'a> {
        let all = u64::MAX >> (BLOCKS_MAX - catalog.summary.blocks.len());
        let directory = Stream::uncached(catalog);
        Cursor { directory, rows: Stream::uncached(catalog), ..Cursor::new(catalog, part, all) }
    }

    /// Returns the row that was read last.
    pub fn current(&self) -> &Row {
        &self.row
    }

    pub fn row(&mut self, number: u32) -> Result<&Row> {
        let is_ahead = number + 1 >= self.next && self.next.div_ceil(RUN) == number / RUN + 1;
        if !is_ahead {
            self.begin_run(number)?;
        }
        while self.next <= number {
            self.decode_next().ok_or_else(|| self.catalog.malformed("a row"))?;
        }
        Ok(&self.row)
    }

    fn begin_run(&mut self, number: u32) -> Result<()> {
        if number >= self.part.row_count {
            return Err(self.catalog.malformed("a row that does not exist"));
        }
        let at = self.part.directory_at + 4 * (number / RUN) as usize;
        let (offsets, _) = self.directory.get(at..at + 8)?.as_chunks();
        let [start, end] = [0, 1].map(|at| self.part.rows_at + u32::from_le_bytes(offsets[at]) as usize);

        let compressed = self.rows.get(start..end)?;
        let decompressed = snap::raw::decompress_len(compressed).and_then(|len| {
            self.run.resize(len, 0);
            snap::raw::Decoder::new().decompress(compressed, &mut self.run)
        });
        decompressed.map_err(|_| self.catalog.malformed("a run of rows"))?;

        self.at = 0;
        self.next = number - number % RUN;
        self.row.labels.clear();
        self.row.presence = Presence::of(self.catalog.span());
        self.prediction.reset();
        Ok(())
    }

    #[inline]
    fn decode_next(&mut self) -> Option<()> {
        let mut input = Input(self.run.get(self.at..)?);
        self.spare_labels.clear();
        decode_labels(&mut input, &self.row.labels, &mut self.spare_labels)?;
        std::mem::swap(&mut self.row.labels, &mut self.spare_labels);
        self.row.presence = Presence::decode(&mut input, self.row.presence)?;
        self.row.locations.clear();
        self.prediction.decode(Input(input.bytes()?), self.wanted, &mut self.row.locations)?;

        self.at = self.run.len() - input.0.len();
        self.next += 1;
        Some(())
    }
}
