//! The Grafana dashboards.

use serde_json::{Value, json};

/// Label matchers that replace `@` in the expressions below.
const SCOPE: &str = r#"job="$job", instance=~"$instance""#;
/// The width of Grafana's grid.
const COLUMNS: u64 = 24;

pub fn nodes() -> Value {
    let stats = [
        stat("Nodes ready", "short", "sum(sarsen_ready{@})"),
        alarm("Conditions", "sum(sarsen_condition{@})"),
        stat(
            "Samples written a second",
            "short",
            "sum(rate(sarsen_ingest_samples_total{@}[$__rate_interval]))",
        ),
        stat("Blocks, all copies", "bytes", "sum(sarsen_storage_block_bytes{@})"),
    ];
    let graphs = [
        rate("Samples written", "cps", "instance", "sarsen_ingest_samples_total"),
        rate("Samples refused", "cps", "reason", "sarsen_ingest_rejected_samples_total"),
        rate("Series created", "cps", "instance", "sarsen_storage_series_created_total"),
        rate("Requests", "reqps", "code", "sarsen_http_requests_total"),
        latency("Writes, 99th percentile", ".*/(write|push|import.*)"),
        latency("Queries, 99th percentile", "/api/v1/query.*"),
        gauge("Queries running", "short", "sarsen_queries_running"),
        gauge("Queries waiting", "short", "sarsen_queries_waiting"),
        rate("Samples read", "cps", "instance", "sarsen_query_samples_read_total"),
        gauge("Series in memory", "short", "sarsen_storage_series"),
        gauge("Memory", "bytes", "sarsen_node_memory_bytes"),
        rate("CPU cores", "short", "instance", "process_cpu_seconds_total"),
        gauge("Free disk", "bytes", "sarsen_node_disk_free_bytes"),
        rate("Log written", "Bps", "instance", "sarsen_wal_bytes_total"),
        gauge("Blocks", "bytes", "sarsen_storage_block_bytes"),
    ];
    dashboard("Nodes", stats, graphs)
}

pub fn cluster() -> Value {
    let stats = [
        stat("Fewest live copies", "short", "min(sarsen_shard_min_copies{@})"),
        alarm("Shards short of copies", "max(sarsen_cluster_shards_under_replicated{@})"),
        alarm("Shards unavailable", "max(sarsen_cluster_shards_unavailable{@})"),
        alarm("Damaged places", "sum(sarsen_storage_damage{@})"),
    ];
    let graphs = [
        graph("Nodes", "short", "state", "max by (state) (sarsen_cluster_nodes{@})"),
        gauge("Shards held", "short", "sarsen_cluster_shards_held"),
        graph("Fullness", "percentunit", "instance", "max by (instance) (sarsen_node_fullness_ratio{@})"),
        gauge("Leader", "short", "sarsen_cluster_is_leader"),
        graph("Copies left to make", "short", "job", "max by (job) (sarsen_moves_copies_remaining{@})"),
        graph("Data left to copy", "bytes", "job", "max by (job) (sarsen_moves_bytes_remaining{@})"),
        rate("Traffic between nodes", "Bps", "direction", "sarsen_cluster_socket_bytes_total"),
        gauge("Ranges that differ", "short", "sarsen_cluster_repair_divergent"),
        rate("Samples repaired", "cps", "instance", "sarsen_cluster_repair_rows_appended_total"),
        gauge("Hints waiting", "bytes", "sarsen_cluster_hints_bytes"),
        graph("Conditions", "short", "condition", "sum by (condition) (sarsen_condition{@})"),
        rate("Rules failing", "cps", "instance", "sarsen_rule_evaluation_failures_total"),
        rate("Alerts not delivered", "cps", "instance", "sarsen_notifications_dropped_total"),
        graph("Backup jobs failed", "short", "task", "max by (task) (sarsen_backup_failed{@})"),
        rate("Requests throttled", "reqps", "namespace", "sarsen_namespace_refused_requests_total"),
        graph(
            "Summaries, in shard-days",
            "short",
            "state",
            "sum by (state) (sarsen_storage_downsampling_tasks{@})",
        ),
        graph("Cold tier, one copy", "bytes", "state", "max by (state) (sarsen_cold_bytes{@})"),
        rate("Cold requests", "reqps", "instance", "sarsen_cold_requests_total"),
    ];
    dashboard("Cluster", stats, graphs)
}

