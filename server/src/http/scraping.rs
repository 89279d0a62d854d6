//! Prometheus's scrape status endpoints. Sarsen has no targets, so they return empty lists in the usual format.

use super::error::ApiError;
use super::json::raw_data;
use super::params::{Params, selector};
use axum::response::Response;

/// `/api/v1/targets`
pub async fn targets() -> Response {
    raw_data("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":{}}")
}

/// `/api/v1/targets/metadata`
pub async fn metadata(params: Params) -> Result<Response, ApiError> {
    params.int("limit").map_err(|_| ApiError::bad_data("limit must be a number"))?;
    params.get("match_target").map(selector).transpose()?;
    Ok(raw_data("[]"))
}

/// `/api/v1/scrape_pools`
pub async fn pools() -> Response {
    raw_data("{\"scrapePools\":[]}")
}
