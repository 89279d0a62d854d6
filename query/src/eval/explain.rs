//! Query explanation: measures the cost of each subexpression.

use super::Evaluator;
use super::budget::Read;
use crate::ast::Span;
use crate::engine::Error;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The cost of an evaluated subexpression, with a child node for each of its own subexpressions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlanNode {
    /// The source text of the expression.
    pub text: String,
    /// Evaluation time, including children.
    pub time: Duration,
    /// Number of series returned, or consumed if they were streamed into an aggregation.
    pub series: usize,
    /// Number of samples read, including children.
    pub samples: u64,
    /// In-memory size of the samples read.
    pub bytes: u64,
    /// The children, in evaluation order.
    pub parts: Vec<PlanNode>,
}

/// The stack of subexpressions being evaluated, outermost first. One stack suffices because subexpressions run
/// sequentially; only the series within a subexpression are processed in parallel.
#[derive(Debug)]
pub struct Trace(Mutex<Vec<PlanNode>>);

impl Default for Trace {
    fn default() -> Trace {
        // A placeholder parent for the query's root node.
        Trace(Mutex::new(vec![PlanNode::default()]))
    }
}

impl Trace {
    /// Returns the root node. Call this after the query has finished.
    pub fn finish(self) -> Option<PlanNode> {
        self.0.into_inner().pop()?.parts.pop()
    }
}

/// The start time of a subexpression and the read totals at that time.
pub struct TraceStart(Instant, Read);

/// Queries nest deeply, so stack space is scarce: of these methods, only `explained` may stay on the stack while
/// subexpressions are evaluated.
impl Evaluator<'_> {
    /// Runs `evaluate` and, if tracing is enabled, records its cost for `span`. `series` counts the result's series.
    pub fn explained<T>(
        &self,
        span: Span,
        series: impl FnOnce(&T) -> usize,
        evaluate: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let began = self.begin_part();
        let result = evaluate()?;
        self.end_part(began, span, series(&result));
        Ok(result)
    }

    /// Runs `evaluate` and returns its cost instead of recording it. The trace stays usable after an error.
    pub fn explained_apart<T>(
        &self,
        evaluate: impl FnOnce() -> Result<T, Error>,
    ) -> Result<(T, PlanNode), Error> {
        let Some(Trace(stack)) = &self.trace else { return Ok((evaluate()?, PlanNode::default())) };
        let depth = stack.lock().len();
        stack.lock().push(PlanNode::default());
        let result = self.explained(Span::default(), |_| 0, evaluate);
        let node = stack.lock().drain(depth..).next().and_then(|mut parent| parent.parts.pop());
        Ok((result?, node.unwrap_or_default()))
    }

    /// Records `nodes` as children of the innermost subexpression, and adds up those that repeat for several pieces.
    pub fn add_explained(&self, nodes: Vec<PlanNode>) {
        if let Some(Trace(stack)) = &self.trace
            && let Some(parent) = stack.lock().last_mut()
        {
            add_up(&mut parent.parts, nodes);
        }
    }

    /// Starts measuring a subexpression. Returns `None` if tracing is disabled.
    pub fn begin_part(&self) -> Option<TraceStart> {
        let Trace(parts) = self.trace.as_ref()?;
        parts.lock().push(PlanNode::default());
        Some(TraceStart(Instant::now(), self.budget.read()))
    }

    /// Finishes measuring the innermost subexpression. Not needed after an error, because the trace is then discarded.
    pub fn end_part(&self, began: Option<TraceStart>, span: Span, series: usize) {
        let (Some(Trace(parts)), Some(TraceStart(began, before))) = (&self.trace, began) else { return };
        let read = self.budget.read();
        let text = self.text.get(span.start as usize..span.end as usize).unwrap_or_default();
        let mut parts = parts.lock();
        if let Some(own) = parts.pop()
            && let Some(above) = parts.last_mut()
        {
            above.parts.push(PlanNode {
                text: text.split_whitespace().collect::<Vec<_>>().join(" "),
                time: began.elapsed(),
                series,
                samples: read.samples - before.samples,
                bytes: read.bytes - before.bytes,
                parts: own.parts,
            });
        }
    }
}

/// Adds each of `nodes` to the node in `totals` that has the same text, and likewise for their children.
fn add_up(totals: &mut Vec<PlanNode>, nodes: Vec<PlanNode>) {
    for PlanNode { text, time, series, samples, bytes, parts } in nodes {
        let at = totals.iter().position(|total| total.text == text).unwrap_or_else(|| {
            totals.push(PlanNode { text, ..PlanNode::default() });
            totals.len() - 1
        });
        let total = &mut totals[at];
        total.time += time;
        total.series += series;
        total.samples += samples;
        total.bytes += bytes;
        add_up(&mut total.parts, parts);
    }
}
