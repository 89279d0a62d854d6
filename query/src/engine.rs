//! The query engine: the entry points for instant and range queries, and their result types.

use crate::annotations::{Annotations, Corrections, Texts};
use crate::ast::{Expr, Kind, ValueType};
use crate::eval::budget::Budget;
use crate::eval::rollup::RollupInput;
use crate::eval::rollup::plan::FindReplacements;
use crate::eval::{self, ByStep, Evaluator, PlanNode, Series, Steps, TotalsOnly, Trace, strip_parens};
use crate::{Points, parser};
use model::histogram::FloatHistogram;
use model::{Account, Labels, Source, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Settings shared by all queries of an engine.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Lookback delta of instant selectors. Default: 5 minutes.
    pub lookback_ms: i64,
    /// Step of subqueries that do not specify a step. Default: 1 minute.
    pub subquery_step_ms: i64,
    /// Maximum number of samples that a query may hold in memory at once. Default: 50 million.
    pub samples_max: u64,
    /// Maximum number of series that one selector may fetch. Default: 500,000. From the default upwards, an aggregation
    /// that runs in fragments may fetch this many from each shard.
    pub series_max: usize,
    /// Maximum number of steps in a range query. Default: 11,000.
    pub steps_max: u64,
    /// Maximum number of inner steps in a subquery. Default: 100,000.
    pub subquery_steps_max: u64,
    /// Number of floats in an interval from which its summary is read in their place. A function that skips most samples
    /// needs twice as many. Default: 40, by the benchmark `downsampling`.
    pub summary_samples_min: usize,
    /// Maximum number of threads per query.
    pub threads: usize,
    /// Use start timestamps in `rate`, `increase`, `irate`, `resets` (Prometheus's flag `use-start-timestamps`).
    pub start_timestamps: bool,
    /// Drop `__name__` only at the end (Prometheus's flag `promql-delayed-name-removal`).
    pub delayed_name_removal: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            lookback_ms: 5 * 60 * 1000,
            subquery_step_ms: 60 * 1000,
            samples_max: 50_000_000,
            series_max: 500_000,
            steps_max: 11_000,
            subquery_steps_max: 100_000,
            summary_samples_min: 40,
            threads: 1,
            start_timestamps: false,
            delayed_name_removal: false,
        }
    }
}

/// Per-query parameters.
#[derive(Clone, Debug, Default)]
pub struct Params {
    /// Overrides [`Options::lookback_ms`].
    pub lookback_ms: Option<i64>,
    /// The request, which pays for the memory and can cancel the query. It keeps the memory of the answer.
    pub account: Account,
    /// Whether to report the cost of each subexpression in [`Answer::explained`].
    pub explain: bool,
    /// Whether to report per-step sample counts in [`Answer::by_step`].
    pub by_step: bool,
    /// Whether to fail, instead of omitting the steps that rollups cannot answer.
    pub needs_all_steps: bool,
    pub pacer: Pacer,
}

type Pace = dyn Fn(&Account) + Send + Sync;

/// A callback that each thread of a query calls often, and that may block to pause the query.
#[derive(Clone, Default)]
pub struct Pacer(pub Option<std::sync::Arc<Pace>>);

impl std::fmt::Debug for Pacer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pacer")
    }
}

/// The PromQL query engine.
pub struct Engine {
    pub options: Options,
}

/// A query's result.
#[derive(Clone, Debug)]
pub struct Answer {
    pub value: Value,
    /// Sorted warnings that the result may be wrong, fully formatted with `(line:col)`.
    pub warnings: Vec<String>,
    /// Hints about possible mistakes in the query.
    pub infos: Vec<String>,
    /// Those `infos` that say why the result is approximate.
    pub approximations: BTreeSet<String>,
    /// The causes of those `infos` that count steps. Empty if they cannot be told apart by step.
    pub corrections: Corrections,
    pub samples_read: u64,
    /// Peak number of samples held in memory.
    pub samples_peak: u64,
    /// The cost of each subexpression, if [`Params::explain`] was set.
    pub explained: Option<PlanNode>,
    /// Each step's timestamp and the number of samples first needed at that step, if [`Params::by_step`] was set.
    pub by_step: Vec<(i64, u64)>,
}

