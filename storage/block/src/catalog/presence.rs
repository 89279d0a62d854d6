//! A fixed-size summary of the times at which a series or a label has samples.

use model::{Input, TimeRange, varint};

/// Describes a union of time spans by its two ends, and by an upper bound of its longest gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presence {
    hull: TimeRange,
    /// Each gap has fewer than `1 << gap_bits` milliseconds.
    gap_bits: u8,
}

impl Presence {
    pub(super) fn of(span: TimeRange) -> Presence {
        Presence { hull: span, gap_bits: 0 }
    }

    /// Adds the spans of `other`.
    #[inline]
    pub(super) fn add(&mut self, other: Presence) {
        let is_within = |inner: TimeRange, outer: TimeRange| outer.min <= inner.min && inner.max <= outer.max;
        // Spans inside the hull can only shorten its gaps.
        self.gap_bits = match (is_within(other.hull, self.hull), is_within(self.hull, other.hull)) {
            (true, true) => self.gap_bits.min(other.gap_bits),
            (true, false) => self.gap_bits,
            (false, true) => other.gap_bits,
            (false, false) => {
                let TimeRange { min, max } = self.hull.intersection(other.hull);
                let between_ms = if max < min { min.0.abs_diff(max.0) - 1 } else { 0 };
                let between_bits = (u64::BITS - between_ms.leading_zeros()) as u8;
                self.gap_bits.max(other.gap_bits).max(between_bits)
            }
        };
        self.hull = self.hull.hull(other.hull);
    }

    /// Sorts `entries` by their keys, and merges those with equal keys.
    pub fn merge_equal(entries: &mut Vec<(u32, Presence)>) {
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by(|(key, presence), (kept_key, kept)| {
            let is_equal = key == kept_key;
            if is_equal {
                kept.add(*presence);
            }
            is_equal
        });
    }

    /// Returns whether a span overlaps `range`, or `None` if the range may lie in a gap.
    #[inline]
    pub fn overlaps(&self, range: TimeRange) -> Option<bool> {
        if !self.hull.overlaps(&range) {
            return Some(false);
        }
        let range_ms = i128::from(range.max.0) - i128::from(range.min.0) + 1;
        let has_end = range.contains(self.hull.min.0) || range.contains(self.hull.max.0);
        (has_end || range_ms >= 1 << self.gap_bits).then_some(true)
    }

    /// Appends the presence as its difference from `base`.
    pub(super) fn encode(&self, base: Presence, out: &mut Vec<u8>) {
        // Targets are scraped at different times, but mostly for equally long.
        let shift = self.hull.min.0.wrapping_sub(base.hull.min.0);
        varint::put(out, varint::zigzag(shift));
        varint::put(out, varint::zigzag(self.hull.max.0.wrapping_sub(base.hull.max.0).wrapping_sub(shift)));
        out.push(self.gap_bits);
    }

    #[inline]
    pub(super) fn decode(input: &mut Input<'_>, base: Presence) -> Option<Presence> {
        let shift = input.signed()?;
        let min = base.hull.min.0.wrapping_add(shift);
        let max = base.hull.max.0.wrapping_add(shift).wrapping_add(input.signed()?);
        let gap_bits = input.byte().filter(|bits| u32::from(*bits) <= u64::BITS)?;
        Some(Presence { hull: TimeRange::new(min, max), gap_bits })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn union(spans: &[TimeRange]) -> Presence {
        let mut all = Presence::of(spans[0]);
        spans.iter().for_each(|span| all.add(Presence::of(*span)));
        all
    }

    fn span() -> impl Strategy<Value = TimeRange> {
        (0i64..100, 0i64..12).prop_map(|(min, len)| TimeRange::new(min, min + len))
    }

    proptest! {
        #[test]
        fn definite_answer_is_that_of_the_spans(
            series in prop::collection::vec(prop::collection::vec(span(), 1..4), 1..4),
            min in -5i64..120,
            len in -3i64..50,
        ) {
            let mut all = union(&series[0]);
            series.iter().for_each(|spans| all.add(union(spans)));

            let range = TimeRange::new(min, min + len);
            let expected = series.iter().flatten().any(|span| span.overlaps(&range));
            prop_assert!(all.overlaps(range).is_none_or(|answer| answer == expected));
        }
    }

    #[test]
    fn range_longer_than_the_gaps_has_a_definite_answer() {
        let blocks = union(&[TimeRange::new(0, 90), TimeRange::new(100, 190), TimeRange::new(200, 290)]);
        assert_eq!(blocks.overlaps(TimeRange::new(120, 150)), Some(true));
        assert_eq!(blocks.overlaps(TimeRange::new(92, 98)), None);

        let ends = union(&[TimeRange::new(i64::MIN, i64::MIN), TimeRange::new(i64::MAX, i64::MAX)]);
        assert_eq!(
            [TimeRange::ALL, TimeRange::new(0, 1)].map(|range| ends.overlaps(range)),
            [Some(true), None]
        );
    }
}
