//! Remote write, and the handling that all write routes share.

use super::Rejected;
use super::attempt::{ErrorText, Progress};
use super::body::{self, Bounds};
use super::error::ApiError;
use super::params::Params;
use super::scope;
use super::warning::Warning;
use crate::app::App;
use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use database::{Database, Error, Origin, Rows, Scope, Ticket};
use ingest::compression::Compression;
use ingest::remote_write::{self, Protocol};
use ingest::store::Decoded;
use ingest::{Refusal, Reply, Stored};
use model::{Batch, SeriesKey, Share, Timestamp};
use std::sync::Arc;

/// The parameters of every write. The last six have no effect on a write: vmagent sends one, and proxies add the
/// others to all requests.
pub(super) const PARAMS: [&str; 8] = [
    "consistency",
    "extra_label",
    "extra_filters[]",
    "get_vm_proto_version",
    "nocache",
    "partial",
    "partial_response",
    "deny_partial_response",
];

/// The header with which vmagent announces its variant of remote write.
const VMAGENT_VERSION: &str = "x-victoriametrics-remote-write-version";

/// Returns whether a body of text or OTLP is too large to decode between other requests. Compression and shared labels
/// can make it much larger than it is.
pub fn may_expand(body: &[u8]) -> bool {
    body.len() > 4 << 10
}

/// `POST /api/v1/write`
pub async fn remote_write(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    let headers = request.headers();
    let (kind, encoding) = (text(headers, header::CONTENT_TYPE), text(headers, header::CONTENT_ENCODING));
    // The compressions that the protocol does not have.
    let other = Compression::declared(encoding)
        .ok()
        .flatten()
        .filter(|one| matches!(one, Compression::Gzip | Compression::Deflate));
    let protocol = match remote_write::negotiate(kind, encoding.filter(|_| other.is_none())) {
        Ok(protocol) => protocol,
        Err(refusal) => return answer(None, Err(refusal.into())),
    };
    // Older versions of vmagent ask whether they may send zstd.
    if request
        .uri()
        .query()
        .is_some_and(|query| query.split('&').any(|pair| pair == "get_vm_proto_version=1"))
        && request.body().is_end_stream()
    {
        return "1".into_response();
    }
    let is_vmagent = headers.contains_key(VMAGENT_VERSION);
    let outcome = receive(&app, request, protocol, other).await;
    let has_rejections = outcome.as_ref().is_ok_and(|stored| !stored.problems.is_empty());
    let mut response = answer(Some(protocol), outcome);
    // After 400, vmagent would send the block again, and give up zstd until it restarts.
    if is_vmagent && has_rejections {
        *response.status_mut() = StatusCode::CONFLICT;
    }
    response
}

pub(super) fn answer(protocol: Option<Protocol>, outcome: Result<Stored, Failure>) -> Response {
    answer_with(protocol, outcome, "")
}

/// Converts the outcome of a write to a response, and appends `note` to the text of an error.
pub(super) fn answer_with(
    protocol: Option<Protocol>,
    outcome: Result<Stored, Failure>,
    note: &str,
) -> Response {
    let has_failed = outcome.is_err();
    let (mut reply, rejected) = match outcome {
        Ok(stored) => (Reply::stored(protocol, &stored), None),
        Err(failure) => failure.into_reply(protocol),
    };
    if !reply.body.is_empty() {
        reply.body.push_str(note);
    }
    let error = has_failed.then(|| ErrorText(reply.body.clone()));
    let mut response = respond(reply);
    if let Some(error) = error {
        response.extensions_mut().insert(error);
    }
    if let Some(rejected) = rejected {
        response.extensions_mut().insert(rejected);
    }
    response
}

pub(super) enum Failure {
    Refused(Refusal),
    /// The database could not store the data.
    Store(model::Error),
    /// Any other error, such as an exceeded concurrency limit or a body that could not be received.
    Api(ApiError),
}

impl Failure {
    fn into_reply(self, protocol: Option<Protocol>) -> (Reply, Option<Rejected>) {
        match self {
            Failure::Refused(refusal) => (Reply::refused(protocol, &refusal), refusal.limit.map(Rejected)),
            Failure::Store(error) => (Reply::failed(protocol, &error), Rejected::of(&error)),
            Failure::Api(error) => {
                let refusal = Refusal::new(error.status().as_u16(), error.message);
                let mut reply = Reply::refused(protocol, &refusal);
                reply.headers.extend(error.retry_after_s.map(|s| ("Retry-After", s.to_string())));
                (reply, error.rejected)
            }
        }
    }

