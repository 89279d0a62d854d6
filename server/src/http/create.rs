//! `POST /api/v1/admin/cluster/create`: tells a node that is waiting to join a cluster to create one instead.

use super::error::{ApiError, Kind};
use super::json::answer;
use super::params::NoParams;
use crate::app::App;
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use cluster::node::{Error, Facts};
use serde_json::json;
use std::sync::Arc;

/// Creates the cluster. Safe to retry: a 409 that names a cluster means the node has already created or joined it.
pub async fn create(State(app): State<Arc<App>>, _: NoParams) -> Response {
    let Some(node) = app.node() else {
        return ApiError::busy(app.phase().reason(), 1).into_response();
    };
    match node.create().await {
        Ok(()) => answer(&describe(node.facts())),
        Err(error) => refused(error, node.facts()),
    }
}

fn describe(facts: Facts) -> api::Created {
    let cluster = facts.cluster.map(|cluster| format!("{cluster:032x}"));
    api::Created { cluster, node: facts.node.to_string() }
}

/// Builds the error response. A 409 also carries the node and cluster ids in `data`.
fn refused(error: Error, facts: Facts) -> Response {
    let error = ApiError::from(error);
    if error.kind != Kind::Conflict {
        return error.into_response();
    }
    let (kind, _) = error.kind.wire();
    let body =
        json!({ "status": "error", "errorType": kind, "error": error.message, "data": describe(facts) });
    (error.status(), Json(body)).into_response()
}
