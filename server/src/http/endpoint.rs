//! Common handling for routes that read series: parameters, the scope and compression.

use super::error::{ApiError, Kind};
use super::params::Params;
use super::pieces::{self, Pieces};
use super::socket::Client;
use super::{gzip, queries, scope};
use crate::app::App;
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use database::{Database, Deadline, Reader, Scope};
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// A read endpoint's handler. Runs on a blocking thread and returns the complete response body.
pub type Handler = fn(&Context, &Params) -> Result<Vec<u8>, ApiError>;

pub struct Context<'a> {
    pub app: &'a App,
    pub reader: &'a Reader,
    pub request: &'a Parts,
    /// Arrival time of the request.
    pub now: Timestamp,
}

impl Context<'_> {
    /// Returns the whole database. Fails if the request may see only some series.
    pub fn unrestricted(&self) -> Result<&Database, ApiError> {
        let text = "this route covers all series, so it takes neither `extra_label` nor `extra_filters[]`; \
                    use /api/v1/status/cardinality";
        self.reader.unrestricted().ok_or_else(|| ApiError::bad_data(text))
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

pub struct Read {
    pub request: Parts,
    pub params: Params,
    app: Arc<App>,
    db: Arc<Database>,
    scope: Scope,
    /// Arrival time of the request.
    now: Timestamp,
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
        let (db, limits) = (app.database()?.clone(), &app.config.limits);
        let scope = Scope {
            deadline: Some(Deadline::after(timeout(&params, limits.query_timeout)?)),
            consistency: params.consistency(&request.headers)?,
            partial: params.partial()?,
            ..scope::of_read(&params, &request.headers, limits.labels_per_series_max)?
        };
        Ok(Read { request, params, app, db, scope, now: crate::time::now() })
    }

    /// Responds with the output of `handler`, which has the type `content_type`.
    pub async fn answer(self, content_type: &'static str, handler: Handler) -> Result<Response, ApiError> {
        let gzip = gzip::accepted(&self.request.headers);
        let record = queries::record(&self.request, &self.params, self.now);
        let evaluation = self.evaluate(record, move |context, params| {
            let body = handler(context, params)?;
            Ok(if gzip { gzip::compress(body) } else { (body, false) })
        });
        let (body, compressed) = evaluation.await?;
        let mut response = ([(header::CONTENT_TYPE, content_type)], body).into_response();
        if compressed {
            response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        if gzip {
            response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        Ok(response)
    }

    /// Responds with a stream of any length. The timeout applies to each chunk, not to the whole response.
    pub async fn stream(self, gzip: Option<gzip::Stream>, pieces: impl Pieces) -> Result<Response, ApiError> {
        let guard = self.request.extensions.get::<Client>().map(Client::abort_on_disconnect);
        pieces::respond(self.db, self.scope, guard, gzip, pieces).await
    }

    /// Runs `work` with [`Database::query`].
    pub async fn evaluate<T: Send + 'static>(
        self,
        record: Option<api::QueryRecord>,
        work: impl FnOnce(&Context, &Params) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let Read { request, params, app, db, scope, now } = self;
        let _guard = request.extensions.get::<Client>().map(Client::abort_on_disconnect);
        db.query(scope, record, move |reader| {
            work(&Context { app: &app, reader, request: &request, now }, &params)
        })
        .await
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
