//! Per-route authorization, the client's identity, and the error responses for denied requests.

use super::Rejected;
use super::attempt::Progress;
use super::audit::Author;
use super::error::{ApiError, Kind};
use super::json::answer;
use super::namespace::Addressed;
use super::params::Tolerant;
use crate::app::App;
use crate::security::accounts::Role;
use crate::security::https::Caller;
use crate::security::web::{Denial, Web};
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Request, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::borrow::Cow;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Open to all clients, even without TLS, because load balancer and Kubernetes probes have no credentials.
    Probe,
    /// The route shows and changes nothing outside the request's namespaces, so that bound credentials may call it.
    Namespaced(Role),
    /// The route covers the node or the cluster.
    Only(Role),
    /// `GET` requires the `read` role; other methods require `admin`.
    Setting,
    /// Like `Setting`, but `GET` is `Namespaced`.
    ListedSetting,
    /// The roles of `Setting`, for a route that is `Namespaced`.
    NamespacedSetting,
}

impl Access {
    fn role(self, method: &Method) -> Option<Role> {
        match self {
            Access::Probe => None,
            Access::Namespaced(role) | Access::Only(role) => Some(role),
            _ if method == Method::GET => Some(Role::Read),
            Access::Setting | Access::ListedSetting | Access::NamespacedSetting => Some(Role::Admin),
        }
    }

    /// Returns whether a request that needs `role` stays within its namespaces.
    fn is_namespaced(self, role: Role) -> bool {
        matches!(self, Access::Namespaced(_) | Access::NamespacedSetting)
            || (self, role) == (Access::ListedSetting, Role::Read)
    }

    /// Passes an authorized request to the handler of `route`. Rejects other requests without reading the body.
    pub(super) async fn guard(
        self,
        app: &Arc<App>,
        route: &str,
        request: Request<Body>,
        next: Next,
    ) -> Response {
        let (mut parts, body) = request.into_parts();
        if let Err(error) = self.admit(app, &mut parts).await {
            return challenge(error);
        }
        let Some(role) = self.role(&parts.method) else {
            return next.run(Request::from_parts(parts, body)).await;
        };
        let addressed = self.is_namespaced(role).then(|| Addressed::of(&parts).into_owned());
        let author = match role {
            Role::Admin => Author::of(app, &parts, route, addressed.is_some()).await,
            Role::Read | Role::Write => None,
        };

        let mut response = next.run(Request::from_parts(parts, body)).await;
        if let Some(author) = author {
            response = author.finish(response).await;
        }
        // The namespace owns the problem of a limit that its request has reached.
        if let Some(addressed) = addressed.filter(|_| response.extensions().get::<Rejected>().is_some()) {
            response.extensions_mut().insert(addressed);
        }
        response
    }

    /// Fails unless the request is allowed. Otherwise adds its [`Addressed`] namespaces to it.
    pub(super) async fn admit(self, app: &App, request: &mut Parts) -> Result<(), ApiError> {
        let Some(role) = self.role(&request.method) else { return Ok(()) };
        let progress = request.extensions.get::<Progress>().filter(|_| role == Role::Write).cloned();
        if let Some(progress) = &progress {
            progress.routed(request.extensions.get());
        }

        let caller = request.extensions.get().expect("BUG: a request without its caller");
        let web = app.security.web();
        let authorization = match role {
            Role::Write => authorization_of_write(&web, &request.headers, &request.uri),
            Role::Read | Role::Admin => web.authorization(&request.headers),
        };
        let bound = web
            .admit(caller, authorization.as_deref(), role)
            .await
            .map_err(|denial| refusal(denial, role))?;
        let addressed = Addressed::admit(app, request, bound, role, self.is_namespaced(role))?;
        if let Some(progress) = progress
            && let Ok(namespace) = addressed.namespace()
        {
            progress.admitted(&namespace);
        }
        request.extensions.insert(addressed);
        Ok(())
    }
}

/// Like [`Web::authorization`], but also takes the parameters `u` and `p`, which clients of InfluxDB 1 send.
pub(super) fn authorization_of_write<'a>(
    web: &Web,
    headers: &'a HeaderMap,
    uri: &Uri,
) -> Option<Cow<'a, [u8]>> {
    let find = |wanted: &str| {
        let mut pairs = form_urlencoded::parse(uri.query()?.as_bytes());
        pairs.find_map(|(name, value)| (name == wanted).then_some(value))
    };
    web.authorization(headers).or_else(|| {
        let pair = find("p").map(|password| format!("{}:{password}", find("u").unwrap_or_default()))?;
        Some(format!("Basic {}", BASE64_STANDARD.encode(pair)).into_bytes().into())
    })
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct UserParams {
    /// Respond with 401 unless the client is an admin, so that a browser asks for credentials.
    sign_in: bool,
}

/// `GET /api/v1/status/user`
pub(super) async fn user(
    State(app): State<Arc<App>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    addressed: Addressed,
    Tolerant(params): Tolerant<UserParams>,
) -> Response {
    let web = app.security.web();
    match web.identify(&caller, web.authorization(&headers).as_deref()).await {
        Ok((_, roles)) if params.sign_in && !roles.allow(Role::Admin) => {
            challenge(refusal(Denial::Anonymous, Role::Admin))
        }
        Ok((name, roles)) => {
            let roles = Role::ALL.into_iter().filter(|role| roles.allow(*role));
            let (roles, namespaces) =
                (roles.map(|role| role.word().to_owned()).collect(), addressed.visible());
            answer(&api::User { name, roles, namespaces })
        }
        Err(denial) => challenge(refusal(denial, Role::Read)),
    }
}

pub fn refusal(denial: Denial, role: Role) -> ApiError {
    let role = role.word();
    let unauthorized = |text: &str| ApiError::new(Kind::Unauthorized, text).by(Rejected("unauthorized"));
    let forbidden = |text: &str| ApiError::new(Kind::Forbidden, text).by(Rejected("forbidden"));
    match denial {
        Denial::Plain => ApiError::bad_data("this port requires TLS; use https://").by(Rejected::PLAIN_HTTP),
        Denial::Certificate => forbidden("this needs a client certificate that `tls_server_config` allows"),
        Denial::Anonymous => unauthorized(&format!("this needs credentials with the role `{role}`")),
        Denial::Wrong => unauthorized("the user, the password or the token is wrong"),
        Denial::Token(why) => unauthorized(why),
        Denial::IssuerAbsent => ApiError::busy("the key of this token cannot be fetched from its issuer", 5)
            .by(Rejected("issuer_absent")),
        Denial::NoGrant => {
            forbidden("the token is valid, but its claims match none of the `grants` of its issuer")
        }
        Denial::Role => forbidden(&format!("these credentials lack the role `{role}`")),
        Denial::TooManyFailures => ApiError::busy("too many wrong credentials came from this address", 5)
            .by(Rejected("failed_logins")),
        Denial::Rate => {
            ApiError::busy("more requests than `rate_limit` allows", 1).by(Rejected("rate_limit"))
        }
    }
}

fn challenge(error: ApiError) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"Sarsen\", charset=\"UTF-8\"")];
    ((error.kind == Kind::Unauthorized).then_some(challenge), error).into_response()
}
