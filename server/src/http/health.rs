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

/// The process runs and answers.
pub async fn healthy() -> &'static str {
    "Sarsen is Healthy.\n"
}

/// 200 when requests are to be sent here; otherwise 503 with what is going on and how far it is.
///
/// A node whose disk is nearly full is ready: it answers queries, and it passes writes on to nodes that take them. Kubernetes would send no
/// queries to it otherwise, and none at all when every disk is full. That it is read-only stands in the answer.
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

/// Prepares the process to end without clients noticing. The node is no longer ready, and other nodes ask it last. Another node leads the control
/// plane. Data in memory is written to blocks, so that the next start has little to replay. `GET` as well, since that is all that a `preStop` hook of
/// Kubernetes can send. There is no way back but a restart.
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

/// An answer without the API's envelope.
fn json_line(value: &impl serde::Serialize) -> Response {
    let mut json = Json::default();
    json.value(value).raw("\n");
    json_response(json.0)
}
