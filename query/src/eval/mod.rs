//! The columnar evaluator.
//!
//! An expression is evaluated for all steps at once: each node is visited once and yields a [`Value`] made of columns
//! with one slot per step. Range vectors are not materialized. Instead, a range function slides a window over the
//! decoded samples of one series at a time ([`range_call`]). Aggregations that need only a running state consume each
//! series as soon as it is computed ([`aggregate`]). Series are processed in parallel ([`Evaluator::in_parts`]), with
//! a fixed order ([`scan`]) and a fixed assignment to threads, so that results depend on neither the source's order
//! nor scheduling. Wide aggregations are split by shard, and may run on other nodes ([`fragment`]).
//!
//! Step-invariant subtrees (`@`, literals) are evaluated once, and the value is copied to all steps.

pub mod aggregate;
mod arguments;
mod binary;
pub mod budget;
mod by_step;
mod call;
pub mod column;
mod detail;
mod explain;
pub mod fragment;
mod groups;
mod histograms;
mod info;
mod matching;
pub mod order;
mod outline;
pub mod output;
pub mod range_call;
mod ratio;
pub mod rollup;
mod samples;
mod scan;
mod select;
mod subquery;
mod summaries;
#[cfg(test)]
mod tests;
mod top;

pub use arguments::Arguments;
pub use by_step::ByStep;
pub use column::{ABSENT, Column, Series, Steps, Value, is_absent, metric_name};
pub use detail::{Detail, DetailNeeded, TotalsOnly};
pub use explain::{PlanNode, Trace};
pub use info::info;
pub use output::Output;
pub use samples::{Samples, Track};
pub use select::Pick;
pub use summaries::Needs;

use crate::annotations::Annotations;
use crate::ast::{At, Duration, Expr, Kind, Span, UnaryOp};
use crate::engine::{Error, Options, Params};
use budget::{Budget, Held};
use model::histogram::FloatHistogram;
use model::{SeriesSet, Source};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// The state of one running query.
pub struct Evaluator<'a> {
    pub(crate) source: &'a dyn Source,
    /// The query text.
    pub(crate) text: &'a str,
    pub(crate) options: &'a Options,
    pub(crate) params: &'a Params,
    /// Lookback delta of instant selectors, in milliseconds.
    pub(crate) lookback: i64,
    /// The steps of the top-level query, which `start()`, `end()`, `step()` and `range()` refer to.
    pub(crate) query: Steps,
    /// The requested step in milliseconds, or 0 for an instant query.
    pub(crate) query_step: i64,
    pub(crate) query_end: i64,
    pub(crate) budget: Arc<Budget>,
    /// The memory, apart from columns, of the values whose parent node is still being evaluated.
    pub(crate) operands: Mutex<Vec<Held>>,
    pub(crate) annotations: Mutex<Annotations>,
    pub(crate) selected: Mutex<Vec<select::Selected>>,
    /// The series that stand in for any selection while a piece of a [`fragment`] is evaluated.
    pub(crate) piece: Mutex<Option<Arc<dyn SeriesSet>>>,
    /// Records the cost of each subexpression, if requested.
    pub(crate) trace: Option<Trace>,
    pub(crate) by_step: Option<ByStep>,
    /// The selectors that do not need histogram buckets.
    pub(crate) totals_only: TotalsOnly,
    /// See [`rollup::plan::RollupPlan::replacements`].
    pub(crate) replacements: HashMap<Span, rollup::plan::Answered>,
}

/// Returns an execution error.
pub fn fail<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Execution(text.into()))
}

/// Returns the error for two result series with the same label set.
pub fn same_labelset<T>() -> Result<T, Error> {
    fail("vector cannot contain metrics with the same labelset")
}

