//! Merges the samples of one series from several sources.
//!
//! At each timestamp the greatest value wins (see [`crate::value`]: stale marker < float < histogram, then by value),
//! and the later start timestamp breaks ties. This is a maximum under a total order, so merging is commutative,
//! associative and idempotent.
//!
//! In the rows of summaries ([`Lane`]), the start timestamp is a version, and is compared before the value.

use crate::Lane;
use crate::value::cmp_floats;
use crate::{Histogram, Samples};
use std::borrow::Cow;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;

/// Replaces the contents of `into` with the merge of `parts`. Each part must be sorted by time with one sample per
/// timestamp, and the result is too.
///
/// Non-overlapping parts are first concatenated into as few lanes as possible, and the lanes are then merged pairwise.
/// Thousands of small parts, as late samples produce, therefore need only a few passes rather than one pass per part.
pub fn merge(parts: &[&Samples], into: &mut Samples) {
    into.clear();
    let mut parts: Vec<&Samples> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
    parts.sort_by_key(|part| first(part));
    if parts.array_windows().all(|[a, b]| last(a) < first(b)) {
        return parts.into_iter().for_each(|part| append(into, part));
    }
    let mut lanes = lanes(parts);
    while lanes.len() > 2 {
        let mut pairs = lanes.into_iter();
        let mut merged = Vec::new();
        while let Some(one) = pairs.next() {
            merged.push(match pairs.next() {
                Some(other) => {
                    let mut both = Samples::default();
                    merge_two(&one, &other, &mut both);
                    Cow::Owned(both)
                }
                None => one,
            });
        }
        lanes = merged;
    }
    if let [one, other] = &lanes[..] {
        merge_two(one, other, into);
    }
}

/// Concatenates parts, sorted by first timestamp, into the fewest lanes such that no parts within a lane overlap.
fn lanes(parts: Vec<&Samples>) -> Vec<Cow<'_, Samples>> {
    let mut lanes: Vec<Cow<'_, Samples>> = Vec::new();
    // Min-heap of lanes by last timestamp.
    let mut ends: BinaryHeap<Reverse<(Option<i64>, usize)>> = BinaryHeap::new();
    for part in parts {
        let free = ends.peek().filter(|Reverse((end, _))| *end < first(part)).map(|Reverse((_, lane))| *lane);
        let lane = match free {
            Some(lane) => {
                ends.pop();
                append(lanes[lane].to_mut(), part);
                lane
            }
            None => {
                lanes.push(Cow::Borrowed(part));
                lanes.len() - 1
            }
        };
        ends.push(Reverse((last(part), lane)));
    }
    lanes
}

/// Replaces the contents of `into` with the samples of `theirs` that `own` lacks or that beat the sample in `own`.
/// Merging them into `own` has the same result as merging all of `theirs`.
///
/// `own` must be sorted with one sample per timestamp. `theirs` may be in any order.
pub fn lacking(own: &Samples, theirs: &Samples, into: &mut Samples) {
    into.clear();
    let histogram_at = |t: i64| own.histograms.binary_search_by_key(&t, |h| h.0);
    for (i, (&t, &value)) in theirs.timestamps.iter().zip(&theirs.values).enumerate() {
        let start = start_at(theirs, i);
        let loses = |j: usize| cmp_rows(t, cmp_floats(own.values[j], value), start_at(own, j), start).is_lt();
        if histogram_at(t).is_err() && own.timestamps.binary_search(&t).map_or(true, loses) {
            push_float(into, t, value, start);
        }
    }
    let lacks = |theirs: &&(i64, i64, Arc<Histogram>)| {
        histogram_at(theirs.0).map_or(true, |j| cmp_histograms(&own.histograms[j], theirs).is_lt())
    };
    into.histograms.extend(theirs.histograms.iter().filter(lacks).cloned());
}

