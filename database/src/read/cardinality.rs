//! Counts series by metric, label and label pair, and how many series would remain if a label were dropped.

use super::Reader;
use crate::Error;
use model::labels::METRIC_NAME;
use model::{Labels, Matcher, Source, TimeRange, Timestamp, Warning};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

const HOUR_MS: i64 = 3_600_000;
pub(crate) const GROUP_METRICS_MAX: usize = 256;
/// Approximate memory of a map entry, excluding the text of its key.
const ENTRY_BYTES: usize = 64;

impl Reader {
    /// Counts the series in the hour before `end`, and in the same hour one day earlier. Returns the top `limit` items of
    /// each list, and warnings. If `label` is given, only that label's pairs are listed.
    pub fn cardinality(
        &self,
        selectors: &[Vec<Matcher>],
        end: Timestamp,
        label: Option<&str>,
        limit: usize,
    ) -> Result<(api::Cardinality, Vec<String>), Error> {
        let mut warnings = Vec::new();
        let now = count_hour(self, selectors, end.0, &mut warnings)?;
        let before = count_hour(self, selectors, end.0.saturating_sub(24 * HOUR_MS), &mut warnings)?;
        warnings.sort_unstable();
        warnings.dedup();
        Ok((now.report(&before, label, limit), warnings))
    }
}

/// Counts the series in the hour before `end`. Metrics are looked up in groups to bound memory, and a group with more
/// than `limits.query_series_max` series is split in half.
pub(crate) fn count_hour(
    reader: &Reader,
    selectors: &[Vec<Matcher>],
    end: i64,
    warnings: &mut Vec<String>,
) -> Result<Census, Error> {
    let limits = &reader.settings;
    let range = TimeRange::new(end.saturating_sub(HOUR_MS), end);
    let lookup = |selectors, limit| reader.lookup(selectors, range, limit);
    let names = reader.label_values(METRIC_NAME, &lookup(selectors.to_vec(), limits.lookup_names_max))?;
    warnings.extend(Warning::texts(&names.warnings));
    if names.truncated {
        warnings.push(format!("only {} metrics are counted (`limits.lookup_names_max`)", names.items.len()));
    }
    let mut census = Census::default();
    let mut groups: Vec<&[String]> = names.items.chunks(GROUP_METRICS_MAX).collect();
    while let Some(group) = groups.pop() {
        let found = reader.source.series(&lookup(narrow(selectors, group)?, limits.query.series_max))?;
        if found.truncated && group.len() > 1 {
            groups.extend(group.chunks(group.len().div_ceil(2)));
            continue;
        }
        if found.truncated {
            let (count, metric) = (found.items.len(), &group[0]);
            warnings.push(format!("only {count} series of {metric} are counted (`limits.query_series_max`)"));
        }
        warnings.extend(Warning::texts(&found.warnings));
        // The labels, the tables that borrow from them, and the values that the census copies.
        let bytes =
            found.items.iter().map(|labels| 2 * labels.memory() + ENTRY_BYTES * labels.iter().count());
        let (room, before) = (reader.account().reserve(bytes.sum::<usize>() as u64)?, census.bytes);
        census.add(&found.items);
        drop(room);
        reader.account().keep((census.bytes - before) as u64)?;
        let (max, got) = (limits.query_fetch_bytes_max, census.bytes as u64);
        if got > max {
            let key = "limits.query_fetch_bytes_max";
            return Err(model::Error::Limit { what: "bytes of label values", key, max, got }.into());
        }
    }
    Ok(census)
}

/// Restricts `selectors` to the given metric names.
pub(crate) fn narrow(selectors: &[Vec<Matcher>], metrics: &[String]) -> Result<Vec<Vec<Matcher>>, Error> {
    let matcher = Matcher::any_of(METRIC_NAME, metrics.iter().map(String::as_str))
        .map_err(|error| Error::Invalid(error.to_string()))?;
    let mut narrowed = if selectors.is_empty() { vec![Vec::new()] } else { selectors.to_vec() };
    narrowed.iter_mut().for_each(|selector| selector.push(matcher.clone()));
    Ok(narrowed)
}

/// Series counts for one time range.
#[derive(Debug, Default)]
pub(crate) struct Census {
    series: u64,
    labels: HashMap<String, Label>,
    /// Approximate memory used by the counts.
    bytes: usize,
}

#[derive(Debug, Default)]
struct Label {
    series_by_value: HashMap<String, u64>,
    /// Number of series that dropping this label would eliminate.
    saved: u64,
}

