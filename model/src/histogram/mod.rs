//! Native histograms: exponential (schema -4 to 8) or with custom bounds (schema -53).
//!
//! [`Histogram`] holds both integer and float histograms. [`Counts::Integer`] keeps integer counts exact, which `f64`
//! could do only up to 2^53.

mod arithmetic;
mod bounds;
mod buckets;
mod bytes;
mod estimate;
mod float;
mod layout;
mod resolution;
mod valid;

#[cfg(test)]
mod float_tests;
#[cfg(test)]
mod tests;

pub use arithmetic::{Combined, Incompatible};
pub use buckets::{Amount, Buckets};
pub use estimate::KeptSide;
pub use float::{Bucket, Ends, FloatHistogram, Scale};
pub use layout::Layout;
pub use valid::Invalid;

use std::cmp::Ordering;
use std::ops::RangeInclusive;

/// The schema number of histograms with custom bucket bounds.
pub const CUSTOM_BUCKETS_SCHEMA: i32 = -53;

/// The schemas of histograms with exponential bucket bounds.
pub const EXPONENTIAL_SCHEMAS: RangeInclusive<i32> = -4..=8;

/// Schemas reserved for exponential buckets. Those above [`EXPONENTIAL_SCHEMAS`] can be reduced into that range.
pub const RESERVED_SCHEMAS: RangeInclusive<i32> = -9..=52;

/// One native histogram sample.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    pub reset_hint: ResetHint,
    /// -4 to 8, or [`CUSTOM_BUCKETS_SCHEMA`].
    pub schema: i32,
    /// The zero bucket covers `-zero_threshold..=zero_threshold`.
    pub zero_threshold: f64,
    /// Sum of observations. If it is the stale NaN, the whole histogram is a stale marker.
    pub sum: f64,
    pub counts: Counts,
    /// Indexes of the buckets above zero.
    pub positive_spans: Vec<Span>,
    /// Indexes of the buckets below zero.
    pub negative_spans: Vec<Span>,
    /// Upper bounds, for [`CUSTOM_BUCKETS_SCHEMA`] only.
    pub custom_values: Vec<f64>,
}

/// A run of adjacent buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Gap after the previous span. For the first span, the index of its first bucket.
    pub offset: i32,
    /// Number of buckets.
    pub length: u32,
}

/// The counts of a histogram. Bucket counts are absolute, not deltas.
#[derive(Clone, Debug, PartialEq)]
pub enum Counts {
    Integer {
        /// Total number of observations.
        count: u64,
        /// Number of observations in the zero bucket.
        zero: u64,
        /// One count per bucket in the positive spans.
        positive: Vec<i64>,
        /// One count per bucket in the negative spans.
        negative: Vec<i64>,
    },
    Float {
        /// Total number of observations.
        count: f64,
        /// Number of observations in the zero bucket.
        zero: f64,
        /// One count per bucket in the positive spans.
        positive: Vec<f64>,
        /// One count per bucket in the negative spans.
        negative: Vec<f64>,
    },
}

/// The sender's hint about counter resets, numbered as in remote write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResetHint {
    /// A reset must be detected by comparing with the previous sample.
    #[default]
    Unknown = 0,
    /// This is the first sample after a reset.
    Reset = 1,
    /// There was no reset.
    NoReset = 2,
    /// The histogram is a gauge, so resets do not apply.
    Gauge = 3,
}

impl ResetHint {
    /// Converts the remote write number. Undefined numbers become `Unknown`.
    pub fn from_wire(number: u64) -> ResetHint {
        match number {
            1 => ResetHint::Reset,
            2 => ResetHint::NoReset,
            3 => ResetHint::Gauge,
            _ => ResetHint::Unknown,
        }
    }
}

impl Histogram {
    /// Returns whether this is a stale marker.
    pub fn is_stale(&self) -> bool {
        crate::value::is_stale(self.sum)
    }

    /// Returns the number of observations as a float.
    pub fn count(&self) -> f64 {
        match &self.counts {
            Counts::Integer { count, .. } => *count as f64,
            Counts::Float { count, .. } => *count,
        }
    }

    /// Returns the approximate memory use in bytes.
    pub fn memory(&self) -> usize {
        let buckets = match &self.counts {
            Counts::Integer { positive, negative, .. } => positive.len() + negative.len(),
            Counts::Float { positive, negative, .. } => positive.len() + negative.len(),
        };
        let spans = self.positive_spans.len() + self.negative_spans.len();
        size_of::<Histogram>() + 40 + 8 * (buckets + spans + self.custom_values.len())
    }

    /// Orders histograms for the conflict rule: stale markers first, then by count, sum and canonical bytes.
    pub fn cmp_conflict(&self, other: &Histogram) -> Ordering {
        let bytes = |h: &Histogram| {
            let mut out = Vec::with_capacity(h.memory());
            h.encode(&mut out);
            out
        };
        (!self.is_stale())
            .cmp(&!other.is_stale())
            .then_with(|| self.count().total_cmp(&other.count()))
            .then_with(|| self.sum.total_cmp(&other.sum))
            .then_with(|| bytes(self).cmp(&bytes(other)))
    }
}
