//! The [`Function`] descriptor. [`super::FUNCTIONS`] has one entry per PromQL function.

use super::range::Prepared;
use crate::ast::{Extension, ValueType};
use crate::engine::Error;
use crate::eval::{Arguments, Detail, DetailNeeded, Needs, Series};
use model::histogram::FloatHistogram;
use std::fmt;

/// Describes a PromQL function for the parser, the evaluator and the generated documentation.
pub struct Function {
    pub name: &'static str,
    /// The argument types.
    pub args: &'static [Argument],
    /// Minimum and maximum number of occurrences of the last argument.
    last_count: (usize, usize),
    /// The feature flag that Prometheus requires for this function. Sarsen always enables the function.
    pub flag: Option<&'static str>,
    /// The implementation.
    pub(crate) run: Run,
    /// Whether the result can vary between steps even if the arguments are step-invariant.
    pub(crate) varies: bool,
    /// Whether the result keeps the metric name. If not, the evaluator drops it.
    pub(crate) keeps_name: bool,
    pub(crate) order: Order,
    /// Whether each result series depends on one input series only, and keeps its labels apart from the metadata.
    pub(crate) is_per_series: bool,
    /// Whether the function expects counters. If so, a metric name without a counter suffix yields an info.
    pub(crate) wants_counter: bool,
    /// The histogram detail that the function needs from its arguments.
    pub(crate) asks: DetailNeeded,
    /// The properties of a window that the function depends on, which decide whether summaries give the same result.
    pub(crate) needs: Needs,
    /// The range selector modifiers that the function supports.
    pub(crate) extensions: &'static [Extension],
}

/// The type of a function argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Argument {
    Scalar,
    Vector,
    Range,
    /// A string literal.
    String,
    /// Label matchers in braces. They are not evaluated as a selector, so they may all match the empty string.
    Matchers,
}

/// A function's implementation. The variant determines the result type.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Returns one number per step.
    Scalar(fn(&Arguments) -> Result<Vec<f64>, Error>),
    /// Maps each float of a vector. Without an argument, maps the step's timestamp in seconds.
    Value(fn(f64) -> f64),
    /// Maps each native histogram of a vector to a number.
    Histogram(fn(&FloatHistogram) -> f64),
    /// Prepares a sliding-window computation over a range vector.
    Range(fn(&Arguments) -> Prepared),
    /// Returns an instant vector at all steps.
    Vector(fn(&Arguments) -> Result<Vec<Series>, Error>),
}

/// A function's effect on the order of series in an instant query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The result has no defined order.
    Lost,
    /// The result keeps the order of the first argument.
    Kept,
    /// The function sorts its result.
    Given,
}

/// The Prometheus feature flag for experimental functions.
const EXPERIMENTAL: &str = "promql-experimental-functions";

impl Function {
    /// Returns the result type.
    pub fn returns(&self) -> ValueType {
        match self.run {
            Run::Scalar(_) => ValueType::Scalar,
            Run::Value(_) | Run::Histogram(_) | Run::Range(_) | Run::Vector(_) => ValueType::Vector,
        }
    }

    /// Returns the minimum and maximum number of arguments.
    pub fn arity(&self) -> (usize, usize) {
        match self.args.len().checked_sub(1) {
            None => (0, 0),
            Some(others) => (others + self.last_count.0, others.saturating_add(self.last_count.1)),
        }
    }

    const fn new(name: &'static str, args: &'static [Argument], run: Run) -> Function {
        Function {
            name,
            args,
            last_count: (1, 1),
            flag: None,
            run,
            varies: false,
            keeps_name: false,
            order: Order::Lost,
            is_per_series: matches!(run, Run::Value(_) | Run::Histogram(_) | Run::Range(_)),
            wants_counter: false,
            asks: DetailNeeded::For(Detail::Whole),
            needs: Needs::Samples,
            extensions: &[],
        }
    }