/// A sample value.
#[derive(Clone, Debug)]
pub enum Point {
    Float(f64),
    /// A native histogram.
    Histogram(Arc<FloatHistogram>),
}

/// The result value of a query.
#[derive(Clone, Debug)]
pub enum Value {
    /// A timestamp in milliseconds and a number.
    Scalar(i64, f64),
    /// A timestamp in milliseconds and a string.
    String(i64, String),
    /// One sample per series, at the evaluation time. Preserves the order produced by `sort` or `topk`.
    Vector(Vec<(Labels, i64, Point)>),
    /// Series sorted by labels.
    Matrix(Vec<(Labels, Points)>),
}

impl Value {
    /// Returns the memory in bytes.
    fn memory(&self) -> usize {
        let sample = |(labels, _, point): &(Labels, i64, Point)| match point {
            Point::Float(_) => labels.memory(),
            Point::Histogram(histogram) => labels.memory() + eval::column::histogram_bytes(histogram),
        };
        match self {
            Value::Scalar(..) => 0,
            Value::String(_, text) => text.len(),
            Value::Vector(vector) => size_of_val(&vector[..]) + vector.iter().map(sample).sum::<usize>(),
            Value::Matrix(matrix) => {
                matrix.iter().map(|(labels, points)| labels.memory() + points.memory()).sum()
            }
        }
    }
}

/// A query error. The `server` crate maps the variants to HTTP statuses.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The query does not parse: 400 `bad_data`.
    #[error(transparent)]
    Parse(#[from] parser::Error),
    /// The parameters are invalid: 400 `bad_data`.
    #[error("{0}")]
    BadData(String),
    /// The evaluation failed, for example many-to-many matching: 422 `execution`.
    #[error("{0}")]
    Execution(String),
    /// The query was canceled through [`Params::account`].
    #[error("query was canceled")]
    Canceled,
    /// The data source failed or a limit was exceeded.
    #[error(transparent)]
    Source(model::Error),
}

impl From<model::Denied> for Error {
    fn from(denied: model::Denied) -> Error {
        model::Error::from(denied).into()
    }
}

impl From<model::Error> for Error {
    fn from(error: model::Error) -> Error {
        match error {
            model::Error::Canceled => Error::Canceled,
            error => Error::Source(error),
        }
    }
}

impl Engine {
    pub fn new(options: Options) -> Engine {
        Engine { options }
    }

    /// Evaluates an instant query at time `at`.
    pub fn instant(
        &self,
        source: &dyn Source,
        text: &str,
        at: Timestamp,
        params: &Params,
    ) -> Result<Answer, Error> {
        let mut expr = parser::parse_within(text, &params.account)??;
        let mut evaluator = self.evaluator(source, text, &expr, params, Steps::once(at.0), 0);
        let is_answered = plan_rollups(&mut evaluator, &mut expr)?.is_empty();
        let value = match expr.value_type() {
            ValueType::Scalar if !is_answered => Value::Scalar(at.0, f64::NAN),
            ValueType::Vector if !is_answered => Value::Vector(Vec::new()),
            // A range selector returns the samples that exist.
            _ if !is_answered && matches!(strip_parens(&expr).kind, Kind::Subquery(_)) => {
                Value::Matrix(Vec::new())
            }
            _ => instant_value(&evaluator, &expr, at.0)?,
        };
        finish(evaluator, value)
    }

