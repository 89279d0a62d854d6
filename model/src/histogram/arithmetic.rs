//! Arithmetic and counter reset detection for native histograms.

use super::ResetHint;
use super::buckets::Amount;
use super::float::FloatHistogram;
use super::layout::Layout;
use std::borrow::Cow;
use std::ops::AddAssign;

/// Error for combining a histogram that has exponential buckets with one that has custom buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot combine histograms with exponential and custom buckets")]
pub struct Incompatible;

/// Mismatches found while combining two histograms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Combined {
    /// The custom bounds differed. The result has only the bounds common to both.
    pub bounds_differ: bool,
    /// One histogram had the hint `Reset` and the other `NoReset`.
    pub resets_conflict: bool,
}

impl AddAssign for Combined {
    fn add_assign(&mut self, other: Combined) {
        self.bounds_differ |= other.bounds_differ;
        self.resets_conflict |= other.resets_conflict;
    }
}

impl ResetHint {
    /// Returns the hint for the sum of two histograms, and whether the two hints conflict.
    fn with(self, other: ResetHint) -> (ResetHint, bool) {
        use ResetHint::{Gauge, NoReset, Reset, Unknown};
        match (self, other) {
            (a, b) if a == b => (a, false),
            (Gauge, _) | (_, Gauge) => (Gauge, false),
            (Reset, NoReset) | (NoReset, Reset) => (Unknown, true),
            _ => (Unknown, false),
        }
    }
}

impl<N: Amount> FloatHistogram<N> {
    pub fn add(&mut self, other: &FloatHistogram) -> Result<Combined, Incompatible>
    where
        N: AddAssign<f64>,
    {
        self.add_scaled(other, 1.0)
    }

    /// Adds `other` multiplied by `factor`.
    pub fn add_scaled(&mut self, other: &FloatHistogram, factor: f64) -> Result<Combined, Incompatible>
    where
        N: AddAssign<f64>,
    {
        self.combine(other, |mine, theirs| *mine += theirs * factor)
    }

    /// Adds another accumulator that has the same count type.
    pub fn merge(&mut self, other: &FloatHistogram<N>) -> Result<Combined, Incompatible> {
        self.combine(other, |mine, theirs| *mine += theirs)
    }

    fn combine<M: Amount>(
        &mut self,
        other: &FloatHistogram<M>,
        add: impl Fn(&mut N, M),
    ) -> Result<Combined, Incompatible> {
        let layout = self.layout.common(&other.layout).ok_or(Incompatible)?;
        let bounds_differ = layout.is_custom() && (layout != self.layout || layout != other.layout);
        let zero_threshold = common_zero(self, other);
        self.fit(&layout, zero_threshold);
        let other = fitted(other, &layout, zero_threshold);
        let resets_conflict;
        (self.reset_hint, resets_conflict) = self.reset_hint.with(other.reset_hint);
        add(&mut self.zero, other.zero);
        add(&mut self.count, other.count);
        add(&mut self.sum, other.sum);
        self.positive.combine(&other.positive, &add);
        self.negative.combine(&other.negative, &add);
        Ok(Combined { bounds_differ, resets_conflict })
    }
}

impl FloatHistogram {
    pub fn subtract(&mut self, other: &FloatHistogram) -> Result<Combined, Incompatible> {
        self.combine(other, |mine, theirs| *mine -= theirs)
    }

    /// Multiplies all counts and the sum. A negative factor makes the histogram a gauge.
    pub fn scale(&mut self, factor: f64) {
        self.each(|count| *count *= factor);
        if factor < 0.0 {
            self.reset_hint = ResetHint::Gauge;
        }
    }

    /// Divides all counts and the sum. Division by zero drops the positive and negative buckets.
    pub fn divide(&mut self, by: f64) {
        self.each(|count| *count /= by);
        if by == 0.0 {
            (self.positive, self.negative) = Default::default();
        }
        if by < 0.0 {
            self.reset_hint = ResetHint::Gauge;
        }
    }

    fn each(&mut self, f: impl Fn(&mut f64)) {
        [&mut self.zero, &mut self.count, &mut self.sum].into_iter().for_each(&f);
        self.positive.each(|_, count| f(count));
        self.negative.each(|_, count| f(count));
    }

    /// Returns whether the counter was reset since `before`: the hint says so, a count decreased, or the layout changed
    /// in a way that requires a reset.
    pub fn was_reset_since(&self, before: &FloatHistogram) -> bool {
        if self.reset_hint == ResetHint::Reset || self.count < before.count {
            return true;
        }
        let (now, before) = match (&self.layout, &before.layout) {
            (Layout::Exponential(schema), Layout::Exponential(old)) => {
                // Without a reset, the resolution can only decrease and the zero bucket can only grow.
                if schema > old || self.zero_threshold < before.zero_threshold {
                    return true;
                }
                if before.wider_zero(self.zero_threshold) != self.zero_threshold {
                    return true;
                }
                (Cow::Borrowed(self), fitted(before, &self.layout, self.zero_threshold))
            }
            (a, b) => match a.common(b) {
                Some(layout) => (fitted(self, &layout, 0.0), fitted(before, &layout, 0.0)),
                None => return true,
            },
        };
        now.zero < before.zero
            || now.positive.decreased_since(&before.positive)
            || now.negative.decreased_since(&before.negative)
    }
}

/// Returns the smallest zero threshold that both histograms can be converted to.
fn common_zero<N: Amount, M: Amount>(a: &FloatHistogram<N>, b: &FloatHistogram<M>) -> f64 {
    let mut width = a.zero_threshold.max(b.zero_threshold);
    if a.zero_threshold == b.zero_threshold {
        return width;
    }
    loop {
        let wider = b.wider_zero(a.wider_zero(width));
        if wider == width {
            return width;
        }
        width = wider;
    }
}

fn fitted<'a, N: Amount>(
    histogram: &'a FloatHistogram<N>,
    layout: &Layout,
    zero_threshold: f64,
) -> Cow<'a, FloatHistogram<N>> {
    if histogram.layout == *layout && histogram.zero_threshold == zero_threshold {
        return Cow::Borrowed(histogram);
    }
    let mut histogram = histogram.clone();
    histogram.fit(layout, zero_threshold);
    Cow::Owned(histogram)
}
