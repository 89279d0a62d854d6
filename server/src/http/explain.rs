//! Converts a query's execution profile to its API form.

use query::PlanNode;

/// Converts `part` and its children recursively.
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
