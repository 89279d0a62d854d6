//! `POST /api/v1/admin/tsdb/snapshot`: as in Prometheus, copies this node's data to `snapshots/` in its data directory.

use super::error::{ApiError, Kind};
use super::operations::{answer, run_blocking};
use super::params::Params;
use super::target;
use crate::app::App;
use crate::time;
use axum::body::Body;
use axum::extract::State;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// Subdirectory of the data directory that holds snapshots.
const FOLDER: &str = "snapshots";

/// Takes a snapshot. With `skip_head=true` it contains only the data that is already in blocks.
pub async fn snapshot(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    taken(&app, target::query(request.extensions(), request.uri()))
        .await
        .unwrap_or_else(IntoResponse::into_response)
}

async fn taken(app: &App, query: &str) -> Result<Response, ApiError> {
    let engine = app.database()?.engine.clone();
    let with_head = match Params::new(query, &[]).get("skip_head") {
        None | Some("false" | "0") => true,
        Some("true" | "1") => false,
        Some(other) => {
            return Err(ApiError::parameter("skip_head", format!("{other:?} is neither true nor false")));
        }
    };
    let name = name();
    let path = std::path::absolute(app.config.data_dir.join(FOLDER).join(&name))
        .map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
    let to = path.clone();
    let taken = run_blocking(move || engine.snapshot(&to, with_head)).await?;
    tracing::info!(path = %path.display(), blocks = taken.blocks, bytes = taken.bytes, "took a snapshot");
    let (blocks, bytes) = (taken.blocks, taken.bytes);
    Ok(answer(&api::Snapshot { name, path: path.display().to_string(), blocks, bytes }))
}

/// Returns a snapshot name: the current time to the second, plus a random suffix.
fn name() -> String {
    let second = time::print_rfc3339(time::now());
    let second: String = second.chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{second}Z-{:08x}", crate::node::random() as u32)
}
