//! Common handling for read endpoints: parameter parsing, the query gate, a blocking thread and the timeout.

use super::error::{ApiError, Kind};
use super::params::Params;
use super::socket::Client;
use super::{Rejected, form, gzip, queries};
use crate::app::{App, Database};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Request, header};
use axum::response::{IntoResponse, Response};
use cluster::node::ReadOptions;
use model::{Source, Timestamp};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A read endpoint's handler. Runs on a blocking thread and returns the complete response body.
pub type Handler = fn(&Context, &Params) -> Result<Vec<u8>, ApiError>;

/// Per-request state passed to a [`Handler`].
pub struct Context {
    pub app: Arc<App>,
    pub db: Arc<Database>,
    /// The data source, configured with this request's read options.
    pub source: Arc<dyn Source>,
    /// The request path, for handlers with path parameters.
    pub path: String,
    /// Value of the `Accept` header.
    pub accept: String,
    /// Arrival time of the request.
    pub now: Timestamp,
    /// Time between receiving the request and starting its evaluation.
    pub queued: Duration,
    /// Set when the request is abandoned: the client disconnected, or the query timed out or was stopped.
    pub cancel: Arc<AtomicBool>,
}

impl Context {
    /// Returns an error if a response of `bytes` bytes exceeds the response size limit.
    pub fn check_answer(&self, bytes: usize) -> Result<(), model::Error> {
        let (max, got) = (self.app.config.limits.query_response_bytes_max.0, bytes as u64);
        if got <= max {
            return Ok(());
        }
        let key = "limits.query_response_bytes_max";
        Err(model::Error::Limit { what: "bytes of one answer", key, max, got })
    }
}

/// Serves a request with `handler`, which produces JSON.
pub async fn run(app: State<Arc<App>>, request: Request<Body>, handler: Handler) -> Response {
    run_as("application/json", app, request, handler).await
}

/// Serves a request with `handler`, which produces `content_type`.
pub async fn run_as(
    content_type: &'static str,
    State(app): State<Arc<App>>,
    request: Request<Body>,
    handler: Handler,
) -> Response {
    match answer(app, request, handler).await {
        Ok(mut response) => {
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
            response
        }
        Err(error) => error.into_response(),
    }
}

async fn answer(app: Arc<App>, request: Request<Body>, handler: Handler) -> Result<Response, ApiError> {
    let (now, received) = (crate::time::now(), Instant::now());
    let db = app.database()?;
    let (parts, body) = request.into_parts();
    let _needed = parts.extensions.get::<Client>().map(Client::needed);
    let params = form::params(&app, &parts, body).await?;
    let timeout = timeout(&params, app.config.limits.query_timeout)?;
    let options = ReadOptions {
        consistency: params.consistency(&parts.headers)?,
        partial: params.partial()?,
        timeout: Some(timeout),
    };
    let gzip = gzip::accepted(&parts.headers);
    let accept = parts.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let accept = accept.unwrap_or_default().to_owned();
    let asked = Asked { now, received, path: parts.uri.path().to_string(), accept, options };
    let record = queries::record(&parts, &params, now);
    let evaluation = evaluate(app.clone(), db, asked, move |context| {
        let body = handler(context, &params)?;
        Ok(if gzip { gzip::compress(body) } else { (body, false) })
    });
    let (body, compressed) = match record {
        Some(record) => app.query_log.follow(record, evaluation).await?,
        None => evaluation.await?,
    };
    let mut response = body.into_response();
    if compressed {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if gzip {
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    Ok(response)
}

/// Request metadata that [`evaluate`] needs.
pub struct Asked {
    /// Arrival time of the request, on the wall clock.
    pub now: Timestamp,
    /// Arrival time of the request, on the monotonic clock.
    pub received: Instant,
    /// The request path, for handlers with path parameters.
    pub path: String,
    /// Value of the `Accept` header.
    pub accept: String,
    /// Read consistency and the timeout for the whole request.
    pub options: ReadOptions,
}

/// Acquires a query permit and runs `work` on a blocking thread, subject to the request's timeout.
pub async fn evaluate<T: Send + 'static>(
    app: Arc<App>,
    db: Arc<Database>,
    asked: Asked,
    work: impl FnOnce(&Context) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let Asked { now, received, path, accept, options } = asked;
    let longest = app.config.limits.query_timeout;
    let timeout = options.timeout.unwrap_or(longest);
    let permit = app.queries.enter(1).await?;
    let cancel = Arc::new(AtomicBool::new(false));
    // A client disconnect drops this future, and the evaluation stops when it next checks the flag.
    let _cancel = CancelOnDrop(Arc::clone(&cancel));
    db.cluster.before_read(timeout.saturating_sub(received.elapsed())).await?;
    let queued = received.elapsed();
    let left = Some(timeout.saturating_sub(queued));
    let source = db.cluster.source(ReadOptions { timeout: left, ..options });
    let context = Context { app: app.clone(), db, source, path, accept, now, queued, cancel };
    let work = tokio::task::spawn_blocking(move || {
        // Move the permit into the task, so that an abandoned evaluation counts until it actually stops.
        let _permit = permit;
        catch_unwind(AssertUnwindSafe(|| work(&context)))
    });
    match tokio::time::timeout_at(received + timeout, work).await {
        Err(_) => {
            let key = if timeout < longest { "timeout" } else { "limits.query_timeout" };
            let text = format!("query timed out after {} s (`{key}`)", timeout.as_secs_f64());
            Err(ApiError::new(Kind::Timeout, text).by(Rejected::by(key)))
        }
        Ok(Ok(Ok(done))) => done,
        // The panic hook has already logged the details.
        Ok(Ok(Err(_)) | Err(_)) => {
            app.metrics.query_panics.inc();
            let text = "a bug stopped this query; the log of the node has the details";
            Err(ApiError::new(Kind::Internal, text))
        }
    }
}

/// Returns the `timeout` parameter capped at `max`, or `max` if it is absent.
fn timeout(params: &Params, max: Duration) -> Result<Duration, ApiError> {
    let Some(millis) = params.span("timeout")? else { return Ok(max) };
    match u64::try_from(millis) {
        Ok(millis) if millis > 0 => Ok(Duration::from_millis(millis).min(max)),
        _ => Err(ApiError::new(Kind::Timeout, "query timed out in query queue")),
    }
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
