//! The request headers and parameters of M3. `docs/start/migrate.md` has the effect of each.

use super::error::ApiError;
use super::namespace::InPath;
use super::params::Params;
use super::warning::Warning;
use crate::app::App;
use api::{Problem, ProblemKind};
use axum::http::request::Parts;
use database::Consistency;
use serde::Deserialize;

const METRICS_TYPE: &str = "m3-metrics-type";
const STORAGE_POLICY: &str = "m3-storage-policy";
const MAP_TAGS: &str = "m3-map-tags-json";
const READ_CONSISTENCY: &str = "m3-read-consistency-level";
/// The headers that change no result.
const HARMLESS: [&str; 3] = ["m3-source", "m3-engine", "m3-limit-require-exhaustive"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mappers {
    tag_mappers: Vec<Mapper>,
}

/// M3 implements no other operation either.
#[derive(Deserialize)]
struct Mapper {
    write: Tag,
}

#[derive(Deserialize)]
struct Tag {
    tag: String,
    value: String,
}

fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a [u8]> {
    request.headers.get(name).map(|value| value.as_bytes().trim_ascii()).filter(|value| !value.is_empty())
}

/// Returns whether `m3_compatibility` is on, and otherwise suggests it for this request.
pub fn is_imitated(app: &App, request: &Parts) -> bool {
    if let Some(db) = app.opened().filter(|_| !app.config.m3_compatibility) {
        db.writes.detector.suggest("m3_compatibility", || {
            let path = crate::problems::printable(request.uri.path());
            let cause = format!("a client uses the Influx path, headers or parameters of M3 at {path}");
            let fix = "with `m3_compatibility`, it gets the names, tags and consistency of M3";
            Problem::new(ProblemKind::Suggestion, cause, fix)
        });
    }
    app.config.m3_compatibility
}

fn warn_of_others(request: &Parts, honored: Option<&str>) {
    let is_ignored = |name: &&str| {
        name.starts_with("m3-")
            && !HARMLESS.contains(name)
            && Some(*name) != honored
            && header(request, name) != Some(b"unaggregated")
    };
    if let Some(name) = request.headers.keys().map(|name| name.as_str()).find(is_ignored) {
        let text = format!(
            "the header `{name:.64}` is not supported, or needs `m3_compatibility`; see the manual on migrating from M3"
        );
        Warning::of(&request.extensions).set("unsupported_header", text);
    }
}

/// Returns the labels that a write sets on every series.
pub fn of_write(app: &App, request: &Parts) -> Result<Vec<(String, String)>, ApiError> {
    if !request.headers.keys().any(|name| name.as_str().starts_with("m3-")) {
        return Ok(Vec::new());
    }
    if header(request, METRICS_TYPE).is_some_and(|kind| kind.eq_ignore_ascii_case(b"aggregated"))
        && request.extensions.get::<InPath>().is_none()
    {
        return Err(ApiError::bad_data(format!(
            "`{METRICS_TYPE}: aggregated` with `{STORAGE_POLICY}` would mix these samples with the raw ones; name a namespace for them with the path prefix /ns/NAME"
        )));
    }
    let mappers = header(request, MAP_TAGS).filter(|_| is_imitated(app, request));
    warn_of_others(request, mappers.map(|_| MAP_TAGS));
    let Some(mappers) = mappers else { return Ok(Vec::new()) };
    let Mappers { tag_mappers } = serde_json::from_slice(mappers).map_err(|error| {
        ApiError::bad_data(format!("the header `{MAP_TAGS}` takes only `write` mappers: {error}"))
    })?;
    let tags = tag_mappers.into_iter().map(|Mapper { write }| (write.tag, write.value));
    Ok(std::collections::BTreeMap::from_iter(tags).into_iter().collect())
}

/// Returns the consistency that a read asks for.
pub fn of_read(app: &App, request: &Parts) -> Result<Option<Consistency>, ApiError> {
    let level = header(request, READ_CONSISTENCY).filter(|_| is_imitated(app, request));
    warn_of_others(request, level.map(|_| READ_CONSISTENCY));
    match level {
        None => Ok(None),
        Some(b"none" | b"one") => Ok(Some(Consistency::One)),
        Some(b"unstrict_majority" | b"majority" | b"unstrict_all") => Ok(Some(Consistency::Majority)),
        Some(b"all") => Ok(Some(Consistency::All)),
        Some(_) => Err(ApiError::bad_data(format!(
            "the header `{READ_CONSISTENCY}` takes one, unstrict_majority, majority, unstrict_all or all"
        ))),
    }
}

/// Returns the lookback that a query asks for with M3's parameter, in milliseconds.
pub fn lookback_ms(app: &App, request: &Parts, params: &Params) -> Result<Option<i64>, ApiError> {
    let Some(text) = params.get("lookback") else { return Ok(None) };
    if !is_imitated(app, request) {
        let text = "the parameter `lookback` needs `m3_compatibility`; use `lookback_delta`";
        Warning::of(&request.extensions).set("unknown_parameter", text.to_owned());
        return Ok(None);
    }
    Ok(params.span(if text == "step" { "step" } else { "lookback" })?.filter(|millis| *millis > 0))
}
