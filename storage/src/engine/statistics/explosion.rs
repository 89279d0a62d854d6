//! Names the metric and the label that cause a cardinality explosion.

use crate::engine::Engine;
use crate::engine::limits::admission::EXPLOSION_SERIES_MIN;
use crate::postings;
use model::labels::{Iter, METRIC_NAME};
use model::{Matcher, namespace};
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Number of a metric's newest series whose labels are compared.
const SAMPLE_SERIES: usize = 256;

/// A metric whose new series are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explosion {
    pub namespace: String,
    pub metric: String,
    /// The label with the most distinct values among the metric's newest series.
    pub label: String,
    /// Number of the metric's series in memory.
    pub series: u64,
}

impl Engine {
    /// Returns the metric with the most refused series while they are refused, unless it has only a few series.
    pub fn explosion(&self) -> Option<Explosion> {
        let qualified = self.admission.refused_metric(&self.budget)?;
        let (namespace, metric) = namespace::unqualify(&qualified);
        let selector = namespace::confine(namespace, &[Matcher::equal(METRIC_NAME, metric)]);
        let (hasher, mut series, mut sampled) = (RandomState::new(), 0, 0);
        let mut values: BTreeMap<String, HashSet<u64>> = BTreeMap::new();
        for shard in &self.shards {
            let state = shard.state.lock();
            let index = &state.head.index;
            let slots = postings::resolve(index, &selector).ok()?;
            series += slots.len() as u64;
            // A shard has a random sample of the series, in the order of their creation.
            for &slot in slots.iter().rev().take(SAMPLE_SERIES - sampled) {
                sampled += 1;
                for (name, value) in index.labels_in(slot).flat_map(|label| Iter::new(index.label(label))) {
                    values.entry(name.to_owned()).or_default().insert(hasher.hash_one(value));
                }
            }
        }
        let (label, _) = values.into_iter().rev().max_by_key(|(_, values)| values.len())?;
        let (namespace, metric) = (namespace.to_owned(), metric.to_owned());
        (series >= u64::from(EXPLOSION_SERIES_MIN)).then_some(Explosion { namespace, metric, label, series })
    }
}
