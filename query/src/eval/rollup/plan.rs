//! Finds the selectors of a query that reach replaced samples, before anything is evaluated.
//!
//! If rollups cannot answer for a selector, the whole query has no result at the steps that depend on it. An empty
//! selector would not do: `absent`, `or`, `unless` and subqueries turn missing series into wrong numbers.

use crate::annotations::rfc3339;
use crate::ast::{
    Aggregate, AggregateOp, BinaryOp, Call, Expr, Extension, Kind, Span, UnaryOp, VectorSelector,
};
use crate::engine::Error;
use crate::eval::binary::apply;
use crate::eval::matching::LabelChoice;
use crate::eval::{Evaluator, Steps, strip_parens};
use model::labels::METRIC_NAME;
use model::rollup::{self, Field, PREDECESSOR_MS, Replacement, Rollup};
use model::{Matcher, TimeRange};
use std::collections::HashMap;
use std::ops::Range;

/// Callback with the contract of [`model::Source::replacements`].
pub type FindReplacements<'a> = &'a dyn Fn(&[Matcher], TimeRange) -> Result<Vec<Replacement>, model::Error>;

/// The time that a selector needs at each step: from `before` the end, exclusive, to `after` it.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    pub ends: Steps,
    pub before: i64,
    after: i64,
}

impl Reach {
    fn times(&self) -> TimeRange {
        TimeRange::new(
            self.ends.start.saturating_sub(self.before - 1),
            self.ends.end().saturating_add(self.after),
        )
    }

    /// Returns the indexes of the steps that need any of `times`.
    fn needing(&self, times: TimeRange) -> Range<usize> {
        self.ends.before(times.min.0.saturating_sub(self.after))
            ..self.ends.before(times.max.0.saturating_add(self.before))
    }

    /// Returns the indexes of the steps that need samples which `rollup` has replaced.
    pub fn affected(&self, rollup: &Rollup) -> impl Iterator<Item = Range<usize>> {
        self.affected_by(&rollup.times)
    }

    fn affected_by(&self, times: &[TimeRange]) -> impl Iterator<Item = Range<usize>> {
        times.iter().map(|times| self.needing(*times)).filter(|steps| !steps.is_empty())
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Function {
    Selector,
    Rate,
    Irate,
    /// `increase`, or the minimum, maximum or average over time.
    Total,
}

/// An aggregation that the fields of groups can answer.
pub(super) struct Shape<'a> {
    pub matchers: &'a [Matcher],
    pub reach: Reach,
    pub function: Function,
    /// The field of the result. For an average, its divisor follows.
    pub fields: &'static [Field],
    /// The constant by which the argument is multiplied.
    pub factor: Option<f64>,
}

impl Shape<'_> {
    /// Returns whether even aligned steps differ from the answer of raw samples.
    pub fn is_approximate(&self) -> bool {
        self.function == Function::Irate
            || self.function == Function::Total && self.fields.len() > 1
            || self.function == Function::Selector && matches!(self.fields, [Field::Min | Field::Max])
    }
}

/// Returns the value of an expression that has only numbers and arithmetic operators.
fn constant(expr: &Expr) -> Option<f64> {
    match &strip_parens(expr).kind {
        Kind::Number(value, _) => Some(*value),
        Kind::Unary(op, inner) => {
            Some(if *op == UnaryOp::Minus { -constant(inner)? } else { constant(inner)? })
        }
        Kind::Binary(binary) if binary.op.is_arithmetic() => {
            apply(binary.op, constant(&binary.lhs)?, constant(&binary.rhs)?)
        }
        _ => None,
    }
}

