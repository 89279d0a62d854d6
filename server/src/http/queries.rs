//! Endpoints that list and stop the queries of all nodes.

use super::attempt::describe_client;
use super::error::{ApiError, Kind};
use super::json::answer;
use super::namespace::Addressed;
use super::params::{NoParams, Params};
use super::peers::Question;
use crate::app::App;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use database::query_log::{combine, shorten};
use model::Timestamp;
use std::sync::Arc;

/// `GET /api/v1/status/queries`. Bypasses the query concurrency limit, so it works even when that limit is reached.
pub async fn list(State(app): State<Arc<App>>, addressed: Addressed) -> Response {
    let only = addressed.visible();
    let others = Question::Queries { only: only.clone() }.ask_others(&app).await;
    let mut own = app.resources.query_log.list(only.as_deref());
    if !others.is_empty() {
        own.cluster = Some(combine(others.into_values().chain([Some(own.clone())]).collect()));
    }
    answer(&own)
}

/// `POST /api/v1/admin/queries/{id}/stop`
pub async fn stop(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    addressed: Addressed,
    _: NoParams,
) -> Result<StatusCode, ApiError> {
    if let Ok(number) = id.parse()
        && stop_anywhere(&app, number, addressed.visible()).await
    {
        tracing::info!(id, "stopped a query on request");
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(ApiError::new(Kind::NotFound, format!("query {id:?} is not running; it may have ended")))
}

/// Returns whether any node was running the query.
async fn stop_anywhere(app: &App, id: u64, only: Option<Vec<String>>) -> bool {
    app.resources.query_log.stop(id, only.as_deref())
        || Question::StopQuery { id, only }
            .ask_others::<bool>(app)
            .await
            .into_values()
            .any(|found| found == Some(true))
}

/// Builds the query log entry for a request.
pub fn record(
    app: &App,
    request: &Parts,
    scope: &database::Scope,
    params: &Params,
    now: Timestamp,
) -> api::QueryRecord {
    let query = match params.get("query") {
        Some(expression) => shorten(expression),
        None if params.has("target") => {
            shorten(&params.all("target").take(1000).collect::<Vec<_>>().join(", "))
        }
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
        source: request
            .extensions
            .get()
            .map(|caller| describe_client(app, caller, &request.headers))
            .unwrap_or_default(),
        started_ms: now.0,
        ..Default::default()
    }
}
