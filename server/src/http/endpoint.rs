//! What all reading endpoints have in common: parameters, a turn, a thread, a deadline.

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

/// Answers one request on a thread that may block. The result is the whole body.
pub type Handler = fn(&Context, &Params) -> Result<Vec<u8>, ApiError>;

/// What a handler may use.
pub struct Context {
    /// The node.
    pub app: Arc<App>,
    /// Its data.
    pub db: Arc<Database>,
    /// The data as this request reads it.
    pub source: Arc<dyn Source>,
    /// The path, for parameters in it.
    pub path: String,
    /// What the client takes.
    pub accept: String,
    /// When the request was received.
    pub now: Timestamp,
    /// How long it waited for its turn.
    pub queued: Duration,
    /// Becomes true when the client has stopped waiting.
    pub cancel: Arc<AtomicBool>,
}

impl Context {
    /// An error if an answer with so many bytes is too long.
    pub fn check_answer(&self, bytes: usize) -> Result<(), model::Error> {
        let (max, got) = (self.app.config.limits.query_response_bytes_max.0, bytes as u64);
        if got <= max {
            return Ok(());
        }
        let key = "limits.query_response_bytes_max";
        Err(model::Error::Limit { what: "bytes of one answer", key, max, got })
    }
}

/// Runs `handler`, which writes JSON, for a request.
pub async fn run(app: State<Arc<App>>, request: Request<Body>, handler: Handler) -> Response {
    run_as("application/json", app, request, handler).await
}

/// Runs `handler`, which writes text of this type, for a request.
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

/// When and how something is asked for.
pub struct Asked {
    /// When the request was received.
    pub now: Timestamp,
    /// The same by the clock that only goes forward.
    pub received: Instant,
    /// The path, for parameters in it.
    pub path: String,
    /// What the client takes.
    pub accept: String,
    /// Which copies answer, and the time for all of it.
    pub options: ReadOptions,
}

/// Does `work` on a thread that may block, in a place among the queries, unless that takes too long.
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
    // When the client goes away this future is dropped, and the evaluation stops at its next look.
    let _cancel = CancelOnDrop(Arc::clone(&cancel));
    db.cluster.before_read(timeout.saturating_sub(received.elapsed())).await?;
    let queued = received.elapsed();
    let left = Some(timeout.saturating_sub(queued));
    let source = db.cluster.source(ReadOptions { timeout: left, ..options });
    let context = Context { app: app.clone(), db, source, path, accept, now, queued, cancel };
    let work = tokio::task::spawn_blocking(move || {
        // The permit goes with the work: an abandoned evaluation still counts until it has stopped.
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
        // The panic hook has logged where and why.
        Ok(Ok(Err(_)) | Err(_)) => {
            app.metrics.query_panics.inc();
            let text = "a bug stopped this query; the log of the node has the details";
            Err(ApiError::new(Kind::Internal, text))
        }
    }
}

/// `timeout`, but never more than the configured one.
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
