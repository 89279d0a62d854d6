//! Divides time into ranges for comparison. The ranges are cells of a fixed grid, so that the same ranges recur and
//! replicas can cache their digests.

pub(super) use model::time::WINDOW_MS;
use model::{Lane, TimeRange};

/// Width of the parts of a window for which replicas may know a sum.
const MINUTE_MS: i128 = 60_000;
/// Minimum time without a difference that is worth another pass over the series of a window.
const GAP_MIN_MS: i64 = 30 * 60_000;
/// Time ahead of the clock in which writes may be in flight. It exceeds the default of `limits.future_max`.
const AHEAD_MS: i64 = 15 * 60_000;
/// Ratio between the cell widths of adjacent grid levels.
const FANOUT: i128 = 16;
/// Maximum number of parts that a range is split into.
const PARTS_MAX: i128 = 32;

/// Returns whether a range lies within one window, so that it is not split further.
pub(super) fn is_leaf(range: TimeRange) -> bool {
    cells(range, i128::from(WINDOW_MS)) <= 1
}

/// Returns the number of cells of the given width that a range overlaps.
fn cells(range: TimeRange, width: i128) -> i128 {
    i128::from(range.max.0).div_euclid(width) - i128::from(range.min.0).div_euclid(width) + 1
}

/// Splits a range at the finest grid level that yields at most 32 parts. The parts are in order and have no gaps.
/// A leaf is returned unchanged.
pub(super) fn split(range: TimeRange) -> Vec<TimeRange> {
    let mut width = i128::from(WINDOW_MS);
    while cells(range, width) > PARTS_MAX {
        width *= FANOUT;
    }
    split_by(range, width)
}

/// Splits a leaf into minutes.
pub(super) fn minutes(leaf: TimeRange) -> Vec<TimeRange> {
    split_by(leaf, MINUTE_MS)
}

/// Returns a few ranges that cover the ascending `minutes` of a window.
pub(super) fn cover(minutes: &[TimeRange]) -> impl DoubleEndedIterator<Item = TimeRange> {
    minutes.chunk_by(|a, b| b.min.0 - a.max.0 <= GAP_MIN_MS).map(|run| run[0].hull(run[run.len() - 1]))
}

fn split_by(range: TimeRange, width: i128) -> Vec<TimeRange> {
    let (min, max) = (i128::from(range.min.0), i128::from(range.max.0));
    let first = min.div_euclid(width);
    (first..first + cells(range, width))
        .map(|cell| {
            let (from, to) = ((cell * width).max(min), ((cell + 1) * width - 1).min(max));
            TimeRange::new(from as i64, to as i64)
        })
        .collect()
}

/// Returns the windows of the `recent_ms` before `until`, newest first, clipped to `floor..=until`.
pub(super) fn recent(until: i64, recent_ms: i64, floor: i64) -> Vec<TimeRange> {
    let first = recent_start(until, recent_ms).max(floor);
    if first > until {
        return Vec::new();
    }
    let mut all = Vec::new();
    let mut from = first.div_euclid(WINDOW_MS).saturating_mul(WINDOW_MS);
    while from <= until {
        all.push(TimeRange::new(from.max(first), from.saturating_add(WINDOW_MS - 1).min(until)));
        from = from.saturating_add(WINDOW_MS);
    }
    all.reverse();
    all
}

/// Splits all of time, with a range for each window around `now`. Writes in flight make those differ, and narrowing a
/// difference down from all of time would read its window once for each level of the grid.
pub(super) fn all_time(now: i64) -> Vec<TimeRange> {
    let now = now.clamp(i64::MIN + 3 * WINDOW_MS, i64::MAX - 3 * WINDOW_MS);
    let first = recent_start(now, WINDOW_MS);
    let last = first + 3 * WINDOW_MS - 1;
    let parts = [(i64::MIN, first - 1), (first, last), (last + 1, i64::MAX)];
    parts.into_iter().flat_map(|(min, max)| split(TimeRange::new(min, max))).collect()
}

