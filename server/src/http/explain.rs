//! What each part of a query cost, in JSON.

use query::PlanNode;

/// A part with those inside it.
pub fn describe(part: &PlanNode) -> api::ExplainedPart {
    api::ExplainedPart {
        expr: part.text.clone(),
        seconds: part.time.as_secs_f64(),
        series: part.series,
        samples: part.samples,
        bytes: part.bytes,
        parts: part.parts.iter().map(describe).collect(),
    }
}
