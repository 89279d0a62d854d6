//! The `vector`, `clamp`, `round` and timestamp functions.

use super::math;
use crate::ast::Kind;
use crate::engine::Error;
use crate::eval::{Arguments, Pick, Series, map_floats, strip_parens};

type Vector = Result<Vec<Series>, Error>;

/// `vector`: converts a scalar to a series without labels.
pub fn of_scalar(args: &Arguments) -> Vector {
    Ok(vec![args.unlabeled_series(args.scalar(0)?)?])
}

/// `clamp`. The result is empty at steps where the minimum exceeds the maximum.
pub fn clamp(args: &Arguments) -> Vector {
    let mut vector = args.vector(0)?;
    let (low, high) = (args.scalar(1)?, args.scalar(2)?);
    for series in &mut vector {
        series.column.retain(|step| low[step] <= high[step] || low[step].is_nan() || high[step].is_nan());
    }
    Ok(map_floats(vector, |step, v| math::max(low[step], math::min(high[step], v))))
}

pub fn clamp_min(args: &Arguments) -> Vector {
    let (vector, low) = (args.vector(0)?, args.scalar(1)?);
    Ok(map_floats(vector, |step, v| math::max(low[step], v)))
}

pub fn clamp_max(args: &Arguments) -> Vector {
    let (vector, high) = (args.vector(0)?, args.scalar(1)?);
    Ok(map_floats(vector, |step, v| math::min(high[step], v)))
}

/// `round`: rounds to a multiple of the second argument, which defaults to 1.
pub fn round(args: &Arguments) -> Vector {
    let vector = args.vector(0)?;
    let nearest = if args.count() > 1 { args.scalar(1)? } else { vec![1.0; args.steps.count] };
    Ok(map_floats(vector, |step, v| math::round(v, nearest[step])))
}

/// `timestamp`: the sample timestamps if the argument is a selector, otherwise the evaluation time.
pub fn timestamp(args: &Arguments) -> Vector {
    if let Some(vector) = of_selector(args, Pick::Time) {
        return vector;
    }
    let mut vector = args.vector(0)?;
    for series in &mut vector {
        for (step, _) in std::mem::take(&mut series.column.histograms) {
            series.column.floats[step as usize] = 0.0;
        }
    }
    Ok(map_floats(vector, |step, _| args.steps.at(step) as f64 / 1000.0))
}

/// `start_timestamp`: the samples' start timestamps if the argument is a selector, otherwise an empty vector.
pub fn start_timestamp(args: &Arguments) -> Vector {
    of_selector(args, Pick::Start).unwrap_or_else(|| args.vector(0).map(|_| Vec::new()))
}

fn of_selector(args: &Arguments, pick: Pick) -> Option<Vector> {
    let inner = strip_parens(args.expr(0));
    let Kind::Vector(selector) = &inner.kind else { return None };
    Some(args.evaluator.instant_selector(selector, inner.span, pick, args.steps))
}
