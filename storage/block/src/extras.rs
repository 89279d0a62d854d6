//! The extras section: start timestamps of floats, and native histograms. Few series have them, so the format favors
//! simplicity over size.
//!
//! ```text
//! extras     := with starts: u8, 0 or 1 | [(len: varint | ints) for each chunk of floats]
//!               | histogram chunks: varint | (len: varint | chunk) x histogram chunks
//! chunk      := count: varint | first - range.min: zigzag varint | last - first: varint
//!               | times with the first as base | ints of the start timestamps | (len: varint | histogram) x count
//! ```
//!
//! Histograms use the canonical encoding of `model::Histogram`.

use crate::codec::{CHUNK_MAX, ints, times};
use model::{Histogram, Input, TimeRange, varint};
use std::sync::Arc;

/// Maximum number of histograms in a chunk.
pub(super) const HISTOGRAMS_MAX: usize = 120;

/// Encodes the extras of one series chunk by chunk.
#[derive(Default)]
pub(super) struct Encoder {
    /// Empty until a float has a start timestamp.
    starts: Vec<u8>,
    float_chunks: usize,
    histograms: Vec<u8>,
    histogram_chunks: u64,
}

/// Moves `bytes` to the end of `out`, prefixed with their length.
fn put(bytes: &mut Vec<u8>, out: &mut Vec<u8>) {
    varint::put(out, bytes.len() as u64);
    out.append(bytes);
}

impl Encoder {
    /// Appends the start timestamps of a chunk of `count` floats. Those missing at the end of `starts` are unset.
    pub fn push_starts(&mut self, starts: &[i64], count: usize) {
        let before = self.float_chunks;
        self.float_chunks += 1;
        if self.starts.is_empty() && starts.iter().all(|&start| start == 0) {
            return;
        }
        let (mut padded, mut bytes) = ([0; CHUNK_MAX], Vec::new());
        for _ in 0..if self.starts.is_empty() { before } else { 0 } {
            ints::encode(&padded, &mut bytes);
            put(&mut bytes, &mut self.starts);
        }
        padded[..starts.len()].copy_from_slice(starts);
        ints::encode(&padded[..count], &mut bytes);
        put(&mut bytes, &mut self.starts);
    }

    /// Appends a chunk of at most [`HISTOGRAMS_MAX`] sorted histograms.
    pub fn push_histograms(&mut self, chunk: &[(i64, i64, Arc<Histogram>)], base: i64) {
        let timestamps: Vec<i64> = chunk.iter().map(|h| h.0).collect();
        let starts: Vec<i64> = chunk.iter().map(|h| h.1).collect();
        let (first, last) = (timestamps[0], timestamps[timestamps.len() - 1]);
        let (mut bytes, mut histogram) = (Vec::new(), Vec::new());
        varint::put(&mut bytes, chunk.len() as u64);
        varint::put(&mut bytes, varint::zigzag(first.wrapping_sub(base)));
        varint::put(&mut bytes, last.wrapping_sub(first) as u64);
        times::encode(&timestamps, first, &mut bytes);
        ints::encode(&starts, &mut bytes);
        for (_, _, h) in chunk {
            h.encode(&mut histogram);
            put(&mut histogram, &mut bytes);
        }
        put(&mut bytes, &mut self.histograms);
        self.histogram_chunks += 1;
    }

    /// Calls `write` with the consecutive parts of the extras, unless the series has none.
    pub fn finish<T>(&self, write: impl FnOnce(&[&[u8]]) -> T) -> Option<T> {
        (!self.starts.is_empty() || self.histogram_chunks > 0).then(|| {
            let mut count = Vec::new();
            varint::put(&mut count, self.histogram_chunks);
            write(&[&[u8::from(!self.starts.is_empty())], &self.starts, &count, &self.histograms])
        })
    }

    pub fn memory(&self) -> usize {
        self.starts.capacity() + self.histograms.capacity()
    }
}

/// The extras of one series, not yet decoded.
pub(super) struct Extras<'a> {
    /// Encoded start timestamps for each float chunk; empty if there are none.
    pub starts: Vec<&'a [u8]>,
    histograms: Vec<HistogramChunk<'a>>,
}

struct HistogramChunk<'a> {
    first: i64,
    last: i64,
    count: usize,
    rest: &'a [u8],
}

impl<'a> Extras<'a> {
    /// Splits the extras of one series into their parts. `bytes` must contain nothing else.
    pub fn decode(bytes: &'a [u8], float_chunks: usize, base: i64) -> Option<Extras<'a>> {
        let mut input = Input(bytes);
        let mut starts = Vec::new();
        match input.byte()? {
            0 => {}
            1 => {
                for _ in 0..float_chunks {
                    starts.push(input.bytes()?);
                }
            }
            _ => return None,
        }
        let mut histograms = Vec::new();
        for _ in 0..input.count(input.0.len())? {
            let mut chunk = Input(input.bytes()?);
            let count = chunk.count(HISTOGRAMS_MAX).filter(|&count| count > 0)?;
            let first = base.wrapping_add(chunk.signed()?);
            let last = first.checked_add(chunk.varint()? as i64).filter(|&last| last >= first)?;
            histograms.push(HistogramChunk { first, last, count, rest: chunk.0 });
        }
        input.0.is_empty().then_some(Extras { starts, histograms })
    }

    /// Returns the range from the first to the last histogram.
    pub fn span(&self) -> Option<TimeRange> {
        Some(TimeRange::new(self.histograms.first()?.first, self.histograms.last()?.last))
    }

    /// Returns the timestamps of all histograms.
    pub fn histogram_times(&self) -> Option<Vec<i64>> {
        let mut all = Vec::new();
        for chunk in &self.histograms {
            times::decode(chunk.rest, chunk.first, chunk.count, &mut all)?;
        }
        all.is_sorted_by(|a, b| a < b).then_some(all)
    }

    /// Returns the first timestamp and the estimated decoded size of each histogram chunk that overlaps `range`.
    pub fn histogram_sizes(&self, range: TimeRange) -> impl Iterator<Item = (i64, usize)> {
        let chunks = self.histograms.iter().filter(move |c| range.overlaps(&TimeRange::new(c.first, c.last)));
        // A bucket takes at least one byte when encoded, and eight when decoded.
        chunks.map(|chunk| (chunk.first, chunk.count * (size_of::<Histogram>() + 64) + 8 * chunk.rest.len()))
    }

    /// Appends the histograms in `range`.
    pub fn read_histograms(&self, range: TimeRange, out: &mut Vec<(i64, i64, Arc<Histogram>)>) -> Option<()> {
        let (mut timestamps, mut starts) = (Vec::new(), Vec::new());
        for chunk in &self.histograms {
            if !range.overlaps(&TimeRange::new(chunk.first, chunk.last)) {
                continue;
            }
            timestamps.clear();
            let rest = times::decode(chunk.rest, chunk.first, chunk.count, &mut timestamps)?;
            starts.clear();
            starts.resize(chunk.count, 0);
            let mut input = Input(ints::decode(rest, &mut starts)?);
            for (&t, &start) in timestamps.iter().zip(&starts) {
                let bytes = input.bytes()?;
                if range.contains(t) {
                    let (histogram, rest) = Histogram::decode(bytes)?;
                    if !rest.is_empty() {
                        return None;
                    }
                    out.push((t, start, Arc::new(histogram)));
                }
            }
            if !input.0.is_empty() {
                return None;
            }
        }
        Some(())
    }
}
