//! Cardinality statistics of the series in the heads.
//!
//! Labels are counted by their hashes, and only the texts of the largest are copied, in a second pass.

use crate::engine::{Cardinality, Engine};
use crate::head::{Head, Index, Translation};
use crate::shard::fold_range;
use model::Share;
use model::labels::METRIC_NAME;
use model::namespace;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

/// The largest counts, with ties ordered by name.
struct Top {
    entries: BTreeSet<(Reverse<u64>, String)>,
    limit: usize,
}

impl Top {
    fn add(&mut self, count: u64, name: impl FnOnce() -> String) {
        if self.entries.len() < self.limit || self.entries.last().is_some_and(|last| last.0.0 <= count) {
            self.entries.insert((Reverse(count), name()));
            if self.entries.len() > self.limit {
                self.entries.pop_last();
            }
        }
    }

    fn into_list(self) -> Vec<(String, u64)> {
        self.entries.into_iter().map(|(Reverse(count), name)| (name, count)).collect()
    }
}

/// One label of one shard.
struct LabelCount {
    name_hash: u64,
    pair_hash: u64,
    value_bytes: u64,
    series: u64,
}

/// The series and labels that a namespace has in one shard.
#[derive(Default)]
struct ShardCounts {
    series: u64,
    labels: Vec<LabelCount>,
    /// Maps the head's label numbers to positions in `labels`.
    positions: Translation,
}

impl ShardCounts {
    fn add(&mut self, index: &Index, slot: u32, hasher: &RandomState) {
        self.series += 1;
        let prefix_labels = usize::from(index.namespace(slot) != namespace::DEFAULT);
        for label in index.labels_in(slot).skip(prefix_labels) {
            let position = self.positions.get(label as usize, || {
                let (name, value) = index.pair(label);
                self.labels.push(LabelCount {
                    name_hash: hasher.hash_one(name),
                    pair_hash: hasher.hash_one((name, value)),
                    value_bytes: value.len() as u64,
                    series: 0,
                });
                self.labels.len() as u32 - 1
            });
            self.labels[position as usize].series += 1;
        }
    }
}

impl Engine {
    /// Returns [`Engine::cardinality_of`] the namespace `default`.
    pub fn cardinality(&self, limit: usize) -> Cardinality {
        self.cardinality_of(namespace::DEFAULT, limit)
    }

    /// Returns the top `limit` entries of each statistic for one namespace. Memory is linear in the number of distinct
    /// labels.
    pub fn cardinality_of(&self, namespace: &str, limit: usize) -> Cardinality {
        let hasher = RandomState::new();
        // The number of distinct values and their bytes by label name, and the number of series by label.
        let mut names = HashMap::<u64, (u64, u64)>::new();
        let mut pairs = HashMap::<u64, u64>::new();
        let mut series = 0;
        let mut memory = self.budget.ledger.charge(Share::Queries, 0);
        for shard in &self.shards {
            let counts =
                fold_range(&mut shard.state.lock(), Head::slots, |counts: &mut ShardCounts, head, slot| {
                    if head.index.namespace(slot) == namespace && !head.is_unused(slot) {
                        counts.add(&head.index, slot, &hasher);
                    }
                });

            series += counts.series;
            for label in counts.labels {
                let (distinct, bytes) = names.entry(label.name_hash).or_default();
                let count = pairs.entry(label.pair_hash).or_default();
                *distinct += u64::from(*count == 0);
                *count += label.series;
                *bytes += label.value_bytes * label.series;
            }
            memory.set(((names.capacity() + pairs.capacity()) * size_of::<(u64, (u64, u64))>()) as u64);
        }

        let label_pairs = pairs.len() as u64;
        let [mut metrics, mut by_values, mut by_bytes, mut by_pair] =
            [(); 4].map(|()| Top { entries: BTreeSet::new(), limit });
        for shard in &self.shards {
            let all_labels = |head: &Head| 0..head.index.label_count() as u32;
            fold_range(&mut shard.state.lock(), all_labels, |(), head, label| {
                let (name, value) = head.index.pair(label);
                let Some(count) = pairs.remove(&hasher.hash_one((name, value))) else { return };
                by_pair.add(count, || format!("{name}={value}"));
                if name == METRIC_NAME {
                    metrics.add(count, || value.to_owned());
                }
                if let Some((distinct, bytes)) = names.remove(&hasher.hash_one(name)) {
                    by_values.add(distinct, || name.to_owned());
                    by_bytes.add(bytes, || name.to_owned());
                }
            });
        }
        Cardinality {
            series,
            label_pairs,
            series_by_metric: metrics.into_list(),
            values_by_label: by_values.into_list(),
            bytes_by_label: by_bytes.into_list(),
            series_by_label_pair: by_pair.into_list(),
        }
    }
}
