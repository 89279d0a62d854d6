//! Common handling for routes that read series: parameters, the scope, the query gate, a blocking thread and the timeout.

use super::error::{ApiError, Kind};
use super::params::Params;
use super::pieces::{self, Pieces};
use super::scope::Scope;
use super::socket::Client;
use super::{Rejected, gzip, queries};
use crate::app::{App, Database};
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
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
pub struct Context<'a> {
    pub app: &'a App,
    /// The series within the request's scope, read with its options.
    pub source: &'a dyn Source,
    pub request: &'a Parts,
    /// Arrival time of the request.
    pub now: Timestamp,
    /// Time between receiving the request and starting its evaluation.
    pub queued: Duration,
    /// Set when the request is abandoned: the client disconnected, or the query timed out or was stopped.
    pub cancel: Arc<AtomicBool>,
    db: &'a Database,
    scope: &'a Scope,
}

impl Context<'_> {
    /// Returns the whole database. Fails if the request may see only some series.
    pub fn unrestricted(&self) -> Result<&Database, ApiError> {
        let text = "this route covers all series, so it takes neither `extra_label` nor `extra_filters[]`; \
                    use /api/v1/status/cardinality";
        if self.scope.is_everything() { Ok(self.db) } else { Err(ApiError::bad_data(text)) }
    }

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

/// A request that reads series. Routes get their [`Source`] only from here, so that none can ignore the [`Scope`].
pub struct Read {
    pub app: Arc<App>,
    pub request: Parts,
    pub params: Params,
    db: Arc<Database>,
    scope: Scope,
    /// Read consistency and the timeout for the whole request.
    options: ReadOptions,
    /// Arrival time of the request, on the wall clock.
    now: Timestamp,
    /// Arrival time of the request, on the monotonic clock.
    received: Instant,
}

impl FromRequest<Arc<App>> for Read {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Read, ApiError> {
        // A node that is starting answers before it reads the body.
        app.database()?;
        let (parts, body) = request.into_parts();
        let params = Params::receive(app, &parts, body).await?;
        Read::new(app.clone(), parts, params)
    }
}

impl Read {
    pub fn new(app: Arc<App>, request: Parts, params: Params) -> Result<Read, ApiError> {
        let (db, limits) = (app.database()?, &app.config.limits);
        let options = ReadOptions {
            timeout: Some(timeout(&params, limits.query_timeout)?),
            consistency: params.consistency(&request.headers)?,
            partial: params.partial()?,
        };
        let scope = Scope::new(&params, &request.headers, limits.labels_per_series_max)?;
        Ok(Read {
            app,
            request,
            params,
            db,
            scope,
            options,
            now: crate::time::now(),
            received: Instant::now(),
        })
    }

    /// Responds with the output of `handler`, which has the type `content_type`.
    pub async fn answer(self, content_type: &'static str, handler: Handler) -> Result<Response, ApiError> {
        let (app, gzip) = (self.app.clone(), gzip::accepted(&self.request.headers));
        let record = queries::record(&self.request, &self.params, self.now);
        let evaluation = self.evaluate(move |context, params| {
            let body = handler(context, params)?;
            Ok(if gzip { gzip::compress(body) } else { (body, false) })
        });
        let (body, compressed) = match record {
            Some(record) => app.query_log.follow(record, evaluation).await?,
            None => evaluation.await?,
        };
        let mut response = ([(header::CONTENT_TYPE, content_type)], body).into_response();
        if compressed {
            response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        if gzip {
            response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        Ok(response)
    }

    /// Responds with a stream of any length. The timeout applies to each piece.
    pub async fn stream(self, gzip: Option<gzip::Stream>, pieces: impl Pieces) -> Result<Response, ApiError> {
        let needed = self.request.extensions.get::<Client>().map(Client::needed);
        let pieces = Scoped { scope: self.scope, pieces };
        pieces::respond(self.app, self.db, self.options, needed, gzip, pieces).await
    }

    /// Acquires a query permit and runs `work` on a blocking thread, subject to the request's timeout.
    pub async fn evaluate<T: Send + 'static>(
        self,
        work: impl FnOnce(&Context, &Params) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let _needed = self.request.extensions.get::<Client>().map(Client::needed);
        let (app, received) = (self.app.clone(), self.received);
        let longest = app.config.limits.query_timeout;
        let timeout = self.options.timeout.unwrap_or(longest);
        let permit = app.queries.enter(1).await?;
        let cancel = Arc::new(AtomicBool::new(false));
        // A client disconnect drops this future, and the evaluation stops when it next checks the flag.
        let _cancel = CancelOnDrop(Arc::clone(&cancel));
        self.db.cluster.before_read(timeout.saturating_sub(received.elapsed())).await?;
        let queued = received.elapsed();
        let left = Some(timeout.saturating_sub(queued));
        let source = self.db.cluster.source(ReadOptions { timeout: left, ..self.options });
        let work = tokio::task::spawn_blocking(move || {
            // Move the permit into the task, so that an abandoned evaluation counts until it actually stops.
            let _permit = permit;
            let Read { app, request, params, db, scope, now, .. } = &self;
            let source = &scope.restrict(&*source);
            let context = Context { app, source, request, now: *now, queued, cancel, db, scope };
            catch_unwind(AssertUnwindSafe(|| work(&context, params)))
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
}

/// Pieces that are produced from the series within a scope.
struct Scoped<P> {
    scope: Scope,
    pieces: P,
}

impl<P: Pieces> Pieces for Scoped<P> {
    const NAME: &'static str = P::NAME;

    fn next(&mut self, source: &dyn Source) -> Result<Vec<u8>, model::Error> {
        self.pieces.next(&self.scope.restrict(source))
    }

    fn is_done(&self) -> bool {
        self.pieces.is_done()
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
