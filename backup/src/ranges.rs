//! Arithmetic on time ranges. No I/O.

use model::TimeRange;
pub(crate) use model::time::WINDOW_MS;
pub(crate) use model::time::{gaps, union, without};

pub(crate) fn floor(t: i64, step_ms: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(step_ms))
}

/// Widens a range to whole windows.
pub(crate) fn windows(range: TimeRange) -> TimeRange {
    let rest = WINDOW_MS - 1 - range.max.0.rem_euclid(WINDOW_MS);
    TimeRange::new(floor(range.min.0, WINDOW_MS), range.max.0.saturating_add(rest))
}

/// Splits a range of at least two milliseconds in two. A range of several windows is split at the boundary with the most
/// trailing zeros, as compaction would, so that all nodes arrive at the same parts.
pub(crate) fn halves(range: TimeRange) -> [TimeRange; 2] {
    let (min, max) = (range.min.0, range.max.0);
    let (first, last) = (min.div_euclid(WINDOW_MS), max.div_euclid(WINDOW_MS));
    let second = match first ^ last {
        0 => min + (max - min) / 2 + 1,
        ..0 => 0,
        differing => (last >> differing.ilog2() << differing.ilog2()) * WINDOW_MS,
    };
    [TimeRange::new(min, second - 1), TimeRange::new(second, max)]
}

/// Splits a range so that a part begins at each of the sorted, distinct `cuts` within it.
pub(crate) fn cut(range: TimeRange, cuts: &[i64]) -> impl Iterator<Item = TimeRange> {
    let within = &cuts[cuts.partition_point(|cut| *cut <= range.min.0)..];
    let ends =
        within.iter().take_while(move |cut| **cut <= range.max.0).map(|cut| cut - 1).chain([range.max.0]);
    ends.scan(range.min.0, |min, max| {
        Some(TimeRange::new(std::mem::replace(min, max.saturating_add(1)), max))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn range() -> impl Strategy<Value = TimeRange> {
        let time = || {
            prop_oneof![Just(i64::MIN), Just(i64::MAX), any::<i64>(), -5i64..5, -WINDOW_MS * 9..WINDOW_MS * 9]
        };
        (time(), time()).prop_map(|(a, b)| TimeRange::new(a.min(b), a.max(b)))
    }

    fn tiles(mut parts: Vec<TimeRange>, whole: TimeRange) -> bool {
        parts.sort_by_key(|part| part.min);
        parts.iter().all(|part| part.min <= part.max)
            && parts.array_windows().all(|[a, b]| a.max.0.checked_add(1) == Some(b.min.0))
            && (parts[0].min, parts[parts.len() - 1].max) == (whole.min, whole.max)
    }

    proptest! {
        #[test]
        fn every_split_covers_each_millisecond_once(whole in range(), others in prop::collection::vec(range(), 0..5)) {
            prop_assert!(whole.min == whole.max || tiles(halves(whole).into(), whole));
            prop_assert!(tiles([union(others.clone()), gaps(others.clone())].concat(), TimeRange::ALL));
            let cuts: Vec<i64> = union(others).iter().map(|range| range.min.0).collect();
            prop_assert!(tiles(cut(whole, &cuts).collect(), whole));
        }
    }
}
