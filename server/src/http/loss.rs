//! The endpoints that accept the loss of nodes or samples.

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
    Ok(answer(&app.database()?.cluster.accept_loss(&request).await?))
}

/// `POST /api/v1/admin/cluster/accept-gaps`
pub async fn accept_gaps(
    app: State<Arc<App>>,
    Typed(request): Typed<api::AcceptGaps>,
) -> Result<Response, ApiError> {
    Ok(answer(&app.database()?.cluster.accept_gaps(&request).await?))
}
