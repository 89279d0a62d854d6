//! Timestamp columns. Series that were scraped together share one column.
//!
//! ```text
//! column  := count: varint | first - range.min: zigzag varint | (first of the next chunk - first of this): varint, for
//!            each chunk but the last | last - first of the last chunk: varint | len: varint x chunks | chunks
//! chunk   := times with the chunk's first timestamp as base; 480 timestamps, the remainder in the last chunk
//! ```
//!
//! A series' value chunks align with its column's chunks, so the column alone determines which chunks a query needs.

use crate::codec::{CHUNK_MAX, times};
use model::{Input, TimeRange, varint};
use std::ops::Range;

/// Encodes a column chunk by chunk.
#[derive(Default)]
pub(super) struct Encoder {
    /// First timestamp and encoded length of each chunk.
    entries: Vec<(i64, usize)>,
    count: usize,
    last: i64,
    pub chunks: Vec<u8>,
}

impl Encoder {
    /// Appends a chunk of sorted timestamps, which must be full unless it is the last.
    pub fn push(&mut self, chunk: &[i64]) {
        let at = self.chunks.len();
        times::encode(chunk, chunk[0], &mut self.chunks);
        self.entries.push((chunk[0], self.chunks.len() - at));
        (self.count, self.last) = (self.count + chunk.len(), chunk[chunk.len() - 1]);
    }

    /// Returns the directory, which precedes the chunks, or `None` if the column is empty.
    pub fn directory(&self, base: i64) -> Option<Vec<u8>> {
        let (mut out, mut before) = (Vec::new(), self.entries.first()?.0);
        varint::put(&mut out, self.count as u64);
        varint::put(&mut out, varint::zigzag(before.wrapping_sub(base)));
        for next in self.entries[1..].iter().map(|entry| entry.0).chain([self.last]) {
            varint::put(&mut out, next.wrapping_sub(before) as u64);
            before = next;
        }
        self.entries.iter().for_each(|entry| varint::put(&mut out, entry.1 as u64));
        Some(out)
    }

    pub fn memory(&self) -> usize {
        self.entries.capacity() * size_of::<(i64, usize)>() + self.chunks.capacity()
    }
}

/// One chunk of a column.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk {
    /// First timestamp, exact.
    pub first: i64,
    /// Upper bound of the timestamps; exact for the last chunk.
    pub last: i64,
    pub count: usize,
    /// Byte offset, relative to the end of the column's directory.
    pub at: usize,
    pub len: usize,
}

/// A column's directory.
#[derive(Default, Debug)]
pub(super) struct Column {
    pub chunks: Vec<Chunk>,
    /// Length of the directory in bytes. The chunks follow it.
    pub directory: usize,
}

impl Column {
    /// Reads the directory of the column at the front of `bytes`.
    pub fn decode(bytes: &[u8], base: i64) -> Option<Column> {
        let mut input = Input(bytes);
        // Each chunk takes at least one byte, so the input length bounds the count.
        let count = input.count(bytes.len().saturating_mul(CHUNK_MAX))?;
        let chunk_count = count.div_ceil(CHUNK_MAX);
        let mut first = base.wrapping_add(input.signed()?);
        let mut chunks = Vec::with_capacity(chunk_count);
        for number in 0..chunk_count {
            let gap = input.varint()? as i64;
            let next = first.checked_add(gap).filter(|&next| next >= first)?;
            let is_last = number + 1 == chunk_count;
            chunks.push(Chunk {
                first,
                last: if is_last { next } else { next.checked_sub(1)? },
                count: (count - number * CHUNK_MAX).min(CHUNK_MAX),
                at: 0,
                len: 0,
            });
            first = next;
        }
        let mut at = 0usize;
        for chunk in &mut chunks {
            chunk.len = input.count(bytes.len())?;
            chunk.at = at;
            at = at.checked_add(chunk.len)?;
        }
        let directory = bytes.len() - input.0.len();
        (count > 0).then_some(Column { chunks, directory })
    }

    /// Returns the indices of the chunks that may have timestamps in `range`.
    pub fn overlapping(&self, range: TimeRange) -> Range<usize> {
        let from = self.chunks.partition_point(|chunk| chunk.last < range.min.0);
        let to = self.chunks.partition_point(|chunk| chunk.first <= range.max.0);
        from..to.max(from)
    }

    /// Returns the range from the first to the last timestamp.
    pub fn span(&self) -> Option<TimeRange> {
        Some(TimeRange::new(self.chunks.first()?.first, self.chunks.last()?.last))
    }
}

/// Decodes `chunk` from `bytes` and appends its timestamps. Returns `None` and appends nothing if it is malformed.
pub(super) fn decode_chunk(bytes: &[u8], chunk: &Chunk, out: &mut Vec<i64>) -> Option<()> {
    let from = out.len();
    let rest = times::decode(bytes, chunk.first, chunk.count, out)?;
    let decoded = out.get(from..)?;
    let inside = decoded.first() == Some(&chunk.first) && decoded.last().is_some_and(|&t| t <= chunk.last);
    if !rest.is_empty() || !inside {
        out.truncate(from);
        return None;
    }
    Some(())
}
