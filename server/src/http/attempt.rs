//! Follows a request that may carry samples through all layers, and records it if its sender will drop any, or has
//! to wait.
//!
//! The credentials decide who owns the record. Only if they belong to no account does the namespace in the URL.

use super::Rejected;
use super::access::authorization_of_write;
use super::namespace::{self, InPath};
use crate::app::App;
use crate::problems::{Refused, fix, printable};
use crate::security::accounts::{Account, Role};
use crate::security::https::Caller;
use crate::security::web::Holder;
use api::RefusalCause as Cause;
use axum::body::Body;
use axum::http::{Extensions, HeaderMap, Method, Request, StatusCode, Uri, header};
use axum::response::Response;
use database::Tenancy;
use ingest::{Reason, Stored};
use parking_lot::Mutex;
use std::sync::Arc;

const WRITE_VERSION: &str = "x-prometheus-remote-write-version";

/// Response extension with the text of an error, whatever the format of the body.
#[derive(Clone)]
pub struct ErrorText(pub String);

/// Request extension in which the layers note how far a write has come.
#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<Facts>>);

#[derive(Default)]
struct Facts {
    is_write_route: bool,
    namespace: Option<String>,
    has_stored: bool,
    /// The first problem that has lost samples.
    problem: Option<(Reason, String)>,
}

