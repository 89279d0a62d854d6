//! Decodes the index, the tombstones and the chunks of a block.
//!
//! ```text
//! index       := magic version … symbols series* … toc          a series begins at a multiple of 16
//! series      := length ( labels chunks ) crc                   its id is its offset / 16
//! chunks/N    := magic version ( length encoding data crc )*
//! tombstones  := magic version ( id from to )* crc
//! ```
//!
//! Series are sorted by their labels, and their chunks lie in the same order. Postings are not needed.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::LABELS_MAX;
use super::input::Input;
use super::store::{Reader, Result};
use crate::import::chunks;
use crate::import::prompb::{Label, TimeSeries};
use prost::bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::ops::{Range, RangeInclusive};

const INDEX_MAGIC: [u8; 4] = [0xba, 0xaa, 0xd7, 0x00];
const TOMBSTONES_HEADER: [u8; 5] = [0x01, 0x30, 0xba, 0x30, 1];
const TOC_BYTES: u64 = 52;
const ALIGNMENT: u64 = 16;

/// Maximum size of a chunk, and of a series in the index.
const ENTRY_BYTES_MAX: u64 = 16 << 20;
const CHUNKS_MAX: u64 = 1 << 20;
const TOMBSTONES_BYTES_MAX: u64 = 256 << 20;
/// Maximum distance over which the next intact series is sought after damage.
const SKIPPED_BYTES_MAX: u64 = 64 << 10;

pub const TOMBSTONES_ADVICE: &str = "a copy of the block without this file, and without `numTombstones` in meta.json, is imported with its deleted samples";

/// The deleted times of each series, by its id.
pub type Tombstones = HashMap<u64, Vec<RangeInclusive<i64>>>;

/// The deleted times of each series, by its labels.
pub type Deletions = HashMap<Vec<Label>, Vec<RangeInclusive<i64>>>;

pub struct Series {
    pub id: u64,
    pub labels: Vec<Label>,
    pub chunks: Vec<Chunk>,
}

#[derive(Clone, Copy)]
pub struct Chunk {
    /// The first and last timestamp.
    pub min: i64,
    pub max: i64,
    reference: u64,
}

impl Chunk {
    /// Returns the number in the name of the chunk's file. Counting the files that exist would misread a block that lacks one.
    pub fn file(&self) -> u64 {
        (self.reference >> 32) + 1
    }

    pub fn offset(&self) -> u64 {
        self.reference & u64::from(u32::MAX)
    }
}

/// An iterator over the series of an index. It continues after damage.
pub struct Index {
    file: Reader,
    symbols: Bytes,
    /// The position of each symbol in `symbols`.
    positions: Vec<u32>,
    /// The offsets of the series that have not been read.
    unread: Range<u64>,
    /// The end of the last intact series.
    intact_until: u64,
}

impl Index {
    pub fn open(mut file: Reader) -> Result<Index> {
        match file.read(0, 5)?.strip_prefix(&INDEX_MAGIC) {
            Some([2 | 3]) => {}
            Some([version]) => {
                return Err(file.damage(format_args!("index version {version} is not supported")));
            }
            _ => return Err(file.damage("the header is damaged")),
        }

        let toc = file.read(file.len.saturating_sub(TOC_BYTES), TOC_BYTES)?;
        let offsets = Input::checked(&toc).and_then(|mut toc| Some([toc.u64()?, toc.u64()?, toc.u64()?]));
        let offsets = offsets.filter(|all| all.is_sorted() && all.iter().all(|offset| *offset <= file.len));
        let [at, start, end] = offsets.ok_or_else(|| file.damage("the table of contents is damaged"))?;

        let len = Input(&file.read(at, 4)?).u32().map_or(0, u64::from).min(start - at);
        let symbols = file.read(at + 4, len + 4)?;
        let positions = symbol_positions(&symbols).ok_or_else(|| file.damage("the symbols are damaged"))?;
        Ok(Index { file, symbols, positions, unread: start..end, intact_until: start })
    }

    /// Adds the block's `tombstones` to `deletions`.
    pub fn resolve(mut self, tombstones: Tombstones, deletions: &mut Deletions) -> Result<()> {
        // In the order of the file.
        for (id, ranges) in BTreeMap::from_iter(tombstones) {
            deletions.entry(self.read(id.saturating_mul(ALIGNMENT))?.labels).or_default().extend(ranges);
        }
        Ok(())
    }

