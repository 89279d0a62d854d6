//! The value of a field, and its arithmetic.

use crate::engine::Point;
use crate::functions::Level;
use model::histogram::FloatHistogram;
use model::rollup::Field;
use model::{Samples, merge};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) enum Amount {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
    /// The sum of values that cannot be added.
    Irregular,
}

impl Amount {
    /// Combines `other` into `total`, as `field` requires.
    #[inline]
    pub fn merge(total: &mut Option<Amount>, other: Option<&Amount>, field: Field) {
        match (total, other) {
            (_, None) => {}
            (Some(Amount::Float(total)), Some(Amount::Float(other))) => {
                *total = match field {
                    Field::Min => total.min(*other),
                    Field::Max => total.max(*other),
                    _ => *total + other,
                }
            }
            (Some(total), Some(other)) => total.add_scaled(other, 1.0),
            (total, other) => *total = other.cloned(),
        }
    }

    pub fn add_scaled(&mut self, other: &Amount, factor: f64) {
        let is_added = match (&mut *self, other) {
            (Amount::Float(total), Amount::Float(other)) => {
                *total += factor * other;
                true
            }
            (Amount::Histogram(total), Amount::Histogram(other)) => {
                Arc::make_mut(total).add_scaled(other, factor).is_ok()
            }
            _ => false,
        };
        if !is_added {
            *self = Amount::Irregular;
        }
    }

    pub fn divide(&mut self, by: f64) {
        match self {
            Amount::Float(value) => *value /= by,
            Amount::Histogram(histogram) => histogram.divide(by),
            Amount::Irregular => {}
        }
    }

    /// Returns the increase of a counter that had the value `before`. It is irregular after a change of type, because
    /// nothing tells whether the counter was also reset.
    #[inline]
    pub fn since(&self, before: &Amount) -> Amount {
        match (self, before) {
            (Amount::Float(now), Amount::Float(before)) => {
                Amount::Float(if now >= before { now - before } else { *now })
            }
            (Amount::Histogram(now), Amount::Histogram(old))
                if now.layout.is_custom() == old.layout.is_custom() =>
            {
                let mut increase = self.clone();
                if !now.was_reset_since(old) {
                    increase.add_scaled(before, -1.0);
                }
                increase
            }
            _ => Amount::Irregular,
        }
    }

    /// Returns the size on the heap.
    pub fn memory(&self) -> usize {
        match self {
            Amount::Histogram(histogram) => crate::eval::column::histogram_bytes(histogram),
            _ => 0,
        }
    }

    /// Returns a zero of the same type.
    pub fn zero(&self) -> Amount {
        match self {
            Amount::Histogram(histogram) => {
                histogram.empty_like().map_or(Amount::Irregular, Amount::Histogram)
            }
            _ => Amount::Float(0.0),
        }
    }

    pub fn into_point(self) -> Option<Point> {
        match self {
            Amount::Float(value) => Some(Point::Float(value)),
            Amount::Histogram(histogram) => Some(histogram.into_point()),
            Amount::Irregular => None,
        }
    }

    /// Appends the amount as a sample. Returns false if it cannot be stored.
    pub fn store(&self, time: i64, into: &mut Samples) -> bool {
        match self.clone().into_point() {
            // The bits of a computed NaN depend on the processor.
            Some(Point::Float(value)) => {
                merge::push_float(into, time, if value.is_nan() { f64::NAN } else { value }, 0)
            }
            Some(Point::Histogram(histogram)) => {
                let sample = histogram.to_sample();
                if sample.validate().is_err() {
                    return false;
                }
                into.histograms.push((time, 0, Arc::new(sample)));
            }
            None => return false,
        }
        true
    }
}
