//! Administration of stored samples: purge, deletion, snapshot.

use serde::{Deserialize, Serialize};

/// The body of `POST /api/v1/admin/purge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeRequest {
    /// Only count.
    pub dry_run: bool,
    /// Take this machine's clock for right, whatever contradicts it.
    pub trust_clock: bool,
}

/// Samples on one node that are past a retention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Amount {
    /// Their number.
    pub samples: u64,
    /// The size of their blocks.
    pub bytes: u64,
    /// The time of the oldest, in RFC 3339.
    pub oldest: Option<String>,
}

/// `POST /api/v1/admin/tsdb/delete_series` with `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Matched {
    /// Series that would lose samples.
    pub series: usize,
    /// Samples that would be deleted.
    pub samples: u64,
}

/// `POST /api/v1/admin/tsdb/snapshot`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Snapshot {
    /// The name of its folder.
    pub name: String,
    /// The absolute path of the folder, on the node's machine.
    pub path: String,
    /// Blocks in it.
    pub blocks: u64,
    /// Their size.
    pub bytes: u64,
}
