//! Finds the selectors of a query that reach replaced samples, before anything is evaluated.
//!
//! If rollups cannot answer for a selector, the whole query has no result at the steps that depend on it. An empty
//! selector would not do: `absent`, `or`, `unless` and subqueries turn missing series into wrong numbers.

use crate::annotations::rfc3339;
use crate::ast::{Aggregate, AggregateOp, Call, Expr, Extension, Kind, Span, VectorSelector};
use crate::engine::Error;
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
    /// `increase`, `min_over_time` or `max_over_time`.
    Total,
}

/// An aggregation that the fields of groups can answer.
pub(super) struct Shape<'a> {
    pub matchers: &'a [Matcher],
    pub reach: Reach,
    pub function: Function,
    /// The field of the result. For an average, its divisor follows.
    pub fields: &'static [Field],
}

impl Shape<'_> {
    /// Returns whether even aligned steps differ from the answer of raw samples.
    pub fn is_approximate(&self) -> bool {
        self.function == Function::Irate
            || self.function == Function::Selector && matches!(self.fields, [Field::Min | Field::Max])
    }
}

/// The use of rollups by one query.
#[derive(Default)]
pub struct RollupPlan {
    /// The rollups that answer an aggregation, by the span of its argument.
    pub replacements: HashMap<Span, Vec<Replacement>>,
    /// The indexes of the steps that have no answer.
    pub unanswered: Vec<Range<usize>>,
    /// The reasons for these.
    pub warnings: Vec<(Span, String)>,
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

    pub(super) fn shape<'e>(&self, aggregate: &'e Aggregate, steps: Steps) -> Option<Shape<'e>> {
        use AggregateOp::*;
        let (name, argument) = match &strip_parens(&aggregate.expr).kind {
            Kind::Call(Call { function, args }) => (function.name, args.first()?),
            _ => ("", &aggregate.expr),
        };
        let (function, fields): (_, &[Field]) = match (aggregate.op, name) {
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
            Extension::Anchored => ["rate", "increase"].contains(&name),
            Extension::Smoothed => false,
        };
        is_plain.then_some(Shape { matchers: &selector.matchers, reach, function, fields })
    }
}

impl Planner<'_> {
    /// Returns the indexes of the `steps` at which `expr` has no answer.
    fn visit(&mut self, expr: &Expr, steps: Steps) -> Result<Vec<Range<usize>>, Error> {
        let evaluator = self.evaluator;
        match &expr.kind {
            Kind::Vector(_) | Kind::Matrix(_) => match evaluator.reach(expr, steps) {
                Some((selector, reach)) => self.selector(&selector.matchers, reach, expr.span, None),
                None => Ok(Vec::new()),
            },
            Kind::Aggregate(aggregate) if let Some(shape) = evaluator.shape(aggregate, steps) => self
                .selector(shape.matchers, shape.reach, strip_parens(&aggregate.expr).span, Some(aggregate)),
            Kind::Call(call) if call.function.name == "info" => self.info(call, expr.span, steps),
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

    /// Visits a call of `info`, which selects series that its arguments do not name.
    #[inline(never)]
    fn info(&mut self, call: &Call, span: Span, steps: Steps) -> Result<Vec<Range<usize>>, Error> {
        let mut unanswered = self.visit(&call.args[0], steps)?;
        let mut names = call.args.get(1).map(Expr::selectors).unwrap_or_default().concat();
        names.retain(|matcher| matcher.name == METRIC_NAME);
        names.extend(names.is_empty().then(|| Matcher::equal(METRIC_NAME, "target_info")));
        if let Ok(sampled) = self.evaluator.sampled_at(&call.args[0]) {
            let (at, offset) = sampled.unwrap_or_default();
            let reach =
                Reach { ends: self.evaluator.evaluation_times(at, offset, steps), before: 1, after: 0 };
            unanswered.extend(self.selector(&names, reach, span, None)?);
        }
        Ok(unanswered)
    }

    /// Visits a selector, with its `aggregate` if that has a [`Shape`].
    #[inline(never)]
    fn selector(
        &mut self,
        matchers: &[Matcher],
        reach: Reach,
        span: Span,
        aggregate: Option<&Aggregate>,
    ) -> Result<Vec<Range<usize>>, Error> {
        if rollup::is_named_in(matchers) {
            return Ok(Vec::new());
        }
        let mut replacements = (self.find)(matchers, reach.times())?;
        let choice = aggregate.map(|aggregate| LabelChoice::new(&aggregate.grouping, !aggregate.without));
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
            let reason = match &choice {
                _ if *is_split => "the request filters by a dropped label".to_owned(),
                None => "it answers only sum(rate(…)), sum(increase(…)), sum(irate(…)), min(min_over_time(…)), max(max_over_time(…)), and sum, count, avg, group, min and max of a selector".to_owned(),
                Some(choice) => match dropped.iter().find(|label| choice.takes(label.as_bytes())) {
                    Some(label) => format!("the result needs the dropped label `{label}`"),
                    None => return true,
                },
            };
            let text = format!("no data up to {}, where the rollup `{}` has replaced the raw samples: {reason}", rfc3339(horizon), rollup.rule);
            self.plan.warnings.push((span, text));
            unanswered.extend(reach.affected(rollup));
            false
        });
        if !replacements.is_empty() {
            self.plan.replacements.insert(span, replacements);
        }
        Ok(unanswered)
    }
}
