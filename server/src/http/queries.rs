//! Endpoints that list and stop this node's queries.

use super::error::{ApiError, Kind};
use super::json::answer;
use super::namespace::Addressed;
use super::params::{NoParams, Params};
use crate::app::App;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use database::query_log::shorten;
use model::Timestamp;
use std::sync::Arc;

/// `GET /api/v1/status/queries`. Bypasses the query concurrency limit, so it works even when that limit is reached.
pub async fn list(State(app): State<Arc<App>>, addressed: Addressed) -> Response {
    answer(&app.resources.query_log.list(addressed.visible().as_deref()))
}

/// `POST /api/v1/admin/queries/{id}/stop`
pub async fn stop(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    addressed: Addressed,
    _: NoParams,
) -> Result<StatusCode, ApiError> {
    if id.parse().is_ok_and(|id| app.resources.query_log.stop(id, addressed.visible().as_deref())) {
        tracing::info!(id, "stopped a query on request");
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(ApiError::new(Kind::NotFound, format!("query {id:?} is not running on this node; it may have ended")))
}

/// Builds the query log entry for a request.
pub fn record(request: &Parts, scope: &database::Scope, params: &Params, now: Timestamp) -> api::QueryRecord {
    let query = match params.get("query") {
        Some(expression) => shorten(expression),
        None => shorten(&params.all("match[]").take(1000).collect::<Vec<_>>().join(" or ")),
    };
    let time = |name| params.optional_time(name).ok().flatten();
    let client = request.headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    api::QueryRecord {
        namespace: shorten(&scope.namespace),
        path: shorten(request.uri.path()),
        query,
        range_seconds: time("start")
            .zip(time("end"))
            .map(|(start, end)| end.0.abs_diff(start.0) as f64 / 1e3),
        client: shorten(client.unwrap_or_default()),
        started_ms: now.0,
        ..Default::default()
    }
}
