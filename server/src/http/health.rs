//! `/-/healthy`, `/-/ready` and `/drain`.

use super::error::{ApiError, Kind};
use super::json::Json;
use super::status::write_conditions;
use crate::app::{App, Phase};
use crate::conditions;
use axum::extract::State;
use axum::http::{StatusCode, header};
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
    let (status, ready) = match phase {
        Phase::Ready => (StatusCode::OK, "true"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    let mut json = Json::default();
    json.raw("{\"ready\":").raw(ready).raw(",\"state\":").string(phase.word());
    json.raw(",\"reason\":").string(&conditions::reason(&phase, &conditions));
    json.raw(",\"conditions\":");
    write_conditions(&mut json, &conditions);
    if let Phase::Starting { step, done_bytes, total_bytes } = &phase {
        json.raw(",\"progress\":{\"step\":").string(step);
        json.raw(&format!(",\"done_bytes\":{done_bytes},\"total_bytes\":{total_bytes}}}"));
    }
    json.raw("}\n");
    (status, [(header::CONTENT_TYPE, "application/json")], json.0).into_response()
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
    let mut json = Json::default();
    json.raw("{\"drained\":true,\"leader\":");
    match db.cluster.view().leader {
        Some(leader) => json.string(&leader.to_string()),
        None => json.raw("null"),
    };
    if let Some(error) = flushed {
        json.raw(",\"warning\":").string(&error.to_string());
    }
    json.raw("}\n");
    Ok(([(header::CONTENT_TYPE, "application/json")], json.0).into_response())
}
