//! The write routes of InfluxDB 1 and 2, and the few other routes that their clients call first.

use super::error::ApiError;
use super::json_response;
use super::params::Params;
use super::warning::Warning;
use super::write::{self, Failure, RequestWriter, text};
use crate::app::App;
use api::{Problem, ProblemKind};
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ingest::Refusal;
use ingest::compression::{self, Compression};
use ingest::influx::{self, Options, Precision};
use model::Batch;
use serde_json::json;
use std::sync::Arc;

/// The version that clients are told. It is the last of InfluxDB 1, which has both write routes.
const VERSION: [(&str, &str); 1] = [("X-Influxdb-Version", "1.8.10")];

/// The parameters that clients send with every request. Of these, only `db`, `bucket` and the credentials have an effect.
const COMMON_PARAMS: [&str; 7] = ["db", "u", "p", "rp", "org", "orgID", "bucket"];

/// `GET /ping`
pub async fn ping() -> Response {
    (StatusCode::NO_CONTENT, VERSION).into_response()
}

/// `GET /influx/health`
pub async fn health() -> Response {
    let body = json!({"name": "influxdb", "message": "Sarsen is Healthy.", "status": "pass", "checks": [], "version": VERSION[0].1});
    (VERSION, json_response(body.to_string().into())).into_response()
}

/// `GET /health`: JSON for the clients of InfluxDB, and text for all others.
pub async fn health_by_client(headers: HeaderMap) -> Response {
    let has =
        |name, word| text(&headers, name).is_some_and(|value| value.to_ascii_lowercase().contains(word));
    match has(header::ACCEPT, "application/json") && !has(header::ACCEPT, "text/plain")
        || has(header::USER_AGENT, "influx")
    {
        true => health().await,
        false => super::health::healthy().await.into_response(),
    }
}

/// Returns the bucket if it becomes a label. Otherwise suggests that once a namespace gets writes for two.
fn bucket<'a>(app: &App, writer: &RequestWriter, params: &'a Params) -> Option<&'a str> {
    static LAST: parking_lot::Mutex<Option<[String; 2]>> = parking_lot::Mutex::new(None);
    let bucket = params.get("bucket")?;
    if app.config.influx_bucket_as_db {
        return Some(bucket);
    }
    let namespace = &*writer.ticket.scope.namespace;
    let last = LAST.lock().replace([namespace, bucket].map(str::to_owned));
    if last.is_some_and(|last| last[0] == namespace && last[1] != bucket) {
        writer.db.writes.detector.suggest("influx_bucket_as_db", || {
            let cause = "Influx senders write to several buckets, whose series mix";
            let fix = "`influx_bucket_as_db` keeps them apart by the label `db`";
            Problem::new(ProblemKind::Suggestion, cause, fix).in_namespace(namespace)
        });
    }
    None
}

/// `POST /write` and `POST /api/v2/write`
pub async fn write(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    match receive(&app, request).await {
        Ok(()) => (StatusCode::NO_CONTENT, VERSION).into_response(),
        Err(failure) => error(failure),
    }
}

async fn receive(app: &App, request: Request<Body>) -> Result<(), Failure> {
    let (parts, body) = request.into_parts();
    // Only InfluxDB Enterprise has these levels, and clients send `one` by default. They select the namespace's setting.
    let params = Params::of_url(&parts)?.without(|name, value| {
        name == "consistency"
            && ["any", "one", "quorum"].iter().any(|level| value.eq_ignore_ascii_case(level))
    });
    let known = [&["precision"][..], &COMMON_PARAMS, &write::PARAMS].concat();
    let writer = RequestWriter::open(app, &parts, &params, &known, Vec::new())?;
    let compression = Compression::declared(text(&parts.headers, header::CONTENT_ENCODING))?;
    let now = crate::time::now();
    let is_m3 = parts.uri.path().ends_with("/influxdb/write") && super::m3::is_imitated(app, &parts);
    let database = params.get("db").or_else(|| bucket(app, &writer, &params));
    let options = Options {
        escapes_names: is_m3,
        default_timestamp: now.0,
        precision: params.get("precision").map(Precision::parse).transpose()?,
        database: database.filter(|_| !is_m3).unwrap_or_default(),
        content_type: text(&parts.headers, header::CONTENT_TYPE),
    };
    let mut strings = 0;
    let decode = |body: &[u8], batch: &mut Batch, key, limits: &ingest::Limits| {
        let (text, decoded);
        text = compression::decompress(body, compression, limits)?;
        (decoded, strings) = influx::decode(&text, &options, batch, key, limits)?;
        Ok(decoded)
    };
    let stored = writer.store_body(app, &parts.headers, body, Some(now), write::may_expand, decode).await?;
    app.metrics.influx_strings_skipped.inc_by(strings);
    if strings > 0 && stored.written.samples == 0 {
        let text = "all fields are strings, and only numbers and booleans can be stored; send text as tags";
        Warning::of(&parts.extensions).set("no_samples", text.to_owned());
    }
    if stored.problems.is_empty() {
        return Ok(());
    }
    // Telegraf recognizes the first two words, and does not send the lines again.
    let message =
        format!("partial write: {}\nsamples stored: {}", stored.problems.text(), stored.written.samples);
    Err(Refusal::new(400, message).into())
}

/// `GET` or `POST /query`: answers the statements with which a sender makes sure that its database exists.
pub async fn query(Extension(warning): Extension<Warning>, params: Result<Params, ApiError>) -> Response {
    let answer = |params: Params| {
        let known = ["q", "epoch", "chunked", "chunk_size", "pretty", "params"];
        params.tolerate(&[&known[..], &COMMON_PARAMS].concat(), &warning)?;
        let statement = params.get("q").unwrap_or_default().trim().trim_end_matches(';');
        let words: Vec<_> = statement.split_whitespace().take(4).map(str::to_ascii_uppercase).collect();
        let result = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["CREATE", "DATABASE", _, ..] if !statement.contains(';') => json!({"statement_id": 0}),
            ["SHOW", "DATABASES"] => {
                let names = [[database::namespace::DEFAULT]];
                json!({"statement_id": 0, "series": [{"name": "databases", "columns": ["name"], "values": names}]})
            }
            _ => {
                let text = "only CREATE DATABASE and SHOW DATABASES are supported; query with PromQL at /api/v1/query";
                return Err(ApiError::bad_data(text));
            }
        };
        Ok((VERSION, json_response(json!({"results": [result]}).to_string().into())).into_response())
    };
    params.and_then(answer).unwrap_or_else(|failure| error(failure.into()))
}

/// Responds with the error fields of both versions.
fn error(failure: Failure) -> Response {
    failure.respond_with(|reply| {
        let code = match reply.status {
            400 => "invalid",
            403 => "forbidden",
            404 => "not found",
            413 => "request too large",
            415 => "unsupported media type",
            503 => "unavailable",
            _ => "internal error",
        };
        let body = json!({"code": code, "message": reply.body, "error": reply.body});
        (VERSION, json_response(body.to_string().into())).into_response()
    })
}
