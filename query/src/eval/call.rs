//! Function calls.

use super::{Arguments, Evaluator, Steps, Value, map_floats, map_histograms};
use crate::ast::{Call, Span};
use crate::engine::Error;
use crate::functions::{Order, Run};

impl Evaluator<'_> {
    /// Evaluates a function call at all steps.
    pub fn call(&self, call: &Call, span: Span, steps: Steps) -> Result<Value, Error> {
        let args = Arguments { evaluator: self, call, steps };
        if call.function.order == Order::Given && steps.count > 1 {
            let text = "sort is ineffective for range queries since results are always ordered by labels";
            self.annotations.lock().warn(span, text);
        }
        let vector = match call.function.run {
            Run::Scalar(function) => return function(&args).map(Value::Scalar),
            Run::Range(function) => {
                let range_call = self.range_call_with(call, function, steps)?;
                return self.eval_range_call(&range_call, steps).map(Value::Vector);
            }
            Run::Vector(function) => function(&args)?,
            Run::Histogram(function) => map_histograms(args.vector(0)?, function),
            Run::Value(function) => {
                let vector = match args.count() {
                    0 => vec![args.unlabeled_series(steps.iter().map(|t| t as f64 / 1000.0).collect())?],
                    _ => args.vector(0)?,
                };
                map_floats(vector, |_, v| function(v))
            }
        };
        let vector = if call.function.keeps_name { vector } else { self.drop_names(vector)? };
        Ok(Value::Vector(vector))
    }
}
