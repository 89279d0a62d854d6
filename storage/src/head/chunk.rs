//! Compressed, immutable chunks of one series' float samples in the head, shared with readers.
//!
//! ```text
//! first: i64 | last: i64 | count: u16 | flushed: u16 | timestamps column | values column      (only in memory)
//! ```
//!
//! The columns begin with `flushed` rows that no longer belong to the chunk, so that a flush need not compress it again.

use crate::codec::{floats, times};
use model::TimeRange;
use std::sync::Arc;

const HEADER: usize = 20;
const MALFORMED: &str = "BUG: a chunk of the head is malformed";

/// Compressed float samples in ascending order, without start timestamps. One allocation; cheap to clone.
#[derive(Clone)]
pub struct Chunk(Arc<[u8]>);

impl Chunk {
    /// Compresses the samples, which must not be empty. `scratch` is a reusable buffer.
    pub fn seal(timestamps: &[i64], values: &[f64], scratch: &mut Vec<u8>) -> Chunk {
        scratch.clear();
        scratch.extend_from_slice(&header(timestamps, 0));
        times::encode(timestamps, timestamps[timestamps.len() - 1], scratch);
        floats::encode(values, scratch);
        Chunk(Arc::from(&scratch[..]))
    }

    /// Returns the chunk without the samples up to and including `t`, which must be before the last one.
    pub fn after(&self, t: i64, timestamps: &mut Vec<i64>) -> Chunk {
        timestamps.clear();
        self.unpack_timestamps(timestamps);
        let flushed = timestamps.partition_point(|&other| other <= t).max(self.flushed());
        Chunk(header(&timestamps[flushed..], flushed).iter().chain(&self.0[HEADER..]).copied().collect())
    }

    fn i64_at(&self, at: usize) -> i64 {
        i64::from_le_bytes(self.0[at..at + 8].try_into().expect("BUG: eight bytes are eight bytes"))
    }

    /// Returns the first timestamp.
    pub fn first(&self) -> i64 {
        self.i64_at(0)
    }

    /// Returns the last timestamp.
    pub fn last(&self) -> i64 {
        self.i64_at(8)
    }

    /// Returns the number of samples.
    pub fn len(&self) -> usize {
        usize::from(u16::from_le_bytes([self.0[16], self.0[17]]))
    }

    fn flushed(&self) -> usize {
        usize::from(u16::from_le_bytes([self.0[18], self.0[19]]))
    }

    /// Returns the memory usage in bytes, including allocation overhead.
    pub fn bytes(&self) -> usize {
        self.0.len() + 32
    }

    /// Returns whether the chunk's time bounds overlap `range`.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        TimeRange::new(self.first(), self.last()).overlaps(&range)
    }

    /// Decodes all samples and appends them to two columns of equal length.
    pub fn unpack(&self, timestamps: &mut Vec<i64>, values: &mut Vec<f64>) {
        let flushed = timestamps.len()..timestamps.len() + self.flushed();
        let rest = self.unpack_timestamps(timestamps);
        floats::decode(rest, self.flushed() + self.len(), values).expect(MALFORMED);
        timestamps.drain(flushed.clone());
        values.drain(flushed);
    }

    /// Appends the whole column of timestamps, and returns the column of values.
    fn unpack_timestamps(&self, timestamps: &mut Vec<i64>) -> &[u8] {
        times::decode(&self.0[HEADER..], self.last(), self.flushed() + self.len(), timestamps)
            .expect(MALFORMED)
    }
}

fn header(timestamps: &[i64], flushed: usize) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[..8].copy_from_slice(&timestamps[0].to_le_bytes());
    header[8..16].copy_from_slice(&timestamps[timestamps.len() - 1].to_le_bytes());
    header[16..18].copy_from_slice(&(timestamps.len() as u16).to_le_bytes());
    header[18..].copy_from_slice(&(flushed as u16).to_le_bytes());
    header
}
