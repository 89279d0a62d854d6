//! `POST /api/v1/admin/tsdb/snapshot`: as in Prometheus, copies this node's data to `snapshots/` in its data directory.

use super::error::{ApiError, Kind};
use super::operations::{answer, run_blocking};
use super::params::Typed;
use crate::app::App;
use crate::time;
use axum::extract::State;
use axum::response::Response;
use std::sync::Arc;

/// Subdirectory of the data directory that holds snapshots.
const FOLDER: &str = "snapshots";

/// The parameters of a snapshot.
#[derive(serde::Deserialize)]
pub struct Ask {
    /// Whether to include only the data that is already in blocks.
    #[serde(default)]
    skip_head: bool,
}

/// Takes a snapshot.
pub async fn snapshot(State(app): State<Arc<App>>, Typed(ask): Typed<Ask>) -> Result<Response, ApiError> {
    let engine = app.database()?.engine.clone();
    let name = name();
    let path = std::path::absolute(app.config.data_dir.join(FOLDER).join(&name))
        .map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
    let to = path.clone();
    let taken = run_blocking(move || engine.snapshot(&to, !ask.skip_head)).await?;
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
