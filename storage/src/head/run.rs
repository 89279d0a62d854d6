//! Compressed, immutable runs of sorted samples of any type in the side buffer, shared with readers.
//!
//! ```text
//! with starts: u8 | times | floats | [ints of the start timestamps]      (only in memory)
//! | times | ints of the start timestamps | histograms
//! ```

use crate::block::FLOAT_BYTES;
use crate::codec::{floats, histograms, ints, times};
use model::{Samples, TimeRange};
use std::sync::Arc;

/// A sorted run of at most [`CHUNK_MAX`](crate::codec::CHUNK_MAX) floats and at most as many histograms.
pub struct Run {
    first: i64,
    last: i64,
    floats: u16,
    histograms: u16,
    /// Memory usage of the decoded samples.
    pub decoded_bytes: u32,
    bytes: Box<[u8]>,
}

impl Run {
    /// Compresses sorted samples. Returns `None` if there are none.
    pub fn pack(samples: &Samples) -> Option<Run> {
        let times: Vec<i64> = samples.histograms.iter().map(|row| row.0).collect();
        let starts: Vec<i64> = samples.histograms.iter().map(|row| row.1).collect();
        let first = *samples.timestamps.first().into_iter().chain(times.first()).min()?;
        let last = *samples.timestamps.last().into_iter().chain(times.last()).max()?;
        let mut bytes = vec![u8::from(!samples.starts.is_empty())];
        times::encode(&samples.timestamps, first, &mut bytes);
        floats::encode(&samples.values, &mut bytes);
        ints::encode(&samples.starts, &mut bytes);
        times::encode(&times, first, &mut bytes);
        ints::encode(&starts, &mut bytes);
        histograms::encode(&samples.histograms.iter().map(|row| &*row.2).collect::<Vec<_>>(), &mut bytes);
        let (floats, histograms) = (samples.timestamps.len() as u16, times.len() as u16);
        let decoded = samples.histograms.iter().map(|row| row.2.memory()).sum::<usize>();
        let decoded_bytes = u32::try_from(decoded + FLOAT_BYTES * usize::from(floats)).unwrap_or(u32::MAX);
        Some(Run { first, last, floats, histograms, decoded_bytes, bytes: bytes.into() })
    }

    pub fn unpack(&self) -> Samples {
        self.read().expect("BUG: a run of the head is malformed")
    }

    fn read(&self) -> Option<Samples> {
        let (floats, histograms) = (usize::from(self.floats), usize::from(self.histograms));
        let (&with_starts, rest) = self.bytes.split_first()?;
        let mut samples = Samples::default();
        let rest = times::decode(rest, self.first, floats, &mut samples.timestamps)?;
        let rest = floats::decode(rest, floats, &mut samples.values)?;
        samples.starts.resize(if with_starts == 1 { floats } else { 0 }, 0);
        let rest = ints::decode(rest, &mut samples.starts)?;
        let mut times = Vec::new();
        let rest = times::decode(rest, self.first, histograms, &mut times)?;
        let mut starts = vec![0; histograms];
        let rest = ints::decode(rest, &mut starts)?;
        let (all, _) = histograms::decode(rest, histograms)?;
        let rows = times.into_iter().zip(starts).zip(all);
        samples.histograms = rows.map(|((time, start), one)| (time, start, Arc::new(one))).collect();
        Some(samples)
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
        usize::from(self.floats) + usize::from(self.histograms)
    }

    /// Returns the memory usage in bytes, including allocation overhead.
    pub fn memory(&self) -> usize {
        size_of::<Run>() + self.bytes.len() + 32
    }
}
