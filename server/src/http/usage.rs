//! The costs of namespaces, metrics and labels across the cluster.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Notes};
use super::json_response;
use super::namespace::Addressed;
use super::params::Params;
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use std::sync::Arc;

const LIMIT_DEFAULT: usize = 20;

/// `/api/v1/status/namespaces`
pub async fn namespaces(State(app): State<Arc<App>>, addressed: Addressed) -> Result<Response, ApiError> {
    let (usage, warnings) = app.database()?.usage.of_namespaces(addressed.visible().as_deref()).await?;
    let body = json::success(&Notes { warnings, ..Notes::default() }, |json| {
        json.value(&usage);
        Ok(())
    });
    Ok(json_response(body?))
}

/// `/api/v1/status/usage`
pub fn metrics(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let limit = params.limit()?.unwrap_or(LIMIT_DEFAULT);
    let (usage, warnings) = context.app.database()?.usage.of_metrics(context.reader, limit)?;
    json::success(&Notes { warnings, ..Notes::default() }, |json| {
        json.value(&usage);
        Ok(context.check_answer(json.0.len())?)
    })
}
