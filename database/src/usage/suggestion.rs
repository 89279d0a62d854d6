//! Suggests rollups for metrics whose series differ mostly in a few labels.

use model::Labels;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Minimum number of series that are worth a rule.
pub(super) const SERIES_MIN: u64 = 100;

/// Returns few labels whose removal leaves at most a tenth of `series`, and the number of groups that remain.
///
/// Labels such as `pod` and `instance` go together, so that dropping only one of them saves nothing.
pub(super) fn suggest(
    metric: &str,
    series: &[Labels],
    is_needed: impl Fn(&str) -> bool,
) -> Option<api::RollupSuggestion> {
    let mut values = BTreeMap::<&str, HashSet<&str>>::new();
    for (name, value) in series.iter().flat_map(Labels::iter).filter(|(name, _)| !is_needed(name)) {
        values.entry(name).or_default().insert(value);
    }
    let hasher = RandomState::new();
    let groups = |dropped: &[&str]| {
        let hash = |labels: &Labels| {
            labels
                .iter()
                .filter(|(name, _)| !dropped.contains(name))
                .fold(0, |hash, pair| hash ^ hasher.hash_one(pair))
        };
        HashSet::<u64>::from_iter(series.iter().map(hash)).len()
    };
    let mut names = Vec::from_iter(values.keys().copied());
    names.sort_by_key(|name| std::cmp::Reverse(values[name].len()));
    let count = (1..=names.len()).find(|count| 10 * groups(&names[..*count]) <= series.len())?;
    let mut without = names[..count].to_vec();
    let groups = groups(&without) as u64;
    without.sort_unstable();
    let without = without.into_iter().map(str::to_owned).collect();
    Some(api::RollupSuggestion { metric: metric.to_owned(), without, series: series.len() as u64, groups })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(pods: usize, buckets: usize) -> Vec<Labels> {
        let one = |number: usize| {
            let [pod, le, job] =
                [number / buckets, number % buckets, number / buckets % 2].map(|value| value.to_string());
            Labels::from_pairs([
                ("__name__", "m"),
                ("instance", &*pod),
                ("job", &job),
                ("le", &le),
                ("pod", &pod),
            ])
            .unwrap()
        };
        (0..pods * buckets).map(one).collect()
    }

    #[test]
    fn correlated_labels_are_dropped_together_and_needed_ones_are_kept() {
        let is_needed = |label: &str| ["__name__", "le"].contains(&label);
        let suggestion = suggest("m", &series(40, 50), is_needed).unwrap();
        assert_eq!(suggestion.without, ["instance", "pod"]);
        assert_eq!([suggestion.series, suggestion.groups], [2000, 100]);
        assert_eq!(suggest("m", &series(4, 50), is_needed), None);
        assert_eq!(suggest("m", &series(40, 50), |label| is_needed(label) || label == "pod"), None);
    }
}