    /// Evaluates a range query at `start`, `start + step_ms`, … up to and including `end`.
    pub fn range(
        &self,
        source: &dyn Source,
        text: &str,
        start: Timestamp,
        end: Timestamp,
        step_ms: i64,
        params: &Params,
    ) -> Result<Answer, Error> {
        if end < start {
            return Err(Error::BadData("end timestamp must not be before start time".into()));
        }
        if step_ms <= 0 {
            let text =
                "zero or negative query resolution step widths are not accepted. Try a positive integer";
            return Err(Error::BadData(text.into()));
        }
        let count = end.0.saturating_sub(start.0) as u64 / step_ms as u64 + 1;
        if count > self.options.steps_max {
            return Err(Error::BadData(format!(
                "exceeded maximum resolution of {} points per timeseries. Try decreasing the query resolution \
                 (?step=XX), or raise `limits.query_steps_max`",
                grouped(self.options.steps_max)
            )));
        }
        let mut expr = parser::parse_within(text, &params.account)??;
        let steps = Steps { start: start.0, step: step_ms, count: count as usize };
        let mut evaluator = self.evaluator(source, text, &expr, params, steps, step_ms);
        evaluator.query_end = end.0;
        let unanswered = plan_rollups(&mut evaluator, &mut expr)?;
        let value = range_value(&evaluator, &expr, steps, &unanswered)?;
        finish(evaluator, value)
    }

    /// Computes the stored series of a rollup's groups. Equal inputs give equal bits if there is only one thread.
    ///
    /// Fails if the source warns that samples may be missing.
    pub fn roll_up(
        &self,
        source: &dyn Source,
        input: &RollupInput,
        params: &Params,
    ) -> Result<BTreeMap<Labels, model::Samples>, Error> {
        let nothing = Expr { kind: Kind::String(Vec::new()), span: Default::default() };
        let evaluator = self.evaluator(source, "", &nothing, params, Steps::once(input.times.max.0), 0);
        let series = evaluator.roll_up(input)?;
        let Texts { warnings, .. } = evaluator.annotations.into_inner().into_texts("");
        warnings.into_iter().next().map_or(Ok(series), |warning| Err(Error::Execution(warning)))
    }

    /// Returns whether an instant query would have an answer with the rollups of `find`. Reads no samples.
    pub fn is_answered(
        &self,
        source: &dyn Source,
        text: &str,
        at: Timestamp,
        find: FindReplacements,
    ) -> Result<bool, Error> {
        let expr = parser::parse(text)?;
        let params = Params::default();
        // Durations may refer to the step of the query.
        let evaluator =
            self.evaluator(source, text, &expr, &params, Steps::once(at.0), self.options.subquery_step_ms);
        Ok(evaluator.plan_rollups(&expr, find)?.unanswered.is_empty())
    }

    pub(crate) fn evaluator<'a>(
        &'a self,
        source: &'a dyn Source,
        text: &'a str,
        expr: &Expr,
        params: &'a Params,
        query: Steps,
        query_step: i64,
    ) -> Evaluator<'a> {
        Evaluator {
            source,
            text,
            options: &self.options,
            params,
            lookback: params.lookback_ms.unwrap_or(self.options.lookback_ms),
            query,
            query_step,
            query_end: query.end(),
            budget: Budget::new(self.options.samples_max, &params.account),
            operands: Mutex::default(),
            annotations: Mutex::new(Annotations::default()),
            selected: Mutex::default(),
            piece: Mutex::default(),
            totals_only: TotalsOnly::of(expr),
            replacements: Default::default(),
            trace: params.explain.then(Trace::default),
            by_step: params.by_step.then(|| ByStep::new(query)),
        }
    }
}

/// Prepares the use of rollups. Returns the indexes of the steps that have no answer.
fn plan_rollups(evaluator: &mut Evaluator, expr: &mut Expr) -> Result<Vec<Range<usize>>, Error> {
    let source = evaluator.source;
    let plan = evaluator.plan_rollups(expr, &|selector, range| source.replacements(selector, range))?;
    if !plan.replacements.is_empty() {
        plan.wrap(expr);
    }
    for (span, text) in plan.warnings {
        if evaluator.params.needs_all_steps && !plan.unanswered.is_empty() {
            return Err(Error::Execution(text));
        }
        evaluator.annotations.get_mut().warn(span, text);
    }
    evaluator.replacements = plan.replacements;
    Ok(plan.unanswered)
}

