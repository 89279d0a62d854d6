//! Native histograms: exponential (schema -4 to 8) or with custom bounds (schema -53).
//!
//! The same type holds integer and float histograms; integers are kept exactly, as `f64` holds them up to 2^53 and
//! [`Counts::Integer`] beyond.

mod arithmetic;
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

/// Schemas that are set aside for exponential buckets. Those above [`EXPONENTIAL_SCHEMAS`] can be brought down to it.
pub const RESERVED_SCHEMAS: RangeInclusive<i32> = -9..=52;

/// One native histogram sample.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Whether the sender says that a counter was reset just before.
    pub reset_hint: ResetHint,
    /// -4 to 8, or [`CUSTOM_BUCKETS_SCHEMA`].
    pub schema: i32,
    /// Width of the zero bucket, to either side.
    pub zero_threshold: f64,
    /// Sum of observations; the stale marker's bits make the whole histogram a stale marker.
    pub sum: f64,
    /// All counts.
    pub counts: Counts,
    /// Which buckets above zero are there.
    pub positive_spans: Vec<Span>,
    /// Which buckets below zero are there.
    pub negative_spans: Vec<Span>,
    /// Upper bounds, for [`CUSTOM_BUCKETS_SCHEMA`] only.
    pub custom_values: Vec<f64>,
}

/// A run of adjacent buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Gap to the previous span; index of the first bucket for the first span.
    pub offset: i32,
    /// How many buckets.
    pub length: u32,
}

/// Counts of a histogram: absolute, never deltas.
#[derive(Clone, Debug, PartialEq)]
pub enum Counts {
    /// As counted.
    Integer {
        /// All observations.
        count: u64,
        /// Those in the zero bucket.
        zero: u64,
        /// Per bucket of the positive spans.
        positive: Vec<i64>,
        /// Per bucket of the negative spans.
        negative: Vec<i64>,
    },
    /// As computed.
    Float {
        /// All observations.
        count: f64,
        /// Those in the zero bucket.
        zero: f64,
        /// Per bucket of the positive spans.
        positive: Vec<f64>,
        /// Per bucket of the negative spans.
        negative: Vec<f64>,
    },
}

/// What the sender knows about counter resets, numbered as on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResetHint {
    /// Nothing; compare with the sample before.
    #[default]
    Unknown = 0,
    /// This is the first sample after a reset.
    Reset = 1,
    /// There was no reset.
    NoReset = 2,
    /// Not a counter.
    Gauge = 3,
}

impl ResetHint {
    /// From the number on the wire.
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
    /// Whether this is a stale marker.
    pub fn is_stale(&self) -> bool {
        crate::value::is_stale(self.sum)
    }

    /// Number of observations, as a float.
    pub fn count(&self) -> f64 {
        match &self.counts {
            Counts::Integer { count, .. } => *count as f64,
            Counts::Float { count, .. } => *count,
        }
    }

    /// What it takes in memory, roughly.
    pub fn memory(&self) -> usize {
        let buckets = match &self.counts {
            Counts::Integer { positive, negative, .. } => positive.len() + negative.len(),
            Counts::Float { positive, negative, .. } => positive.len() + negative.len(),
        };
        let spans = self.positive_spans.len() + self.negative_spans.len();
        size_of::<Histogram>() + 40 + 8 * (buckets + spans + self.custom_values.len())
    }

    /// The conflict order among histograms: count, then sum, then canonical bytes. Stale markers come first.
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