fn panel(kind: &str, title: &str, unit: &str, expr: &str) -> Value {
    json!({
        "type": kind,
        "title": title,
        "datasource": datasource(),
        "fieldConfig": { "defaults": { "unit": unit, "min": 0 }, "overrides": [] },
        "targets": [{ "refId": "A", "expr": expr.replace('@', SCOPE) }],
    })
}

fn datasource() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn stat(title: &str, unit: &str, expr: &str) -> Value {
    let mut panel = panel("stat", title, unit, expr);
    // A range query would show the last value of nodes that no longer exist.
    panel["targets"][0]["instant"] = true.into();
    panel["options"] = json!({ "colorMode": "none" });
    panel
}

/// Returns a stat panel that is green at 0 and red from 1.
fn alarm(title: &str, expr: &str) -> Value {
    let mut panel = stat(title, "short", expr);
    let steps = json!([{ "color": "green", "value": null }, { "color": "red", "value": 1 }]);
    panel["fieldConfig"]["defaults"]["thresholds"] = json!({ "mode": "absolute", "steps": steps });
    panel["options"] = json!({ "colorMode": "value" });
    panel
}

fn graph(title: &str, unit: &str, label: &str, expr: &str) -> Value {
    let mut panel = panel("timeseries", title, unit, expr);
    panel["targets"][0]["legendFormat"] = ["{{", label, "}}"].concat().into();
    panel
}

fn gauge(title: &str, unit: &str, metric: &str) -> Value {
    graph(title, unit, "instance", &format!("sum by (instance) ({metric}{{@}})"))
}

fn rate(title: &str, unit: &str, label: &str, metric: &str) -> Value {
    graph(title, unit, label, &format!("sum by ({label}) (rate({metric}{{@}}[$__rate_interval]))"))
}

fn latency(title: &str, handlers: &str) -> Value {
    let buckets = format!(r#"sarsen_http_request_duration_seconds_bucket{{@, handler=~"{handlers}"}}"#);
    let expr = format!("histogram_quantile(0.99, sum by (instance, le) (rate({buckets}[$__rate_interval])))");
    graph(title, "s", "instance", &expr)
}

/// Lays out panels of one size in rows, from `top` down.
fn rows(
    panels: impl IntoIterator<Item = Value>,
    top: u64,
    width: u64,
    height: u64,
) -> impl Iterator<Item = Value> {
    panels.into_iter().zip(0..).map(move |(mut panel, index)| {
        let (x, y) = (index * width % COLUMNS, top + index * width / COLUMNS * height);
        panel["id"] = (1 + y * COLUMNS + x).into();
        panel["gridPos"] = json!({ "x": x, "y": y, "w": width, "h": height });
        panel
    })
}

fn dashboard(title: &str, stats: [Value; 4], graphs: impl IntoIterator<Item = Value>) -> Value {
    let variable = |label: &str, series: &str, many: bool| {
        json!({
            "type": "query",
            "name": label,
            "datasource": datasource(),
            "query": format!("label_values({series}, {label})"),
            "refresh": 2,
            "multi": many,
            "includeAll": many,
        })
    };
    json!({
        "uid": format!("sarsen-{}", title.to_lowercase()),
        "title": format!("Sarsen / {title}"),
        "tags": ["sarsen"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": { "from": "now-3h", "to": "now" },
        "links": [{ "type": "dashboards", "tags": ["sarsen"], "includeVars": true, "keepTime": true }],
        "templating": { "list": [
            { "type": "datasource", "name": "datasource", "query": "prometheus" },
            variable("job", "sarsen_ready", false),
            variable("instance", r#"sarsen_ready{job="$job"}"#, true),
        ] },
        "panels": rows(stats, 0, 6, 4).chain(rows(graphs, 4, 8, 8)).collect::<Vec<_>>(),
    })
}