/// Returns the ranges of the samples that are too far ahead of `now` to come from a right clock. The first range ends
/// with its window, so that the others have stored digests.
pub(super) fn future(now: i64) -> Vec<TimeRange> {
    let end = Lane::Samples.rows().max.0;
    let from = now.saturating_add(AHEAD_MS).min(end - 2 * WINDOW_MS);
    let from = from - from.rem_euclid(MINUTE_MS as i64);
    let next_window = (from.div_euclid(WINDOW_MS) + 1) * WINDOW_MS;
    vec![TimeRange::new(from, next_window - 1), TimeRange::new(next_window, end)]
}

/// Returns the start of the oldest recent window.
pub(super) fn recent_start(until: i64, recent_ms: i64) -> i64 {
    until.saturating_sub(recent_ms).div_euclid(WINDOW_MS).saturating_mul(WINDOW_MS)
}

/// Returns the oldest timestamp to compare. Data that is about to expire is skipped, because replicas' clocks differ.
pub(super) fn floor(now: i64, retention_ms: u64) -> i64 {
    match i64::try_from(retention_ms) {
        Ok(0) | Err(_) => i64::MIN,
        Ok(retention) => {
            now.saturating_sub(retention).div_euclid(WINDOW_MS).saturating_add(2).saturating_mul(WINDOW_MS)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parts_cover_a_range_without_gap_or_overlap_and_end_in_leaves(a in any::<i64>(), b in any::<i64>(), near in 0i64..100_000_000) {
            for range in [TimeRange::new(a.min(b), a.max(b)), TimeRange::new(a.min(a.saturating_add(near)), a.saturating_add(near))] {
                let mut range = range;
                for depth in 0.. {
                    prop_assert!(depth < 16, "it does not end");
                    let parts = split(range);
                    prop_assert!(parts.len() <= 32);
                    prop_assert_eq!(parts[0].min, range.min);
                    prop_assert_eq!(parts[parts.len() - 1].max, range.max);
                    prop_assert!(parts.windows(2).all(|w| w[0].max.0 + 1 == w[1].min.0));
                    if is_leaf(range) {
                        prop_assert_eq!(&parts, &[range]);
                        break;
                    }
                    prop_assert!(parts.len() > 1);
                    range = parts[near as usize % parts.len()];
                }
            }
        }

        #[test]
        fn all_of_time_is_covered_whatever_the_clock_says(now in prop_oneof![any::<i64>(), Just(i64::MIN), Just(i64::MAX)]) {
            let parts = all_time(now);
            prop_assert_eq!((parts[0].min.0, parts[parts.len() - 1].max.0), (i64::MIN, i64::MAX));
            prop_assert!(parts.windows(2).all(|w| w[0].min <= w[0].max && w[0].max.0 + 1 == w[1].min.0));
        }

        #[test]
        fn recent_windows_and_older_ones_meet(until in -1i64 << 50..1 << 50, recent_ms in 0i64..1 << 32) {
            let windows = recent(until, recent_ms, i64::MIN);
            prop_assert_eq!(windows[0].max.0, until);
            prop_assert_eq!(windows[windows.len() - 1].min.0, recent_start(until, recent_ms));
            prop_assert!(windows.iter().all(|w| is_leaf(*w)));
            prop_assert!(windows.windows(2).all(|w| w[1].max.0 + 1 == w[0].min.0));
        }
    }

    #[test]
    fn all_of_time_can_be_split_and_nothing_expired_is_compared() {
        assert_eq!(
            split(TimeRange::ALL).len() as i128,
            cells(TimeRange::ALL, i128::from(WINDOW_MS) * 16i128.pow(10))
        );
        let now = 100 * WINDOW_MS + 5;
        assert_eq!(floor(now, 0), i64::MIN);
        let first = floor(now, 10 * WINDOW_MS as u64);
        assert!(first > now - 10 * WINDOW_MS + WINDOW_MS && first % WINDOW_MS == 0);
        assert_eq!(recent(now, 48 * WINDOW_MS, first).last().map(|w| w.min.0), Some(first));
        assert!(recent(now, WINDOW_MS, now + 1).is_empty());
    }
}
