//! Common handling for routes that read series: parameters, the scope and compression.
//!
//! Each request is one unit of work, from compiling its selectors to sending its last piece. It has one account in the
//! ledger and one entry in the query log, and a disconnect, a deadline or a lack of memory stops all of it.

use super::error::{ApiError, Kind};
use super::namespace::Addressed;
use super::params::Params;
use super::pieces::{self, Answer, Content};
use super::socket::Client;
use super::text::{self, Text};
use super::{gzip, queries, scope};
use crate::app::App;
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use database::{Database, LocalNode, Reader, Scope};
use model::{Account, Reservation, Share, Timestamp};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// A read endpoint's handler. Runs on a blocking thread and returns the complete response body.
pub type Handler = fn(&Context, &Params) -> Result<Vec<u8>, ApiError>;

/// Like [`Handler`], for a body that is formatted as it is sent.
pub type TextHandler = fn(&Context, &Params) -> Result<Text, ApiError>;

pub struct Context<'a> {
    pub app: &'a App,
    pub reader: &'a Reader,
    pub request: &'a Parts,
    /// Arrival time of the request.
    pub now: Timestamp,
    /// Memory of a body that is formatted whole.
    buffer: RefCell<Reservation>,
}

impl Context<'_> {
    /// Returns all data of this node. Fails if the request may see only some series.
    pub fn unrestricted(&self) -> Result<&LocalNode, ApiError> {
        let text = "this route covers all series, so it takes neither `extra_label` nor `extra_filters[]`; \
                    use /api/v1/status/cardinality";
        let local = &*self.app.database()?.local;
        self.reader.scope().is_everything().then_some(local).ok_or_else(|| ApiError::bad_data(text))
    }

    pub fn account(&self) -> &Account {
        self.reader.account()
    }

    /// Reserves the memory for a body of `bytes` that is formatted whole, including its spare capacity.
    pub fn reserve_answer(&self, bytes: usize) -> Result<(), model::Error> {
        Ok(self.buffer.borrow_mut().cover(2 * bytes)?)
    }

    /// Like [`Context::reserve_answer`], and fails if `bytes` exceed the response size limit.
    pub fn check_answer(&self, bytes: usize) -> Result<(), model::Error> {
        text::check_size(bytes, self.app.config.limits.query_response_bytes_max.0)?;
        self.reserve_answer(bytes)
    }

    /// Wraps a body that is formatted whole.
    pub fn whole(&self, body: Vec<u8>) -> Result<Text, ApiError> {
        self.buffer.borrow_mut().set(0);
        Ok(Text::whole(body, self.account())?)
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
        let (parts, body) = request.into_parts();
        let account = Read::account(app, &parts)?;
        let params = Params::receive(app, &parts, body, &account).await?;
        Read::new(app.clone(), parts, params, account)
    }
}

impl Read {
    /// Opens the account of a request. A node that is starting fails here, before it reads the body.
    pub fn account(app: &App, request: &Parts) -> Result<Account, ApiError> {
        Ok(app.database()?.catalog.account(&Addressed::of(request).namespace()?, Share::Queries))
    }

    pub fn new(app: Arc<App>, request: Parts, params: Params, account: Account) -> Result<Read, ApiError> {
        let (db, limits) = (app.database()?.clone(), &app.config.limits);
        account.keep(params.memory() as u64)?;
        let scope = Scope {
            deadline: Some(db.env.deadline(timeout(&params, limits.query_timeout)?)),
            consistency: params.consistency(&request.headers)?.or(super::m3::of_read(&app, &request)?),
            partial: params.partial()?,
            account,
            ..scope::of_read(&params, &request, limits.labels_per_series_max)?
        };
        Ok(Read { request, params, app, db, scope, now: crate::time::now() })
    }

    /// Responds with the output of `handler`, which has the type `content_type`.
    pub async fn answer(self, content_type: &'static str, handler: Handler) -> Result<Response, ApiError> {
        self.answer_text(content_type, move |context, params| context.whole(handler(context, params)?)).await
    }

    /// Like [`Read::answer`], for a [`TextHandler`].
    pub async fn answer_text(
        self,
        content_type: &'static str,
        handler: impl FnOnce(&Context, &Params) -> Result<Text, ApiError> + Send + 'static,
    ) -> Result<Response, ApiError> {
        self.respond(move |context, params| {
            let mut answer = Answer::new(content_type, Content::Text(handler(context, params)?));
            if gzip::accepted(&context.request.headers) {
                answer.gzip_bytes_min = Some(gzip::BYTES_MIN);
                answer.headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
            }
            Ok(answer)
        })
        .await
    }

    /// Responds with the answer of `handler`, which runs on a blocking thread inside the query gate.
    pub async fn respond(
        self,
        handler: impl FnOnce(&Context, &Params) -> Result<Answer, ApiError> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let guard = self.request.extensions.get::<Client>().map(Client::abort_on_disconnect);
        let record = queries::record(&self.app, &self.request, &self.scope, &self.params, self.now);
        let (db, account) = (self.db.clone(), self.scope.account.clone());
        let (sender, receiver) = mpsc::channel(1);
        // In a task of its own, the request can free its memory while the connection waits for a slow client.
        tokio::spawn(async move {
            // Boxed, because each wrapper would copy the future's state.
            let request = Box::pin(async {
                let begin = move |context: &Context, params: &Params| {
                    Ok(handler(context, params)?.begin(context.reader)?)
                };
                match self.run(begin).await? {
                    (_, (piece, None)) => Ok(piece),
                    (scope, (piece, Some(rest))) => Ok(rest.send(piece, &db, &scope, &sender).await?),
                }
            });
            let last: Result<_, ApiError> = tokio::select! {
                last = db.queries.track(account, record, request) => last,
                () = sender.closed() => return,
            };
            drop(guard);
            // This fails only if the client has left.
            let _ = sender.send(last).await;
        });
        pieces::respond(receiver).await
    }

    /// Runs `work` on a blocking thread inside the query gate, and returns the request's scope with its result. The
    /// query log does not show the selectors.
    pub async fn evaluate_privately<T: Send + 'static>(
        self,
        work: impl FnOnce(&Context, &Params) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<(Scope, T), ApiError> {
        let record = api::QueryRecord {
            query: String::new(),
            ..queries::record(&self.app, &self.request, &self.scope, &self.params, self.now)
        };
        let (db, account) = (self.db.clone(), self.scope.account.clone());
        db.queries.track(account, record, self.run(work)).await
    }

    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Context, &Params) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<(Scope, T), ApiError> {
        let Read { request, mut params, app, db, mut scope, now } = self;
        if scope::has_filters(&params) {
            let compile = move |reader: &Reader| {
                scope::filters(&params, reader.account()).map(|filters| (filters, params))
            };
            (scope.filters, params) = db.queries.run(scope.clone(), compile).await?;
        }
        let work = move |reader: &Reader| {
            let buffer = RefCell::new(reader.account().charge(0));
            work(&Context { app: &app, reader, request: &request, now, buffer }, &params)
        };
        db.queries.run(scope.clone(), work).await.map(|result| (scope, result))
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
