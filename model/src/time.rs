//! Timestamps and time ranges.

/// Length of a *window*, the unit in which blocks are written and digests are stored. Windows are aligned to the Unix
/// epoch, and are part of the formats.
pub const WINDOW_MS: i64 = 2 * 3_600_000;

/// Milliseconds since the Unix epoch, negative before it. Columns of timestamps are plain `i64` in the same unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    pub const MIN: Timestamp = Timestamp(i64::MIN);
    pub const MAX: Timestamp = Timestamp(i64::MAX);
}

impl std::fmt::Display for Timestamp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A time range, inclusive at both ends. Empty if `min > max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeRange {
    pub min: Timestamp,
    pub max: Timestamp,
}

impl TimeRange {
    pub const ALL: TimeRange = TimeRange { min: Timestamp::MIN, max: Timestamp::MAX };

    /// Creates the range `min..=max`, in milliseconds.
    pub fn new(min: i64, max: i64) -> TimeRange {
        TimeRange { min: Timestamp(min), max: Timestamp(max) }
    }

    /// Returns whether the range contains the timestamp `t`, in milliseconds.
    pub fn contains(&self, t: i64) -> bool {
        self.min.0 <= t && t <= self.max.0
    }

    /// Returns whether the ranges have at least one millisecond in common.
    pub fn overlaps(&self, other: &TimeRange) -> bool {
        self.min <= other.max && other.min <= self.max
    }

    /// Returns the smallest range that contains both ranges.
    pub fn hull(self, other: TimeRange) -> TimeRange {
        TimeRange { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Returns the overlap of both ranges, which is empty (`min > max`) if they are disjoint.
    pub fn intersection(self, other: TimeRange) -> TimeRange {
        TimeRange { min: self.min.max(other.min), max: self.max.min(other.max) }
    }
}

/// Joins overlapping ranges, and sorts them.
pub fn union(ranges: impl IntoIterator<Item = TimeRange>) -> Vec<TimeRange> {
    let mut ranges: Vec<TimeRange> = ranges.into_iter().collect();
    ranges.sort_unstable_by_key(|range| range.min);
    ranges.dedup_by(|next, joined| {
        let overlaps = next.min <= joined.max;
        joined.max = joined.max.max(if overlaps { next.max } else { joined.max });
        overlaps
    });
    ranges
}

/// Returns the parts of all time that are in none of the `ranges`, in order.
pub fn gaps(ranges: impl IntoIterator<Item = TimeRange>) -> Vec<TimeRange> {
    let (mut gaps, mut from) = (Vec::new(), Some(i64::MIN));
    for range in union(ranges) {
        gaps.extend(
            from.filter(|from| *from < range.min.0).map(|from| TimeRange::new(from, range.min.0 - 1)),
        );
        from = range.max.0.checked_add(1);
    }
    gaps.extend(from.map(|from| TimeRange::new(from, i64::MAX)));
    gaps
}

/// Returns the parts of `ranges` that are in none of the `others`, in order.
pub fn without(
    ranges: impl IntoIterator<Item = TimeRange>,
    others: impl IntoIterator<Item = TimeRange>,
) -> Vec<TimeRange> {
    gaps(gaps(ranges).into_iter().chain(others))
}
