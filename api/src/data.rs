//! Administration of stored samples: purge, deletion, snapshot.

use serde::{Deserialize, Serialize};

/// The body of `POST /api/v1/admin/purge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeRequest {
    /// Count the samples without removing them.
    pub dry_run: bool,
    /// Trust this machine's clock, even if there is evidence that it is wrong.
    pub trust_clock: bool,
}

/// The samples on one node that are older than a retention period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Amount {
    pub samples: u64,
    /// Size of the blocks that hold the samples.
    pub bytes: u64,
    /// Timestamp of the oldest sample, in RFC 3339.
    pub oldest: Option<String>,
}

/// The response of `POST /api/v1/admin/tsdb/delete_series` with `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Matched {
    /// Number of series that would lose samples.
    pub series: usize,
    /// Number of samples that would be deleted.
    pub samples: u64,
}

/// The response of `POST /api/v1/admin/tsdb/snapshot`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Snapshot {
    /// Name of the snapshot directory.
    pub name: String,
    /// Absolute path of the snapshot directory, on the node's machine.
    pub path: String,
    /// Number of blocks in the snapshot.
    pub blocks: u64,
    /// Total size of the blocks.
    pub bytes: u64,
    /// The shards that the snapshot covers.
    pub shards: Vec<u16>,
    /// Number of shards of the cluster.
    pub shards_total: u32,
}
