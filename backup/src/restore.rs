//! Selects the rows to restore, and writes them in batches. They take the usual write path, so the cluster may have
//! other series ids, shards and nodes than the original.

use crate::ranges;
use crate::{Error, Result};
use cluster_core::view::View;
use model::downsample::held_from;
use model::{
    Batch, BatchSeries, Clock, Deletion, HistogramRow, Labels, Lane, Ledger, Reservation, Samples, SeriesKey,
    Share, TimeRange, namespace,
};
use std::sync::Arc;
use storage::block::{Reader, SampleCursor};

/// Size at which a batch is written.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of floats and of histograms in one entry of a batch. An entry must fit into a frame between nodes.
const FLOATS_MAX: usize = 16_384;
const HISTOGRAMS_MAX: usize = 64;

/// Decides which rows are restored. No I/O.
pub(crate) struct Filter {
    /// The rows to restore are those that this deletion would remove.
    selection: Deletion,
    /// The rows outside the selection's time.
    outside: Vec<TimeRange>,
    /// Deletions since the backup, each with its rows.
    deletions: Vec<(Deletion, Vec<TimeRange>)>,
}

impl Filter {
    pub fn new(selection: Deletion, deletions: impl IntoIterator<Item = Deletion>) -> Filter {
        let with_rows = |deletion: Deletion| {
            let rows = deletion.rows();
            (deletion, rows)
        };
        let deletions = deletions.into_iter().map(with_rows).collect();
        Filter { outside: ranges::gaps(selection.rows()), selection, deletions }
    }

    pub fn may_select(&self, rows: TimeRange) -> bool {
        self.selection.overlaps(&rows)
    }

    /// Removes the rows that are not selected from those of a selected series, which lie within `span`.
    fn apply(&self, labels: &Labels, span: TimeRange, samples: &mut Samples) {
        let outside = &self.outside[self.outside.partition_point(|range| range.max < span.min)..];
        let deleted = self
            .deletions
            .iter()
            .filter(|(deletion, _)| deletion.concerns(labels))
            .flat_map(|(_, rows)| rows);
        for range in outside.iter().take_while(|range| range.min <= span.max).chain(deleted) {
            if range.overlaps(&span) {
                samples.cut_out(0, 0, *range);
            }
        }
    }
}

/// Returns the rows that a namespace does not keep, or `None` if it does not exist.
pub(crate) fn expired(view: &View, clock: &Clock, name: &str) -> Option<Vec<TimeRange>> {
    let (namespace, horizon) = (view.namespace_named(name)?, view.details.of(name).current_horizon());
    let oldest = horizon.map(held_from).or_else(|| clock.cut_off(namespace.retention()));
    let samples = oldest.and_then(|oldest| oldest.checked_sub(1)).map(|last| TimeRange::new(i64::MIN, last));
    Some(samples.into_iter().chain(horizon.is_none().then_some(Lane::Summaries.rows())).collect())
}

/// The cluster that rows are restored to.
pub(crate) struct Target<'a> {
    pub key: SeriesKey,
    pub ledger: Ledger,
    /// See [`expired`].
    pub expired: &'a dyn Fn(&str) -> Option<Vec<TimeRange>>,
    /// Writes a batch durably.
    pub write: &'a dyn Fn(&Arc<Batch>) -> Result<()>,
}

pub(crate) struct Writer<'a> {
    target: &'a Target<'a>,
    filter: &'a Filter,
    batch: Batch,
    /// Approximate size of `batch`.
    bytes: usize,
    _memory: Reservation,
    pub samples: u64,
    pub expired_samples: u64,
}

fn count(samples: &Samples) -> u64 {
    (samples.timestamps.len() + samples.histograms.len()) as u64
}

