//! What each part of a query cost.

use super::Evaluator;
use super::budget::Read;
use crate::ast::Span;
use crate::engine::Error;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A part of a query that was evaluated, with the parts inside it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlanNode {
    /// The expression as it was written.
    pub text: String,
    /// How long it took, with the parts inside.
    pub time: Duration,
    /// Series that it gave; for a selector whose series are used up as they are read, those that it found.
    pub series: usize,
    /// Samples that it read, with the parts inside.
    pub samples: u64,
    /// What these took in memory.
    pub bytes: u64,
    /// The parts inside, in the order in which they were evaluated.
    pub parts: Vec<PlanNode>,
}

/// The parts under way, the outermost first. Parts are evaluated one after the other; only the series of one are spread over threads.
#[derive(Debug)]
pub struct Trace(Mutex<Vec<PlanNode>>);

impl Default for Trace {
    fn default() -> Trace {
        // What the whole query is put into.
        Trace(Mutex::new(vec![PlanNode::default()]))
    }
}

impl Trace {
    /// The whole query, once it has ended.
    pub fn finish(self) -> Option<PlanNode> {
        self.0.into_inner().pop()?.parts.pop()
    }
}

/// When a part began, and what was read before it.
pub struct Began(Instant, Read);

/// Apart from `explained`, nothing here may take the stack while the parts inside are evaluated: queries are nested deeply.
impl Evaluator<'_> {
    /// Evaluates the part at `span`, and remembers what it cost if that is wanted. `series` says how many it gave.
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

    /// Begins a part, if it is wanted what parts cost.
    pub fn begin_part(&self) -> Option<Began> {
        let Trace(parts) = self.trace.as_ref()?;
        parts.lock().push(PlanNode::default());
        Some(Began(Instant::now(), self.budget.read()))
    }

    /// Ends the part that began last and gave so many series. After an error there is no answer to show parts in.
    pub fn end_part(&self, began: Option<Began>, span: Span, series: usize) {
        let (Some(Trace(parts)), Some(Began(began, before))) = (&self.trace, began) else { return };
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
