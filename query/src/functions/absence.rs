//! The `absent` and `absent_over_time` functions.

use super::range;
use crate::ast::Kind;
use crate::engine::Error;
use crate::eval::{Arguments, Series, strip_parens};
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};

pub fn absent(args: &Arguments) -> Result<Vec<Series>, Error> {
    absent_series(args, &args.vector(0)?)
}

pub fn absent_over_time(args: &Arguments) -> Result<Vec<Series>, Error> {
    let present = args.evaluator.range_call_with(args.call, |_| range::present(), args.steps)?;
    absent_series(args, &args.evaluator.collect_range_call(&present, args.steps)?)
}

/// Returns a series with value 1 at each step where `vector` is empty, labeled by the selector's equality matchers.
fn absent_series(args: &Arguments, vector: &[Series]) -> Result<Vec<Series>, Error> {
    let mut series = args.unlabeled_series(vec![1.0; args.steps.count])?;
    series.column.retain(|step| !vector.iter().any(|s| s.column.has(step)));
    if series.column.is_empty() {
        return Ok(Vec::new());
    }
    let matchers: &[Matcher] = match &strip_parens(args.expr(0)).kind {
        Kind::Vector(selector) => &selector.matchers,
        Kind::Matrix(matrix) => &matrix.selector.matchers,
        _ => &[],
    };
    let mut given: Vec<&str> = Vec::new();
    for matcher in matchers.iter().filter(|m| m.name != METRIC_NAME) {
        // As in Prometheus, any further matcher on a label after its first equality matcher removes the label.
        let first = matcher.op == MatchOp::Equal && !given.contains(&matcher.name.as_str());
        series.labels = series.labels.with(&matcher.name, if first { &matcher.value } else { "" });
        if first {
            given.push(&matcher.name);
        }
    }
    Ok(vec![series])
}
