//! `/api/v1/status/cardinality`: the metrics and labels that contribute the most series across the cluster.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Notes};
use super::params::Params;

const LIMIT_DEFAULT: usize = 20;

/// Reports on the hour before `time`, compared with the same hour one day earlier.
pub fn cardinality(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let limit = params.limit()?.unwrap_or(LIMIT_DEFAULT);
    let end = params.optional_time("time")?.unwrap_or(context.now);
    let (mut report, warnings) =
        context.reader.cardinality(&params.selectors(context.account())?, end, params.get("label"), limit)?;
    context.app.database()?.usage.mark_needed(context.reader, &mut report.labels);
    json::success(&Notes { warnings, ..Notes::default() }, |json| {
        json.value(&report);
        Ok(context.check_answer(json.0.len())?)
    })
}
