//! Lookup endpoints: `series`, `labels`, `label/…/values` and `metadata`.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, Notes};
use super::params::{Params, unescape_label_name};
use super::query::TRUNCATED;
use super::text::{Frame, Text};
use crate::problems::printable;
use model::{LabelQuery, Labels, Limited};

/// `/api/v1/series`
pub fn series(context: &Context, params: &Params) -> Result<Text, ApiError> {
    if !params.has("match[]") {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let (asked, ours) = limits(params, context.app.config.limits.lookup_series_max)?;
    let range = params.lookup_range()?;
    let selectors = params.selectors(context.account()).map_err(|error| error.in_parameter("match[]"))?;
    let found = context.reader.series(&context.reader.lookup(selectors, range, asked.min(ours)))?;
    let frame = frame(context, &found, asked, ours, "limits.lookup_series_max");
    let bytes_max = |labels: &Labels| json::escaped_bytes_max(labels.as_bytes().len());
    let write = |json: &mut Json, labels: &Labels| {
        json.labels(labels);
    };
    Ok(Text::list(frame, found.items, bytes_max, write, context.account())?)
}

/// `/api/v1/labels`
pub fn labels(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let (asked, ours) = limits(params, context.app.config.limits.lookup_names_max)?;
    let found = context.reader.label_names(&label_query(context, params, asked.min(ours))?)?;
    names(context, found, asked, ours)
}

/// `/api/v1/label/{name}/values`
pub fn label_values(context: &Context, params: &Params) -> Result<Text, ApiError> {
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
    let found = context.reader.label_values(&name, &label_query(context, params, asked.min(ours))?)?;
    names(context, found, asked, ours)
}

/// `/api/v1/metadata`
pub fn metadata(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let count = |name| params.int(name).map_err(|_| ApiError::bad_data(format!("{name} must be a number")));
    // As in Prometheus, `limit=0` returns no families, but `limit_per_metric=0` means unlimited.
    let families_max = count("limit")?.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
    let per_family_max = count("limit_per_metric")?.filter(|n| *n > 0);
    let per_family_max = per_family_max.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
    let items = context.reader.metadata(params.get("metric"))?;
    context.reserve_answer(
        items.iter().map(|one| 64 + one.family.len() + one.help.len() + one.unit.len()).sum(),
    )?;
    json::success(&Notes::default(), |json| {
        json::metadata(json, &items, families_max, per_family_max);
        Ok(())
    })
}

fn limits(params: &Params, ours: u64) -> Result<(usize, usize), ApiError> {
    Ok((params.limit()?.unwrap_or(usize::MAX), usize::try_from(ours).unwrap_or(usize::MAX)))
}

fn label_query(context: &Context, params: &Params, limit: usize) -> Result<LabelQuery, ApiError> {
    let range = params.lookup_range()?;
    Ok(context.reader.lookup(params.selectors(context.account())?, range, limit))
}

/// Responds with label names or values.
fn names(context: &Context, found: Limited<String>, asked: usize, ours: usize) -> Result<Text, ApiError> {
    let frame = frame(context, &found, asked, ours, "limits.lookup_names_max");
    let write = |json: &mut Json, name: &String| {
        json.string(name);
    };
    Ok(Text::list(frame, found.items, |name| json::escaped_bytes_max(name.len()), write, context.account())?)
}

/// Returns the frame of a response, which warns if the client's limit or ours has truncated it.
fn frame<T>(context: &Context, found: &Limited<T>, asked: usize, ours: usize, key: &'static str) -> Frame {
    let mut notes = Notes { warnings: model::Warning::texts(&found.warnings), ..Notes::default() };
    if found.truncated && asked <= ours {
        notes.warnings.push(TRUNCATED.to_string());
    } else if found.truncated {
        context.app.report_limit(
            context.request.extensions.get(),
            &printable(context.request.uri.path()),
            key,
        );
        notes.warnings.push(format!("{TRUNCATED} of {ours} (raise `{key}` to allow more)"));
    }
    json::success_frame("[", Json(b"]".into()), &notes)
}
