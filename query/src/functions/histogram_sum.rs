//! Sums and means of native histograms.

use super::math::Sum;
use crate::annotations::{Merging, Note, Notes};
use model::histogram::{Amount, Combined, FloatHistogram, Incompatible, ResetHint};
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
