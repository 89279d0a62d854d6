//! The write path: receive, decode, append, wait for the fsync, respond.
//!
//! Decoding and appending run on the runtime thread that received the body. A request takes well under a millisecond
//! and holds no lock for long, so handing it to another thread would cost as much as it saves.

use super::Rejected;
use super::body::{self, Bounds};
use super::error::{ApiError, Kind};
use super::params::Params;
use super::scope;
use crate::app::App;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ingest::remote_write::{self, Protocol};
use ingest::store::Decoded;
use ingest::{Refusal, Reply, Stored};
use model::{Batch, SeriesKey, Sink, Timestamp};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::time::Instant;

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

/// `POST /api/v1/write`
pub async fn remote_write(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    let headers = request.headers();
    let (kind, encoding) = (text(headers, header::CONTENT_TYPE), text(headers, header::CONTENT_ENCODING));
    let protocol = match remote_write::negotiate(kind, encoding) {
        Ok(protocol) => protocol,
        Err(refusal) => return respond(Reply::refused(None, &refusal)),
    };
    answer(Some(protocol), take(&app, request, protocol).await)
}

/// Converts the outcome of a write to a response.
pub(super) fn answer(protocol: Option<Protocol>, outcome: Result<Stored, Failure>) -> Response {
    answer_with(protocol, outcome, "")
}

/// Like [`answer`], and appends `note` to the text of an error.
pub(super) fn answer_with(
    protocol: Option<Protocol>,
    outcome: Result<Stored, Failure>,
    note: &str,
) -> Response {
    let (mut reply, rejected) = match outcome {
        Ok(stored) => (Reply::stored(protocol, &stored), None),
        Err(Failure::Refused(refusal)) => {
            (Reply::refused(protocol, &refusal), refusal.limit.map(Rejected::by))
        }
        Err(Failure::Sink(error)) => (Reply::failed(protocol, &error), Rejected::of(&error)),
        Err(Failure::Api(error)) => {
            let refusal = Refusal::new(error.status().as_u16(), error.message);
            let mut reply = Reply::refused(protocol, &refusal);
            reply.headers.extend(error.retry_after_s.map(|s| ("Retry-After", s.to_string())));
            (reply, error.rejected)
        }
    };
    if !reply.body.is_empty() {
        reply.body.push_str(note);
    }
    let mut response = respond(reply);
    if let Some(rejected) = rejected {
        response.extensions_mut().insert(rejected);
    }
    response
}

/// The reason why a write failed.
pub(super) enum Failure {
    /// The request is invalid.
    Refused(Refusal),
    /// The database could not store the data.
    Sink(model::Error),
    /// An error in the HTTP layer, such as a full gate or a body that could not be received.
    Api(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        Failure::Api(error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refused(refusal)
    }
}

/// Receives a remote write body, decodes it into a batch and stores the batch.
async fn take(app: &Arc<App>, request: Request<Body>, protocol: Protocol) -> Result<Stored, Failure> {
    let (parts, body) = request.into_parts();
    let (way, extra_labels) = Way::open(app, &parts, &Params::of_url(&parts), &PARAMS, Vec::new())?;
    let (mut buffer, mut batch) = app.buffers.take();
    let limits = &app.config.limits;
    let bounds = Bounds {
        bytes_max: limits.write_body_bytes_max.0,
        key: ingest::limits::BODY_BYTES_MAX,
        rate_min: limits.body_rate_min.0,
        memory: Some(&app.bodies),
    };
    let memory = body::receive(&parts.headers, body, &mut buffer, bounds).await?;
    let limits = app.ingest();
    let decode = |rows: &mut Batch, key| {
        remote_write::decompress(&buffer, &mut rows.bytes, &limits)?;
        let decoded = remote_write::decode(protocol, rows, key, &app.seen, &limits)?;
        ingest::add_labels(rows, &extra_labels, key, &limits)?;
        Ok(decoded)
    };
    let stored = way.store(&mut batch, None, decode).await;
    app.buffers.give((buffer, batch));
    drop(memory);
    stored
}

/// Writes one request's batches to the database at the requested consistency level.
pub(super) struct Way<'a> {
    app: &'a Arc<App>,
    sink: Arc<dyn Sink>,
}

impl Way<'_> {
    /// Returns the writer, and the labels to set on every series: `labels` and those that the request adds.
    ///
    /// Fails if a parameter is not in `known`, the database is not open, or series are being created too fast.
    pub fn open<'a>(
        app: &'a Arc<App>,
        request: &Parts,
        params: &Params,
        known: &[&str],
        labels: Vec<(String, String)>,
    ) -> Result<(Way<'a>, Vec<(String, String)>), ApiError> {
        let db = app.database()?;
        app.check_creation()?;
        let consistency = params.consistency(&request.headers)?;
        params.only(known)?;
        let labels =
            scope::extra_labels(params, &request.headers, labels, app.config.limits.labels_per_series_max)?;
        Ok((Way { app, sink: db.cluster.sink(consistency) }, labels))
    }

    /// Decodes into `batch`, stores it, and waits until it is durable. `stamped` is the timestamp that this node assigns
    /// to samples without one; the clock check ignores those samples.
    pub async fn store(
        &self,
        batch: &mut Arc<Batch>,
        stamped: Option<Timestamp>,
        decode: impl FnOnce(&mut Batch, SeriesKey) -> Result<Decoded, Refusal>,
    ) -> Result<Stored, Failure> {
        let Way { app, sink } = self;
        let began = Instant::now();
        let turn = app.writes.enter(1).await?;
        let worked = catch_unwind(AssertUnwindSafe(|| {
            // If the sink still holds a reference to the batch, allocate a new one.
            if Arc::get_mut(batch).is_none() {
                *batch = Arc::default();
            }
            let rows = Arc::get_mut(batch).expect("BUG: the batch is shared");
            // Keep `bytes`: decompression overwrites it, and would have to zero-fill it again if it were cleared.
            rows.clear_rows();
            let decoded = decode(rows, sink.key()).map_err(Failure::Refused)?;
            app.clock.compare(rows, stamped).map_err(Failure::Sink)?;
            ingest::store(&**sink, batch, decoded, &app.ingest()).map_err(Failure::Sink)
        }));
        drop(turn);
        let mut stored = worked.unwrap_or_else(|_| {
            // The panic hook has already logged the details. The outcome is unknown, so let the sender retry.
            let text = "a bug stopped this write; the log of the node has the details";
            Err(Failure::Api(ApiError::new(Kind::Internal, text)))
        })?;
        let durable = std::mem::replace(&mut stored.durable, Box::pin(async { Ok(()) }));
        let durable = tokio::time::timeout(app.config.limits.write_timeout, durable).await;
        app.latency.note(began.elapsed());
        match durable {
            Ok(Ok(())) => {
                app.metrics.stored(&stored);
                Ok(stored)
            }
            Ok(Err(error)) => Err(Failure::Sink(error)),
            Err(_) => Err(Failure::Sink(model::Error::Busy(model::Busy::WriteTimeout))),
        }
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
    for (name, value) in reply.headers {
        headers.insert(name, HeaderValue::from_str(&value).expect("BUG: a header value that is none"));
    }
    response
}
