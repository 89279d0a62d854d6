//! `/-/healthy`, `/-/ready` and `/drain`.

use super::error::{ApiError, Kind};
use super::json::Json;
use super::json_response;
use super::status::{list_conditions, start_progress};
use crate::app::{App, Phase};
use crate::conditions;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// Liveness probe. Succeeds whenever the process is serving HTTP.
pub async fn healthy() -> &'static str {
    "Sarsen is Healthy.\n"
}

/// Readiness probe. Returns 200 if the node should receive requests, and otherwise 503 with its state and progress.
///
/// A node with a nearly full disk is still ready: it serves queries and forwards writes to other nodes. Otherwise
/// Kubernetes would stop routing queries to it, and to the whole cluster once every disk is full. The response body
/// reports the read-only condition.
pub async fn ready(State(app): State<Arc<App>>) -> Response {
    let (phase, conditions) = (app.phase(), conditions::now(&app));
    let ready = phase == Phase::Ready;
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let readiness = api::Readiness {
        ready,
        state: api::Phase::from_word(phase.word()),
        reason: conditions::reason(&phase, &conditions),
        conditions: list_conditions(&conditions),
        progress: start_progress(&phase),
    };
    (status, json_line(&readiness)).into_response()
}

/// Prepares the node to stop without affecting clients. Only a restart undoes this.
///
/// The node reports that it is not ready, becomes the last choice of its peers, and hands over control plane
/// leadership. It flushes the head to blocks, so that the next start has little to replay. `GET` is accepted because a
/// Kubernetes `preStop` hook can send nothing else.
pub async fn drain(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    let db = app.database()?;
    app.drain();
    db.cluster.leave().await;
    let engine = db.engine.clone();
    let flushed = tokio::task::spawn_blocking(move || crate::node::flush_for_stop(&engine)).await;
    let flushed = flushed.map_err(|_| ApiError::new(Kind::Internal, "the flush was stopped by a bug"))?;
    let leader = db.cluster.view().leader.map(|leader| leader.to_string());
    let warning = flushed.map(|error| error.to_string());
    Ok(json_line(&api::Drained { drained: true, leader, warning }))
}

/// Returns a JSON response without the API's envelope.
fn json_line(value: &impl serde::Serialize) -> Response {
    let mut json = Json::default();
    json.value(value).raw("\n");
    json_response(json.0)
}
