//! The arguments of a function call.

use super::{Column, Evaluator, Series, Steps, strip_parens};
use crate::ast::{Call, Expr, Extension, Kind};
use crate::engine::Error;
use model::Labels;

/// The arguments of a function call. Each is evaluated on demand, at all steps.
#[derive(Clone, Copy)]
pub struct Arguments<'a> {
    pub evaluator: &'a Evaluator<'a>,
    pub call: &'a Call,
    pub steps: Steps,
}

impl<'a> Arguments<'a> {
    /// Returns the number of arguments given.
    pub fn count(&self) -> usize {
        self.call.args.len()
    }

    /// Returns the unevaluated argument at `index`.
    pub fn expr(&self, index: usize) -> &'a Expr {
        &self.call.args[index]
    }

    /// Evaluates the argument at `index` as an instant vector.
    pub fn vector(&self, index: usize) -> Result<Vec<Series>, Error> {
        self.evaluator.eval_vector(self.expr(index), self.steps)
    }

    /// Evaluates the argument at `index` as a scalar.
    pub fn scalar(&self, index: usize) -> Result<Vec<f64>, Error> {
        self.evaluator.eval_scalar(self.expr(index), self.steps)
    }

    /// Evaluates the argument at `index` as a string.
    pub fn string(&self, index: usize) -> Result<String, Error> {
        self.evaluator.eval_string(self.expr(index))
    }

    /// Evaluates all arguments from index `from` onward as strings.
    pub fn strings(&self, from: usize) -> Result<Vec<String>, Error> {
        (from..self.count()).map(|index| self.string(index)).collect()
    }

    /// Returns the `anchored` or `smoothed` modifier of the range selector argument, if any.
    pub fn extension(&self) -> Extension {
        let of_range = |arg| match &strip_parens(arg).kind {
            Kind::Matrix(matrix) => Some(matrix.selector.extension),
            _ => None,
        };
        self.call.args.iter().find_map(of_range).unwrap_or_default()
    }

    /// Builds a series without labels from `floats`, and charges it to the budget.
    pub fn unlabeled_series(&self, floats: Vec<f64>) -> Result<Series, Error> {
        let held = self.evaluator.budget.hold(floats.len())?;
        let column = Column { floats, histograms: Vec::new(), held };
        Ok(Series { labels: Labels::default(), drop_name: false, column })
    }
}
