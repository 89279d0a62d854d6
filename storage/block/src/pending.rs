//! The series that a builder is encoding.
//!
//! Chunk lengths precede the chunks in the file, so a series stays in memory until it ends. It is kept encoded, apart
//! from its last, incomplete chunks.

use super::extras::HISTOGRAMS_MAX;
use super::series::Pair;
use super::{column, extras};
use crate::codec::{CHUNK_MAX, floats};
use model::{Samples, varint};

#[derive(Default)]
pub(super) struct Pending {
    pub labels: Vec<Pair>,
    /// Timestamp of the last sample.
    pub last: Option<i64>,
    pub column: column::Encoder,
    /// Lengths of all value chunks but the last.
    pub lengths: Vec<u8>,
    pub values: Vec<u8>,
    /// Offset of the last chunk in `values`.
    last_chunk: usize,
    pub chunks: u64,
    pub extras: extras::Encoder,
    /// Samples that do not fill a chunk yet. `starts` may be shorter than `timestamps`.
    rest: Samples,
}

impl Pending {
    /// Appends later samples, and encodes the chunks that are full.
    pub fn push(&mut self, samples: &Samples, base: i64) {
        let rest = &mut self.rest;
        if !samples.starts.is_empty() {
            rest.starts.resize(rest.timestamps.len(), 0);
            rest.starts.extend_from_slice(&samples.starts);
        }
        rest.timestamps.extend_from_slice(&samples.timestamps);
        rest.values.extend_from_slice(&samples.values);
        rest.histograms.extend_from_slice(&samples.histograms);
        let (floats, histograms) = (rest.timestamps.len(), rest.histograms.len());
        self.encode(floats - floats % CHUNK_MAX, histograms - histograms % HISTOGRAMS_MAX, base);
    }

    /// Encodes the incomplete chunks.
    pub fn end(&mut self, base: i64) {
        self.encode(self.rest.timestamps.len(), self.rest.histograms.len(), base);
    }

    /// Encodes and removes the given numbers of samples from the front of `rest`.
    fn encode(&mut self, float_count: usize, histogram_count: usize, base: i64) {
        let Samples { timestamps, values, starts, histograms } = &mut self.rest;
        let mut start_chunks = starts.chunks(CHUNK_MAX);
        for (times, values) in timestamps[..float_count].chunks(CHUNK_MAX).zip(values.chunks(CHUNK_MAX)) {
            if self.chunks > 0 {
                varint::put(&mut self.lengths, (self.values.len() - self.last_chunk) as u64);
                self.last_chunk = self.values.len();
            }
            self.chunks += 1;
            floats::encode(values, &mut self.values);
            self.column.push(times);
            self.extras.push_starts(start_chunks.next().unwrap_or_default(), times.len());
        }
        for chunk in histograms[..histogram_count].chunks(HISTOGRAMS_MAX) {
            self.extras.push_histograms(chunk, base);
        }
        timestamps.drain(..float_count);
        values.drain(..float_count);
        starts.drain(..float_count.min(starts.len()));
        histograms.drain(..histogram_count);
    }

    /// Returns the memory usage of the encoded chunks in bytes.
    pub fn memory(&self) -> usize {
        self.column.memory() + self.lengths.capacity() + self.values.capacity() + self.extras.memory()
    }
}