/// Strips enclosing parentheses from an expression.
pub fn strip_parens(expr: &Expr) -> &Expr {
    let mut expr = expr;
    while let Kind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

/// Returns whether the expression has the same value at every step.
fn is_invariant(expr: &Expr) -> bool {
    match &expr.kind {
        Kind::Number(..) | Kind::String(_) => true,
        Kind::Paren(inner) | Kind::Unary(_, inner) => is_invariant(inner),
        Kind::Binary(binary) => is_invariant(&binary.lhs) && is_invariant(&binary.rhs),
        Kind::Aggregate(a) => is_invariant(&a.expr) && a.param.as_ref().is_none_or(is_invariant),
        Kind::Call(call) => !call.function.varies && call.args.iter().all(is_invariant),
        Kind::Vector(selector) => selector.at.is_some(),
        Kind::Matrix(matrix) => matrix.selector.at.is_some(),
        Kind::Subquery(subquery) => subquery.at.is_some(),
    }
}

impl<'a> Evaluator<'a> {
    /// Evaluates `expr` at all `steps`.
    pub fn eval(&self, expr: &Expr, steps: Steps) -> Result<Value, Error> {
        self.check_canceled()?;
        let (began, outer_operands) = (self.begin_part(), self.operands.lock().len());
        let spread_to = (steps.count > 1 && is_invariant(expr)).then_some(steps.count);
        let value = self.eval_node(expr, Steps { count: spread_to.map_or(steps.count, |_| 1), ..steps });
        self.finish_node(value, spread_to, began, expr.span, outer_operands)
    }

    /// Completes a node's value, releases all but the first `kept` operands, and counts the value as the next.
    ///
    /// Not inlined, to keep the stack frames of the recursion small.
    #[inline(never)]
    fn finish_node(
        &self,
        value: Result<Value, Error>,
        spread_to: Option<usize>,
        began: Option<explain::TraceStart>,
        span: Span,
        kept: usize,
    ) -> Result<Value, Error> {
        let value = match spread_to {
            Some(count) => self.spread(value?, count)?,
            None => value?,
        };
        self.end_part(began, span, if let Value::Vector(vector) = &value { vector.len() } else { 0 });
        self.operands.lock().truncate(kept);
        self.hold_operand(match &value {
            Value::Scalar(column) => size_of_val(&column[..]),
            Value::String(text) => text.len(),
            Value::Vector(vector) => vector.iter().map(|series| column::series_bytes(&series.labels)).sum(),
        })?;
        Ok(value)
    }

    /// Reserves `bytes` until the node that is being evaluated has its value.
    pub fn hold_operand(&self, bytes: usize) -> Result<(), Error> {
        let held = self.budget.hold_with(0, bytes)?;
        self.operands.lock().push(held);
        Ok(())
    }

    fn eval_node(&self, expr: &Expr, steps: Steps) -> Result<Value, Error> {
        match &expr.kind {
            Kind::Number(number, _) => Ok(Value::Scalar(vec![*number; steps.count])),
            Kind::String(bytes) => Ok(Value::String(String::from_utf8_lossy(bytes).into_owned())),
            Kind::Paren(inner) => self.eval_node(inner, steps),
            Kind::Unary(op, inner) => self.unary(*op, self.eval(inner, steps)?),
            Kind::Binary(binary) => self.binary(binary, expr.span, steps),
            Kind::Aggregate(aggregate) => Ok(Value::Vector(self.aggregate(aggregate, steps)?)),
            Kind::Call(call) => self.call(call, expr.span, steps),
            Kind::Vector(selector) => {
                self.instant_selector(selector, expr.span, Pick::Value, steps).map(Value::Vector)
            }
            Kind::Matrix(_) | Kind::Subquery(_) => {
                fail("BUG: a range vector outside of a function that takes one")
            }
        }
    }

    /// Evaluates an expression that was type-checked as an instant vector.
    pub fn eval_vector(&self, expr: &Expr, steps: Steps) -> Result<Vec<Series>, Error> {
        match self.eval(expr, steps)? {
            Value::Vector(series) => Ok(series),
            _ => fail("BUG: expected an instant vector"),
        }
    }

    /// Evaluates an expression that was type-checked as a scalar.
    pub fn eval_scalar(&self, expr: &Expr, steps: Steps) -> Result<Vec<f64>, Error> {
        match self.eval(expr, steps)? {
            Value::Scalar(column) => Ok(column),
            _ => fail("BUG: expected a scalar"),
        }
    }

    /// Evaluates an expression that was type-checked as a string. Invalid UTF-8 is replaced with U+FFFD.
    pub fn eval_string(&self, expr: &Expr) -> Result<String, Error> {
        match &strip_parens(expr).kind {
            Kind::String(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
            _ => fail("BUG: expected a string"),
        }
    }

    /// Returns the source text of an expression, in which non-UTF-8 string contents are still escaped.
    pub fn written(&self, expr: &Expr) -> &str {
        let span = strip_parens(expr).span;
        self.text.get(span.start as usize..span.end as usize).unwrap_or("")
    }

    fn spread(&self, value: Value, count: usize) -> Result<Value, Error> {
        Ok(match value {
            Value::Scalar(column) => Value::Scalar(vec![column[0]; count]),
            Value::String(text) => Value::String(text),
            Value::Vector(mut vector) => {
                for series in &mut vector {
                    let mut column = series.column.spread(count);
                    column.held = self.budget.hold_with(count, size_of_val(&column.histograms[..]))?;
                    series.column = column;
                }
                Value::Vector(vector)
            }
        })
    }

    fn unary(&self, op: UnaryOp, value: Value) -> Result<Value, Error> {
        match (op, value) {
            (UnaryOp::Plus, value) => Ok(value),
            (UnaryOp::Minus, Value::Scalar(mut column)) => {
                column.iter_mut().for_each(|v| *v = -*v);
                Ok(Value::Scalar(column))
            }
            (UnaryOp::Minus, Value::Vector(mut vector)) => {
                for series in &mut vector {
                    series.column.floats.iter_mut().filter(|v| !is_absent(**v)).for_each(|v| *v = -*v);
                    series.column.histograms.iter_mut().for_each(|(_, h)| Arc::make_mut(h).scale(-1.0));
                }
                self.drop_names(vector).map(Value::Vector)
            }
            (UnaryOp::Minus, Value::String(_)) => fail("BUG: a negative string"),
        }
    }

    /// Marks the names of all series for removal, then calls [`Self::apply_name_drops`].
    pub fn drop_names(&self, mut vector: Vec<Series>) -> Result<Vec<Series>, Error> {
        vector.iter_mut().for_each(|series| series.drop_name = true);
        self.apply_name_drops(vector)
    }

    /// Drops the names marked for removal and merges series whose labels become equal. Does nothing with delayed name
    /// removal.
    pub fn apply_name_drops(&self, mut vector: Vec<Series>) -> Result<Vec<Series>, Error> {
        if self.options.delayed_name_removal {
            return Ok(vector);
        }
        let unique = can_drop_names(&vector);
        vector = vector.into_iter().map(without_metadata).collect();
        if unique { Ok(vector) } else { output::merge_duplicates(vector) }
    }

    /// Resolves a duration to milliseconds.
    pub fn millis(&self, duration: &Duration) -> Result<i64, Error> {
        duration.resolve(self.query_step, self.query_end - self.query.start).map_err(Error::Execution)
    }

    /// Resolves a duration to milliseconds, and fails unless it is positive.
    pub fn positive_millis(&self, duration: &Duration) -> Result<i64, Error> {
        duration
            .resolve_positive(self.query_step, self.query_end - self.query.start)
            .map_err(Error::Execution)
    }

    /// Resolves an offset to milliseconds, or 0 if there is none.
    pub fn offset(&self, offset: &Option<Duration>) -> Result<i64, Error> {
        offset.as_ref().map_or(Ok(0), |duration| self.millis(duration))
    }

    /// Returns a selector's evaluation times: `steps` adjusted by `@` and `offset`. With `@`, all times are equal.
    pub fn evaluation_times(&self, at: Option<At>, offset: i64, steps: Steps) -> Steps {
        let pinned = at.map(|at| match at {
            At::Timestamp(t) => t,
            At::Start => self.query.start,
            At::End => self.query_end,
        });
        match pinned {
            Some(t) => Steps { start: t.saturating_sub(offset), step: 0, count: steps.count },
            None => Steps { start: steps.start.saturating_sub(offset), ..steps },
        }
    }

    /// Returns an error if the query has been canceled, or must free its memory.
    pub fn check_canceled(&self) -> Result<(), Error> {
        self.params.pacer.0.iter().for_each(|pace| pace(&self.params.account));
        Ok(self.params.account.check()?)
    }

    /// Splits `0..count` into one contiguous range per thread and calls `run` for each. Uses several threads only if
    /// `work` (an estimate in samples) is large enough. Returns the results in index order.
    pub fn in_parts<S: Send>(
        &self,
        count: usize,
        work: u64,
        run: impl Fn(Range<usize>) -> Result<S, Error> + Sync,
    ) -> Result<Vec<S>, Error> {
        /// Minimum number of samples per thread. Below this, waking a thread costs more than it saves.
        const WORK_PER_THREAD: u64 = 20_000;
        let threads = (work / WORK_PER_THREAD).clamp(1, self.options.threads.max(1) as u64) as usize;
        resources::threads::in_parts(count, threads, run).into_iter().collect()
    }
}

/// Applies `f(step, value)` to every float and drops histograms.
pub fn map_floats(mut vector: Vec<Series>, f: impl Fn(usize, f64) -> f64) -> Vec<Series> {
    for series in &mut vector {
        series.column.histograms.clear();
        for (step, value) in series.column.floats.iter_mut().enumerate() {
            if !is_absent(*value) {
                *value = f(step, *value);
            }
        }
    }
    vector.retain(|series| !series.column.is_empty());
    vector
}

/// Applies `f` to every histogram and drops floats.
pub fn map_histograms(mut vector: Vec<Series>, f: impl Fn(&FloatHistogram) -> f64) -> Vec<Series> {
    vector.retain(|series| !series.column.histograms.is_empty());
    for Series { column, .. } in &mut vector {
        column.floats.fill(ABSENT);
        for (step, histogram) in column.histograms.drain(..) {
            column.floats[step as usize] = f(&histogram);
        }
    }
    vector
}

/// Removes the metadata labels of a series if its name is marked for removal.
pub fn without_metadata(mut series: Series) -> Series {
    if series.drop_name {
        series.labels = series.labels.retain_names(|name| !column::is_metadata(name));
        series.drop_name = false;
    }
    series
}

/// Returns true if dropping names cannot create duplicates: no series is marked, or all are and share their metadata.
fn can_drop_names(vector: &[Series]) -> bool {
    let dropping: Vec<&Series> = vector.iter().filter(|s| s.drop_name).collect();
    match dropping.split_first() {
        None => true,
        Some((first, rest)) => {
            dropping.len() == vector.len()
                && rest.iter().all(|s| column::metadata(&s.labels).eq(column::metadata(&first.labels)))
        }
    }
}
