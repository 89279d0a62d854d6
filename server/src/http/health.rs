//! `/-/healthy`, `/-/ready` and `/drain`.

use super::error::ApiError;
use super::json::Json;
use super::json_response;
use super::status::{list_conditions, start_progress};
use crate::app::{App, Phase};
use crate::problems::released::is_public;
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
/// reports the read-only condition. For the same reason, a node stays ready while the whole cluster lacks a majority.
pub async fn ready(State(app): State<Arc<App>>) -> Response {
    let phase = app.phase();
    let mut conditions = app.conditions();
    if !app.security.web().is_open() {
        for (_, text) in conditions.iter_mut().filter(|(condition, _)| !is_public(**condition)) {
            "`sarsen status` shows the details".clone_into(text);
        }
    }
    let ready = phase == Phase::Ready;
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let readiness = api::Readiness {
        ready,
        state: api::Phase::from_word(phase.word()),
        reason: app.reason(&phase, &conditions),
        conditions: list_conditions(conditions),
        progress: start_progress(&phase),
    };
    (status, json_line(&readiness)).into_response()
}

/// Prepares the node to stop without affecting clients. Only a restart undoes this.
///
/// The node then reports that it is not ready. `GET` is accepted because a Kubernetes `preStop` hook can send nothing else.
pub async fn drain(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    let db = app.database()?;
    app.drain();
    Ok(json_line(&db.local.drain().await?))
}

/// Returns a JSON response without the API's envelope.
fn json_line(value: &impl serde::Serialize) -> Response {
    let mut json = Json::default();
    json.value(value).raw("\n");
    json_response(json.0)
}
