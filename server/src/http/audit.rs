//! Logs and records who has changed what through the routes for administrators.

use super::namespace::Addressed;
use crate::app::App;
use crate::security::https::Caller;
use api::Act;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use common::terminal::escaped;
use std::sync::Arc;
use std::time::Duration;

/// Maximum length of the changes in the record. The log has all of them.
const CHANGES_BYTES_MAX: usize = 500;
/// Maximum time for which a response waits until its act is saved. The disk or another node may be stalled.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Response extension that describes the effect of a request. If it is empty, nothing has changed.
#[derive(Clone)]
pub struct Changes(pub String);

/// Response extension of an error after which the request may still take effect.
#[derive(Clone)]
pub struct Unconfirmed;

/// A request that may change something. If it is dropped before it has finished, the request is recorded as
/// unconfirmed, because a client that disconnects does not take back its command.
pub(super) struct Author {
    app: Arc<App>,
    /// The act, without its time and its changes.
    act: Option<Act>,
    /// The method and the path. Parameters may have secrets.
    request: String,
}

impl Author {
    /// Returns `None` for a read, and for the regular renewal of the operator's lease.
    pub async fn of(app: &Arc<App>, request: &Parts, route: &str, is_namespaced: bool) -> Option<Author> {
        if request.method == Method::GET || route.ends_with("/cluster/lease") {
            return None;
        }
        let caller: &Caller = request.extensions.get()?;
        let web = app.security.web();
        let identity = web.identify(caller, web.authorization(&request.headers).as_deref()).await;

        let act = Act {
            user: identity.ok().and_then(|(name, _)| name),
            address: caller.address.to_canonical().to_string(),
            node: app.node().map(|node| node.facts().node.to_string()).unwrap_or_default(),
            route: format!("{} {route}", request.method),
            namespace: Addressed::of(request).namespace().ok().filter(|_| is_namespaced).map(String::from),
            ..Act::default()
        };
        Some(Author {
            app: app.clone(),
            act: Some(act),
            request: format!("{} {}", request.method, request.uri.path()),
        })
    }

    /// Records the request if it has changed something, and passes its response on.
    pub async fn finish(mut self, response: Response) -> Response {
        let changes = response.extensions().get().map_or(self.request.clone(), |Changes(text)| text.clone());
        if response.status().is_success()
            && !changes.is_empty()
            && let Some(recorded) = self.record("an administrator's request succeeded", &changes)
        {
            let _ = tokio::time::timeout(RECORD_TIMEOUT, recorded).await;
        }
        if response.extensions().get::<Unconfirmed>().is_none() {
            self.act = None;
        }
        response
    }

    fn record(&mut self, message: &str, changes: &str) -> Option<tokio::task::JoinHandle<()>> {
        let act = self.act.take()?;
        let Act { user, address, namespace, .. } = &act;
        tracing::info!(user, %address, request = self.request, namespace, changes, "{message}");

        let changes = escaped(changes);
        let end = changes.floor_char_boundary(CHANGES_BYTES_MAX);
        let changes = format!("{}{}", &changes[..end], if end < changes.len() { "…" } else { "" });
        let time_ms = self.app.clock.now().0.max(0).unsigned_abs();
        Some(super::acts::record(&self.app, Act { time_ms, changes, ..act }))
    }
}

impl Drop for Author {
    fn drop(&mut self) {
        // The runtime is gone when a stopping process drops its last requests.
        if tokio::runtime::Handle::try_current().is_ok() {
            let changes = format!("{} was not confirmed, and may have taken effect", self.request);
            self.record("an administrator's request was not confirmed", &changes);
        }
    }
}

/// Adds the `changes` to the record of a response.
pub fn with_changes(mut response: Response, changes: impl IntoIterator<Item = String>) -> Response {
    response.extensions_mut().insert(Changes(Vec::from_iter(changes).join(", ")));
    response
}