impl Census {
    /// Adds distinct series to the counts. All series of a metric must be passed in one call, because series that
    /// would merge without a label are only detected within a call.
    fn add(&mut self, series: &[Labels]) {
        // A series' hash is the XOR of the hashes of its label pairs, so one more XOR removes a label.
        let hasher = RandomState::new();
        let mut whole = Vec::with_capacity(series.len());
        let mut by_label: HashMap<&str, (HashMap<&str, u64>, Vec<u64>)> = HashMap::new();
        for labels in series {
            let hash = labels.iter().fold(0, |hash, pair| hash ^ hasher.hash_one(pair));
            whole.push(hash);
            for (name, value) in labels.iter() {
                let (values, without) = by_label.entry(name).or_default();
                *values.entry(value).or_default() += 1;
                without.push(hash ^ hasher.hash_one((name, value)));
            }
        }
        whole.sort_unstable();
        self.series += series.len() as u64;
        for (name, (values, mut without)) in by_label {
            let label = self.labels.entry(name.to_owned()).or_default();
            let with = without.len();
            without.sort_unstable();
            without.dedup();
            // A series may also merge with one that never had the label.
            without.retain(|hash| whole.binary_search(hash).is_err());
            label.saved += (with - without.len()) as u64;
            for (value, count) in values {
                *label.series_by_value.entry(value.to_owned()).or_insert_with(|| {
                    self.bytes += ENTRY_BYTES + value.len();
                    0
                }) += count;
            }
        }
    }

    fn report(&self, before: &Census, label: Option<&str>, limit: usize) -> api::Cardinality {
        let metric = |name: &str| api::MetricCount {
            name: name.to_owned(),
            series: self.count(METRIC_NAME, name),
            series_before: before.count(METRIC_NAME, name),
        };
        let gains = self
            .values(METRIC_NAME)
            .map(|(name, count)| (name, count.saturating_sub(before.count(METRIC_NAME, name))));
        let names = || self.names();
        let labels =
            top(names().map(|name| (name, self.value_count(name))), limit).map(|name| api::LabelCount {
                name: name.to_owned(),
                values: self.value_count(name),
                values_before: before.value_count(name),
                series: self.values(name).map(|(_, count)| count).sum(),
                series_without: self.series - self.labels[name].saved,
                is_needed: false,
            });
        let pairs = names()
            .filter(|name| label.is_none_or(|label| label == *name))
            .flat_map(|name| self.values(name).map(move |(value, count)| ((name, value), count)));
        let pairs = top(pairs, limit).map(|(name, value)| api::PairCount {
            name: name.to_owned(),
            value: value.to_owned(),
            series: self.count(name, value),
            series_before: before.count(name, value),
        });
        api::Cardinality {
            series: self.series,
            series_before: before.series,
            metrics: top(self.values(METRIC_NAME), limit).map(metric).collect(),
            growing: top(gains, limit).map(metric).collect(),
            labels: labels.collect(),
            pairs: pairs.collect(),
        }
    }

    /// Returns the label names, except that of the metric name.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.labels.keys().map(String::as_str).filter(|name| *name != METRIC_NAME)
    }

    /// Returns the values of a label, each with its number of series.
    pub fn values(&self, name: &str) -> impl Iterator<Item = (&str, u64)> {
        let values = self.labels.get(name).into_iter().flat_map(|label| &label.series_by_value);
        values.map(|(value, count)| (value.as_str(), *count))
    }

    fn value_count(&self, name: &str) -> u64 {
        self.labels.get(name).map_or(0, |label| label.series_by_value.len() as u64)
    }

    fn count(&self, name: &str, value: &str) -> u64 {
        self.labels.get(name).and_then(|label| label.series_by_value.get(value)).copied().unwrap_or(0)
    }
}

/// Returns the `limit` keys with the largest non-zero counts, largest first. Ties are ordered by key.
fn top<K: Ord>(counts: impl Iterator<Item = (K, u64)>, limit: usize) -> impl Iterator<Item = K> {
    let mut best = std::collections::BinaryHeap::new();
    for (key, count) in counts.filter(|(_, count)| *count > 0) {
        best.push((Reverse(count), key));
        if best.len() > limit {
            best.pop();
        }
    }
    best.into_sorted_vec().into_iter().map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, btree_set};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn the_count_without_a_label_is_what_dropping_it_leaves(
            sets in btree_set(btree_map("[a-c]", "[1-3]", 0..4), 0..40),
        ) {
            let series = sets.iter().map(|set| Labels::from_pairs(set.iter().map(|(n, v)| (&**n, &**v))));
            let series: Vec<Labels> = series.map(Result::unwrap).collect();
            let mut census = Census::default();
            census.add(&series);
            for label in census.report(&Census::default(), None, 10).labels {
                let left: BTreeSet<_> = series.iter().map(|all| all.retain_names(|name| name != label.name.as_bytes())).collect();
                prop_assert_eq!(label.series_without, left.len() as u64);
            }
        }
    }
}