    /// See [`Run::Scalar`].
    pub(super) const fn scalar(
        name: &'static str,
        args: &'static [Argument],
        run: fn(&Arguments) -> Result<Vec<f64>, Error>,
    ) -> Function {
        Function::new(name, args, Run::Scalar(run))
    }

    /// See [`Run::Value`].
    pub(super) const fn value(name: &'static str, run: fn(f64) -> f64) -> Function {
        Function::new(name, &[Argument::Vector], Run::Value(run)).keeps_order()
    }

    /// See [`Run::Histogram`].
    pub(super) const fn histogram(name: &'static str, run: fn(&FloatHistogram) -> f64) -> Function {
        Function::new(name, &[Argument::Vector], Run::Histogram(run)).keeps_order()
    }

    /// Creates a date function. Its argument is in Unix seconds and defaults to the step's timestamp.
    pub(super) const fn date(name: &'static str, run: fn(f64) -> f64) -> Function {
        Function::value(name, run).last(0, 1).varies()
    }

    /// See [`Run::Range`].
    pub(super) const fn range(name: &'static str, run: fn(&Arguments) -> Prepared) -> Function {
        Function::new(name, &[Argument::Range], Run::Range(run))
    }

    /// See [`Run::Vector`].
    pub(super) const fn vector(
        name: &'static str,
        args: &'static [Argument],
        run: fn(&Arguments) -> Result<Vec<Series>, Error>,
    ) -> Function {
        Function::new(name, args, Run::Vector(run))
    }

    /// Sets the argument types.
    pub(super) const fn of(self, args: &'static [Argument]) -> Function {
        Function { args, ..self }
    }

    /// Allows the last argument to occur between `least` and `most` times.
    pub(super) const fn last(self, least: usize, most: usize) -> Function {
        Function { last_count: (least, most), ..self }
    }

    /// Marks the function as experimental in Prometheus.
    pub(super) const fn experimental(self) -> Function {
        Function { flag: Some(EXPERIMENTAL), ..self }
    }

    /// See [`Function::varies`].
    pub(super) const fn varies(self) -> Function {
        Function { varies: true, ..self }
    }

    /// See [`Function::keeps_name`].
    pub(super) const fn keeps_name(self) -> Function {
        Function { keeps_name: true, ..self }
    }

    /// See [`Order::Kept`].
    pub(super) const fn keeps_order(self) -> Function {
        Function { order: Order::Kept, ..self }
    }

    /// See [`Function::is_per_series`]. Such a function also keeps the order.
    pub(super) const fn per_series(self) -> Function {
        Function { is_per_series: true, ..self.keeps_order() }
    }

    /// See [`Order::Given`]. Sorted series keep their names.
    pub(super) const fn sorts(self) -> Function {
        Function { order: Order::Given, keeps_name: true, ..self }
    }

    /// See [`Function::wants_counter`].
    pub(super) const fn wants_counter(self) -> Function {
        Function { wants_counter: true, ..self }
    }

    /// Declares that the function needs only the count and sum of histograms.
    pub(super) const fn of_totals(self) -> Function {
        Function { asks: DetailNeeded::For(Detail::Totals), ..self }
    }

    /// Declares that the function needs only as much histogram detail as is needed from its result.
    pub(super) const fn passes_histograms(self) -> Function {
        Function { asks: DetailNeeded::ForTheSame, ..self }
    }

    /// See [`Function::needs`].
    pub(super) const fn needs(self, needs: Needs) -> Function {
        Function { needs, ..self }
    }

    /// See [`Function::extensions`].
    pub(super) const fn extensions(self, extensions: &'static [Extension]) -> Function {
        Function { extensions, ..self }
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Argument {
    /// Returns the expression type that this argument requires.
    pub fn value_type(self) -> ValueType {
        match self {
            Argument::Scalar => ValueType::Scalar,
            Argument::Vector | Argument::Matchers => ValueType::Vector,
            Argument::Range => ValueType::Matrix,
            Argument::String => ValueType::String,
        }
    }
}