/// Splits off the constant factors of an expression, and returns their product if there are any.
fn without_factors(mut expr: &Expr) -> (&Expr, Option<f64>) {
    let mut product = None;
    loop {
        let (inner, factor) = match &strip_parens(expr).kind {
            Kind::Unary(UnaryOp::Minus, inner) => (&**inner, -1.0),
            Kind::Binary(binary) => match (binary.op, constant(&binary.lhs), constant(&binary.rhs)) {
                (BinaryOp::Mul, Some(factor), None) => (&binary.rhs, factor),
                (BinaryOp::Mul, None, Some(factor)) => (&binary.lhs, factor),
                (BinaryOp::Div, None, Some(divisor)) => (&binary.lhs, 1.0 / divisor),
                _ => return (expr, product),
            },
            _ => return (expr, product),
        };
        expr = inner;
        product = Some(product.unwrap_or(1.0) * factor);
    }
}

/// Returns the aggregation that leaves `expr` as it is if each group has one series, and that groups may answer.
fn neutral_op(expr: &Expr) -> Option<AggregateOp> {
    match &expr.kind {
        Kind::Vector(_) => Some(AggregateOp::Sum),
        Kind::Call(call) => match call.function.name {
            "rate" | "irate" | "increase" => Some(AggregateOp::Sum),
            "min_over_time" => Some(AggregateOp::Min),
            "max_over_time" => Some(AggregateOp::Max),
            "avg_over_time" => Some(AggregateOp::Avg),
            _ => None,
        },
        _ => None,
    }
}

/// The rollups that answer an expression.
pub struct Answered {
    pub(super) replacements: Vec<Replacement>,
    /// Whether the query does not aggregate it. Its groups have no dropped label, so each is one series.
    pub(super) is_per_series: bool,
}

/// The use that a query makes of a selector.
#[derive(Clone, Copy)]
enum Use<'a> {
    Aggregated(&'a Aggregate),
    PerSeries,
    /// One that groups cannot answer.
    Samples,
}

/// The use of rollups by one query.
#[derive(Default)]
pub struct RollupPlan {
    /// The answers of aggregations, by the spans of their arguments.
    pub replacements: HashMap<Span, Answered>,
    /// The indexes of the steps that have no answer.
    pub unanswered: Vec<Range<usize>>,
    /// The reasons for these.
    pub warnings: Vec<(Span, String)>,
}

impl RollupPlan {
    /// Wraps each expression that is answered per series in an aggregation, so that no shortcut reads its samples.
    pub fn wrap(&self, expr: &mut Expr) {
        let is_per_series = self.replacements.get(&expr.span).is_some_and(|one| one.is_per_series);
        match neutral_op(expr).filter(|_| is_per_series) {
            Some(op) => {
                let aggregate = Aggregate {
                    op,
                    expr: expr.clone(),
                    param: None,
                    grouping: Vec::new(),
                    without: true,
                    span: expr.span,
                };
                expr.kind = Kind::Aggregate(Box::new(aggregate));
            }
            None => expr.children_mut().into_iter().for_each(|child| self.wrap(child)),
        }
    }
}

struct Planner<'a> {
    evaluator: &'a Evaluator<'a>,
    find: FindReplacements<'a>,
    plan: RollupPlan,
}