fn finish(evaluator: Evaluator, value: Value) -> Result<Answer, Error> {
    let Texts { warnings, infos, approximations, corrections } =
        evaluator.annotations.into_inner().into_texts(evaluator.text);
    let (samples_read, samples_peak) = (evaluator.budget.read().samples, evaluator.budget.peak());
    let explained = evaluator.trace.and_then(Trace::finish);
    let by_step = evaluator.by_step.map(ByStep::finish).unwrap_or_default();
    drop((evaluator.operands, evaluator.budget, evaluator.selected));
    evaluator.params.account.keep((value.memory() + corrections.memory()) as u64)?;
    Ok(Answer {
        value,
        warnings,
        infos,
        approximations,
        corrections,
        samples_read,
        samples_peak,
        explained,
        by_step,
    })
}

fn instant_value(evaluator: &Evaluator, expr: &Expr, at: i64) -> Result<Value, Error> {
    if matches!(strip_parens(expr).kind, Kind::Matrix(_) | Kind::Subquery(_)) {
        let mut matrix: Vec<(Labels, Points)> = evaluator
            .range_vector(expr, at)?
            .into_iter()
            .map(|(labels, samples)| (labels, Points::of_samples(samples)))
            .collect();
        matrix.sort_by(|a, b| a.0.cmp(&b.0));
        return Ok(Value::Matrix(matrix));
    }
    Ok(match evaluator.eval(expr, Steps::once(at))? {
        eval::Value::Scalar(column) => Value::Scalar(at, column[0]),
        eval::Value::String(text) => Value::String(at, text),
        eval::Value::Vector(vector) => {
            let mut series = final_names(vector)?;
            eval::order::settle(expr, &mut series);
            let sample = |s: Series| s.column.point(0).map(|point| (s.labels, at, point));
            Value::Vector(series.into_iter().filter_map(sample).collect())
        }
    })
}

fn range_value(
    evaluator: &Evaluator,
    expr: &Expr,
    steps: Steps,
    unanswered: &[Range<usize>],
) -> Result<Value, Error> {
    let wrong = |kind: &str| {
        let text =
            format!("invalid expression type {kind:?} for range query, must be Scalar or instant Vector");
        Err(Error::BadData(text))
    };
    match strip_parens(expr).kind {
        Kind::Matrix(_) | Kind::Subquery(_) => return wrong("range vector"),
        Kind::String(_) => return wrong("string"),
        _ => {}
    }
    let is_answered = |step: usize| !unanswered.iter().any(|steps| steps.contains(&step));
    match evaluator.eval(expr, steps)? {
        eval::Value::String(_) => wrong("string"),
        eval::Value::Scalar(column) => {
            let points = steps.iter().zip(column).enumerate().filter(|(step, _)| is_answered(*step));
            let points = points.map(|(_, point)| point).collect();
            Ok(Value::Matrix(Vec::from_iter(
                (0..steps.count).any(is_answered).then_some((Labels::default(), points)),
            )))
        }
        eval::Value::Vector(mut vector) => {
            if !unanswered.is_empty() {
                vector.iter_mut().for_each(|series| series.column.retain(is_answered));
                vector.retain(|series| !series.column.is_empty());
            }
            let mut series = final_names(vector)?;
            series.sort_by(|a, b| a.labels.cmp(&b.labels));
            let points = |series: Series| (series.labels, Points::of_column(steps, series.column));
            Ok(Value::Matrix(series.into_iter().map(points).collect()))
        }
    }
}

/// Applies delayed name removal: drops the marked names and merges the series whose labels become equal.
fn final_names(vector: Vec<Series>) -> Result<Vec<Series>, Error> {
    if !vector.iter().any(|s| s.drop_name) {
        return Ok(vector);
    }
    eval::output::merge_duplicates(vector.into_iter().map(eval::without_metadata).collect())
}

/// Formats a number with thousands separators, as in `11,000`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
