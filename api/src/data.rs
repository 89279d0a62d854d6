//! Administration of stored samples: purge, deletion, snapshot.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The body of `POST /api/v1/admin/purge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeRequest {
    /// Count the samples without removing them.
    pub dry_run: bool,
    /// Trust this machine's clock, even if there is evidence that it is wrong.
    pub trust_clock: bool,
    /// Purge only this namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Free the space on all nodes, and not only on this one.
    pub cluster: bool,
}

/// The snapshots in a node's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SnapshotTotals {
    pub count: u64,
    /// Disk space that deleting all of them would free.
    pub own_bytes: u64,
}

/// The response of `GET /api/v1/admin/tsdb/snapshots`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshots {
    #[serde(flatten)]
    pub totals: SnapshotTotals,
    pub snapshots: Vec<KeptSnapshot>,
}

/// A snapshot in a node's data directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptSnapshot {
    pub name: String,
    /// Size of all its files.
    pub bytes: u64,
    /// Disk space that deleting this snapshot alone would free.
    pub own_bytes: u64,
    /// Whether it is neither being taken, nor left over from an interruption.
    pub complete: bool,
}

/// The response of `POST /api/v1/admin/purge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Purged {
    /// The part of this node.
    #[serde(flatten)]
    pub amount: Amount,
    /// The part of each node, by its HTTP address.
    pub nodes: BTreeMap<String, Amount>,
    pub removes: Vec<Removal>,
    /// Descriptions of the expired data that is not removed yet.
    pub kept: Vec<String>,
    /// Reasons why the numbers may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The data of one namespace that an action removes or hides. Each sample of the cluster counts once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Removal {
    pub namespace: String,
    pub series: u64,
    pub samples: u64,
    pub summaries: u64,
    /// Estimated size of one copy.
    pub bytes: u64,
    /// Number of written samples of which not even a summary remains.
    pub lost_samples: u64,
    /// The time of the lost samples, in RFC 3339.
    pub lost_from: Option<String>,
    pub lost_to: Option<String>,
    /// Whether all this is extrapolated from a part of the series.
    pub is_estimate: bool,
    /// The command that brings the data back during the grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<String>,
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Removal { series, samples, summaries, lost_samples, .. } = self;
        f.write_str(if self.is_estimate { "about " } else { "" })?;
        match (samples, summaries) {
            (_, 0) => write!(f, "{samples} samples of {series} series"),
            (0, _) => write!(f, "{summaries} summaries of {series} series"),
            _ => write!(f, "{samples} samples and {summaries} summaries of {series} series"),
        }?;
        match self.lost_from.as_ref().zip(self.lost_to.as_ref()) {
            Some((from, to)) if *summaries == 0 && samples == lost_samples => {
                write!(f, " from {from} to {to}")
            }
            Some((from, to)) => {
                write!(f, ", so that nothing remains of {lost_samples} samples from {from} to {to}")
            }
            None if *series > 0 => f.write_str(", whose time stays covered at another resolution"),
            None => Ok(()),
        }
    }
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
    /// Number of samples that would be deleted. It includes hidden and summarized ones, unless `removes` is an estimate.
    pub samples: u64,
    pub removes: Option<Removal>,
    /// Reasons why the numbers may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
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
