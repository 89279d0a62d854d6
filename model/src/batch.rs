//! The samples of one write request, stored in columns.
//!
//! A batch owns the decompressed request body, so labels are not copied and a reused batch does not allocate.

use crate::{Exemplar, Histogram, Metadata, Samples, SeriesId};
use std::borrow::Cow;
use std::ops::Range;

/// Maximum number of floats and of histograms in one entry that [`Batch::push`] adds. An entry must fit into a frame
/// between nodes.
const FLOATS_MAX: usize = 16_384;
const HISTOGRAMS_MAX: usize = 64;

/// The samples of one request. Call `clear` to reuse it for the next request.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The decompressed body, followed by any label sets that had to be re-encoded. [`Batch::labels`] slices it.
    pub bytes: Vec<u8>,
    /// The [prefix](crate::namespace::prefix) of the batch's namespace. Only `checked` series have it in their bytes.
    pub prefix: Vec<u8>,
    /// One entry per series of the request; a series may occur more than once.
    pub series: Vec<BatchSeries>,
    /// Timestamps of the float samples, in milliseconds.
    pub timestamps: Vec<i64>,
    /// Raw bits of the float samples, one per timestamp.
    pub values: Vec<u64>,
    /// Start timestamps of the float samples in milliseconds, or 0 if unset. Empty if no sample has one.
    pub starts: Vec<i64>,
    pub histograms: Vec<HistogramRow>,
    /// Metric families described by the request.
    pub metadata: Vec<Metadata>,
    /// Exemplars, each with the labels of its series. That series need not be in the batch.
    pub exemplars: Vec<Exemplar>,
}

/// One series of a batch, with the locations of its labels and rows.
#[derive(Clone, Copy, Debug)]
pub struct BatchSeries {
    /// Hash of [`Batch::whole_labels`]. It is the series id only if they are canonical.
    pub id: SeriesId,
    /// Whether the label bytes are known to be canonical. A sink requires this to create a series, but not to append to
    /// a known series, because only canonical bytes can hash to a known id.
    pub checked: bool,
    /// Offset of the label bytes in [`Batch::bytes`].
    pub labels_at: u32,
    pub labels_len: u32,
    /// Index of the first row in the float columns.
    pub floats_at: u32,
    pub floats_len: u32,
    /// Index of the first row in [`Batch::histograms`].
    pub histograms_at: u32,
    pub histograms_len: u32,
}

/// One native histogram sample.
#[derive(Clone, Debug)]
pub struct HistogramRow {
    /// Timestamp in milliseconds.
    pub timestamp: i64,
    /// Start timestamp in milliseconds, or 0 if unset.
    pub start: i64,
    pub histogram: Histogram,
}

impl Batch {
    /// Empties the batch and keeps its allocations.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.clear_rows();
    }

    /// Empties everything except `bytes`, for callers that overwrite that buffer.
    pub fn clear_rows(&mut self) {
        self.prefix.clear();
        self.series.clear();
        self.timestamps.clear();
        self.values.clear();
        self.starts.clear();
        self.histograms.clear();
        self.metadata.clear();
        self.exemplars.clear();
    }

    /// Returns the approximate memory of the batch in bytes, including unused capacity.
    pub fn memory(&self) -> usize {
        let columns = self.timestamps.capacity() + self.values.capacity() + self.starts.capacity();
        self.bytes.capacity()
            + 8 * columns
            + self.series.capacity() * size_of::<BatchSeries>()
            + self.histograms.capacity() * size_of::<HistogramRow>()
            + self.metadata.capacity() * size_of::<Metadata>()
            + self.exemplars.capacity() * size_of::<Exemplar>()
    }

    /// Adds a series, whose canonical `labels` include their namespace. Returns the approximate size of the addition.
    pub fn push(&mut self, id: SeriesId, labels: &[u8], samples: &Samples) -> usize {
        let mut floats = 0..0;
        let mut histograms = samples.histograms.chunks(HISTOGRAMS_MAX);
        let mut bytes = samples.memory();
        loop {
            floats = floats.end..samples.timestamps.len().min(floats.end + FLOATS_MAX);
            let histograms = histograms.next().unwrap_or_default();
            if floats.is_empty() && histograms.is_empty() {
                return bytes;
            }
            self.series.push(BatchSeries {
                id,
                checked: true,
                labels_at: self.bytes.len() as u32,
                labels_len: labels.len() as u32,
                floats_at: self.timestamps.len() as u32,
                floats_len: floats.len() as u32,
                histograms_at: self.histograms.len() as u32,
                histograms_len: histograms.len() as u32,
            });
            self.bytes.extend_from_slice(labels);
            bytes += size_of::<BatchSeries>() + labels.len();
            if !samples.starts.is_empty() {
                self.starts.resize(self.timestamps.len(), 0);
                self.starts.extend_from_slice(&samples.starts[floats.clone()]);
            }
            self.timestamps.extend_from_slice(&samples.timestamps[floats.clone()]);
            self.values.extend(samples.values[floats.clone()].iter().map(|value| value.to_bits()));
            if !self.starts.is_empty() {
                self.starts.resize(self.timestamps.len(), 0);
            }
            for &(timestamp, start, ref histogram) in histograms {
                self.histograms.push(HistogramRow { timestamp, start, histogram: (**histogram).clone() });
            }
        }
    }

    /// Returns the label bytes of a series.
    #[inline]
    pub fn labels(&self, series: &BatchSeries) -> &[u8] {
        let at = series.labels_at as usize;
        &self.bytes[at..at + series.labels_len as usize]
    }

    /// Returns the label bytes of a series, including those of its namespace.
    pub fn whole_labels(&self, series: &BatchSeries) -> Cow<'_, [u8]> {
        match series.checked || self.prefix.is_empty() {
            true => self.labels(series).into(),
            false => [&self.prefix, self.labels(series)].concat().into(),
        }
    }

    /// Returns the start timestamp of float row `row`, or 0 if unset.
    #[inline]
    pub fn start(&self, row: usize) -> i64 {
        self.starts.get(row).copied().unwrap_or(0)
    }
}

impl BatchSeries {
    /// Returns the series' index range in the float columns.
    #[inline]
    pub fn floats(&self) -> Range<usize> {
        self.floats_at as usize..(self.floats_at + self.floats_len) as usize
    }

    /// Returns the series' index range in [`Batch::histograms`].
    #[inline]
    pub fn histograms(&self) -> Range<usize> {
        self.histograms_at as usize..(self.histograms_at + self.histograms_len) as usize
    }
}