    /// Responds for a protocol with an error format of its own, which `format` creates. A request that is too large in
    /// any way gets 413, on which Telegraf's output `influxdb_v2` splits it. OTLP senders drop it.
    pub fn respond_with(self, format: impl FnOnce(&Reply) -> Response) -> Response {
        let is_too_large = matches!(&self, Failure::Refused(Refusal { status: 400, limit: Some(_), .. }));
        let (mut reply, rejected) = self.into_reply(None);
        if is_too_large {
            reply.status = 413;
        }
        let mut response = format(&reply);
        *response.status_mut() = StatusCode::from_u16(reply.status).expect("BUG: not a status");
        insert_headers(&mut response, reply.headers);
        response.extensions_mut().insert(ErrorText(reply.body));
        if let Some(rejected) = rejected {
            response.extensions_mut().insert(rejected);
        }
        response
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        Failure::Api(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Decode(refusal) => Failure::Refused(refusal),
            Error::Data(error) => Failure::Store(error),
            error => Failure::Api(error.into()),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refused(refusal)
    }
}

/// Returns whether a remote write comes from `sarsen import`.
pub(super) fn is_import(headers: &HeaderMap) -> bool {
    // Up to 0.2.0, it had only the agent of its HTTP library. Unlike other senders, it named no protocol version.
    let is_released = text(headers, header::USER_AGENT) == Some("ureq/3.5.2")
        && !headers.contains_key("x-prometheus-remote-write-version");
    is_released || headers.contains_key(api::IMPORT_HEADER)
}

/// Receives a remote write body, decodes it into a batch and stores the batch.
async fn receive(
    app: &App,
    request: Request<Body>,
    protocol: Protocol,
    other: Option<Compression>,
) -> Result<Stored, Failure> {
    let (parts, body) = request.into_parts();
    let mut writer = RequestWriter::open(app, &parts, &Params::of_url(&parts)?, &PARAMS, Vec::new())?;
    if is_import(&parts.headers) {
        writer.ticket.origin = Origin::Import;
    }
    let decode = |body: &[u8], rows: &mut Batch, key, limits: &ingest::Limits| {
        match other {
            None => remote_write::decompress(body, &mut rows.bytes, limits)?,
            Some(other) => other.decompress(body, &mut rows.bytes, limits, 400).map_err(|refusal| {
                match refusal.limit {
                    None => Refusal::new(
                        415,
                        format!("{refusal}; remote write usually has `Content-Encoding: snappy`"),
                    ),
                    Some(_) => refusal,
                }
            })?,
        }
        remote_write::decode(protocol, rows, key, &app.seen, limits)
    };
    let is_large = if other.is_some() { may_expand } else { remote_write::is_large };
    writer.store_body(app, &parts.headers, body, None, is_large, decode).await
}

pub(super) struct RequestWriter<'a> {
    pub db: &'a Arc<Database>,
    pub ticket: Ticket,
    pub body_bytes_max: u64,
    pub progress: Progress,
}

impl RequestWriter<'_> {
    /// Returns the writer, whose scope has `labels` and the labels that the request adds.
    ///
    /// Warns of a parameter that is not in `known`. Fails if the database is not open.
    pub fn open<'a>(
        app: &'a App,
        request: &Parts,
        params: &Params,
        known: &[&str],
        mut labels: Vec<(String, String)>,
    ) -> Result<RequestWriter<'a>, ApiError> {
        let db = app.database()?;
        let consistency = params.consistency(&request.headers)?;
        params.tolerate(known, &Warning::of(&request.extensions))?;
        labels.extend(super::m3::of_write(app, request)?);
        let scope = scope::of_write(params, request, labels, app.config.limits.labels_per_series_max)?;
        let account = db.catalog.account(&scope.namespace, Share::Writes);
        Ok(RequestWriter {
            db,
            ticket: db.writes.ticket(Origin::Client, Scope { consistency, account, ..scope }),
            body_bytes_max: app.config.limits.write_body_bytes_max.0,
            progress: Progress::of(&request.extensions),
        })
    }

    /// Receives a whole body, and stores the batch that `decode` makes of it.
    pub async fn store_body(
        &self,
        app: &App,
        headers: &HeaderMap,
        body: Body,
        assigned_time: Option<Timestamp>,
        is_large: fn(&[u8]) -> bool,
        mut decode: impl FnMut(&[u8], &mut Batch, SeriesKey, &ingest::Limits) -> Result<Decoded, Refusal> + Send,
    ) -> Result<Stored, Failure> {
        let RequestWriter { db, ticket, body_bytes_max, progress } = self;
        let mut buffers = app.buffers.take();
        let limits = &app.config.limits;
        let bounds = Bounds {
            bytes_max: *body_bytes_max,
            key: ingest::limits::BODY_BYTES_MAX,
            rate_min: limits.body_rate_min.0,
            account: &ticket.scope.account,
            waits_in: Some(&app.resources),
        };
        let memory = body::receive(headers, body, &mut buffers.body, bounds).await?;
        let fill =
            &mut |rows: &mut Batch, key, limits: &ingest::Limits| decode(&buffers.body, rows, key, limits);
        let agent = text(headers, header::USER_AGENT).unwrap_or_default();
        let program = SeriesKey::of_cluster(0).hash(agent.as_bytes()).0 as u64;
        let rows = Rows {
            batch: &mut buffers.batch,
            fill,
            assigned_time,
            is_large: is_large(&buffers.body),
            program,
        };
        let stored = db.writes.write(ticket, rows).await;
        app.buffers.give(buffers);
        drop(memory);
        let stored = stored?;
        progress.stored(&stored);
        Ok(stored)
    }
}

pub(super) fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

fn respond(reply: Reply) -> Response {
    let status = StatusCode::from_u16(reply.status).expect("BUG: not a status");
    let mut body = reply.body;
    if !body.is_empty() && !body.ends_with('\n') {
        body.push('\n');
    }
    let mut response = (status, body).into_response();
    let headers = response.headers_mut();
    if reply.status == 204 {
        headers.remove(header::CONTENT_TYPE);
    } else {
        headers.insert("X-Content-Type-Options", HeaderValue::from_static("nosniff"));
    }
    insert_headers(&mut response, reply.headers);
    response
}

fn insert_headers(response: &mut Response, headers: Vec<(&'static str, String)>) {
    for (name, value) in headers {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_str(&value).expect("BUG: invalid header value"));
    }
}
