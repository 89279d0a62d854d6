//! Estimates how much of the stored data belongs to a namespace or a metric.

use crate::engine::limits::namespaces::add;
use crate::engine::{Amount, Engine};
use crate::head::Head;
use crate::postings;
use crate::shard::{fold_head, fold_range};
use crate::{Result, block};
use model::labels::METRIC_NAME;
use model::namespace::{self, DEFAULT, LABEL};
use model::{Samples, ShardSet, TimeRange, Timestamp};
use std::collections::{BTreeMap, HashMap};
use std::ops::AddAssign;

/// The state file with the times at which metrics were last read: `docs/format/reads.md`.
const READS: &str = "reads";
const ACTS: &str = "acts";
/// Maximum number of series per block whose samples are counted for one estimate.
const SAMPLED_MAX: usize = 16;

/// The part of the stored data that belongs to a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub active_series: u64,
    /// Size of the samples and labels in blocks, and of the samples in memory. Deleted series do not count.
    pub bytes: u64,
    /// The part of `bytes` that is in cold blocks.
    pub cold_bytes: u64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, more: Usage) {
        self.active_series += more.active_series;
        self.bytes += more.bytes;
        self.cold_bytes += more.cold_bytes;
    }
}

/// Returns the size of the samples of a series in memory.
fn head_bytes(head: &Head, slot: u32) -> u64 {
    let series = &head.series[slot as usize];
    if series.is_empty() { 0 } else { (series.bytes() + block::FLOAT_BYTES) as u64 }
}

/// Returns the number of `samples` in `range`, and lowers `oldest` to the first of them.
fn count(samples: &Samples, range: TimeRange, oldest: &mut Option<Timestamp>) -> u64 {
    let times = samples.timestamps.iter().copied().chain(samples.histograms.iter().map(|row| row.0));
    let times = times.filter(|time| range.contains(*time));
    *oldest = times.clone().map(Timestamp).chain(*oldest).min();
    times.count() as u64
}

/// Adds the samples that each of a block's `series` has in its range and in `all`. Reads at most [`SAMPLED_MAX`] of them.
pub(in crate::engine) fn add_sampled(
    block: &block::Reader,
    series: &[(u32, TimeRange)],
    all: TimeRange,
    amount: &mut Amount,
) -> Result<()> {
    let meta = block.meta();
    let mut cursor = block::SampleCursor::without_objects();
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
        let mut all = HashMap::new();
        for shard in self.wanted(Some(shards)) {
            let (in_head, blocks) = self.view_shard(shard, TimeRange::ALL, |state| {
                fold_range(state, Head::slots, |sums: &mut HashMap<String, Usage>, head, slot| {
                    let active_series = head.is_active(slot).into();
                    add(
                        sums,
                        head.index.namespace(slot),
                        Usage { active_series, bytes: head_bytes(head, slot), cold_bytes: 0 },
                    );
                })
            });
            add(&mut all, DEFAULT, Usage::default());
            for (namespace, usage) in in_head {
                add(&mut all, &namespace, usage);
            }

            for block in blocks.iter() {
                // A block that cannot be read is reported as damage, and then replaced.
                let of = |mut series: Vec<u32>| {
                    let bytes = block.retain_visible(&mut series).and_then(|()| block.bytes_of(&series));
                    let bytes = bytes.unwrap_or(0);
                    Usage { active_series: 0, bytes, cold_bytes: block.meta().cold.map_or(0, |_| bytes) }
                };
                let _ = block.visit_lists(Some(LABEL), &mut |namespace, series| {
                    add(&mut all, namespace, of(series.to_vec()));
                });
                if let Ok(series) = block.select(&[]) {
                    add(&mut all, DEFAULT, of(series));
                }
            }
        }
        Ok(BTreeMap::from_iter(all))
    }

    /// Returns [`Usage::bytes`] for each metric of `namespace` in `shards`.
    pub fn bytes_by_metric(&self, namespace: &str, shards: &ShardSet) -> Result<BTreeMap<String, u64>> {
        let selector = namespace::confine(namespace, &[]);
        let mut all = HashMap::new();
        for shard in self.wanted(Some(shards)) {
            let (in_head, blocks) = self.view_shard(shard, TimeRange::ALL, |state| {
                let select = |head: &Head| postings::resolve(&head.index, &selector);
                fold_head(state, select, |sums: &mut HashMap<String, u64>, head, slot| {
                    let mut pairs = head.index.labels_in(slot).map(|label| head.index.pair(label));
                    if let Some((_, metric)) = pairs.find(|(name, _)| *name == METRIC_NAME) {
                        add(sums, metric, head_bytes(head, slot));
                    }
                    Ok(())
                })
            });
            for (metric, bytes) in in_head? {
                add(&mut all, &metric, bytes);
            }

            for block in blocks.iter() {
                let mut own = block.select(&selector)?;
                block.retain_visible(&mut own)?;
                if !own.is_empty() {
                    block.visit_lists(Some(METRIC_NAME), &mut |metric, series| {
                        let mut series = series.to_vec();
                        postings::intersect(&mut series, &own);
                        if !series.is_empty() {
                            add(&mut all, metric, block.bytes_of(&series).unwrap_or(0));
                        }
                    })?;
                }
            }
        }
        Ok(BTreeMap::from_iter(all))
    }

    /// Returns the text that [`Engine::save_reads`] has stored, unless it is missing or damaged.
    pub fn saved_reads(&self) -> Option<String> {
        self.dir.read_note(READS, |body| Some(body.to_owned())).ok()?.valid()
    }

    /// Stores the record of the metrics that queries have read.
    pub fn save_reads(&self, text: &str) -> Result<()> {
        self.dir.write_note(READS, text)
    }

    /// Returns the text that [`Engine::save_acts`] has stored, unless it is missing or damaged.
    pub fn saved_acts(&self) -> Option<String> {
        self.dir.read_note(ACTS, |body| Some(body.to_owned())).ok()?.valid()
    }

    /// Stores the record of what administrators have done.
    pub fn save_acts(&self, text: &str) -> Result<()> {
        self.dir.write_note(ACTS, text)
    }
}
