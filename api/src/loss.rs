//! Continuing without nodes that are permanently lost.

use crate::{Backup, RestoreBackup};
use serde::{Deserialize, Serialize};

/// The body of `POST /api/v1/admin/cluster/accept-loss`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcceptLoss {
    /// The lost nodes, separated by commas. A dry run defaults to the nodes that do not answer.
    pub nodes: Option<String>,
    /// Describe the loss without accepting it.
    pub dry_run: bool,
}

/// The effects of accepting a loss. Empty if the nodes have been removed already.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Loss {
    pub nodes: Vec<LostNode>,
    /// Whether most voters are lost, so that the control plane restarts from the state of the remaining nodes.
    pub restarts_control_plane: bool,
    /// The shards that have no majority without the lost nodes.
    pub shards: Vec<ShardLoss>,
    /// The last good backup.
    pub backup: Option<Backup>,
    /// The restore to start once the loss is accepted, if that backup is new enough to have missing samples.
    pub restore: Option<RestoreBackup>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostNode {
    pub id: String,
    pub address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardLoss {
    pub shard: u16,
    /// The ids of the remaining nodes that have a copy.
    pub remaining: Vec<String>,
    /// Whether acknowledged samples may be missing from the remaining copies.
    pub may_lack_samples: bool,
    /// If known, the time from which they may be missing, in Unix milliseconds. That includes older samples that were
    /// written later, or up to a day earlier if they are more than two days old.
    pub from_ms: Option<i64>,
}

impl Loss {
    /// Returns whether there is nothing to accept.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && !self.restarts_control_plane
    }
}
