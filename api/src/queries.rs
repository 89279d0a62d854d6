//! What queries cost.

use serde::{Deserialize, Serialize};

/// `GET /api/v1/status/queries`: the queries that one node was asked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Queries {
    /// Queries that run or wait for their turn, oldest first.
    pub running: Vec<QueryRecord>,
    /// The last queries that were slow or were stopped, newest first.
    pub slow: Vec<QueryRecord>,
    /// The time from which a query is slow.
    pub slow_seconds: f64,
}

/// One query or lookup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueryRecord {
    /// Its number on this node.
    pub id: u64,
    /// The path of the request.
    pub path: String,
    /// The expression or the selectors; long ones are cut.
    pub query: String,
    /// The time from `start` to `end`, if it has both.
    pub range_seconds: Option<f64>,
    /// The request's `User-Agent`.
    pub client: String,
    /// When it was received, in Unix milliseconds.
    pub started_ms: i64,
    /// How long it has taken.
    pub seconds: f64,
    /// Why it ended without a result.
    pub error: Option<String>,
}

/// `explain` in the answer to a query: the cost of one part of the expression.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExplainedPart {
    /// The part as PromQL.
    pub expr: String,
    /// Its time, with the parts inside it.
    pub seconds: f64,
    /// Series that it gave.
    pub series: usize,
    /// Samples that it read.
    pub samples: u64,
    /// Memory that it took.
    pub bytes: u64,
    /// The parts inside it.
    pub parts: Vec<ExplainedPart>,
}
