//! Decides whether an aggregation can be evaluated on subsets of its series.

use crate::ast::{Aggregate, AggregateOp, Expr, Kind, UnaryOp, ValueType};
use crate::eval::matching::LabelChoice;
use crate::eval::select::has_metric_name;
use crate::eval::{Evaluator, Steps, strip_parens};
use crate::functions::Run;
use model::fragment::Division;
use model::{Matcher, TimeRange};

/// Maximum number of series that are selected at once if they can be split by shard. They take about 50 MB.
const PIECE_SERIES_MAX: usize = 100_000;

/// An aggregation whose argument computes each series of one selector independently of the others.
pub struct Plan<'a> {
    pub aggregate: &'a Aggregate,
    pub choice: &'a LabelChoice<'a>,
    pub steps: Steps,
    pub matchers: &'a [Matcher],
    /// The time range that the selector reads.
    pub range: TimeRange,
    /// Whether the argument drops the metadata labels, so that series that differ only in them collide.
    pub drops_names: bool,
    /// Number of series above which a part is evaluated shard by shard.
    pub piece_series_max: usize,
}

impl Evaluator<'_> {
    /// Returns the plan for an aggregation, or `None` if it needs all series at once. Errors also yield `None`, and
    /// are reported by the evaluation.
    pub(super) fn plan<'p>(
        &self,
        aggregate: &'p Aggregate,
        choice: &'p LabelChoice<'p>,
        steps: Steps,
    ) -> Option<Plan<'p>> {
        use AggregateOp::*;
        if self.options.delayed_name_removal
            || matches!(aggregate.op, Quantile | Limitk | LimitRatio)
            || aggregate.op != CountValues && !aggregate.param.iter().all(is_constant)
        {
            return None;
        }
        let (mut expr, mut inner, mut steps_max, mut drops_names) =
            (&aggregate.expr, steps, steps.count, false);
        let (selector, range) = loop {
            expr = match &expr.kind {
                Kind::Vector(selector) => break (selector, self.instant_times(selector, inner).ok()?.1),
                Kind::Matrix(matrix) => {
                    break (&matrix.selector, self.windows(matrix, inner).ok()?.samples());
                }
                Kind::Paren(operand) => operand,
                Kind::Unary(op, operand) => {
                    drops_names |= *op == UnaryOp::Minus;
                    operand
                }
                Kind::Binary(binary) => {
                    drops_names |= binary.return_bool || binary.op.is_arithmetic();
                    only_variable(expr)?
                }
                Kind::Call(call) if call.function.is_per_series => {
                    drops_names |= !call.function.keeps_name;
                    only_variable(expr)?
                }
                Kind::Subquery(subquery) => {
                    let ends = self.evaluation_times(subquery.at, self.offset(&subquery.offset).ok()?, inner);
                    let width = self.positive_millis(&subquery.range).ok()?;
                    inner =
                        self.subquery_steps(subquery, ends, width).ok().filter(|steps| steps.count > 0)?;
                    steps_max = steps_max.max(inner.count);
                    &subquery.expr
                }
                Kind::Call(_) | Kind::Aggregate(_) | Kind::Number(..) | Kind::String(_) => return None,
            };
        };
        let (matchers, has_name) = (&selector.matchers[..], has_metric_name(&selector.matchers));
        // Series of different metrics can collide across shards.
        if drops_names && !has_name {
            return None;
        }
        let is_matrix = |arg: &Expr| matches!(strip_parens(arg).kind, Kind::Matrix(_));
        let keeps_no_columns = aggregate.param.is_none()
            && match &strip_parens(&aggregate.expr).kind {
                Kind::Call(call) => {
                    has_name && matches!(call.function.run, Run::Range(_)) && call.args.iter().any(is_matrix)
                }
                kind => matches!(kind, Kind::Vector(_)),
            };
        let columns_max = match keeps_no_columns {
            true => usize::MAX,
            false => (self.options.samples_max / 4 / steps_max.max(1) as u64) as usize,
        };
        let piece_series_max = PIECE_SERIES_MAX.min(self.options.series_max).min(columns_max);
        Some(Plan { aggregate, choice, steps, matchers, range, drops_names, piece_series_max })
    }
}

impl Plan<'_> {
    /// Returns whether a selection of `series` series is aggregated whole.
    pub fn is_small(&self, series: usize, division: &Division) -> bool {
        series < division.series_min && series <= self.piece_series_max
    }

    /// Returns whether it is safe to assume that `shards` shards exceed [`Plan::piece_series_max`], given the series of
    /// one shard. The margin of six standard deviations keeps the outcome independent of the shard that was counted.
    pub fn is_too_wide(&self, series_per_shard: usize, shards: usize) -> bool {
        let least = series_per_shard.saturating_sub(6 * series_per_shard.isqrt());
        least.saturating_mul(shards) > self.piece_series_max
    }
}

/// Returns the only subexpression that is not constant, if there is exactly one.
fn only_variable(expr: &Expr) -> Option<&Expr> {
    let mut variables = expr.children().into_iter().filter(|child| !is_constant(child));
    variables.next().filter(|_| variables.next().is_none())
}

/// Returns whether an expression is a scalar that involves no series. It may still vary with time.
fn is_constant(expr: &Expr) -> bool {
    let mut rest = vec![expr];
    while let Some(expr) = rest.pop() {
        match &expr.kind {
            Kind::Number(..) | Kind::Paren(_) | Kind::Unary(..) | Kind::Binary(_) => {}
            Kind::Call(call) if call.function.returns() == ValueType::Scalar => {}
            _ => return false,
        }
        rest.extend(expr.children());
    }
    true
}
