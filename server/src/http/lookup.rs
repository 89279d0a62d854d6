//! Lookup endpoints: `series`, `labels`, `label/…/values` and `metadata`.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, Notes};
use super::params::{Params, unescape_label_name};
use super::query::TRUNCATED;
use model::{LabelQuery, Limited};

/// `/api/v1/series`
pub fn series(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    if !params.has("match[]") {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let (asked, ours) = limits(params, context.app.config.limits.lookup_series_max)?;
    let range = params.lookup_range()?;
    let selectors = params.selectors().map_err(|e| ApiError::parameter("match[]", e.message))?;
    let query = LabelQuery { selectors, range, limit: Some(asked.min(ours)), shards: None };
    let found = context.reader.series(&query)?;
    respond(found, asked, ours, "limits.lookup_series_max", |json, labels| {
        json.labels(&labels);
    })
}

/// `/api/v1/labels`
pub fn labels(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let (asked, ours) = limits(params, context.app.config.limits.lookup_names_max)?;
    let found = context.reader.label_names(&label_query(params, asked.min(ours))?)?;
    respond(found, asked, ours, "limits.lookup_names_max", |json, name| {
        json.string(&name);
    })
}

/// `/api/v1/label/{name}/values`
pub fn label_values(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let name = context.request.uri.path().rsplit('/').nth(1).unwrap_or("");
    let decoded: Vec<u8> = percent_encoding::percent_decode_str(name).collect();
    let name = String::from_utf8(decoded).map_err(|e| {
        ApiError::bad_data(format!("invalid label name: \"{}\"", e.as_bytes().escape_ascii()))
    })?;
    let name = unescape_label_name(&name);
    if name.is_empty() {
        return Err(ApiError::bad_data("invalid label name: \"\""));
    }
    let (asked, ours) = limits(params, context.app.config.limits.lookup_names_max)?;
    let found = context.reader.label_values(&name, &label_query(params, asked.min(ours))?)?;
    respond(found, asked, ours, "limits.lookup_names_max", |json, value| {
        json.string(&value);
    })
}

/// `/api/v1/metadata`
pub fn metadata(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let count = |name| params.int(name).map_err(|_| ApiError::bad_data(format!("{name} must be a number")));
    // As in Prometheus, `limit=0` returns no families, but `limit_per_metric=0` means unlimited.
    let families_max = count("limit")?.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
    let per_family_max = count("limit_per_metric")?.filter(|n| *n > 0);
    let per_family_max = per_family_max.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
    let items = context.reader.metadata(params.get("metric"))?;
    json::success(&Notes::default(), |json| {
        json::metadata(json, &items, families_max, per_family_max);
        Ok(())
    })
}

fn limits(params: &Params, ours: u64) -> Result<(usize, usize), ApiError> {
    Ok((params.limit()?.unwrap_or(usize::MAX), usize::try_from(ours).unwrap_or(usize::MAX)))
}

fn label_query(params: &Params, limit: usize) -> Result<LabelQuery, ApiError> {
    Ok(LabelQuery {
        range: params.lookup_range()?,
        selectors: params.selectors()?,
        limit: Some(limit),
        shards: None,
    })
}

fn respond<T>(
    found: Limited<T>,
    asked: usize,
    ours: usize,
    key: &str,
    item: impl FnMut(&mut Json, T),
) -> Result<Vec<u8>, ApiError> {
    let mut notes = Notes { warnings: found.warnings, ..Notes::default() };
    if found.truncated && asked <= ours {
        notes.warnings.push(TRUNCATED.to_string());
    } else if found.truncated {
        notes.warnings.push(format!("{TRUNCATED} of {ours} (raise `{key}` to allow more)"));
    }
    json::success(&notes, |json| {
        json.list(found.items, item);
        Ok(())
    })
}
