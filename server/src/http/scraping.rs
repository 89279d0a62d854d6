//! Prometheus's scrape status endpoints. Sarsen has no targets, so they return empty lists in the usual format.

use super::error::ApiError;
use super::json::data;
use super::params::{Params, selector};
use axum::response::{IntoResponse, Response};

/// `/api/v1/targets`
pub async fn targets() -> Response {
    data(|json| {
        json.raw("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":{}}");
    })
}

/// `/api/v1/targets/metadata`
pub async fn metadata(params: Params) -> Response {
    let check = || {
        params.int("limit").map_err(|_| ApiError::bad_data("limit must be a number"))?;
        params.get("match_target").map(selector).transpose()
    };
    match check() {
        Ok(_) => data(|json| {
            json.raw("[]");
        }),
        Err(error) => error.into_response(),
    }
}

/// `/api/v1/scrape_pools`
pub async fn pools() -> Response {
    data(|json| {
        json.raw("{\"scrapePools\":[]}");
    })
}
