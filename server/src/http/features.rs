//! `/api/v1/features`: the supported features, by category.

use super::json::answer;
use crate::app::App;
use crate::config::OtlpDelta;
use axum::extract::State;
use axum::response::Response;
use query::FUNCTIONS;
use serde_json::{Value, json};
use std::sync::Arc;

const OPERATORS: &str = "+ - * / % ^ atan2 == != < <= > >= </ >/ =~ !~ @ and or unless \
    avg bottomk count count_values group limit_ratio limitk max min quantile stddev stdvar sum topk";

const PROMQL: &str = "anchored at_modifier bool by duration_expr fill fill_left fill_right group_left group_right \
    ignoring native_histograms negative_offset offset on per_query_lookback_delta per_step_stats smoothed subqueries \
    without";

/// Lists the features. All PromQL functions are enabled, including those that need a feature flag in Prometheus.
pub async fn features(State(app): State<Arc<App>>) -> Response {
    let functions: Value = FUNCTIONS.iter().map(|function| (function.name, true)).collect();
    let enabled = |names: &str| names.split(' ').map(|name| (name, true)).collect::<Value>();
    let mut promql = enabled(PROMQL);
    promql["delayed_name_removal"] = false.into();
    promql["type_and_unit_labels"] = false.into();
    let features = json!({
        "api": {
            "admin": app.config.http_delete_series,
            "exclude_alerts": true,
            "label_values_match": true,
            "lifecycle": true,
            "otlp_write_receiver": true,
            "query_stats": true,
            "query_warnings": true,
            "remote_read": true,
            "remote_write_receiver": true,
            "search": true,
            "time_range_labels": true,
            "time_range_series": true,
        },
        "otlp_receiver": {
            "delta_conversion": app.config.otlp_delta == OtlpDelta::Sum,
            "native_delta_ingestion": app.config.otlp_delta == OtlpDelta::Keep,
        },
        "prometheus": {"agent_mode": false, "auto_reload_config": false, "server_mode": true},
        "promql": promql,
        "promql_functions": functions,
        "promql_operators": enabled(OPERATORS),
        "rules": {"evaluation": true, "keep_firing_for": true, "query_offset": true},
        "scrape": {"scraping": false},
        "tsdb": {"exemplar_storage": true, "exemplars": true, "native_histograms": true, "out_of_order": true},
    });
    answer(&features)
}
