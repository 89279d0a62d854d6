//! `/metrics/job/…`: Pushgateway-compatible endpoints for jobs that finish before they can be scraped.
//!
//! The Pushgateway repeats pushed values on every scrape, forever. Here a push stores one ordinary sample per series,
//! so queries must look back for it, for example with `last_over_time`.

use super::import::{exposition_params, import_exposition};
use super::params::Params;
use super::warning::Warning;
use super::write::answer;
use crate::app::App;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ingest::Refusal;
use std::collections::HashSet;
use std::sync::Arc;

/// `PUT` or `POST /metrics/job/<job>/<label>/<value>…`: stores the samples, adding the path's labels to every series.
pub async fn push(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    let group = match group(request.uri().path()) {
        Ok(group) => group,
        Err(refusal) => return answer(None, Err(refusal.into())),
    };
    // Alerts use this metric to detect jobs that have stopped running.
    let now = crate::time::now().0 as f64 / 1000.0;
    let pushed = format!("# TYPE push_time_seconds gauge\npush_time_seconds {now}\n");
    let response = import_exposition(&app, request, group, Some(pushed)).await;
    // The Go client treats only 200 and 202 as success.
    if response.status().is_success() { StatusCode::OK.into_response() } else { response }
}

/// `DELETE /metrics/job/…`: succeeds without deleting anything. There is no group state, and stored samples are kept.
pub async fn forget(uri: Uri, Extension(warning): Extension<Warning>, params: Params) -> Response {
    match (group(uri.path()), params.tolerate(&exposition_params(), &warning)) {
        (Err(refusal), _) => answer(None, Err(refusal.into())),
        (_, Err(error)) => answer(None, Err(error.into())),
        _ => StatusCode::ACCEPTED.into_response(),
    }
}

/// Parses the grouping labels from a path such as `/metrics/job/backup/instance/db%2F1` or
/// `/metrics/job@base64/YmFja3Vw`.
fn group(path: &str) -> Result<Vec<(String, String)>, Refusal> {
    let refused = |text: String| Refusal::new(400, text);
    let (_, group) = path.split_once("/metrics/").unwrap_or_default();
    let parts: Vec<&str> = group.split('/').collect();
    let (pairs, rest) = parts.as_chunks::<2>();
    if !rest.is_empty() {
        let text = format!(
            "{:?} has no value; the path is /metrics/job/JOB/LABEL/VALUE…, and an empty value is LABEL@base64/=",
            rest[0]
        );
        return Err(refused(text));
    }
    let (mut labels, mut names) = (Vec::new(), HashSet::new());
    for [name, value] in pairs {
        let (name, value) = (decoded(name)?, decoded(value)?);
        let (name, value) = match name.strip_suffix("@base64") {
            Some(name) => (
                name.to_owned(),
                from_base64(&value).ok_or_else(|| refused(format!("{value:?} is not URL-safe base64")))?,
            ),
            None => (name, value),
        };
        if name.is_empty() || name.starts_with("__") {
            return Err(refused(format!("improper label name {name:?} in the path")));
        }
        if !names.insert(name.clone()) {
            return Err(refused(format!("label {name:?} appears twice in the path")));
        }
        labels.push((name, value));
    }
    match labels.first() {
        Some((job, value)) if job == "job" && !value.is_empty() => Ok(labels),
        _ => Err(refused("job name is required: the path is /metrics/job/JOB/LABEL/VALUE…".into())),
    }
}

fn decoded(part: &str) -> Result<String, Refusal> {
    let text = percent_encoding::percent_decode_str(part).decode_utf8();
    text.map(Into::into).map_err(|_| Refusal::new(400, format!("{part:?} in the path is not UTF-8")))
}

/// Decodes URL-safe base64, with or without padding.
fn from_base64(text: &str) -> Option<String> {
    let any = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let engine = GeneralPurpose::new(&base64::alphabet::URL_SAFE, any);
    String::from_utf8(engine.decode(text.trim_end_matches('=')).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_the_labels_of_a_group() {
        let labels = |path: &str| {
            let pairs = group(path).map_err(|refusal| refusal.message)?;
            Ok::<_, String>(pairs.iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join(","))
        };
        for (path, expected) in [
            ("/metrics/job/backup", "job=backup"),
            ("/api/v1/import/prometheus/metrics/job/backup", "job=backup"),
            ("/metrics/job/a%20b/instance/db%2F1", "job=a b,instance=db/1"),
            ("/metrics/job@base64/L3Zhci90bXA/path@base64/Pz8_", "job=/var/tmp,path=???"),
            ("/metrics/job@base64/YQ==/instance@base64/=", "job=a,instance="),
        ] {
            assert_eq!(labels(path).as_deref(), Ok(expected), "{path}");
        }
        for (path, cause) in [
            ("/metrics/job", "has no value"),
            ("/metrics/job/a/instance", "\"instance\" has no value"),
            ("/metrics/instance/a", "job name is required"),
            ("/metrics/job@base64/=", "job name is required"),
            ("/metrics/job/a/__name__/b", "improper label name"),
            ("/metrics/job/a/job/b", "twice"),
            ("/metrics/job@base64/%", "not URL-safe base64"),
            ("/metrics/job/%ff", "not UTF-8"),
        ] {
            let text = labels(path).unwrap_err();
            assert!(text.contains(cause), "{path}: {text}");
        }
    }
}
