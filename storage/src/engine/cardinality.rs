//! Cardinality statistics of the series in the heads.
//!
//! Labels are counted by their hashes, and only the texts of the largest are copied, in a second pass.

use super::{Cardinality, Engine};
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
        let (mut names, mut pairs) = (HashMap::<u64, (u64, u64)>::new(), HashMap::<u64, u64>::new());
        let (mut series, mut label_pairs) = (0, 0);
        let mut memory = self.budget.ledger.charge(Share::Queries, 0);
        for shard in &self.shards {
            let state = shard.state.lock();
            let index = &state.head.index;
            let counts = |slot| index.namespace(slot) == namespace && !state.head.is_unused(slot);
            let is_own: Vec<bool> = state.head.slots().map(counts).collect();
            series += is_own.iter().filter(|is_own| **is_own).count() as u64;
            for (name, values) in index.names().filter(|(name, _)| *name != namespace::LABEL) {
                for (value, slots) in values {
                    let own = slots.iter().filter(|&&slot| is_own[slot as usize]).count();
                    if own == 0 {
                        continue;
                    }
                    let (distinct, bytes) = names.entry(hasher.hash_one(name)).or_default();
                    let count = pairs.entry(hasher.hash_one((name, value))).or_default();
                    *distinct += u64::from(*count == 0);
                    *count += own as u64;
                    *bytes += (value.len() * own) as u64;
                    label_pairs += 1;
                }
            }
            memory.set(((names.capacity() + pairs.capacity()) * size_of::<(u64, (u64, u64))>()) as u64);
        }
        let [mut metrics, mut by_values, mut by_bytes, mut by_pair] =
            [(); 4].map(|()| Top { entries: BTreeSet::new(), limit });
        for shard in &self.shards {
            for (name, values) in shard.state.lock().head.index.names() {
                if let Some((distinct, bytes)) = names.remove(&hasher.hash_one(name)) {
                    by_values.add(distinct, || name.to_owned());
                    by_bytes.add(bytes, || name.to_owned());
                }
                for (value, _) in values {
                    let Some(count) = pairs.remove(&hasher.hash_one((name, value))) else { continue };
                    by_pair.add(count, || format!("{name}={value}"));
                    if name == METRIC_NAME {
                        metrics.add(count, || value.to_owned());
                    }
                }
            }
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
