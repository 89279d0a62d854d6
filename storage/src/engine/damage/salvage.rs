//! Reads the intact series of a damaged block.

use crate::engine::Engine;
use crate::engine::blocks::writer::BlockWriter;
use crate::{Result, block};
use model::{Deletion, Digest, Labels, Samples, SeriesId, TimeRange};
use planted::plant;
use std::sync::Arc;

/// The samples that one pass over a block could read.
#[derive(Clone, Copy, Default)]
pub(in crate::engine) struct Salvaged {
    /// Their digest, including the deleted ones.
    pub digest: Digest,
    /// Whether they are all samples of the block.
    pub is_whole: bool,
}

impl Engine {
    /// Passes the readable samples of `block` to a new writer, except those that `deletions` remove. Ends early
    /// once `go_on` returns `false`.
    pub(in crate::engine) fn salvage(
        &self,
        block: &block::Reader,
        deletions: &[Arc<Deletion>],
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<(Salvaged, BlockWriter<'_>)> {
        let meta = block.meta();
        let mut writer = BlockWriter::new(&self.blocks, meta.shard, meta.range, meta.level);
        let salvaged =
            self.read_intact(block, deletions, go_on, |id, labels, samples| writer.add(id, labels, samples))?;
        Ok((salvaged, writer))
    }

    /// Calls `visit` with the readable samples of `block`, slice by slice, except those that `deletions` remove. Skips
    /// what cannot be read for whatever reason, so the file must be kept unless the result is whole.
    pub(in crate::engine) fn read_intact(
        &self,
        block: &block::Reader,
        deletions: &[Arc<Deletion>],
        go_on: &mut dyn FnMut() -> bool,
        mut visit: impl FnMut(SeriesId, &Labels, &Samples) -> Result<()>,
    ) -> Result<Salvaged> {
        plant!(SkipSalvage, return Ok(Salvaged::default()));
        let meta = block.meta();
        if meta.cold.is_some() {
            // Maintenance must not wait for the bucket, and a copy of the stub is far smaller than its samples.
            return Ok(Salvaged::default());
        }

        // Match deletions against each series' labels, because the index may be corrupt.
        let deletions: Vec<_> = deletions.iter().map(|deletion| (deletion, deletion.rows())).collect();
        let block = &block.with_deletions(Arc::default());
        let mut cursor = block.cursor();
        let mut reading = block::SampleCursor::default();
        let mut samples = Samples::default();
        let mut last = None::<Labels>;
        let mut digest = Digest::default();
        let mut count = 0;
        for series in (0..block.series_count()).take_while(|_| go_on()) {
            let Ok(labels) = cursor.labels(series) else { continue };
            let Ok(slices) = reading.slices(block, series) else { continue };
            let id = self.key.id(labels.as_bytes());
            // Drop series and samples that pass their checksums but are inconsistent.
            let is_in_order = last.as_ref().is_none_or(|last| block::order(last, &labels).is_lt());
            if !is_in_order || id.shard(self.options.shards) != meta.shard {
                continue;
            }
            for slice in slices {
                samples.clear();
                let is_read = reading.read(block, series, slice, &mut samples).is_ok();
                if !is_read || !is_sound(&samples, meta.range.intersection(slice)) {
                    continue;
                }
                digest += Digest::of(id, &samples);
                count += samples.len() as u64;
                for (_, ranges) in deletions.iter().filter(|(deletion, _)| deletion.concerns(&labels)) {
                    ranges.iter().for_each(|range| samples.cut_out(0, 0, *range));
                }
                visit(id, &labels, &samples)?;
            }
            last = Some(labels);
        }
        Ok(Salvaged {
            digest,
            is_whole: count == meta.samples && meta.digest.is_none_or(|all| all == digest),
        })
    }
}

/// Returns whether the samples are in time order and within `range`.
fn is_sound(samples: &Samples, range: TimeRange) -> bool {
    let mut times = samples.timestamps.iter().chain(samples.histograms.iter().map(|row| &row.0));
    samples.timestamps.is_sorted_by(|a, b| a < b)
        && samples.histograms.is_sorted_by(|a, b| a.0 < b.0)
        && times.all(|t| range.contains(*t))
}
