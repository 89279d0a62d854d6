//! Queries of typical dashboards and alerts over a fleet.

use crate::{Fleet, MARK};

pub struct Query {
    pub name: &'static str,
    /// PromQL in which `$fleet` and `$host` stand for matchers.
    expression: &'static str,
    /// The range of a range query, or 0 for an instant query.
    range_s: i64,
}

const fn query(name: &'static str, range_s: i64, expression: &'static str) -> Query {
    Query { name, expression, range_s }
}

pub const QUERIES: [Query; 8] = [
    query("one series", 0, "node_load1{$host}"),
    query("sum of rates", 0, "sum by (mode) (rate(node_cpu_seconds_total{$fleet}[5m]))"),
    query("wide count", 0, "count({$fleet,job=\"node-exporter\"})"),
    query("top five", 0, "topk(5, rate(process_cpu_seconds_total{$fleet}[5m]))"),
    query("join", 0, "node_load1{$fleet} * on (node) group_left (release) node_uname_info{$fleet}"),
    query("one host, 1h", 3600, "sum by (mode) (rate(node_cpu_seconds_total{$host}[5m]))"),
    query(
        "quantile, 1h",
        3600,
        "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket{$fleet,namespace=\"team-1\"}[5m])))",
    ),
    query("gauges, 6h", 6 * 3600, "sum by (zone) (node_memory_MemAvailable_bytes{$fleet})"),
];

impl Query {
    /// Returns the route and the parameters for data that ends at the Unix time `end_s`.
    pub fn request(&self, fleet: &Fleet, end_s: i64) -> (&'static str, Vec<(&'static str, String)>) {
        let text = self.expression.replace("$host", &format!("$fleet,node={:?}", Fleet::node(0)));
        let query = ("query", text.replace("$fleet", &format!("{MARK}={:?}", fleet.name())));
        if self.range_s == 0 {
            return ("/api/v1/query", vec![query, ("time", end_s.to_string())]);
        }
        let times = [("start", end_s - self.range_s), ("end", end_s), ("step", self.range_s / 60)];
        (
            "/api/v1/query_range",
            times.into_iter().map(|(name, s)| (name, s.to_string())).chain([query]).collect(),
        )
    }
}
