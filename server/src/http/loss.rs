//! The endpoints that accept the loss of nodes or samples.

use super::audit::with_changes;
use super::error::ApiError;
use super::json::answer;
use super::params::Typed;
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use std::sync::Arc;

/// `POST /api/v1/admin/cluster/accept-loss`
pub async fn accept(
    app: State<Arc<App>>,
    Typed(request): Typed<api::AcceptLoss>,
) -> Result<Response, ApiError> {
    let loss = app.database()?.cluster.accept_loss(&request).await?;
    let changes = loss.nodes.iter().map(|node| format!("accepted the loss of the node at {}", node.address));
    Ok(with_changes(answer(&loss), changes.filter(|_| !request.dry_run)))
}

/// `POST /api/v1/admin/cluster/accept-gaps`
pub async fn accept_gaps(
    app: State<Arc<App>>,
    Typed(request): Typed<api::AcceptGaps>,
) -> Result<Response, ApiError> {
    let gaps = app.database()?.cluster.accept_gaps(&request).await?;
    let count = if request.dry_run { 0 } else { gaps.gaps.len() };
    Ok(with_changes(
        answer(&gaps),
        (count > 0).then(|| format!("gave up the samples of {count} of the gaps")),
    ))
}
