//! Deletes the data that [`super::history`] has expired, and reports how much data is hidden.

use super::size::time_span;
use crate::Result;
use crate::engine::Engine;
use crate::engine::blocks::flush::{Maintained, Maintenance};
use crate::engine::blocks::store::Disposal;
use crate::head::Head;
use crate::shard::{Change, ShardStore, fold_range};
use model::{Lane, Samples, TimeRange, Timestamp};
use std::sync::atomic::Ordering::Relaxed;

/// The amount of data in a time range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// Number of samples. Blocks that are partly in the range count in proportion to the overlap.
    pub samples: u64,
    /// Size of the blocks, prorated like `samples`.
    pub bytes: u64,
    /// Timestamp of the oldest sample.
    pub oldest: Option<Timestamp>,
}

/// The retention limits that were lowered recently and whose excess data is not deleted yet. At least one field is
/// `Some`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoweredLimits {
    /// The retention in milliseconds. The data beyond it is already hidden.
    pub retention_ms: Option<Lowered<i64>>,
    /// The size limit. The data beyond it is visible until it is deleted.
    pub bytes: Option<Lowered<u64>>,
}

/// A lowered limit that can still be raised again without loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered<T> {
    /// The previous limit; `None` means unlimited.
    pub was: Option<T>,
    /// Remaining uptime until the files are deleted.
    pub left_ms: u64,
    /// Timestamp before which data is beyond the new limit.
    pub before: Timestamp,
}

impl Engine {
    /// Clips `range` to the retention. Expired samples are hidden even before they are deleted.
    pub fn visible(&self, range: TimeRange) -> TimeRange {
        TimeRange { min: range.min.max(Timestamp(self.retention.cut_off())), max: range.max }
    }

    /// Deletes the blocks that are entirely expired or over the size limit, and sweeps all obsolete files. Returns the
    /// size of the expired blocks in bytes.
    pub(in crate::engine) fn expire(&self, maintenance: &Maintenance, done: &mut Maintained) -> Result<u64> {
        let is_replicated = self.retention.is_replicated.load(Relaxed);
        let bytes_max = if is_replicated { u64::MAX } else { self.retention.effective_bytes_max() };
        let by_size = self.size_cut_off(bytes_max);
        let (removable, mut bytes) = (self.retention.removable().max(by_size), 0);
        let before = TimeRange::new(i64::MIN, removable.saturating_sub(1));
        self.exemplars.expire(removable);
        for shard in self.shards.iter().filter(|_| removable > i64::MIN) {
            let mut remove = shard.blocks();
            remove.retain(|block| block.meta().span.max.0 < removable || time_span(block).max.0 < by_size);
            if remove.is_empty() {
                continue;
            }
            let (count, size) =
                (remove.len() as u64, remove.iter().map(|block| block.meta().bytes).sum::<u64>());
            let change = Change { remove, differs: Some(before), ..Change::default() };
            // If compaction replaced one of the expired blocks meanwhile, the next maintenance run tries again.
            if self
                .blocks
                .change(shard, change, Disposal::Delete, |state| {
                    state.digests.changed(Lane::Summaries.rows())
                })
                .is_some()
            {
                bytes += size;
                done.expired += count;
                self.counters.blocks_expired.fetch_add(count, Relaxed);
            }
        }
        self.sweep(maintenance)?;
        Ok(bytes)
    }

    /// Deletes the data beyond the retention and the size limit without the grace period, and returns its amount. Does
    /// nothing while the system clock is suspected to be wrong.
    pub fn purge(&self) -> Result<Amount> {
        let mut maintenance = self.tasks.maintenance.lock();
        let Some(cut_off) = self.retention.trusted_cut_off() else { return Ok(Amount::default()) };
        let hidden = self.hidden();
        self.retention.skip_grace(cut_off);
        // Remove blocks first, because that needs no free space and makes room for the flush.
        let bytes = self.expire(&maintenance, &mut Maintained::default())?;
        self.check_free_space(&mut maintenance)?;
        self.purge_heads(&mut maintenance, cut_off)?;
        Ok(Amount { bytes, ..hidden })
    }

    /// Flushes the heads if they contain expired samples, because a flush drops those.
    fn purge_heads(&self, maintenance: &mut Maintenance, cut_off: i64) -> Result<()> {
        let is_old =
            |shard: &ShardStore| shard.state.lock().head.oldest().is_some_and(|oldest| oldest < cut_off);
        match self.shards.iter().any(is_old) {
            true => self.flush_everything(maintenance, &mut Maintained::default()),
            false => Ok(()),
        }
    }

    /// Returns the amount of data in `range`, including hidden data.
    pub fn amount(&self, range: TimeRange) -> Amount {
        let mut all = Amount::default();
        let mut record_range = |t: i64| {
            let t = Timestamp(t.max(range.min.0));
            all.oldest = Some(all.oldest.map_or(t, |oldest| oldest.min(t)));
        };
        let (mut samples, mut bytes) = (0, 0);
        for shard in &self.shards {
            let (head, blocks) = self.view_shard(shard, range, |state| {
                fold_range(state, Head::slots, |snapshots: &mut Vec<_>, head, slot| {
                    snapshots.extend(head.series[slot as usize].snapshot(range));
                })
            });
            for snapshot in head {
                let (mut straight, mut side) = (Samples::default(), Vec::new());
                snapshot.runs(range, &mut straight, &mut side);
                for run in side.iter().chain([&straight]) {
                    let times = run.timestamps.iter().copied().chain(run.histograms.iter().map(|row| row.0));
                    times.filter(|t| range.contains(*t)).for_each(|t| {
                        samples += 1;
                        record_range(t);
                    });
                }
            }
            for block in blocks.iter() {
                let meta = block.meta();
                let series = || (0..block.series_count()).map(|number| (number, range)).collect::<Vec<_>>();
                let mut part = Amount::default();
                // A block that cannot be read counts in full.
                if range.hull(meta.span) == range
                    || crate::engine::statistics::usage::add_sampled(block, &series(), range, &mut part)
                        .is_err()
                {
                    part = Amount { samples: meta.samples, bytes: meta.bytes, oldest: None };
                }
                samples += part.samples;
                bytes += part.bytes;
                record_range(meta.span.min.0);
            }
        }
        Amount { samples, bytes, ..all }
    }

    /// Returns the amount of data before `end`, including hidden data.
    pub fn amount_before(&self, end: Timestamp) -> Amount {
        end.0.checked_sub(1).map_or_else(Amount::default, |last| self.amount(TimeRange::new(i64::MIN, last)))
    }

    /// Returns the amount of data that is beyond the retention or the size limit, but not deleted yet.
    pub fn hidden(&self) -> Amount {
        self.amount_before(Timestamp(
            self.retention.cut_off().max(self.size_cut_off(self.retention.bytes_max())),
        ))
    }

    /// Returns details if the retention or the size limit was lowered during the last grace period.
    pub fn shortened(&self) -> Option<LoweredLimits> {
        let (retention_ms, bytes) = self.retention.lowered();
        let retention_ms = retention_ms.map(|(was, left_ms)| Lowered {
            was: (was < i64::MAX).then_some(was),
            left_ms,
            before: Timestamp(self.retention.cut_off()),
        });
        let bytes = bytes.map(|(was, left_ms)| Lowered {
            was: (was < u64::MAX).then_some(was),
            left_ms,
            before: Timestamp(self.size_cut_off(self.retention.bytes_max())),
        });
        (retention_ms.is_some() || bytes.is_some()).then_some(LoweredLimits { retention_ms, bytes })
    }
}
