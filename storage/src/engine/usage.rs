//! Estimates how much of the stored data belongs to a namespace or a metric.

use super::namespaces::each_active;
use super::{Amount, Engine};
use crate::head::Head;
use crate::postings;
use crate::{Result, block};
use model::labels::METRIC_NAME;
use model::namespace::{self, DEFAULT, LABEL};
use model::{Samples, ShardSet, TimeRange, Timestamp};
use std::collections::BTreeMap;

/// The state file with the times at which metrics were last read: `docs/format/reads.md`.
const READS: &str = "reads";
/// Maximum number of series per block whose samples are counted for one estimate.
const SAMPLED_MAX: usize = 16;

/// The part of the stored data that belongs to a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub active_series: u64,
    /// Size of the samples and labels in blocks, and of the samples in memory.
    pub bytes: u64,
}

fn head_bytes(head: &Head, slots: &[u32]) -> u64 {
    let series = slots.iter().map(|&slot| &head.series[slot as usize]);
    series.filter(|one| !one.is_empty()).map(|one| (one.bytes() + block::FLOAT_BYTES) as u64).sum()
}

/// Returns the number of `samples` in `range`, and lowers `oldest` to the first of them.
fn count(samples: &Samples, range: TimeRange, oldest: &mut Option<Timestamp>) -> u64 {
    let times = samples.timestamps.iter().copied().chain(samples.histograms.iter().map(|row| row.0));
    let times = times.filter(|time| range.contains(*time));
    *oldest = times.clone().map(Timestamp).chain(*oldest).min();
    times.count() as u64
}

/// Adds the samples that each of a block's `series` has in its range and in `all`. Reads at most [`SAMPLED_MAX`] of them.
pub(super) fn add_sampled(
    block: &block::Reader,
    series: &[(u32, TimeRange)],
    all: TimeRange,
    amount: &mut Amount,
) -> Result<()> {
    let meta = block.meta();
    let mut cursor = block::SampleCursor::default();
    let mut samples = Samples::default();
    for group in series.chunks(series.len().div_ceil(SAMPLED_MAX).max(1)) {
        let (series, range) = group[0];
        for slice in cursor.slices(block, series)?.map(|slice| slice.intersection(range).intersection(all)) {
            samples.clear();
            if slice.min <= slice.max {
                cursor.read(block, series, slice, &mut samples)?;
            }
            let estimate = count(&samples, slice, &mut amount.oldest) * group.len() as u64;
            amount.samples += estimate;
            amount.bytes += (estimate as f64 / meta.samples as f64 * meta.bytes as f64) as u64;
        }
    }
    Ok(())
}

impl Engine {
    /// Returns the usage of each namespace in `shards`. Reads the index of every block.
    pub fn usage(&self, shards: &ShardSet) -> Result<BTreeMap<String, Usage>> {
        let mut all = BTreeMap::<String, Usage>::new();
        let mut add = |namespace: &str, active_series: u64, bytes: u64| {
            let usage = all.entry(namespace.to_owned()).or_default();
            *usage = Usage { active_series: usage.active_series + active_series, bytes: usage.bytes + bytes };
        };
        for shard in self.wanted(Some(shards)) {
            let (default, blocks) = self.view_shard(shard, TimeRange::ALL, |head| {
                each_active(head, |namespace, active| add(namespace, active, 0));
                for &label in head.index.labels_of(LABEL) {
                    add(head.index.value(label), 0, head_bytes(head, head.index.slots(label)));
                }
                postings::resolve(&head.index, &[]).map(|slots| head_bytes(head, &slots))
            });
            add(DEFAULT, 0, default?);
            for block in blocks.iter() {
                // A block that cannot be read is reported as damage, and then replaced.
                let _ = block.visit_lists(Some(LABEL), &mut |namespace, series| {
                    add(namespace, 0, block.bytes_of(series).unwrap_or(0));
                });
                add(DEFAULT, 0, block.select(&[]).and_then(|series| block.bytes_of(&series)).unwrap_or(0));
            }
        }
        Ok(all)
    }

    /// Returns [`Usage::bytes`] for each metric of `namespace` in `shards`.
    pub fn bytes_by_metric(&self, namespace: &str, shards: &ShardSet) -> Result<BTreeMap<String, u64>> {
        let (selector, mut all) = (namespace::confine(namespace, &[]), BTreeMap::new());
        let mut add = |metric: &str, mut series: Vec<u32>, own: &[u32], bytes: &dyn Fn(&[u32]) -> u64| {
            postings::intersect(&mut series, own);
            if !series.is_empty() {
                *all.entry(metric.to_owned()).or_default() += bytes(&series);
            }
        };
        for shard in self.wanted(Some(shards)) {
            let (outcome, blocks) = self.view_shard(shard, TimeRange::ALL, |head| {
                let (index, own) = (&head.index, postings::resolve(&head.index, &selector)?);
                for &label in index.labels_of(METRIC_NAME) {
                    add(index.value(label), index.slots(label).to_vec(), &own, &|slots| {
                        head_bytes(head, slots)
                    });
                }
                Result::<()>::Ok(())
            });
            outcome?;
            for block in blocks.iter() {
                let own = block.select(&selector)?;
                if !own.is_empty() {
                    block.visit_lists(Some(METRIC_NAME), &mut |metric, series| {
                        add(metric, series.to_vec(), &own, &|series| block.bytes_of(series).unwrap_or(0));
                    })?;
                }
            }
        }
        Ok(all)
    }

    /// Returns the text that [`Engine::save_reads`] has stored, unless it is missing or damaged.
    pub fn saved_reads(&self) -> Option<String> {
        self.dir.read_note(READS, |body| Some(body.to_owned())).ok()?.valid()
    }

    /// Stores the record of the metrics that queries have read.
    pub fn save_reads(&self, text: &str) -> Result<()> {
        self.dir.write_note(READS, text)
    }
}
