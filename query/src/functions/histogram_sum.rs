//! Sums and means of native histograms.

use super::math::Sum;
use crate::annotations::{Merging, Note, Notes};
use model::Histogram;
use model::histogram::{
    Amount, Combined, Counts, EXPONENTIAL_SCHEMAS, FloatHistogram, Incompatible, ResetHint,
};
use std::ops::AddAssign;

/// Scale factor for the terms of a mean, so that their sum cannot overflow. A power of two preserves the mantissa.
const HEADROOM: f64 = 1.0 / (1u64 << 63) as f64;

/// An accumulator for the sum or mean of histograms.
#[derive(Clone, Debug)]
pub struct HistogramSum {
    total: FloatHistogram<Sum>,
    /// Number of histograms added, or `None` for a sum.
    count: Option<f64>,
    noticed: Result<Combined, Incompatible>,
    hints: Hints,
}

/// A [`HistogramSum`] as it is sent between nodes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EncodedSum {
    /// The uncompensated sums, as an encoded [`Histogram`].
    #[prost(bytes = "vec", tag = "1")]
    sums: Vec<u8>,
    /// Their rounding errors, in the same form.
    #[prost(bytes = "vec", tag = "2")]
    corrections: Vec<u8>,
    #[prost(double, optional, tag = "3")]
    count: Option<f64>,
    #[prost(bool, tag = "4")]
    is_incompatible: bool,
    #[prost(bool, tag = "5")]
    bounds_differ: bool,
    #[prost(bool, tag = "6")]
    resets_conflict: bool,
    #[prost(bool, tag = "7")]
    has_reset: bool,
    #[prost(bool, tag = "8")]
    has_no_reset: bool,
}

/// The counter reset hints seen so far. Gauge hints are ignored.
#[derive(Clone, Copy, Debug, Default)]
struct Hints {
    reset: bool,
    no_reset: bool,
}

impl Hints {
    fn add(&mut self, hint: ResetHint) {
        self.reset |= hint == ResetHint::Reset;
        self.no_reset |= hint == ResetHint::NoReset;
    }
}

impl HistogramSum {
    pub fn new(first: &FloatHistogram, is_mean: bool) -> HistogramSum {
        let factor = if is_mean { HEADROOM } else { 1.0 };
        let total = first.map(|count| Sum { sum: count * factor, correction: 0.0 });
        let mut hints = Hints::default();
        hints.add(first.reset_hint);
        HistogramSum { total, count: is_mean.then_some(1.0), noticed: Ok(Combined::default()), hints }
    }

    /// Adds a histogram. An error is also remembered for [`Self::finish`].
    pub fn add(&mut self, histogram: &FloatHistogram) -> Result<Combined, Incompatible> {
        let factor = if self.count.is_some() { HEADROOM } else { 1.0 };
        let result = self.total.add_scaled(histogram, factor);
        self.record_outcome(result);
        self.hints.add(histogram.reset_hint);
        self.count = self.count.map(|count| count + 1.0);
        result
    }

    /// Merges in an accumulator from another thread. Fails like adding the first histogram of `other` would.
    pub fn merge(&mut self, other: &HistogramSum) -> Result<Combined, Incompatible> {
        let result = self.total.merge(&other.total);
        self.record_outcome(other.noticed);
        self.record_outcome(result);
        self.hints.reset |= other.hints.reset;
        self.hints.no_reset |= other.hints.no_reset;
        self.count = self.count.zip(other.count).map(|(a, b)| a + b);
        result
    }

    pub fn encode(&self) -> EncodedSum {
        let encode = |part: fn(&Sum) -> f64| {
            let mut bytes = Vec::new();
            self.total.map(part).to_sample().encode(&mut bytes);
            bytes
        };
        let Combined { bounds_differ, resets_conflict } = self.noticed.unwrap_or_default();
        EncodedSum {
            sums: encode(|sum| sum.sum),
            corrections: encode(|sum| sum.correction),
            count: self.count,
            is_incompatible: self.noticed.is_err(),
            bounds_differ,
            resets_conflict,
            has_reset: self.hints.reset,
            has_no_reset: self.hints.no_reset,
        }
    }

    /// Returns `None` if the histograms are malformed.
    pub fn decode(encoded: &EncodedSum) -> Option<HistogramSum> {
        let EncodedSum { count, is_incompatible, bounds_differ, resets_conflict, .. } = *encoded;
        let mut total = decode_computed(&encoded.sums)?.map(|&sum| Sum { sum, correction: 0.0 });
        let corrections =
            decode_computed(&encoded.corrections)?.map(|&correction| Sum { sum: 0.0, correction });
        total.merge(&corrections).ok()?;
        let noticed =
            if is_incompatible { Err(Incompatible) } else { Ok(Combined { bounds_differ, resets_conflict }) };
        let hints = Hints { reset: encoded.has_reset, no_reset: encoded.has_no_reset };
        Some(HistogramSum { total, count, noticed, hints })
    }

    /// Returns the memory usage, measured in float samples.
    pub fn size(&self) -> usize {
        self.total.size()
    }

    fn record_outcome(&mut self, result: Result<Combined, Incompatible>) {
        match (&mut self.noticed, result) {
            (Ok(before), Ok(combined)) => *before += combined,
            (_, Err(Incompatible)) => self.noticed = Err(Incompatible),
            (Err(_), _) => {}
        }
    }

    /// Returns the sum or mean, or `None` if exponential and custom buckets were mixed.
    pub fn finish(&self, notes: &mut Notes) -> Option<FloatHistogram> {
        super::level::record_outcome(self.noticed, Merging::Aggregation, notes)?;
        if self.hints.reset && self.hints.no_reset {
            notes.add(Note::ResetsConflict(Merging::Aggregation));
        }
        Some(self.total.map(|sum| match self.count {
            Some(count) => sum.total() / count / HEADROOM,
            None => sum.total(),
        }))
    }
}

/// Decodes a histogram whose layout must be valid. Its counts result from arithmetic, and may be anything.
fn decode_computed(bytes: &[u8]) -> Option<FloatHistogram> {
    let (sample, []) = Histogram::decode(bytes)? else { return None };
    let Counts::Float { positive, negative, .. } = &sample.counts else { return None };
    let (positive, negative) = (vec![0.0; positive.len()], vec![0.0; negative.len()]);
    let empty =
        Histogram { counts: Counts::Float { count: 0.0, zero: 0.0, positive, negative }, ..sample.clone() };
    (empty.validate().is_ok() && sample.schema <= *EXPONENTIAL_SCHEMAS.end())
        .then(|| FloatHistogram::from(&sample))
}

impl Amount for Sum {
    fn is_zero(&self) -> bool {
        self.total() == 0.0
    }
}

impl AddAssign<f64> for Sum {
    fn add_assign(&mut self, value: f64) {
        self.add(value);
    }
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Sum) {
        self.add(other.sum);
        self.correction += other.correction;
    }
}
