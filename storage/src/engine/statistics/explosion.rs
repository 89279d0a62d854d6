//! Names the cause of refused series: one metric that explodes by a label, or many metrics that grow together.

use crate::engine::Engine;
use crate::engine::limits::admission::{EXPLOSION_SERIES_MIN, metric_of};
use crate::postings;
use model::labels::{Iter, METRIC_NAME};
use model::{Matcher, namespace};
use std::collections::{BTreeMap, BTreeSet};

/// Number of a metric's newest series whose labels are compared with those of as many of its oldest.
const SAMPLE_SERIES: usize = 256;
/// Number of a label's new values that are looked up in other metrics.
const SAMPLE_VALUES: usize = 16;
/// Number of metrics with those values from which they belong to new targets, and not to one instrument.
const BROAD_METRICS_MIN: usize = 10;

/// A metric whose new series are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explosion {
    pub namespace: String,
    pub metric: String,
    /// The label with the most new values among the metric's newest series.
    pub label: String,
    /// Number of the metric's series in memory.
    pub series: u64,
}

/// The way in which the refused series grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    Explosion(Explosion),
    /// The new values of `label` occur in many metrics, or mostly in others, as when hosts are added.
    Broad {
        namespace: String,
        label: String,
    },
}

impl Engine {
    /// Returns the metric with the most refused series while they are refused, if it is the cause.
    pub fn explosion(&self) -> Option<Explosion> {
        match self.growth()? {
            Growth::Explosion(explosion) => Some(explosion),
            Growth::Broad { .. } => None,
        }
    }

    /// Examines the metric with the most refused series while they are refused, unless it has only a few series.
    pub fn growth(&self) -> Option<Growth> {
        let qualified = self.admission.refused_metric(&self.budget)?;
        let (namespace, metric) = namespace::unqualify(&qualified);
        self.growth_of(namespace, metric, EXPLOSION_SERIES_MIN.into())
    }

    /// Examines the growth of a metric that has at least `series_min` series in memory.
    pub fn growth_of(&self, namespace: &str, metric: &str, series_min: u64) -> Option<Growth> {
        let of_metric = Matcher::equal(METRIC_NAME, metric);
        let count = |matchers: &[Matcher]| self.count_in_heads(&namespace::confine(namespace, matchers));
        let series = count(std::slice::from_ref(&of_metric))?;
        if series < series_min {
            return None;
        }

        let values = self.new_values(&namespace::confine(namespace, std::slice::from_ref(&of_metric)))?;
        let (label, values) = values.into_iter().rev().max_by_key(|(_, values)| values.len())?;
        let has_value =
            Matcher::any_of(&label, values.iter().take(SAMPLE_VALUES).map(String::as_str)).ok()?;
        let with_value = namespace::confine(namespace, std::slice::from_ref(&has_value));
        let is_broad = self.count_in_heads(&with_value)? >= 2 * count(&[of_metric, has_value])?
            || self.count_metrics(&with_value)? >= BROAD_METRICS_MIN;

        let namespace = namespace.to_owned();
        Some(match is_broad {
            true => Growth::Broad { namespace, label },
            false => Growth::Explosion(Explosion { namespace, metric: metric.to_owned(), label, series }),
        })
    }

    fn count_in_heads(&self, selector: &[Matcher]) -> Option<u64> {
        let of_shard = |shard: &crate::shard::ShardStore| {
            Some(postings::resolve(&shard.state.lock().head.index, selector).ok()?.len() as u64)
        };
        self.shards.iter().map(of_shard).sum()
    }

    /// Returns the number of metrics in a sample of the matching series.
    fn count_metrics(&self, selector: &[Matcher]) -> Option<usize> {
        let mut metrics = BTreeSet::new();
        for shard in &self.shards {
            let state = shard.state.lock();
            let slots = postings::resolve(&state.head.index, selector).ok()?;
            let metric = |&slot: &u32| metric_of(state.head.labels(slot).as_bytes()).to_vec();
            metrics.extend(slots.iter().take(SAMPLE_SERIES).map(metric));
            if metrics.len() >= BROAD_METRICS_MIN {
                break;
            }
        }
        Some(metrics.len())
    }

    /// Returns, by label, the values that the newest matching series have and the oldest lack.
    fn new_values(&self, selector: &[Matcher]) -> Option<BTreeMap<String, BTreeSet<String>>> {
        let mut newest = BTreeSet::new();
        let mut oldest = BTreeSet::new();
        let mut sampled = 0;
        for shard in &self.shards {
            let state = shard.state.lock();
            let index = &state.head.index;
            let slots = postings::resolve(index, selector).ok()?;
            let labels = |slot: &u32| {
                let pairs = index.labels_in(*slot).flat_map(|label| Iter::new(index.label(label)));
                pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
            };

            // A shard has a random sample of the series, in the order of their creation.
            let count = slots.len().div_ceil(2).min(SAMPLE_SERIES - sampled);
            newest.extend(slots.iter().rev().take(count).flat_map(labels));
            oldest.extend(slots.iter().take(count.min(slots.len() - count)).flat_map(labels));
            sampled += count;
            if sampled == SAMPLE_SERIES {
                break;
            }
        }

        let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        // Series that combine old values have no new one.
        let has_new = !newest.is_subset(&oldest);
        for (name, value) in newest.into_iter().filter(|pair| !has_new || !oldest.contains(pair)) {
            values.entry(name).or_default().insert(value);
        }
        Some(values)
    }
}
