//! Keeps the exemplars with the latest timestamps, within a per-series and a total limit.
//!
//! Eviction goes by timestamp, not arrival order, so replicas that received the same exemplars keep the same ones. It takes
//! from the namespace that uses the most memory.

use model::{Deletion, Exemplar, Labels, Matcher, TimeRange, namespace};
use std::collections::{BTreeMap, BTreeSet};

/// Average label memory allowed per exemplar, in bytes.
const LABEL_BYTES: usize = 1024;
/// Memory of an exemplar in both indexes, apart from its labels.
const EXEMPLAR_BYTES: usize = 224;
/// Memory of a series apart from its labels, most of it the first node of its set.
const SERIES_BYTES: usize = 512;

/// A bounded set of exemplars. Both indexes contain the same exemplars.
#[derive(Debug, Default)]
pub(in crate::engine) struct Latest {
    by_series: BTreeMap<Labels, BTreeSet<Exemplar>>,
    namespaces: BTreeMap<String, Part>,
    count: usize,
    /// Total size of the series labels and exemplar labels.
    label_bytes: usize,
    max: usize,
    bytes_max: usize,
}

/// The exemplars of one namespace.
#[derive(Debug, Default)]
struct Part {
    by_time: BTreeSet<(i64, Exemplar)>,
    /// The sum of their [`weight`]s.
    weight: usize,
}

fn weight(exemplar: &Exemplar) -> usize {
    EXEMPLAR_BYTES + exemplar.labels.as_bytes().len() + exemplar.series.as_bytes().len()
}

impl Latest {
    /// Creates a set of at most `max` exemplars in `bytes_max` of memory, and at most 1% of `max` per series.
    pub fn new(max: usize, bytes_max: usize) -> Latest {
        Latest { max, bytes_max, ..Latest::default() }
    }