impl Evaluator<'_> {
    pub fn plan_rollups(&self, expr: &Expr, find: FindReplacements) -> Result<RollupPlan, Error> {
        let mut planner = Planner { evaluator: self, find, plan: RollupPlan::default() };
        let unanswered = planner.visit(expr, self.query)?;
        Ok(RollupPlan { unanswered, ..planner.plan })
    }

    /// Returns `None` unless `expr` is a selector with valid durations. The evaluation reports invalid ones.
    fn reach<'e>(&self, expr: &'e Expr, steps: Steps) -> Option<(&'e VectorSelector, Reach)> {
        let (selector, before) = match &strip_parens(expr).kind {
            // The samples that stay as predecessors serve the usual lookback.
            Kind::Vector(selector) => (selector, (self.lookback - PREDECESSOR_MS).max(1)),
            Kind::Matrix(matrix) => (&matrix.selector, self.positive_millis(&matrix.range).ok()?),
            _ => return None,
        };
        let ends = self.evaluation_times(selector.at, self.offset(&selector.offset).ok()?, steps);
        let after = if selector.extension == Extension::Smoothed { self.lookback } else { 0 };
        Some((selector, Reach { ends, before, after }))
    }

    pub(super) fn shape<'e>(
        &self,
        op: AggregateOp,
        expr: &'e Expr,
        is_per_series: bool,
        steps: Steps,
    ) -> Option<Shape<'e>> {
        use AggregateOp::*;
        let (expr, factor) = without_factors(expr);
        if factor.is_some_and(|factor| !factor.is_normal() || factor < 0.0 && matches!(op, Min | Max)) {
            return None;
        }
        let (name, argument) = match &strip_parens(expr).kind {
            Kind::Call(Call { function, args }) => (function.name, args.first()?),
            _ => ("", expr),
        };
        let (function, fields): (_, &[Field]) = match (op, name) {
            (Avg, "avg_over_time") if is_per_series => (Function::Total, &[Field::Sum, Field::Count]),
            (Sum, "rate") => (Function::Rate, &[Field::Increase]),
            (Sum, "irate") => (Function::Irate, &[Field::Increase]),
            (Sum, "increase") => (Function::Total, &[Field::Increase]),
            (Min, "min_over_time") => (Function::Total, &[Field::Min]),
            (Max, "max_over_time") => (Function::Total, &[Field::Max]),
            (Sum, "") => (Function::Selector, &[Field::Sum]),
            (Avg, "") => (Function::Selector, &[Field::Sum, Field::Count]),
            (Count | Group, "") => (Function::Selector, &[Field::Count]),
            (Min, "") => (Function::Selector, &[Field::Min]),
            (Max, "") => (Function::Selector, &[Field::Max]),
            _ => return None,
        };
        let (selector, reach) = self.reach(argument, steps)?;
        let is_plain = match selector.extension {
            Extension::None => function != Function::Selector || reach.before == 1,
            Extension::Anchored | Extension::Smoothed => ["rate", "increase"].contains(&name),
        };
        is_plain.then_some(Shape { matchers: &selector.matchers, reach, function, fields, factor })
    }
}

