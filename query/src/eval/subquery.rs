//! Subqueries, which evaluate an inner expression at their own steps.

use super::{Evaluator, Series, Steps};
use crate::ast::Subquery;
use crate::engine::Error;

impl Evaluator<'_> {
    /// Evaluates the inner expression. Returns the inner steps and the resulting series.
    pub fn subquery(
        &self,
        subquery: &Subquery,
        ends: Steps,
        width: i64,
    ) -> Result<(Steps, Vec<Series>), Error> {
        let inner = self.subquery_steps(subquery, ends, width)?;
        if inner.count == 0 {
            return Ok((inner, Vec::new()));
        }
        Ok((inner, self.eval_vector(&subquery.expr, inner)?))
    }

    /// Returns the multiples of the subquery's step in `(ends.start - width, ends.end()]`.
    pub fn subquery_steps(&self, subquery: &Subquery, ends: Steps, width: i64) -> Result<Steps, Error> {
        let step = match &subquery.step {
            Some(step) => self.positive_millis(step)?,
            None => self.options.subquery_step_ms.max(1),
        };
        let after = ends.start.saturating_sub(width);
        let start = (after.div_euclid(step) + 1).saturating_mul(step);
        let last = ends.end().div_euclid(step).saturating_mul(step);
        let count = if last < start { 0 } else { (last.saturating_sub(start) / step + 1) as u64 };
        if count > self.options.subquery_steps_max {
            return Err(Error::Source(model::Error::Limit {
                what: "steps of a subquery",
                key: "limits.query_subquery_steps_max",
                max: self.options.subquery_steps_max,
                got: count,
            }));
        }
        Ok(Steps { start, step, count: count as usize })
    }
}
