//! The shards and times in which acknowledged samples may be gone for good.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A time range in which damage has left no copy that is known to be complete.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Gap {
    /// Grows when further damage in this range is recorded.
    pub id: u64,
    /// Start of the range in Unix milliseconds, unless it is unbounded.
    pub from_ms: Option<i64>,
    /// End of the range in Unix milliseconds, inclusive, unless it is unbounded.
    pub to_ms: Option<i64>,
    /// Whether only the summaries of downsampled namespaces are affected.
    pub summaries: bool,
    pub shards: BTreeSet<u16>,
    /// The ids of the nodes that have the damage.
    pub nodes: BTreeSet<String>,
}

/// The body of `POST /api/v1/admin/cluster/accept-gaps`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcceptGaps {
    /// The highest id to accept. A dry run defaults to all gaps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub through: Option<u64>,
    /// List the gaps without accepting them.
    pub dry_run: bool,
}

/// The response of `POST /api/v1/admin/cluster/accept-gaps`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gaps {
    pub gaps: Vec<Gap>,
}
