//! Prometheus's scrape status endpoints. Sarsen has no targets, so they return empty lists in the usual format.

use super::error::ApiError;
use super::params::{Params, selector};
use super::status::data;
use super::target;
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};

/// `/api/v1/targets`
pub async fn targets() -> Response {
    data(|json| {
        json.raw("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":{}}");
    })
}

/// `/api/v1/targets/metadata`
pub async fn metadata(request: Request<Body>) -> Response {
    let params = Params::new(target::query(request.extensions(), request.uri()), b"");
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
