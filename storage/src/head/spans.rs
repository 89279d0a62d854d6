//! The time ranges in which a head has samples.
//!
//! One sender with a wrong clock stretches a head's overall bounds over years. Compaction and digests must still know
//! that the head has nothing in between.
//!
//! Invariant: the ranges are sorted and disjoint, and cover every sample of the head. They may cover more.

use model::TimeRange;

/// Maximum number of ranges. Beyond it, the two closest are joined.
const RANGES_MAX: usize = 16;
/// Longest gap that is always bridged, so that most appends only extend the last range.
const GAP_MS: i64 = 60_000;

/// A bounded set of time ranges.
#[derive(Clone, Debug, Default)]
pub struct Spans(Vec<TimeRange>);

impl Spans {
    /// Extends the set to cover `range`.
    #[inline]
    pub fn add(&mut self, range: TimeRange) {
        if !self.0.iter().rev().any(|span| span.min <= range.min && range.max <= span.max) {
            self.insert(range);
        }
    }

    fn insert(&mut self, range: TimeRange) {
        if let Some(last) = self.0.last_mut()
            && (last.min.0..=last.max.0.saturating_add(GAP_MS)).contains(&range.min.0)
        {
            last.max = last.max.max(range.max);
            return;
        }
        let from = self.0.partition_point(|span| span.max.0.saturating_add(GAP_MS) < range.min.0);
        let to = self.0.partition_point(|span| span.min.0 <= range.max.0.saturating_add(GAP_MS));
        let joined = self.0.drain(from..to).fold(range, TimeRange::hull);
        self.0.insert(from, joined);
        if self.0.len() > RANGES_MAX {
            let gap = |at: &usize| self.0[*at].min.0.abs_diff(self.0[at - 1].max.0);
            let at = (1..self.0.len()).min_by_key(gap).expect("BUG: there are several ranges");
            self.0[at - 1].max = self.0.remove(at).max;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = TimeRange> {
        self.0.iter().copied()
    }

    pub fn overlaps(&self, range: TimeRange) -> bool {
        self.0.iter().any(|span| span.overlaps(&range))
    }

    /// Returns the earliest timestamp in the set.
    pub fn first(&self) -> Option<i64> {
        self.0.first().map(|span| span.min.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn all_that_was_added_is_covered_by_a_few_ranges(
            added in prop::collection::vec((prop_oneof![0i64..5_000_000, any::<i64>()], 0i64..100_000), 1..80)
        ) {
            let mut spans = Spans::default();
            let added: Vec<_> = added.iter().map(|&(min, len)| TimeRange::new(min, min.saturating_add(len))).collect();
            added.iter().for_each(|range| spans.add(*range));
            prop_assert!(spans.0.len() <= RANGES_MAX && spans.0.is_sorted_by(|a, b| a.max < b.min));
            prop_assert_eq!(spans.first(), added.iter().map(|range| range.min.0).min());
            for range in added {
                prop_assert!(spans.0.iter().any(|span| span.min <= range.min && range.max <= span.max));
            }
        }
    }

    #[test]
    fn the_largest_gaps_remain() {
        let mut spans = Spans::default();
        for t in (0..100).flat_map(|step| [step * 300_000, (1 << 40) + step * 300_000]) {
            spans.add(TimeRange::new(t, t));
        }
        assert!(!spans.overlaps(TimeRange::new(100 * 300_000, (1 << 40) - 1)));
    }
}