impl Progress {
    pub fn of(extensions: &Extensions) -> Progress {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Notes that the request has reached a write route, and the namespace in its path.
    pub(super) fn routed(&self, in_path: Option<&InPath>) {
        let mut facts = self.0.lock();
        facts.is_write_route = true;
        facts.namespace = in_path.map(|InPath(name)| name.clone());
    }

    /// Notes the namespace to which the request may write.
    pub fn admitted(&self, namespace: &str) {
        self.0.lock().namespace = Some(namespace.to_owned());
    }

    /// Notes the result for the request, or for a part of it.
    pub fn stored(&self, stored: &Stored) {
        let mut facts = self.0.lock();
        facts.has_stored |= stored.written.samples + stored.written.histograms > 0;
        if facts.problem.is_none() {
            let mut problems = stored.problems.messages().iter();
            let first = problems.find(|one| !matches!(one.reason, Reason::Exemplar | Reason::NoSamples));
            facts.problem = first.map(|one| (one.reason, one.message.clone()));
        }
    }

    /// Records a write of a protocol without routes and headers. `error` has the status that HTTP would give.
    pub fn finish(self, app: &App, caller: &Caller, protocol: &str, error: Option<&Response>) {
        let mut facts = self.0.lock();
        facts.is_write_route = true;
        if let Some(loss) = facts.loss(error) {
            let sender = describe_client(app, caller, &HeaderMap::new());
            let holder = app.security.web().certificate_holder(caller);
            loss.record(app, facts.namespace.as_deref(), holder, sender, protocol);
        }
    }
}

/// The reason why a request's samples were not stored.
struct Loss {
    cause: Cause,
    /// See [`api::Problem::reason`].
    reason: &'static str,
    error: String,
}

impl Facts {
    /// Returns `None` if all samples were stored, or if the sender retries after a fault of the node.
    fn loss(&self, response: Option<&Response>) -> Option<Loss> {
        let status = response.map_or(StatusCode::OK, Response::status);
        if let Some((reason, message)) = self.problem.as_ref().filter(|_| !status.is_server_error()) {
            let cause = match reason {
                _ if self.has_stored => Cause::Samples,
                Reason::Limit | Reason::Rejected(_) => Cause::Limit,
                _ => Cause::Format,
            };
            return Some(Loss { cause, reason: reason.as_str(), error: message.clone() });
        }

        let extensions = response?.extensions();
        let rejected = extensions.get::<Rejected>();
        let loss = |cause: Cause, error: &str| {
            let limit = rejected.filter(|_| matches!(cause, Cause::Limit | Cause::Throttled));
            Loss { cause, reason: limit.map_or(cause.word(), |limit| limit.0), error: error.to_owned() }
        };
        let is_throttled = rejected == Some(&Rejected::RATE);
        if !status.is_client_error() && !is_throttled {
            return None;
        }
        if !self.is_write_route || status == StatusCode::METHOD_NOT_ALLOWED {
            return Some(loss(Cause::Route, "this route takes no samples"));
        }

        let ErrorText(error) = extensions.get()?;
        let cause = match (status, rejected) {
            _ if is_throttled => Cause::Throttled,
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Cause::Credentials,
            (StatusCode::NOT_FOUND, _) => Cause::Namespace,
            (_, Some(&Rejected::PLAIN_HTTP)) => Cause::Tls,
            (StatusCode::PAYLOAD_TOO_LARGE | StatusCode::REQUEST_TIMEOUT, _) | (_, Some(_)) => Cause::Limit,
            _ => Cause::Format,
        };
        Some(loss(cause, error))
    }
}

impl Loss {
    /// Records the loss of a request that has named or reached `namespace`.
    fn record(
        &self,
        app: &App,
        namespace: Option<&str>,
        holder: Holder,
        mut sender: api::Client,
        route: &str,
    ) {
        let id = namespace.and_then(|name| app.opened()?.catalog.id(name));
        let existing = namespace.filter(|_| id.is_some());
        let owners = match &holder {
            Holder::Unknown => Vec::from_iter(existing.map(str::to_owned)),
            Holder::Unchecked => Vec::new(),
            Holder::Valid(account) | Holder::Invalid(account, _) => {
                sender.user = Some(account.name.to_string());
                owners(account, existing)
            }
        };

        let mut reason = self.reason;
        let mut error = &*self.error;
        let mut fix = fix(self.cause);
        match &holder {
            _ if self.cause != Cause::Credentials => {}
            Holder::Invalid(_, why) => {
                reason = "invalid_credentials";
                error = why;
            }
            Holder::Valid(account) if account.reach(Role::Write).is_none() => reason = "role",
            Holder::Valid(account) if !namespace.is_some_and(|name| may_write(account, name)) => {
                reason = "other_namespace";
                fix = "correct the namespace's name in the sender's URL or `X-Scope-OrgID`, or the token and its `namespaces`";
            }
            _ => {}
        }
        let cause = self.cause;
        app.overview.refusals.record(Refused {
            cause,
            namespace,
            id,
            owners,
            reason,
            sender,
            route,
            error,
            fix,
        });
    }
}

fn may_write(account: &Account, namespace: &str) -> bool {
    account
        .reach(Role::Write)
        .is_some_and(|bound| bound.is_none_or(|names| names.iter().any(|name| name == namespace)))
}

/// Returns the namespaces that own a refusal of `account`, which has named the existing namespace `named`.
fn owners(account: &Account, named: Option<&str>) -> Vec<String> {
    let own = Vec::from_iter(account.namespaces().into_iter().cloned());
    match named {
        Some(name) if may_write(account, name) || own.iter().any(|one| one == name) => vec![name.to_owned()],
        _ => own,
    }
}

pub(super) struct Attempt {
    progress: Progress,
    caller: Caller,
    uri: Uri,
    headers: HeaderMap,
}

impl Attempt {
    /// Returns `None` for a request that carries no samples, or whose sender reports its failures to a person.
    pub fn begin(request: &mut Request<Body>) -> Option<Attempt> {
        // Clients of InfluxDB send their queries to a write route.
        let is_query =
            request.uri().path().ends_with("/query") && !request.headers().contains_key(WRITE_VERSION);
        if !matches!(*request.method(), Method::POST | Method::PUT)
            || is_query
            || super::write::is_import(request.headers())
        {
            return None;
        }
        let progress = Progress::default();
        request.extensions_mut().insert(progress.clone());
        let caller = request.extensions().get::<Caller>()?.clone();
        Some(Attempt { progress, caller, uri: request.uri().clone(), headers: request.headers().clone() })
    }

