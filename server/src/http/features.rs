//! `/api/v1/features`: the supported features, by category.

use super::status::data;
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use query::FUNCTIONS;
use serde_json::{Value, json};
use std::sync::Arc;

/// Lists the features. All PromQL functions are enabled, including those that need a feature flag in Prometheus.
pub async fn features(State(app): State<Arc<App>>) -> Response {
    let functions: Value = FUNCTIONS.iter().map(|function| (function.name, true)).collect();
    let features = json!({
        "api": {
            "admin": app.config.http_delete_series,
            "exclude_alerts": true,
            "label_values_match": true,
            "lifecycle": true,
            "otlp_write_receiver": false,
            "query_stats": true,
            "query_warnings": true,
            "remote_read": true,
            "remote_write_receiver": true,
            "search": true,
            "time_range_labels": true,
            "time_range_series": true,
        },
        "promql": {
            "anchored": true,
            "at_modifier": true,
            "duration_expr": true,
            "fill": true,
            "native_histograms": true,
            "negative_offset": true,
            "offset": true,
            "smoothed": true,
            "subqueries": true,
        },
        "promql_functions": functions,
        "rules": {"evaluation": false},
        "scrape": {"scraping": false},
        "tsdb": {"exemplars": true, "native_histograms": true, "out_of_order": true},
    });
    data(|json| {
        json.raw(&features.to_string());
    })
}
