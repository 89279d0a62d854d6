//! The costs of namespaces, metrics and labels. Sizes are estimates for one copy of the data. Counts of requests and
//! query times cover the time since each node started.

use serde::{Deserialize, Serialize};

/// An item of `GET /api/v1/status/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceUsage {
    pub name: String,
    pub active_series: u64,
    /// The namespace's limit of active series.
    pub series_max: Option<u64>,
    /// All limits that are set, by their names.
    pub limits: std::collections::BTreeMap<String, u64>,
    pub bytes: u64,
    /// Number of samples received.
    pub samples: u64,
    /// Number of received samples that were rejected.
    pub rejected_samples: u64,
    /// Number of requests that the namespace's own limits refused.
    pub refused_requests: u64,
    pub queries: u64,
    /// Time spent on queries and lookups.
    pub query_seconds: f64,
    /// The part of `bytes` that is in the cold tier.
    pub cold_bytes: u64,
    /// Number of requests to the cold tier that the asked nodes have made for queries.
    pub cold_requests: u64,
    /// Number of bytes that these requests have read.
    pub cold_read_bytes: u64,
}

/// The response of `GET /api/v1/status/usage`. Each list is sorted by bytes, and may be truncated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Usage {
    pub metrics: Vec<MetricUsage>,
    pub labels: Vec<LabelUsage>,
    /// Null if a node did not report its reads.
    pub unread: Option<Unread>,
    /// Suggestions for the largest metrics that have no rollup rule.
    pub rollups: Vec<crate::RollupSuggestion>,
}

/// The costs of one metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MetricUsage {
    pub name: String,
    /// Number of series in the last hour.
    pub series: u64,
    pub bytes: u64,
    /// The time of a query is divided among the metrics that it selects.
    pub query_seconds: f64,
}

/// The costs of one label in the last hour.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LabelUsage {
    pub name: String,
    pub series: u64,
    /// Number of distinct values.
    pub values: u64,
    /// Length of the name and the value, summed over the series.
    pub bytes: u64,
    /// Time of the queries that have a matcher for the label.
    pub query_seconds: f64,
}

/// The metrics that no query has read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Unread {
    /// The time without a read, in seconds: 30 days, or less if a node has not recorded reads for that long.
    pub seconds: u64,
    /// Number of all such metrics, and their totals.
    pub count: u64,
    pub series: u64,
    pub bytes: u64,
    pub metrics: Vec<MetricUsage>,
}