/// Sorts samples by time and keeps only the winner at each timestamp. `starts` may be empty.
pub fn normalize(samples: &mut Samples) {
    let floats_sorted = samples.timestamps.is_sorted_by(|a, b| a < b);
    let histograms_sorted = samples.histograms.is_sorted_by(|a, b| a.0 < b.0);
    if floats_sorted && histograms_sorted && (samples.histograms.is_empty() || samples.timestamps.is_empty())
    {
        return;
    }
    let mut floats: Vec<(i64, f64, i64)> = (samples.timestamps.iter().zip(&samples.values).enumerate())
        .map(|(i, (&t, &value))| (t, value, start_at(samples, i)))
        .collect();
    floats.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| cmp_rows(a.0, cmp_floats(a.1, b.1), a.2, b.2)));
    let mut histograms = std::mem::take(&mut samples.histograms);
    histograms.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| cmp_histograms(a, b)));
    samples.clear();
    let mut h = histograms.into_iter().peekable();
    let mut f = floats.into_iter().peekable();
    loop {
        let at = match (f.peek(), h.peek()) {
            (Some(float), Some(histogram)) => float.0.min(histogram.0),
            (Some(float), None) => float.0,
            (None, Some(histogram)) => histogram.0,
            (None, None) => break,
        };
        let float = std::iter::from_fn(|| f.next_if(|float| float.0 == at)).last();
        let histogram = std::iter::from_fn(|| h.next_if(|histogram| histogram.0 == at)).last();
        match (float, histogram) {
            (_, Some(histogram)) => samples.histograms.push(histogram),
            (Some((t, value, start)), None) => push_float(samples, t, value, start),
            (None, None) => unreachable!("BUG: no sample at the smallest timestamp"),
        }
    }
}

/// Appends a float sample. The `starts` column is populated only once a sample has a start timestamp.
pub fn push_float(samples: &mut Samples, timestamp: i64, value: f64, start: i64) {
    if start != 0 && samples.starts.is_empty() {
        samples.starts.resize(samples.timestamps.len(), 0);
    }
    samples.timestamps.push(timestamp);
    samples.values.push(value);
    if !samples.starts.is_empty() || start != 0 {
        samples.starts.push(start);
    }
}

fn start_at(samples: &Samples, i: usize) -> i64 {
    samples.starts.get(i).copied().unwrap_or(0)
}

/// Returns the earliest timestamp.
fn first(samples: &Samples) -> Option<i64> {
    let float = samples.timestamps.first().copied();
    let histogram = samples.histograms.first().map(|h| h.0);
    float.into_iter().chain(histogram).min()
}

/// Returns the latest timestamp.
fn last(samples: &Samples) -> Option<i64> {
    let histogram = samples.histograms.last().map(|h| h.0);
    samples.timestamps.last().copied().max(histogram)
}

/// Appends the samples of `part`, which must be later than those of `into`.
pub fn append(into: &mut Samples, part: &Samples) {
    if !part.starts.is_empty() && into.starts.is_empty() {
        into.starts.resize(into.timestamps.len(), 0);
    }
    into.timestamps.extend_from_slice(&part.timestamps);
    into.values.extend_from_slice(&part.values);
    if !part.starts.is_empty() {
        into.starts.extend_from_slice(&part.starts);
    } else if !into.starts.is_empty() {
        into.starts.resize(into.timestamps.len(), 0);
    }
    into.histograms.extend_from_slice(&part.histograms);
}

fn cmp_histograms(a: &(i64, i64, Arc<Histogram>), b: &(i64, i64, Arc<Histogram>)) -> Ordering {
    cmp_rows(a.0, if Arc::ptr_eq(&a.2, &b.2) { Ordering::Equal } else { a.2.cmp_conflict(&b.2) }, a.1, b.1)
}

/// Compares two rows at timestamp `t`, given the order of their values and their start timestamps.
fn cmp_rows(t: i64, values: Ordering, a: i64, b: i64) -> Ordering {
    if Lane::at(t) == Lane::Summaries { a.cmp(&b).then(values) } else { values.then(a.cmp(&b)) }
}

