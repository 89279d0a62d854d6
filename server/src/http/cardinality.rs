//! `/api/v1/status/cardinality`: the metrics and labels that contribute the most series across the cluster.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Notes};
use super::params::Params;
use crate::cardinality::{Census, METRIC};
use model::{LabelQuery, MatchOp, Matcher, TimeRange};
use std::sync::atomic::Ordering;

const HOUR_MS: i64 = 3_600_000;
/// Number of items per list if the request has no `limit`.
const LIMIT_DEFAULT: usize = 20;
/// Maximum number of metrics per series lookup.
const GROUP_METRICS_MAX: usize = 256;

/// Reports on the hour before `time`, compared with the same hour one day earlier.
pub fn cardinality(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let limit = params.limit()?.unwrap_or(LIMIT_DEFAULT);
    let end = params.optional_time("time")?.unwrap_or(context.now).0;
    let selectors = params.selectors()?;
    let mut warnings = Vec::new();
    let now = count_hour(context, &selectors, end, &mut warnings)?;
    let before = count_hour(context, &selectors, end.saturating_sub(24 * HOUR_MS), &mut warnings)?;
    warnings.sort_unstable();
    warnings.dedup();
    json::success(&Notes { warnings, ..Notes::default() }, |json| {
        json.value(&now.report(&before, params.get("label"), limit));
        Ok(context.check_answer(json.0.len())?)
    })
}

/// Counts the series in the hour before `end`. Metrics are looked up in groups to bound memory, and a group with more
/// than `limits.query_series_max` series is split in half.
fn count_hour(
    context: &Context,
    selectors: &[Vec<Matcher>],
    end: i64,
    warnings: &mut Vec<String>,
) -> Result<Census, ApiError> {
    let limits = &context.app.config.limits;
    let range = TimeRange::new(end.saturating_sub(HOUR_MS), end);
    let lookup = |selectors, limit: u64| LabelQuery {
        selectors,
        range,
        limit: usize::try_from(limit).ok(),
        shards: None,
    };
    let names = context.source.label_values(METRIC, &lookup(selectors.to_vec(), limits.lookup_names_max))?;
    warnings.extend(names.warnings);
    if names.truncated {
        warnings.push(format!("only {} metrics are counted (`limits.lookup_names_max`)", names.items.len()));
    }
    let mut census = Census::default();
    let mut groups: Vec<&[String]> = names.items.chunks(GROUP_METRICS_MAX).collect();
    while let Some(group) = groups.pop() {
        if context.cancel.load(Ordering::Relaxed) {
            return Err(model::Error::Canceled.into());
        }
        let found = context.source.series(&lookup(narrow(selectors, group)?, limits.query_series_max))?;
        if found.truncated && group.len() > 1 {
            groups.extend(group.chunks(group.len().div_ceil(2)));
            continue;
        }
        if found.truncated {
            let (count, metric) = (found.items.len(), &group[0]);
            warnings.push(format!("only {count} series of {metric} are counted (`limits.query_series_max`)"));
        }
        warnings.extend(found.warnings);
        census.add(&found.items);
        let (max, got) = (limits.query_fetch_bytes_max.0, census.bytes() as u64);
        if got > max {
            let key = "limits.query_fetch_bytes_max";
            return Err(model::Error::Limit { what: "bytes of label values", key, max, got }.into());
        }
    }
    Ok(census)
}

/// Restricts `selectors` to the given metric names.
fn narrow(selectors: &[Vec<Matcher>], metrics: &[String]) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let pattern = metrics.iter().map(|name| regex_syntax::escape(name)).collect::<Vec<_>>().join("|");
    let matcher = Matcher::new(METRIC, MatchOp::Matches, pattern)
        .map_err(|error| ApiError::bad_data(error.to_string()))?;
    let mut narrowed = if selectors.is_empty() { vec![Vec::new()] } else { selectors.to_vec() };
    narrowed.iter_mut().for_each(|selector| selector.push(matcher.clone()));
    Ok(narrowed)
}