    /// Records the request if `response` loses or delays its samples.
    pub fn finish<'a>(self, app: &'a App, response: &Response) -> impl Future<Output = ()> + use<'a> {
        let status = response.status();
        let facts = std::mem::take(&mut *self.progress.0.lock());
        let loss =
            facts.loss(Some(response)).filter(|_| facts.is_write_route || self.resembles_write(status));
        async move {
            let Some(loss) = loss else { return };
            let web = app.security.web();
            let authorization = authorization_of_write(&web, &self.headers, &self.uri);
            let holder = web.holder(&self.caller, authorization.as_deref()).await;

            let namespace = facts.namespace.as_deref().or_else(|| self.tenant(app));
            let blocked = self.is_repeated(status);
            let sender = api::Client { blocked, ..describe_client(app, &self.caller, &self.headers) };
            // Parameters may have secrets.
            loss.record(app, namespace, holder, sender, self.uri.path());
        }
    }

    fn is_protobuf(&self) -> bool {
        let kind = super::write::text(&self.headers, header::CONTENT_TYPE);
        kind.is_some_and(|kind| kind.starts_with("application/x-protobuf"))
    }

    /// Returns whether the sender is known to repeat the request without end after this refusal.
    fn is_repeated(&self, status: StatusCode) -> bool {
        let agent = super::write::text(&self.headers, header::USER_AGENT).unwrap_or_default();
        let is_repeated = match agent.split(['/', ' ']).next() {
            Some("vmagent") => !matches!(status.as_u16(), 400 | 409 | 415),
            Some("Telegraf") if self.uri.path().ends_with("/api/v2/write") => {
                matches!(status.as_u16(), 401 | 403 | 429)
            }
            // Its output `http` repeats after every status.
            Some("Telegraf") => self.is_protobuf() && !self.uri.path().ends_with("/v1/metrics"),
            _ => false,
        };
        is_repeated && status.is_client_error()
    }

    /// Returns whether a request that has reached no write route is that of a sender.
    fn resembles_write(&self, status: StatusCode) -> bool {
        let path = self.uri.path().trim_end_matches('/');
        let is_other_signal = ["/read", "/traces", "/logs"].iter().any(|end| path.ends_with(end));
        let last = path.rsplit('/').next().unwrap_or_default();
        let is_near = |word: &str| last.len() <= word.len() + 1 && strsim::osa_distance(last, word) <= 1;
        let is_mistyped =
            status == StatusCode::NOT_FOUND && ["write", "push", "metrics"].into_iter().any(is_near);
        self.headers.contains_key(WRITE_VERSION)
            || is_mistyped
            || self.is_protobuf() && !is_other_signal
            || ["/write", "/push", "/v1/metrics"].iter().any(|end| path.ends_with(end))
            || ["/metrics/job", "/v1/import"].iter().any(|part| path.contains(part))
    }

    /// Returns the namespace in the request's path, or in its header if that has an effect.
    fn tenant(&self, app: &App) -> Option<&str> {
        if let Some((name, _)) = self.uri.path().strip_prefix("/ns/").and_then(|rest| rest.split_once('/')) {
            return Some(name);
        }
        let name = self.headers.get(namespace::HEADER)?.to_str().ok()?;
        (app.opened()?.catalog.tenancy() != Tenancy::Off).then_some(name)
    }
}

/// Describes the client of a request, after its credentials were checked.
pub(super) fn describe_client(app: &App, caller: &Caller, headers: &HeaderMap) -> api::Client {
    let text =
        |name: &str| headers.get(name).map(|value| printable(&String::from_utf8_lossy(value.as_bytes())));
    let web = app.security.web();
    api::Client {
        address: caller.address.to_canonical().to_string(),
        forwarded_for: text("x-forwarded-for"),
        user: web.known_name(caller, web.authorization(headers).as_deref()),
        agent: text("user-agent"),
        dashboard: text("x-dashboard-uid"),
        blocked: false,
    }
}
