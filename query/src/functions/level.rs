//! Arithmetic common to float and native histogram samples.

use crate::annotations::{Merging, Note, Notes};
use crate::engine::Point;
use model::histogram::{Combined, FloatHistogram, Incompatible, ResetHint};
use std::sync::Arc;

/// The value of a counter or gauge: a float or a native histogram.
pub trait Level: Clone {
    fn add(&mut self, other: &Self) -> Result<Combined, Incompatible>;

    fn subtract(&mut self, other: &Self) -> Result<Combined, Incompatible>;

    fn scale(&mut self, factor: f64);

    fn divide(&mut self, by: f64);

    /// Returns the float itself or the histogram's count. Used to stop extrapolating a counter at zero.
    fn amount(&self) -> f64;

    /// Converts the value to a result point, marking a histogram as a gauge and removing its empty buckets.
    fn into_point(self) -> Point;

    /// Returns an empty histogram with the same bucket layout, or `None` for a float.
    fn empty_like(&self) -> Option<Self>;

    /// Returns whether the values can be subtracted: both have exponential buckets, or both have custom buckets.
    fn is_compatible(&self, other: &Self) -> bool;

    /// Returns whether the values of one window can be combined, and records any problems in `notes`. If
    /// `is_first_lost`, a reset follows the first value, so its layout is ignored.
    fn are_comparable(levels: &[Self], is_counter: bool, is_first_lost: bool, notes: &mut Notes) -> bool;
}

impl Level for f64 {
    #[inline]
    fn add(&mut self, other: &f64) -> Result<Combined, Incompatible> {
        *self += other;
        Ok(Combined::default())
    }

    #[inline]
    fn subtract(&mut self, other: &f64) -> Result<Combined, Incompatible> {
        *self -= other;
        Ok(Combined::default())
    }

    #[inline]
    fn scale(&mut self, factor: f64) {
        *self *= factor;
    }

    #[inline]
    fn divide(&mut self, by: f64) {
        *self /= by;
    }

    #[inline]
    fn amount(&self) -> f64 {
        *self
    }

    #[inline]
    fn into_point(self) -> Point {
        Point::Float(self)
    }

    #[inline]
    fn empty_like(&self) -> Option<f64> {
        None
    }

    #[inline]
    fn is_compatible(&self, _other: &f64) -> bool {
        true
    }

    #[inline]
    fn are_comparable(_levels: &[f64], _is_counter: bool, _is_first_lost: bool, _notes: &mut Notes) -> bool {
        true
    }
}

impl Level for Arc<FloatHistogram> {
    fn add(&mut self, other: &Self) -> Result<Combined, Incompatible> {
        Arc::make_mut(self).add(other)
    }

    fn subtract(&mut self, other: &Self) -> Result<Combined, Incompatible> {
        Arc::make_mut(self).subtract(other)
    }

    fn scale(&mut self, factor: f64) {
        Arc::make_mut(self).scale(factor);
    }

    fn divide(&mut self, by: f64) {
        Arc::make_mut(self).divide(by);
    }

    fn amount(&self) -> f64 {
        self.count
    }

    fn into_point(mut self) -> Point {
        let histogram = Arc::make_mut(&mut self);
        histogram.reset_hint = ResetHint::Gauge;
        histogram.compact();
        Point::Histogram(self)
    }

    fn empty_like(&self) -> Option<Self> {
        Some(Arc::new(FloatHistogram { zero_threshold: 0.0, count: 0.0, sum: 0.0, ..self.totals() }))
    }

    fn is_compatible(&self, other: &Self) -> bool {
        self.layout.is_custom() == other.layout.is_custom()
    }

    fn are_comparable(levels: &[Self], is_counter: bool, is_first_lost: bool, notes: &mut Notes) -> bool {
        let is_gauge = |level: &Self| level.reset_hint == ResetHint::Gauge;
        let [first, .., last] = levels else { return true };
        if is_counter && levels.iter().any(is_gauge) {
            notes.add(Note::NotCounter);
        }
        let are_gauges = is_gauge(first) && is_gauge(last);
        if !is_counter && !are_gauges {
            notes.add(Note::NotGauge);
        }
        let is_other = |level: &Self| !level.is_compatible(last);
        let is_mixed = match is_counter {
            true => levels[usize::from(is_first_lost)..].iter().any(is_other),
            false => is_other(first),
        };
        if is_mixed {
            notes.add(Note::MixedLayouts);
        }
        !is_mixed
    }
}

/// Interpolates at the fraction `part` between `before` and `after`. After a counter reset, starts from zero instead.
pub fn between<L: Level>(before: &L, after: &L, part: f64, was_reset: bool) -> Result<L, Incompatible> {
    let mut level = after.clone();
    if was_reset {
        level.scale(part);
        return Ok(level);
    }
    level.subtract(before)?;
    level.scale(part);
    level.add(before)?;
    Ok(level)
}

/// Records the outcome of an addition or subtraction in `notes`. Returns `None` if the operands were incompatible.
pub fn record_outcome(
    result: Result<Combined, Incompatible>,
    merging: Merging,
    notes: &mut Notes,
) -> Option<()> {
    match result {
        Ok(combined) => {
            if combined.bounds_differ {
                notes.add(Note::BoundsReconciled(merging));
            }
            Some(())
        }
        Err(Incompatible) => {
            notes.add(Note::MixedLayouts);
            None
        }
    }
}