impl<'a> Writer<'a> {
    pub fn new(target: &'a Target<'a>, filter: &'a Filter) -> Writer<'a> {
        // A slice of a series, the batch, its copy, and its frames.
        let _memory = target.ledger.charge(Share::Maintenance, 7 * BATCH_BYTES as u64);
        Writer { target, filter, batch: Batch::default(), bytes: 0, _memory, samples: 0, expired_samples: 0 }
    }

    pub fn selects(&self, labels: &Labels) -> bool {
        self.filter.selection.concerns(labels)
    }

    /// Restores the selected rows of a block.
    pub fn block(&mut self, block: &Reader) -> Result<()> {
        let (mut series, mut cursor, mut samples) =
            (block.cursor(), SampleCursor::default(), Samples::default());
        for number in 0..block.series_count() {
            let labels = series.labels(number)?;
            if !self.selects(&labels) {
                continue;
            }
            for slice in cursor.slices(block, number)? {
                samples.clear();
                cursor.read(block, number, slice, &mut samples)?;
                self.series(&labels, slice.intersection(block.meta().span), &mut samples)?;
            }
        }
        Ok(())
    }

    /// Restores the selected ones of a selected series' `samples`, which lie within `span`.
    pub fn series(&mut self, labels: &Labels, span: TimeRange, samples: &mut Samples) -> Result<()> {
        // The namespace was deleted after the backup.
        let Some(expired) = (self.target.expired)(namespace::of(labels.as_bytes())) else { return Ok(()) };
        self.filter.apply(labels, span, samples);
        let selected = count(samples);
        expired.into_iter().for_each(|range| samples.cut_out(0, 0, range));
        self.samples += count(samples);
        self.expired_samples += selected - count(samples);

        let (id, labels) = (self.target.key.id(labels.as_bytes()), labels.as_bytes());
        let (mut floats, mut histograms) = (0..0, samples.histograms.chunks(HISTOGRAMS_MAX));
        loop {
            floats = floats.end..samples.timestamps.len().min(floats.end + FLOATS_MAX);
            let (histograms, batch) = (histograms.next().unwrap_or_default(), &mut self.batch);
            if floats.is_empty() && histograms.is_empty() {
                return Ok(());
            }
            batch.series.push(BatchSeries {
                id,
                checked: true,
                labels_at: batch.bytes.len() as u32,
                labels_len: labels.len() as u32,
                floats_at: batch.timestamps.len() as u32,
                floats_len: floats.len() as u32,
                histograms_at: batch.histograms.len() as u32,
                histograms_len: histograms.len() as u32,
            });
            batch.bytes.extend_from_slice(labels);
            if !samples.starts.is_empty() {
                batch.starts.resize(batch.timestamps.len(), 0);
                batch.starts.extend_from_slice(&samples.starts[floats.clone()]);
            }
            batch.timestamps.extend_from_slice(&samples.timestamps[floats.clone()]);
            batch.values.extend(samples.values[floats.clone()].iter().map(|value| value.to_bits()));
            self.bytes += size_of::<BatchSeries>() + labels.len() + 16 * floats.len();
            for &(timestamp, start, ref histogram) in histograms {
                self.bytes += histogram.memory();
                batch.histograms.push(HistogramRow { timestamp, start, histogram: (**histogram).clone() });
            }
            if self.bytes >= BATCH_BYTES {
                self.flush()?;
            }
        }
    }

    /// Writes the pending rows.
    pub fn flush(&mut self) -> Result<()> {
        let mut batch = std::mem::take(&mut self.batch);
        if !batch.starts.is_empty() {
            batch.starts.resize(batch.timestamps.len(), 0);
        }
        if std::mem::take(&mut self.bytes) == 0 { Ok(()) } else { (self.target.write)(&Arc::new(batch)) }
    }
}

/// Decodes a deletion from the control plane.
pub(crate) fn decode(bytes: &[u8]) -> Result<Deletion> {
    Deletion::decode(0, bytes).ok_or_else(|| Error::Invalid("the job has a malformed selector".to_owned()))
}
