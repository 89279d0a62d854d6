//! The lengths of intervals, and the timestamps of the rows that store their summaries.
//!
//! ```text
//! ROWS        │ 1 min │ 5 min │ … │ 1 d │
//! resolution  │ group │ group │ … │            480 consecutive intervals each
//! group       │ field 0: 480 rows │ field 1: 480 rows │ …   unused   │
//! ```
//!
//! A group takes one two-hour window, the unit of digests and repair, so a summary is never copied in part. A field of
//! a group is a regular column of similar numbers, which compresses like samples.

use crate::time::WINDOW_MS;
use crate::{TimeRange, Timestamp};
use std::fmt;

const MINUTE_MS: i64 = 60_000;
pub const DAY_MS: i64 = 1440 * MINUTE_MS;

/// The possible resolutions. The position in this list is part of the format.
const MINUTES: [i64; 10] = [1, 5, 10, 15, 30, 60, 120, 360, 720, 1440];

/// Number of intervals in a group.
pub(super) const GROUP: i64 = 480;
/// Number of fields that a group has room for.
const FIELDS_MAX: i64 = 24;
/// Number of groups of one resolution. Half of them are before the epoch.
const GROUPS: i64 = 1 << 24;
/// Maximum number of groups in a block, which bounds the cost of adding a day to it.
const CELL_GROUPS_MAX: i64 = 16;
const FIRST_ROW: i64 = WINDOW_MS << 39;

/// The timestamps that are reserved for summaries, 125 million years from now.
pub const ROWS: TimeRange = TimeRange {
    min: Timestamp(FIRST_ROW),
    max: Timestamp(FIRST_ROW + MINUTES.len() as i64 * GROUPS * WINDOW_MS - 1),
};

/// The timestamps that clients can write and read.
pub const SAMPLES: TimeRange = TimeRange { min: Timestamp::MIN, max: Timestamp(FIRST_ROW - 1) };

/// The timestamps that can be summarized: whole days, 4,000 years on each side of the epoch.
pub const TIMES: TimeRange =
    TimeRange { min: Timestamp(1 - 1_461_000 * DAY_MS), max: Timestamp(1_461_000 * DAY_MS) };

/// Rounds a timestamp down to midnight UTC.
pub fn floor_day(t: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(DAY_MS))
}

/// The length of the intervals of a tier. It divides a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resolution(u8);

impl Resolution {
    pub const DAY: Resolution = Resolution(MINUTES.len() as u8 - 1);

    /// Iterates over all resolutions, finest first.
    pub fn all() -> impl Iterator<Item = Resolution> {
        (0..MINUTES.len() as u8).map(Resolution)
    }

    pub fn from_ms(ms: i64) -> Option<Resolution> {
        Resolution::all().find(|resolution| resolution.ms() == ms)
    }

    /// Returns the resolution whose summaries are stored at the timestamp `row`.
    pub fn of_row(row: i64) -> Option<Resolution> {
        ROWS.contains(row).then(|| Resolution(((row - FIRST_ROW) / (GROUPS * WINDOW_MS)) as u8))
    }

    #[inline]
    pub fn ms(self) -> i64 {
        MINUTES[usize::from(self.0)] * MINUTE_MS
    }

    /// Returns the time that the intervals of one group cover.
    pub fn group_ms(self) -> i64 {
        GROUP * self.ms()
    }

    /// Returns the lengths of the aligned ranges of rows that are merged into one block, ascending. The longest is the
    /// unit in which they expire, and covers at most an eighth of the retention unless it is a single group.
    pub fn cells(self, retention_ms: i64) -> [i64; 2] {
        let groups = (retention_ms / 8 / self.group_ms()).clamp(1, CELL_GROUPS_MAX);
        [WINDOW_MS, WINDOW_MS << groups.ilog2()]
    }

    /// Returns the number of the interval that contains `t`, or of the nearest interval in [`TIMES`].
    pub(super) fn interval(self, t: i64) -> i64 {
        (t.clamp(TIMES.min.0, TIMES.max.0) - 1).div_euclid(self.ms())
    }

