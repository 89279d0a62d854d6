//! Prometheus's scrape status endpoints. Sarsen has no targets, so they return empty lists in the usual format.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{raw_data, raw_success};
use super::params::{Params, selector};
use axum::response::Response;

/// `/api/v1/targets`
pub async fn targets() -> Response {
    raw_data("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":{}}")
}

/// `/api/v1/targets/metadata`
pub fn metadata(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    params.int("limit").map_err(|_| ApiError::bad_data("limit must be a number"))?;
    params.get("match_target").map(|text| selector(text, context.account())).transpose()?;
    Ok(raw_success("[]"))
}

/// `/api/v1/scrape_pools`
pub async fn pools() -> Response {
    raw_data("{\"scrapePools\":[]}")
}
