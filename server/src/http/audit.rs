//! Logs who has changed what through the routes for administrators.

use super::namespace::Addressed;
use crate::app::App;
use crate::security::https::Caller;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use std::net::IpAddr;

/// Response extension that describes the effect of a request. If it is empty, nothing has changed.
#[derive(Clone)]
pub struct Changes(pub String);

pub(super) struct Author {
    user: Option<String>,
    address: IpAddr,
    /// The method and the path. Parameters may have secrets.
    request: String,
    namespace: Option<String>,
}

impl Author {
    /// Returns `None` for a read, and for the regular renewal of the operator's lease.
    pub async fn of(app: &App, request: &Parts) -> Option<Author> {
        let path = Some(request.uri.path())
            .filter(|path| request.method != Method::GET && !path.ends_with("/cluster/lease"))?;
        let caller: &Caller = request.extensions.get()?;
        let authorization = request.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        Some(Author {
            user: app.security.web().identify(caller, authorization).await.ok().and_then(|(name, _)| name),
            address: caller.address,
            request: format!("{} {path}", request.method),
            namespace: Addressed::of(request).visible().map(|names| names.join("|")),
        })
    }

    pub fn log(&self, response: &Response) {
        let Author { user, address, request, namespace } = self;
        let changes = response.extensions().get().map(|Changes(text)| text.as_str());
        if response.status().is_success() && changes != Some("") {
            tracing::info!(user, %address, request, namespace, changes, "an administrator's request succeeded");
        }
    }
}

/// Adds the `changes` to the log's entry about a response.
pub fn with_changes(mut response: Response, changes: impl IntoIterator<Item = String>) -> Response {
    response.extensions_mut().insert(Changes(Vec::from_iter(changes).join(", ")));
    response
}
