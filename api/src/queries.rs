//! Running queries, slow queries and query cost.

use serde::{Deserialize, Serialize};

/// The response of `GET /api/v1/status/queries`. Its lists have the queries sent to the responding node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Queries {
    /// Running and queued queries, oldest first.
    pub running: Vec<QueryRecord>,
    /// Recent queries that were slow or were stopped, newest first.
    pub slow: Vec<QueryRecord>,
    /// Minimum duration of a slow query.
    pub slow_seconds: f64,
    /// The queries that took the most time in total during the last one to two hours, highest first.
    pub costliest: Vec<QueryTotal>,
    /// Absent on a single node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterQueries>,
}

/// The lists of `Queries` for all nodes together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterQueries {
    pub running: Vec<QueryRecord>,
    pub slow: Vec<QueryRecord>,
    pub costliest: Vec<QueryTotal>,
    /// Number of nodes that did not answer.
    pub missing_nodes: usize,
}

/// The finished runs of one query. Times include the wait in the query queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueryTotal {
    /// The namespace, or several separated by `|`.
    pub namespace: String,
    /// URL path of the requests.
    pub path: String,
    /// The expression or the selectors, truncated if long.
    pub query: String,
    /// The `User-Agent` of the most recent request.
    pub client: String,
    /// The client of the most recent request.
    pub source: crate::Client,
    /// Number of runs, including failed ones.
    pub count: u64,
    /// Total time of all runs.
    pub seconds: f64,
    /// Time of the longest run.
    pub seconds_max: f64,
}

/// A query, or a lookup of series or labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueryRecord {
    /// Identifies the query in the cluster.
    pub id: u64,
    /// The namespace, or several separated by `|`.
    pub namespace: String,
    /// URL path of the request.
    pub path: String,
    /// The expression or the selectors, truncated if long.
    pub query: String,
    /// Time from the request's `start` to its `end`, if it has both.
    pub range_seconds: Option<f64>,
    /// The request's `User-Agent`.
    pub client: String,
    pub source: crate::Client,
    /// Time at which the request was received, in Unix milliseconds.
    pub started_ms: i64,
    /// Elapsed time.
    pub seconds: f64,
    /// The reason that the query failed, if it did.
    pub error: Option<String>,
}

/// The cost of one subexpression, in the `explain` field of a query response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExplainedPart {
    /// The subexpression as PromQL.
    pub expr: String,
    /// Evaluation time, including nested subexpressions.
    pub seconds: f64,
    /// Number of series in the result.
    pub series: usize,
    /// Number of samples read.
    pub samples: u64,
    /// Memory used.
    pub bytes: u64,
    /// The nested subexpressions.
    pub parts: Vec<ExplainedPart>,
    /// Number of requests that the asked node has made to the cold tier. Only the whole query has it, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_requests: Option<u64>,
    /// Number of bytes that these requests have read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_bytes: Option<u64>,
}