    /// Widens `range` to whole intervals within [`TIMES`].
    pub fn align(self, range: TimeRange) -> TimeRange {
        TimeRange::new(
            self.interval(range.min.0) * self.ms() + 1,
            (self.interval(range.max.0) + 1) * self.ms(),
        )
    }

    /// Returns the timestamp of the row that stores `field` of an interval.
    pub(super) fn row(self, interval: i64, field: i64) -> i64 {
        let group = i64::from(self.0) * GROUPS + GROUPS / 2 + interval.div_euclid(GROUP);
        FIRST_ROW + group * WINDOW_MS + field * GROUP + interval.rem_euclid(GROUP)
    }

    /// Returns the first interval of the group that has the timestamp `row`, and that group's rows.
    pub(super) fn group(self, row: i64) -> (i64, TimeRange) {
        let group = (row - FIRST_ROW) / WINDOW_MS - i64::from(self.0) * GROUPS - GROUPS / 2;
        let first = row - row % WINDOW_MS;
        (group * GROUP, TimeRange::new(first, first + WINDOW_MS - 1))
    }

    /// Returns the rows of the groups that overlap the time `range`.
    pub fn rows(self, range: TimeRange) -> TimeRange {
        let group = |t: Timestamp| self.group(self.row(self.interval(t.0), 0)).1;
        TimeRange { min: group(range.min).min, max: group(range.max).max }
    }

    /// Returns the time that this resolution's groups in `rows` cover, if there are any.
    pub fn times(self, rows: TimeRange) -> Option<TimeRange> {
        let rows = Some(self.rows(TIMES).intersection(rows)).filter(|rows| rows.min <= rows.max)?;
        let (first, last) = (self.group(rows.min.0).0, self.group(rows.max.0).0);
        Some(TimeRange::new(first * self.ms() + 1, (last + GROUP) * self.ms()))
    }

    /// Returns the rows of the groups inside the time `range`, and those of its counts in the first and the last group.
    pub(super) fn count_rows(self, range: TimeRange) -> (Option<TimeRange>, Vec<TimeRange>) {
        let is_count = |rows: &TimeRange| self.counted_until(rows.min.0).is_some();
        let all = self.exact_rows(range).into_iter().filter(is_count);
        let (mut inner, outer): (Vec<_>, _) = all.partition(|rows| rows.max.0 - rows.min.0 >= GROUP);
        (inner.pop(), outer)
    }

    /// Returns the end of the interval whose number of samples is stored at the timestamp `row`, if that is a count.
    pub fn counted_until(self, row: i64) -> Option<i64> {
        let (first, group) = self.group(row);
        let slot = row - group.min.0;
        (slot < GROUP).then(|| (first + slot + 1) * self.ms())
    }

    /// Returns the rows of exactly those intervals that overlap the time `range`.
    pub fn exact_rows(self, range: TimeRange) -> Vec<TimeRange> {
        if !range.overlaps(&TIMES) {
            return Vec::new();
        }
        let (first, last) = (self.interval(range.min.0), self.interval(range.max.0));
        let fields = |from: i64, to: i64| {
            (0..FIELDS_MAX).map(move |field| TimeRange::new(self.row(from, field), self.row(to, field)))
        };
        let (second, before_last) = ((first.div_euclid(GROUP) + 1) * GROUP, last - last.rem_euclid(GROUP));
        if last < second {
            return fields(first, last).collect();
        }
        let between = TimeRange::new(self.row(second, 0), self.row(before_last, 0) - 1);
        let between = Some(between).filter(|between| between.min <= between.max);
        fields(first, second - 1).chain(between).chain(fields(before_last, last)).collect()
    }
}

/// Formats the resolution as a PromQL duration.
impl fmt::Display for Resolution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ms() / MINUTE_MS {
            1440 => f.write_str("1d"),
            minutes @ 60.. => write!(f, "{}h", minutes / 60),
            minutes => write!(f, "{minutes}m"),
        }
    }
}