fn merge_two(a: &Samples, b: &Samples, into: &mut Samples) {
    // Merge histograms first, because a float loses to a histogram with the same timestamp.
    let (mut i, mut j) = (0, 0);
    while let (Some(x), Some(y)) = (a.histograms.get(i), b.histograms.get(j)) {
        let order = x.0.cmp(&y.0);
        into.histograms.push(match order {
            Ordering::Less => x.clone(),
            Ordering::Greater => y.clone(),
            Ordering::Equal => {
                if cmp_histograms(x, y).is_ge() {
                    x.clone()
                } else {
                    y.clone()
                }
            }
        });
        i += usize::from(order.is_le());
        j += usize::from(order.is_ge());
    }
    into.histograms.extend_from_slice(&a.histograms[i..]);
    into.histograms.extend_from_slice(&b.histograms[j..]);

    let histograms = std::mem::take(&mut into.histograms);
    let mut blocked = histograms.iter().map(|h| h.0).peekable();
    let (mut i, mut j) = (0, 0);
    loop {
        let order = match (a.timestamps.get(i), b.timestamps.get(j)) {
            (Some(x), Some(y)) => x.cmp(y),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };
        let from_a = match order {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => {
                let values = cmp_floats(a.values[i], b.values[j]);
                cmp_rows(a.timestamps[i], values, start_at(a, i), start_at(b, j)).is_ge()
            }
        };
        let (from, at) = if from_a { (a, i) } else { (b, j) };
        let t = from.timestamps[at];
        while blocked.next_if(|&h| h < t).is_some() {}
        if blocked.peek() != Some(&t) {
            push_float(into, t, from.values[at], start_at(from, at));
        }
        i += usize::from(order.is_le());
        j += usize::from(order.is_ge());
    }
    into.histograms = histograms;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::histogram::{Counts, ResetHint};
    use proptest::prelude::*;
    use rustix::time::{ClockId, clock_gettime};

    fn histogram(count: u64) -> Arc<Histogram> {
        Arc::new(Histogram {
            reset_hint: ResetHint::Unknown,
            schema: 0,
            zero_threshold: 0.0,
            sum: if count == 0 { crate::value::stale() } else { 1.0 },
            counts: Counts::Integer { count, zero: count, positive: vec![], negative: vec![] },
            positive_spans: vec![],
            negative_spans: vec![],
            custom_values: vec![],
        })
    }

    /// Checks the invariants of `samples` and returns them as rows that compare bitwise.
    fn rows(samples: &Samples) -> Vec<(i64, Option<u64>, Option<String>, i64)> {
        assert!(samples.starts.is_empty() || samples.starts.len() == samples.timestamps.len());
        assert_eq!(samples.values.len(), samples.timestamps.len());
        let floats = (0..samples.timestamps.len())
            .map(|i| (samples.timestamps[i], Some(samples.values[i].to_bits()), None, start_at(samples, i)));
        let histograms = samples.histograms.iter().map(|(t, st, h)| (*t, None, Some(format!("{h:?}")), *st));
        let mut rows: Vec<_> = floats.chain(histograms).collect();
        rows.sort();
        assert!(rows.windows(2).all(|w| w[0].0 < w[1].0), "one sample a timestamp");
        assert!(samples.timestamps.is_sorted() && samples.histograms.is_sorted_by_key(|h| h.0));
        rows
    }

    fn merged(parts: &[&Samples]) -> Samples {
        let mut into = Samples { timestamps: vec![1], values: vec![1.0], ..Samples::default() };
        merge(parts, &mut into);
        into
    }

    /// Generates unordered samples with duplicate timestamps.
    fn unsorted() -> impl Strategy<Value = Samples> {
        let value = prop::sample::select(vec![
            crate::value::stale(),
            0.0,
            -0.0,
            1.0,
            f64::NAN,
            f64::from_bits(0xfff8_0000_0000_0001),
            f64::INFINITY,
        ]);
        let float = (0i64..30, value, prop_oneof![3 => Just(0i64), 1 => 1i64..3]);
        let hist = (0i64..30, 0i64..3, (0u64..3).prop_map(histogram));
        (prop::collection::vec(float, 0..25), prop::collection::vec(hist, 0..5)).prop_map(
            |(floats, histograms)| {
                let mut samples = Samples::default();
                for (t, value, start) in floats {
                    push_float(&mut samples, t, value, start);
                }
                samples.histograms = histograms;
                samples
            },
        )
    }

    fn samples() -> impl Strategy<Value = Samples> {
        unsorted().prop_map(|mut samples| {
            normalize(&mut samples);
            samples
        })
    }

    proptest! {
        #[test]
        fn merging_is_commutative(a in samples(), b in samples(), c in samples()) {
            prop_assert_eq!(rows(&merged(&[&a, &b, &c])), rows(&merged(&[&c, &a, &b])));
            prop_assert_eq!(rows(&merged(&[&a, &b])), rows(&merged(&[&b, &a])));
        }

        #[test]
        fn merging_is_associative(a in samples(), b in samples(), c in samples()) {
            let left = merged(&[&merged(&[&a, &b]), &c]);
            let right = merged(&[&a, &merged(&[&b, &c])]);
            prop_assert_eq!(rows(&left), rows(&right));
            prop_assert_eq!(rows(&left), rows(&merged(&[&a, &b, &c])));
        }

        #[test]
        fn merging_is_idempotent(a in samples(), b in samples()) {
            prop_assert_eq!(rows(&merged(&[&a, &a])), rows(&a));
            let both = merged(&[&a, &b]);
            prop_assert_eq!(rows(&merged(&[&both, &a])), rows(&both));
        }

        #[test]
        fn merging_disjoint_spans_is_concatenation(a in samples(), b in samples()) {
            let mut later = b.clone();
            later.timestamps.iter_mut().for_each(|t| *t += 100);
            later.histograms.iter_mut().for_each(|h| h.0 += 100);
            let mut expected = rows(&a);
            expected.extend(rows(&later));
            prop_assert_eq!(rows(&merged(&[&later, &a])), expected);
        }

        #[test]
        fn what_is_lacking_completes_and_nothing_of_it_was_there(own in samples(), theirs in samples()) {
            let mut lacking = Samples::default();
            super::lacking(&own, &theirs, &mut lacking);
            let whole = rows(&merged(&[&own, &theirs]));
            prop_assert_eq!(&rows(&merged(&[&own, &lacking])), &whole);
            let had = rows(&own);
            prop_assert!(rows(&lacking).iter().all(|row| whole.contains(row) && !had.contains(row)));
            let mut nothing = Samples::default();
            super::lacking(&merged(&[&own, &theirs]), &theirs, &mut nothing);
            prop_assert!(nothing.is_empty());
        }

        #[test]
        fn normalizing_equals_merging_one_by_one(raw in unsorted()) {
            let mut parts = Vec::new();
            for i in 0..raw.timestamps.len() {
                let mut one = Samples::default();
                push_float(&mut one, raw.timestamps[i], raw.values[i], start_at(&raw, i));
                parts.push(one);
            }
            for h in &raw.histograms {
                parts.push(Samples { histograms: vec![h.clone()], ..Samples::default() });
            }
            let mut sorted = raw.clone();
            normalize(&mut sorted);
            prop_assert_eq!(rows(&sorted), rows(&merged(&parts.iter().collect::<Vec<_>>())));
        }
    }

    #[test]
    fn a_histogram_beats_a_float_of_the_same_timestamp() {
        let float = Samples { timestamps: vec![5, 6], values: vec![f64::NAN, 1.0], ..Samples::default() };
        let hist = Samples { histograms: vec![(5, 0, histogram(0))], ..Samples::default() };
        let both = merged(&[&float, &hist]);
        assert_eq!(both.timestamps, [6]);
        assert_eq!(both.histograms.len(), 1);
    }

    #[test]
    fn thousands_of_small_parts_cost_a_few_passes() {
        let part = |begin: i64, step: i64| Samples {
            timestamps: (0..100).map(|i| begin + i * step).collect(),
            values: vec![1.0; 100],
            ..Samples::default()
        };
        // Two cases: a reverse-order backfill with occasional long overlapping parts, and parts that all overlap.
        let backwards: Vec<Samples> =
            (0..20_000).map(|i| if i % 40 == 0 { part(i * 100, 80) } else { part(i * 100, 1) }).collect();
        let interleaved: Vec<Samples> = (0..20_000).map(|i| part(i, 20_000)).collect();
        let cpu_seconds = || clock_gettime(ClockId::ThreadCPUTime).tv_sec;
        for (parts, count) in [(backwards, 1_950_000..2_000_000), (interleaved, 2_000_000..2_000_001)] {
            let start = cpu_seconds();
            let all = merged(&parts.iter().collect::<Vec<_>>());
            assert!(count.contains(&all.timestamps.len()) && all.timestamps.is_sorted_by(|a, b| a < b));
            assert!(cpu_seconds() - start < 20, "each part costs a pass");
        }
    }
}
