//! Immutable runs of sorted samples of any type in the side buffer, shared with readers.
//!
//! ```text
//! with starts: u8 | times of the floats | times of the histograms        (only in memory)
//! | floats | [ints of their start timestamps] | ints of the histograms' start timestamps | histograms
//! ```

use crate::block::FLOAT_BYTES;
use crate::codec::{floats, histograms, ints, times};
use model::{Samples, TimeRange};
use std::sync::Arc;

const MALFORMED: &str = "BUG: a run of the head is malformed";

/// A sorted run of at most [`CHUNK_MAX`](crate::codec::CHUNK_MAX) floats and at most as many histograms.
pub struct Run {
    first: i64,
    last: i64,
    len: u32,
    /// Upper bound of the memory usage of the decoded samples.
    pub decoded_bytes: u32,
    /// May begin with rows before `first`, which have been flushed.
    rows: Rows,
}

#[derive(Clone)]
enum Rows {
    Packed(Packed),
    /// Rows that are being flushed, so that compressing them would be wasted.
    Plain(Box<Samples>),
}

#[derive(Clone)]
struct Packed {
    floats: u16,
    histograms: u16,
    bytes: Box<[u8]>,
}

impl Run {
    /// Compresses sorted samples. Returns `None` if there are none.
    pub fn pack(samples: Samples) -> Option<Run> {
        Run::new(samples, |samples, last| Rows::Packed(Packed::encode(&samples, last)))
    }

    /// Wraps sorted samples without compressing them. Returns `None` if there are none.
    pub fn plain(samples: Samples) -> Option<Run> {
        Run::new(samples, |samples, _| Rows::Plain(Box::new(samples)))
    }

    fn new(samples: Samples, store: impl FnOnce(Samples, i64) -> Rows) -> Option<Run> {
        let (first, last, len) = extent(timestamps(&samples))?;
        let histogram_bytes = samples.histograms.iter().map(|row| row.2.memory()).sum::<usize>();
        let decoded_bytes =
            u32::try_from(histogram_bytes + FLOAT_BYTES * samples.timestamps.len()).unwrap_or(u32::MAX);
        Some(Run { first, last, len, decoded_bytes, rows: store(samples, last) })
    }

    /// Returns the run without the samples earlier than `t`, or `None` if it has no others. Decodes no values.
    pub fn since(&self, t: i64) -> Option<Run> {
        if self.last < t {
            return None;
        }
        let all: Vec<i64> = match &self.rows {
            Rows::Packed(packed) => packed.timestamps(self.last).expect(MALFORMED).0,
            Rows::Plain(samples) => timestamps(samples).collect(),
        };
        let (first, last, len) = extent(all.into_iter().filter(|other| *other >= t.max(self.first)))?;
        Some(Run { first, last, len, decoded_bytes: self.decoded_bytes, rows: self.rows.clone() })
    }

    pub fn unpack(&self) -> Samples {
        let mut samples = match &self.rows {
            Rows::Packed(packed) => packed.decode(self.last).expect(MALFORMED),
            Rows::Plain(samples) => Samples::clone(samples),
        };
        samples.restrict(TimeRange::new(self.first, self.last));
        samples
    }

    /// Returns the first and last timestamp.
    pub fn bounds(&self) -> (i64, i64) {
        (self.first, self.last)
    }

    /// Returns whether the run's time bounds overlap `range`.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        TimeRange::new(self.first, self.last).overlaps(&range)
    }

    /// Returns the number of samples.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns the memory usage in bytes, including allocation overhead.
    pub fn memory(&self) -> usize {
        let rows = match &self.rows {
            Rows::Packed(packed) => packed.bytes.len(),
            Rows::Plain(samples) => size_of::<Samples>() + samples.memory(),
        };
        size_of::<Run>() + rows + 32
    }
}

/// Returns the timestamps of the floats, followed by those of the histograms.
fn timestamps(samples: &Samples) -> impl Iterator<Item = i64> {
    samples.timestamps.iter().copied().chain(samples.histograms.iter().map(|row| row.0))
}

/// Returns the lowest timestamp, the highest one and their number.
fn extent(timestamps: impl Iterator<Item = i64>) -> Option<(i64, i64, u32)> {
    timestamps.map(|t| (t, t, 1)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1), a.2 + b.2))
}

impl Packed {
    fn encode(samples: &Samples, base: i64) -> Packed {
        let times: Vec<i64> = samples.histograms.iter().map(|row| row.0).collect();
        let starts: Vec<i64> = samples.histograms.iter().map(|row| row.1).collect();
        let mut bytes = vec![u8::from(!samples.starts.is_empty())];
        times::encode(&samples.timestamps, base, &mut bytes);
        times::encode(&times, base, &mut bytes);
        floats::encode(&samples.values, &mut bytes);
        ints::encode(&samples.starts, &mut bytes);
        ints::encode(&starts, &mut bytes);
        histograms::encode(&samples.histograms.iter().map(|row| &*row.2).collect::<Vec<_>>(), &mut bytes);
        Packed {
            floats: samples.timestamps.len() as u16,
            histograms: times.len() as u16,
            bytes: bytes.into(),
        }
    }

    /// Returns the timestamps of the floats followed by those of the histograms, and the remaining columns.
    fn timestamps(&self, base: i64) -> Option<(Vec<i64>, &[u8])> {
        let mut all = Vec::new();
        let rest = times::decode(self.bytes.get(1..)?, base, self.floats.into(), &mut all)?;
        let rest = times::decode(rest, base, self.histograms.into(), &mut all)?;
        Some((all, rest))
    }

    fn decode(&self, base: i64) -> Option<Samples> {
        let floats = usize::from(self.floats);
        let (mut timestamps, rest) = self.timestamps(base)?;
        let times = timestamps.split_off(floats);
        let mut samples = Samples { timestamps, ..Samples::default() };
        let rest = floats::decode(rest, floats, &mut samples.values)?;
        samples.starts.resize(if self.bytes[0] == 1 { floats } else { 0 }, 0);
        let rest = ints::decode(rest, &mut samples.starts)?;
        let mut starts = vec![0; times.len()];
        let rest = ints::decode(rest, &mut starts)?;
        let (all, _) = histograms::decode(rest, times.len())?;
        let rows = times.into_iter().zip(starts).zip(all);
        samples.histograms = rows.map(|((time, start), one)| (time, start, Arc::new(one))).collect();
        Some(samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushed_rows_leave_packed_and_plain_runs() {
        let samples = Samples {
            timestamps: vec![10, 30, 50],
            values: vec![1.0, 3.0, 5.0],
            starts: vec![1, 2, 3],
            ..Samples::default()
        };
        for run in [Run::pack(samples.clone()).unwrap(), Run::plain(samples).unwrap()] {
            let rest = run.since(11).unwrap().since(0).unwrap();
            assert_eq!((rest.bounds(), rest.len()), ((30, 50), 2));
            let Samples { timestamps, values, starts, .. } = rest.unpack();
            assert_eq!((timestamps, values, starts), (vec![30, 50], vec![3.0, 5.0], vec![2, 3]));
            assert!(run.since(51).is_none());
        }
    }
}
