//! Merges the replicas of a series: the first is followed, and the others fill its gaps.
//!
//! The replicas of a receiver have the same timestamps, and give their union. Those of an HA pair scrape at different
//! times, and their union would double every count and sum over time.

use crate::import::prompb::{STALE_NAN, TimeSeries};
use std::collections::HashSet;

/// Number of samples on each side that determine the interval of a series at some time.
const NEIGHBOURS: usize = 3;
/// Interval of a series that has a single sample.
const DEFAULT_INTERVAL_MS: u64 = 5 * 60_000;

/// Adds the samples of `other` that are no second scrape of a sample in `kept`.
pub fn fill_gaps(kept: &mut TimeSeries, mut other: TimeSeries) {
    other.deduplicate();
    let other_times = times(&other);

    // A failed scrape leaves a stale marker, which is a gap if the other replica still sees the series.
    let [kept_markers, other_markers] = [&*kept, &other].map(markers);
    kept.retain(|time| {
        let is_seen = |next: &i64| {
            !other_markers.contains(next) && Some(next.abs_diff(time)) <= interval(&other_times, time)
        };
        !kept_markers.contains(&time)
            || !other_times.get(other_times.partition_point(|other| *other < time)).is_some_and(is_seen)
    });

    let kept_times = times(kept);
    other.retain(|time| {
        let next = kept_times.partition_point(|kept| *kept < time);
        let intervals = [&kept_times, &other_times].into_iter().filter_map(|times| interval(times, time));
        // Another scraper is at most half an interval away, and the next scrape of the same one a whole interval.
        let distance_min = intervals.min().unwrap_or(DEFAULT_INTERVAL_MS) / 4 * 3;
        let is_twin = |kept: &i64| {
            *kept == time || kept.abs_diff(time) < distance_min && other_times.binary_search(kept).is_err()
        };
        !kept_times[next.saturating_sub(1)..].iter().take(2).any(is_twin)
    });
    kept.append(other);
    kept.deduplicate();
}

/// Returns the sorted timestamps.
fn times(series: &TimeSeries) -> Vec<i64> {
    let mut times = Vec::from_iter(series.timestamps());
    times.sort_unstable();
    times
}

/// Returns the timestamps of the stale markers.
fn markers(series: &TimeSeries) -> HashSet<i64> {
    let floats = series.samples.iter().map(|sample| (sample.timestamp, sample.value));
    let all = floats.chain(series.histograms.iter().map(|histogram| (histogram.timestamp, histogram.sum)));
    all.filter(|(_, value)| value.to_bits() == STALE_NAN).map(|(time, _)| time).collect()
}

/// Returns the median distance of the sorted `times` around `time`.
fn interval(times: &[i64], time: i64) -> Option<u64> {
    let next = times.partition_point(|other| *other < time);
    let around = &times[next.saturating_sub(NEIGHBOURS)..times.len().min(next + NEIGHBOURS + 1)];
    let mut distances = Vec::from_iter(around.windows(2).map(|pair| pair[0].abs_diff(pair[1])));
    distances.sort_unstable();
    distances.get(distances.len().saturating_sub(1) / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::prompb::Sample;

    /// Merges samples that are given by their seconds. A negative number is a stale marker.
    fn merged(replicas: &[&[i64]]) -> Vec<i64> {
        let sample = |second: &i64| Sample {
            timestamp: second.abs() * 1_000,
            value: if *second < 0 { f64::from_bits(STALE_NAN) } else { 0.0 },
        };
        let mut kept = TimeSeries::default();
        for seconds in replicas {
            fill_gaps(
                &mut kept,
                TimeSeries { samples: seconds.iter().map(sample).collect(), ..TimeSeries::default() },
            );
        }
        kept.samples
            .iter()
            .map(|one| one.timestamp / if one.value.is_nan() { -1_000 } else { 1_000 })
            .collect()
    }

    #[test]
    fn stale_marker_stays_only_if_the_other_replica_has_lost_the_series_too() {
        let failed = [0, 15, -30, 60, 75];
        assert_eq!(merged(&[&failed, &[2, 17, 32, 47, 62, 77]]), [0, 15, 32, 47, 60, 75]);
        assert_eq!(merged(&[&failed, &[2, 17, -32, 62, 77]]), failed);
        assert_eq!(merged(&[&failed, &failed]), failed);
        assert_eq!(merged(&[&[0, 15, -30], &[2, 17, 32, -47]]), [0, 15, 32, -47]);
    }

    #[test]
    fn copies_give_their_union() {
        assert_eq!(merged(&[&[0, 15, 45, 60], &[0, 30, 60]]), [0, 15, 30, 45, 60]);
        assert_eq!(merged(&[&[0, 100, 200, 300], &[100, 101, 200]]), [0, 100, 101, 200, 300]);
    }

    #[test]
    fn second_scraper_fills_only_gaps() {
        let second = Vec::from_iter((0..12).map(|turn| 7 + 15 * turn));
        assert_eq!(
            merged(&[&[0, 15, 30, 45, 120, 135, 150, 165], &second]),
            [0, 15, 30, 45, 67, 82, 97, 120, 135, 150, 165]
        );
    }

    #[test]
    fn change_of_the_interval_is_no_gap() {
        let first = [0, 15, 30, 45, 60, 75, 90, 105, 165, 225, 285, 345];
        assert_eq!(merged(&[&first, &first.map(|time| time + 7)]), first);
    }
}