    /// Returns the approximate memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.label_bytes + self.count * EXEMPLAR_BYTES + self.by_series.len() * SERIES_BYTES
    }

    /// Inserts an exemplar and evicts the oldest ones if over a limit. Returns whether it was new and was kept.
    pub fn insert(&mut self, exemplar: &Exemplar) -> bool {
        let mut exemplar = exemplar.clone();
        match self.by_series.get_key_value(&exemplar.series) {
            Some((_, known)) if known.contains(&exemplar) => return false,
            // All exemplars of a series share one copy of its labels.
            Some((series, _)) => exemplar.series = series.clone(),
            None => self.label_bytes += exemplar.series.as_bytes().len(),
        }
        self.label_bytes += exemplar.labels.as_bytes().len();
        let part = self.namespaces.entry(namespace::of(exemplar.series.as_bytes()).to_owned()).or_default();
        part.by_time.insert((exemplar.timestamp, exemplar.clone()));
        part.weight += weight(&exemplar);
        self.count += 1;
        let of_series = self.by_series.entry(exemplar.series.clone()).or_default();
        of_series.insert(exemplar.clone());
        if of_series.len() > (self.max / 100).max(1)
            && let Some(oldest) = of_series.first().cloned()
        {
            self.remove(&oldest);
        }
        while self.count > self.max
            || self.label_bytes > self.max.saturating_mul(LABEL_BYTES)
            || self.bytes() > self.bytes_max
        {
            let largest = self.namespaces.values().max_by_key(|part| part.weight);
            let Some((_, oldest)) = largest.and_then(|part| part.by_time.first()).cloned() else { break };
            self.remove(&oldest);
        }
        self.contains(&exemplar)
    }

    pub fn contains(&self, exemplar: &Exemplar) -> bool {
        self.by_series.get(&exemplar.series).is_some_and(|known| known.contains(exemplar))
    }

    fn remove(&mut self, exemplar: &Exemplar) {
        let name = namespace::of(exemplar.series.as_bytes());
        if let Some(part) = self.namespaces.get_mut(name)
            && part.by_time.remove(&(exemplar.timestamp, exemplar.clone()))
        {
            part.weight -= weight(exemplar);
            self.count -= 1;
            if part.by_time.is_empty() {
                self.namespaces.remove(name);
            }
        }
        let Some(of_series) = self.by_series.get_mut(&exemplar.series) else { return };
        if of_series.remove(exemplar) {
            self.label_bytes -= exemplar.labels.as_bytes().len();
        }
        if of_series.is_empty() {
            self.by_series.remove(&exemplar.series);
            self.label_bytes -= exemplar.series.as_bytes().len();
        }
    }

    /// Removes the exemplars that match `deletion`.
    pub fn delete(&mut self, deletion: &Deletion) {
        let is_reached = |known: &BTreeSet<Exemplar>| {
            known.first().is_some_and(|one| one.timestamp <= deletion.range.max.0)
        };
        let concerned =
            self.by_series.iter().filter(|(series, known)| is_reached(known) && deletion.concerns(series));
        let deleted =
            concerned.flat_map(|(_, known)| known).filter(|one| deletion.range.contains(one.timestamp));
        let deleted: Vec<Exemplar> = deleted.cloned().collect();
        deleted.iter().for_each(|exemplar| self.remove(exemplar));
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns all exemplars in sorted order.
    pub fn all(&self) -> Vec<Exemplar> {
        self.by_series.values().flatten().cloned().collect()
    }

    /// Removes the exemplars before timestamp `oldest`.
    pub fn expire(&mut self, oldest: i64) {
        let expired = self
            .namespaces
            .values()
            .flat_map(|part| part.by_time.iter().take_while(|(time, _)| *time < oldest));
        for (_, exemplar) in Vec::from_iter(expired.cloned()) {
            self.remove(&exemplar);
        }
    }

    /// Returns the exemplars in `range` whose series match any of `selectors`, in sorted order.
    pub fn select(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Vec<Exemplar> {
        let chosen = self.by_series.iter();
        let chosen = chosen.filter(|(series, _)| selectors.iter().any(|one| namespace::selects(one, series)));
        chosen.flat_map(|(_, known)| known).filter(|one| range.contains(one.timestamp)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exemplar(series: &str, timestamp: i64, trace: &str) -> Exemplar {
        let labels = |name, value| Labels::from_pairs([(name, value)]).unwrap();
        Exemplar { series: labels("a", series), timestamp, value: 1.0, labels: labels("trace_id", trace) }
    }

    fn times(exemplars: &Latest) -> Vec<i64> {
        let all = exemplars.select(&[vec![]], TimeRange::ALL);
        assert_eq!(all.len(), exemplars.count);
        let labels = |one: &Exemplar| one.labels.as_bytes().len();
        let series = exemplars.by_series.keys().map(|series| series.as_bytes().len());
        assert_eq!(exemplars.label_bytes, all.iter().map(labels).sum::<usize>() + series.sum::<usize>());
        all.iter().map(|one| one.timestamp).collect()
    }

    #[test]
    fn the_latest_stay_of_a_series_and_of_all_in_whatever_order_they_come() {
        let mut kept = Latest::new(300, usize::MAX);
        for timestamp in [5, 1, 9, 7, 9] {
            kept.insert(&exemplar("x", timestamp, "t"));
        }
        assert_eq!(times(&kept), [5, 7, 9]);
        assert!(!kept.insert(&exemplar("x", 4, "t")), "it is older than all that may stay");
        for series in 0..300 {
            assert!(kept.insert(&exemplar(&series.to_string(), 6, "t")));
        }
        assert_eq!(times(&kept).len(), 300);
        assert!(!kept.contains(&exemplar("x", 5, "t")) && kept.contains(&exemplar("x", 7, "t")));
        assert!(!Latest::new(0, usize::MAX).insert(&exemplar("x", 1, "t")));
    }

    #[test]
    fn long_labels_are_bounded_too() {
        let mut kept = Latest::new(100, usize::MAX);
        for timestamp in 0..100 {
            kept.insert(&exemplar(&format!("{timestamp:050000}"), timestamp, "t"));
        }
        assert_eq!(times(&kept), [98, 99]);
    }

    #[test]
    fn what_expires_goes_and_a_deletion_takes_its_series_and_time() {
        let mut kept = Latest::new(1000, usize::MAX);
        for (series, timestamp) in ["x", "y"].into_iter().flat_map(|series| (0..5).map(move |t| (series, t)))
        {
            kept.insert(&exemplar(series, timestamp, "t"));
        }
        let selectors = vec![vec![Matcher::equal("a", "x")]];
        kept.delete(&Deletion { number: 1, selectors, range: TimeRange::new(2, 3) });
        assert_eq!(times(&kept), [0, 1, 4, 0, 1, 2, 3, 4]);
        kept.expire(4);
        assert_eq!(times(&kept), [4, 4]);
    }
}
