//! Functions that return a scalar.

use crate::engine::Error;
use crate::eval::{Arguments, is_absent};

type Scalar = Result<Vec<f64>, Error>;

fn seconds(millis: i64) -> f64 {
    millis as f64 / 1000.0
}

fn constant(args: &Arguments, value: f64) -> Scalar {
    Ok(vec![value; args.steps.count])
}

/// `time`: the timestamp of each step, in seconds.
pub fn time(args: &Arguments) -> Scalar {
    Ok(args.steps.iter().map(seconds).collect())
}

/// `start`: the query's start time, in seconds.
pub fn start(args: &Arguments) -> Scalar {
    constant(args, seconds(args.evaluator.query.start))
}

/// `end`: the query's end time, in seconds.
pub fn end(args: &Arguments) -> Scalar {
    constant(args, seconds(args.evaluator.query_end))
}

/// `step`: the query's step, in seconds.
pub fn step(args: &Arguments) -> Scalar {
    constant(args, seconds(args.evaluator.query_step))
}

/// `range`: the time from the query's start to its end, in seconds.
pub fn range(args: &Arguments) -> Scalar {
    constant(args, seconds(args.evaluator.query_end - args.evaluator.query.start))
}

/// `min_of`, `max_of`: applies `pick` to two scalars.
pub fn pick(args: &Arguments, pick: fn(f64, f64) -> f64) -> Scalar {
    let (a, b) = (args.scalar(0)?, args.scalar(1)?);
    Ok(a.into_iter().zip(b).map(|(a, b)| pick(a, b)).collect())
}

/// `scalar`: the value at each step where the vector has exactly one float, otherwise NaN.
pub fn of_vector(args: &Arguments) -> Scalar {
    let mut values = vec![(0u32, f64::NAN); args.steps.count];
    for series in &args.vector(0)? {
        for (slot, value) in values.iter_mut().zip(&series.column.floats) {
            if !is_absent(*value) {
                *slot = (slot.0 + 1, *value);
            }
        }
    }
    Ok(values.into_iter().map(|(count, value)| if count == 1 { value } else { f64::NAN }).collect())
}
