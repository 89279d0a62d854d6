//! Binary operations with a native histogram on at least one side.

use crate::annotations::{Merging, Note, Notes};
use crate::ast::BinaryOp;
use crate::engine::Point;
use model::histogram::{Combined, FloatHistogram, Incompatible, KeptSide, ResetHint};
use std::sync::Arc;

/// The reason why an operator cannot be applied to two samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperandError {
    /// The operator is not defined for the operand types.
    Types,
    /// One histogram has exponential buckets and the other has custom buckets.
    Layouts,
}

/// Applies `op` to two samples. Returns `Ok(None)` if a comparison is false.
pub fn apply(op: BinaryOp, a: &Point, b: &Point, notes: &mut Notes) -> Result<Option<Point>, OperandError> {
    let changed = |histogram: &Arc<FloatHistogram>, change: &dyn Fn(&mut FloatHistogram)| {
        let mut histogram = FloatHistogram::clone(histogram);
        change(&mut histogram);
        Ok(compacted(histogram))
    };
    let mut merged = |merging, result: Result<Combined, Incompatible>| {
        let combined = result.map_err(|Incompatible| OperandError::Layouts)?;
        if combined.bounds_differ {
            notes.add(Note::BoundsReconciled(merging));
        }
        if combined.resets_conflict {
            notes.add(Note::ResetsConflict(merging));
        }
        Ok(())
    };
    match (op, a, b) {
        (BinaryOp::Mul, Point::Histogram(h), Point::Float(by))
        | (BinaryOp::Mul, Point::Float(by), Point::Histogram(h)) => changed(h, &|h| h.scale(*by)),
        (BinaryOp::Div, Point::Histogram(h), Point::Float(by)) => changed(h, &|h| h.divide(*by)),
        (BinaryOp::TrimUpper, Point::Histogram(h), Point::Float(at)) => {
            Ok(Some(Point::Histogram(Arc::new(h.part(KeptSide::Below, *at)))))
        }
        (BinaryOp::TrimLower, Point::Histogram(h), Point::Float(at)) => {
            Ok(Some(Point::Histogram(Arc::new(h.part(KeptSide::Above, *at)))))
        }
        (BinaryOp::Add, Point::Histogram(a), Point::Histogram(b)) => {
            let mut sum = FloatHistogram::clone(a);
            merged(Merging::Addition, sum.add(b))?;
            Ok(compacted(sum))
        }
        (BinaryOp::Sub, Point::Histogram(a), Point::Histogram(b)) => {
            let mut difference = FloatHistogram::clone(a);
            merged(Merging::Subtraction, difference.subtract(b))?;
            difference.reset_hint = ResetHint::Gauge;
            Ok(compacted(difference))
        }
        (BinaryOp::Equal | BinaryOp::NotEqual, Point::Histogram(x), Point::Histogram(y)) => {
            Ok((x.is_same(y) == (op == BinaryOp::Equal)).then(|| a.clone()))
        }
        _ => Err(OperandError::Types),
    }
}

fn compacted(mut histogram: FloatHistogram) -> Option<Point> {
    histogram.compact();
    Some(Point::Histogram(Arc::new(histogram)))
}
