//! Splits the samples of a series into chunks, in time order.

use super::{floats, histograms};
use model::Samples;
use model::histogram::Counts;

/// Maximum number of samples per chunk, as in Prometheus's blocks.
const SAMPLES_MAX: usize = 120;

/// Chunk encodings, with their wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Floats = 1,
    Histograms = 2,
    FloatHistograms = 3,
}

/// An encoded chunk and the timestamps of its first and last sample.
pub struct Chunk {
    pub min: i64,
    pub max: i64,
    pub kind: Kind,
    pub data: Vec<u8>,
}

/// Encodes all samples and calls `give` with each chunk.
pub fn each(samples: &Samples, mut give: impl FnMut(Chunk)) {
    let Samples { timestamps, values, histograms, .. } = samples;
    let (mut float, mut histogram) = (0, 0);
    loop {
        // A chunk ends when the next sample in time order is of the other type.
        let next_float = timestamps.get(float).copied();
        let next_histogram = histograms.get(histogram).map(|(time, ..)| *time);
        match (next_float, next_histogram) {
            (None, None) => return,
            (Some(min), next) if next.is_none_or(|next| min < next) => {
                let end = timestamps.len().min(float + SAMPLES_MAX);
                let len =
                    next.map_or(end - float, |next| timestamps[float..end].partition_point(|&t| t < next));
                let here = float..float + len;
                let data = floats::encode(&timestamps[here.clone()], &values[here]);
                float += len;
                give(Chunk { min, max: timestamps[float - 1], kind: Kind::Floats, data });
            }
            (next, _) => {
                let rest = &histograms[histogram..];
                let is_next = |pair: &&[histograms::Sample]| {
                    next.is_none_or(|next| pair[1].0 < next) && histograms::fits(&pair[0].2, &pair[1].2)
                };
                let here = &rest[..1 + rest.windows(2).take(SAMPLES_MAX - 1).take_while(is_next).count()];
                histogram += here.len();
                let kind = match here[0].2.counts {
                    Counts::Integer { .. } => Kind::Histograms,
                    Counts::Float { .. } => Kind::FloatHistograms,
                };
                let (min, max) = (here[0].0, here[here.len() - 1].0);
                give(Chunk { min, max, kind, data: histograms::encode(here) });
            }
        }
    }
}