impl Planner<'_> {
    /// Returns the indexes of the `steps` at which `expr` has no answer.
    fn visit(&mut self, expr: &Expr, steps: Steps) -> Result<Vec<Range<usize>>, Error> {
        let evaluator = self.evaluator;
        match &expr.kind {
            _ if let Some(shape) = neutral_op(expr).and_then(|op| evaluator.shape(op, expr, true, steps)) => {
                self.selector(shape.matchers, shape.reach, expr.span, Use::PerSeries)
            }
            Kind::Vector(_) | Kind::Matrix(_) => self.samples(expr, steps),
            Kind::Aggregate(one) if let Some(shape) = evaluator.shape(one.op, &one.expr, false, steps) => {
                self.selector(shape.matchers, shape.reach, strip_parens(&one.expr).span, Use::Aggregated(one))
            }
            Kind::Call(call) if call.function.name == "info" => self.info(call, expr.span, steps),
            // These use more of a selector than its values.
            Kind::Call(call) if ["absent", "timestamp", "start_timestamp"].contains(&call.function.name) => {
                self.samples(&call.args[0], steps)
            }
            Kind::Subquery(subquery) => {
                let resolve = || {
                    let ends = evaluator.evaluation_times(
                        subquery.at,
                        evaluator.offset(&subquery.offset).ok()?,
                        steps,
                    );
                    let before = evaluator.positive_millis(&subquery.range).ok()?;
                    let inner = evaluator.subquery_steps(subquery, ends, before).ok()?;
                    (inner.count > 0).then_some((Reach { ends, before, after: 0 }, inner))
                };
                let Some((reach, inner)) = resolve() else { return Ok(Vec::new()) };
                let outer = |one: Range<usize>| {
                    reach.needing(TimeRange::new(inner.at(one.start), inner.at(one.end - 1)))
                };
                Ok(self
                    .visit(&subquery.expr, inner)?
                    .into_iter()
                    .map(outer)
                    .filter(|one| !one.is_empty())
                    .collect())
            }
            _ => {
                let mut unanswered = Vec::new();
                for child in expr.children() {
                    unanswered.extend(self.visit(child, steps)?);
                }
                Ok(unanswered)
            }
        }
    }

    /// Like [`Planner::visit`], except that a selector needs its raw samples.
    fn samples(&mut self, expr: &Expr, steps: Steps) -> Result<Vec<Range<usize>>, Error> {
        let expr = strip_parens(expr);
        match (&expr.kind, self.evaluator.reach(expr, steps)) {
            (_, Some((selector, reach))) => self.selector(&selector.matchers, reach, expr.span, Use::Samples),
            (Kind::Vector(_) | Kind::Matrix(_), None) => Ok(Vec::new()),
            _ => self.visit(expr, steps),
        }
    }

    /// Visits a call of `info`, which selects series that its arguments do not name.
    #[inline(never)]
    fn info(&mut self, call: &Call, span: Span, steps: Steps) -> Result<Vec<Range<usize>>, Error> {
        let mut unanswered = self.samples(&call.args[0], steps)?;
        let mut names = call.args.get(1).map(Expr::selectors).unwrap_or_default().concat();
        names.retain(|matcher| matcher.name == METRIC_NAME);
        names.extend(names.is_empty().then(|| Matcher::equal(METRIC_NAME, "target_info")));
        if let Ok(sampled) = self.evaluator.sampled_at(&call.args[0]) {
            let (at, offset) = sampled.unwrap_or_default();
            let reach =
                Reach { ends: self.evaluator.evaluation_times(at, offset, steps), before: 1, after: 0 };
            unanswered.extend(self.selector(&names, reach, span, Use::Samples)?);
        }
        Ok(unanswered)
    }

    #[inline(never)]
    fn selector(
        &mut self,
        matchers: &[Matcher],
        reach: Reach,
        span: Span,
        usage: Use,
    ) -> Result<Vec<Range<usize>>, Error> {
        if rollup::is_named_in(matchers) {
            return Ok(Vec::new());
        }
        let mut replacements = (self.find)(matchers, reach.times())?;
        let mut unanswered = Vec::new();
        replacements.retain(|Replacement { rollup, dropped, is_split, unreadable, .. }| {
            let Some(horizon) = rollup.horizon().filter(|_| reach.affected(rollup).next().is_some()) else {
                return false;
            };
            let waiting = Vec::from_iter(reach.affected_by(unreadable));
            if let Some(until) = rollup.summarized_until.filter(|_| !waiting.is_empty()) {
                let text = format!("no data up to {}, where the imported rollup `{}` has only summaries: they answer once the namespace has the original's `downsample` and `retention`, and its horizon has passed that time", rfc3339(until), rollup.rule);
                self.plan.warnings.push((span, text));
                unanswered.extend(waiting);
            }
            let reason = match usage {
                _ if *is_split => "the request filters by a dropped label".to_owned(),
                Use::PerSeries if dropped.is_empty() => return true,
                Use::PerSeries | Use::Samples => "it answers only sum(rate(…)), sum(increase(…)), sum(irate(…)), min(min_over_time(…)), max(max_over_time(…)), and sum, count, avg, group, min and max of a selector".to_owned(),
                Use::Aggregated(aggregate) => {
                    let choice = LabelChoice::new(&aggregate.grouping, !aggregate.without);
                    match dropped.iter().find(|label| choice.takes(label.as_bytes())) {
                        Some(label) => format!("the result needs the dropped label `{label}`"),
                        None => return true,
                    }
                }
            };
            let text = format!("no data up to {}, where the rollup `{}` has replaced the raw samples: {reason}", rfc3339(horizon), rollup.rule);
            self.plan.warnings.push((span, text));
            unanswered.extend(reach.affected(rollup));
            false
        });
        if !replacements.is_empty() {
            let is_per_series = matches!(usage, Use::PerSeries);
            self.plan.replacements.insert(span, Answered { replacements, is_per_series });
        }
        Ok(unanswered)
    }
}
