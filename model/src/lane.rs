//! The kinds of rows that share the timestamps of a series.

use crate::TimeRange;
use crate::downsample::{ROWS, SAMPLES};

/// A kind of rows, which has a range of timestamps to itself. Storage and replication treat all kinds alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The rows that clients write and read.
    Samples,
    /// The rows that encode [summaries](crate::downsample).
    Summaries,
}

impl Lane {
    /// Returns the lane of the row with this timestamp.
    #[inline]
    pub fn at(timestamp: i64) -> Lane {
        if ROWS.contains(timestamp) { Lane::Summaries } else { Lane::Samples }
    }

    /// Returns the lane in which `rows` begin.
    #[inline]
    pub fn of(rows: TimeRange) -> Lane {
        Lane::at(rows.min.0)
    }

    /// Returns the timestamps of the lane.
    #[inline]
    pub const fn rows(self) -> TimeRange {
        match self {
            Lane::Samples => SAMPLES,
            Lane::Summaries => ROWS,
        }
    }
}