    fn symbol(&self, input: &mut Input) -> Option<Bytes> {
        let position = *self.positions.get(usize::try_from(input.varint()?).ok()?)?;
        Some(self.symbols.slice_ref(Input(self.symbols.get(position as usize..)?).string()?))
    }

    fn decode(&self, id: u64, mut input: Input) -> Option<Series> {
        let labels = input.list(LABELS_MAX, |input| {
            Some(Label { name: self.symbol(input)?, value: self.symbol(input)? })
        })?;
        let mut last: Option<Chunk> = None;
        let chunks = input.list(CHUNKS_MAX, |input| {
            let min = match last {
                None => input.signed()?,
                Some(last) => last.max.wrapping_add_unsigned(input.varint()?),
            };
            let max = min.wrapping_add_unsigned(input.varint()?);
            let reference = match last {
                None => input.varint()?,
                Some(last) => last.reference.wrapping_add_signed(input.signed()?),
            };
            Some(*last.insert(Chunk { min, max, reference }))
        })?;
        Some(Series { id, labels, chunks })
    }

    fn read(&mut self, offset: u64) -> Result<Series> {
        let (body, end) = read_entry(&mut self.file, offset, 0)?;
        let series = self.decode(offset / ALIGNMENT, Input(&body));
        let series =
            series.ok_or_else(|| self.file.damage(format_args!("invalid series at byte {offset}")))?;
        self.unread.start = end;
        self.intact_until = end;
        Ok(series)
    }
}

impl Iterator for Index {
    type Item = Result<Series>;

    fn next(&mut self) -> Option<Result<Series>> {
        let offset = self.unread.find(|offset| offset.is_multiple_of(ALIGNMENT))?;
        (offset - self.intact_until <= SKIPPED_BYTES_MAX).then(|| self.read(offset))
    }
}

fn symbol_positions(symbols: &[u8]) -> Option<Vec<u32>> {
    let mut input = Input::checked(symbols)?;
    let len = input.0.len();
    let mut positions = Vec::new();
    for _ in 0..input.u32()? {
        positions.push((len - input.0.len()) as u32);
        input.string()?;
    }
    Some(positions)
}

/// Reads a length, a body that is `extra` bytes longer, and a checksum. Returns the body and the next offset.
fn read_entry(file: &mut Reader, offset: u64, extra: u64) -> Result<(Bytes, u64)> {
    let head = file.read(offset, 10)?;
    let mut rest = Input(&head);
    if let Some(len @ 1..=ENTRY_BYTES_MAX) = rest.varint() {
        let start = offset + (head.len() - rest.0.len()) as u64;
        let entry = file.read(start, len + extra + 4)?;
        if let Some(Input(body)) = Input::checked(&entry) {
            return Ok((entry.slice_ref(body), start + entry.len() as u64));
        }
    }
    Err(file.damage(format_args!("damaged or cut off at byte {offset}")))
}

/// Returns the samples of the chunk at `offset`, without labels.
pub fn read_chunk(file: &mut Reader, offset: u64) -> Result<TimeSeries> {
    let (body, _) = read_entry(file, offset, 1)?;
    let invalid = || file.damage(format_args!("invalid chunk at byte {offset}"));
    let mut series = TimeSeries::default();
    match body.split_first().ok_or_else(invalid)? {
        (1, data) => series.samples = chunks::floats(data).ok_or_else(invalid)?,
        (encoding @ (2 | 3), data) => {
            series.histograms = chunks::histograms(data, *encoding == 3).ok_or_else(invalid)?
        }
        (4, data) => series.samples = chunks::xor2(data).ok_or_else(invalid)?,
        (encoding, _) => {
            let name = match encoding {
                5 | 6 => "histograms with start timestamps",
                255 => "Thanos's downsampled aggregates",
                _ => "unknown",
            };
            return Err(file.damage(format_args!("chunk encoding {encoding} ({name}) is not supported")));
        }
    }
    Ok(series)
}

pub fn read_tombstones(mut file: Reader) -> Result<Tombstones> {
    let decode = |bytes: &[u8]| {
        let mut input = Input::checked(bytes.strip_prefix(&TOMBSTONES_HEADER)?)?;
        let mut all = Tombstones::new();
        while !input.0.is_empty() {
            all.entry(input.varint()?).or_default().push(input.signed()?..=input.signed()?);
        }
        Some(all)
    };
    decode(&file.read_all(TOMBSTONES_BYTES_MAX)?)
        .ok_or_else(|| file.damage(format_args!("damaged; {TOMBSTONES_ADVICE}")))
}
