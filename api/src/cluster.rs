//! The cluster as one node sees it.

use crate::words::words;
use crate::{Autopilot, Job};
use serde::{Deserialize, Serialize};

words! {
    /// How safe the data is.
    Safety {
        /// Every shard has the copies that are wanted.
        Safe = "safe",
        /// Some shards have fewer copies. Reads and writes work.
        Degraded = "degraded",
        /// Some reads or writes are answered with 503.
        Unavailable = "unavailable",
    }
}

words! {
    /// The state of a node that the cluster has agreed on.
    MemberState {
        /// It stands by without copies.
        Joining = "joining",
        /// It has its share of the copies.
        Up = "up",
        /// Its copies move, or have moved, to other nodes.
        Draining = "draining",
        /// It was away for too long, and its copies are made elsewhere.
        Lost = "lost",
        /// It was removed for ever.
        Gone = "gone",
    }
}

words! {
    /// Whether a node has answered lately.
    Health {
        /// It answers.
        Up = "up",
        /// It has not answered for a few seconds.
        Suspect = "suspect",
        /// It has not answered for longer.
        Down = "down",
    }
}

/// `GET /api/v1/status/cluster`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// How safe the data is.
    #[serde(default)]
    pub safety: Safety,
    /// A finer verdict for people, such as `ONE NODE`.
    #[serde(default)]
    pub title: String,
    /// The reason for the verdict, and what would improve it.
    #[serde(default)]
    pub summary: String,
    /// The cluster's id.
    pub cluster: String,
    /// The node that answers.
    #[serde(default)]
    pub me: String,
    /// The leader of the control plane.
    pub leader: Option<String>,
    /// The epoch of the placement.
    pub epoch: u64,
    /// Whether any write may have been acknowledged. Older nodes do not say.
    pub has_data: Option<bool>,
    /// Copies of each shard that are wanted.
    pub replication_factor: u8,
    /// Shards by state.
    #[serde(default)]
    pub shards: ShardCounts,
    /// The members.
    pub nodes: Vec<Member>,
    /// Nodes that were removed for ever.
    #[serde(default)]
    pub gone: Vec<FormerMember>,
    /// Active jobs, and the last finished ones.
    #[serde(default)]
    pub jobs: Vec<Job>,
    /// What is left to be copied.
    #[serde(default)]
    pub moves: Moves,
    /// What blocks moves, and what would help.
    #[serde(default)]
    pub waits_for: Vec<String>,
    /// Whether lost nodes are healed automatically.
    #[serde(default)]
    pub autopilot: Autopilot,
    /// Repair on the node that answers.
    #[serde(default)]
    pub repair: Repair,
    /// Hints on the node that answers.
    #[serde(default)]
    pub hints: Hints,
    /// Damage on the node that answers.
    #[serde(default)]
    pub damage: Vec<Damage>,
}

/// Shards by state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardCounts {
    /// All shards.
    pub total: u32,
    /// Shards with fewer live copies than wanted.
    pub under_replicated: u32,
    /// Shards without a live majority.
    pub unavailable: u32,
    /// Live copies of the shard that has the fewest.
    pub min_copies: u32,
    /// Shards that are moving.
    pub moving: u32,
}

/// A node of the cluster. Measurements are missing until the leader has had a heartbeat from it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    /// Its id.
    pub id: String,
    /// Its failure domain; empty if it has none.
    pub zone: String,
    /// One word for people: `member_state`, or `health` where that is worse.
    pub state: String,
    /// What the cluster has agreed on. Older nodes only give `state`.
    pub member_state: Option<MemberState>,
    /// Whether it answers.
    pub health: Health,
    /// Whether it refuses writes.
    pub read_only: bool,
    /// A sentence about a node that is not simply up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Where other nodes reach it.
    pub address: String,
    /// The address of its HTTP API.
    pub http_address: String,
    /// Its version of Sarsen, if the node that answers knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its share of the data relative to the others.
    pub capacity: u32,
    /// How often it was started.
    pub starts: u64,
    /// Shards of which it has a copy.
    pub shards: usize,
    /// Whether it votes in the control plane.
    pub voter: bool,
    /// Its copies by state.
    pub copies: CopyCounts,
    /// What is left to be copied to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filling: Option<Filling>,
    /// The age of its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_ms_ago: Option<u64>,
    /// How many other nodes hear it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_by: Option<SeenBy>,
    /// The epoch that it has accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Its active series.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub series: Option<u64>,
    /// The busy share of its CPUs, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<f64>,
    /// Damaged places on its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged: Option<u32>,
    /// Its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
}

/// A node's copies by state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CopyCounts {
    /// Copies that are being filled.
    pub initializing: u32,
    /// Copies that answer reads.
    pub available: u32,
    /// Copies that are being given up.
    pub leaving: u32,
}

/// What is left to be copied to a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Filling {
    /// Copies left.
    pub copies: u64,
    /// Their estimated size.
    pub bytes: u64,
    /// Estimated seconds left.
    pub eta_s: Option<u64>,
}

/// How many other nodes hear a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SeenBy {
    /// The nodes that hear it.
    pub count: u32,
    /// The other nodes that the leader hears.
    pub of: u32,
}

/// Space on a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Disk {
    /// Free space; 0 while the node refuses writes.
    pub free_bytes: u64,
    /// The size of the disk.
    pub total_bytes: u64,
}

/// A node that was removed for ever.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FormerMember {
    /// Its id.
    pub id: String,
    /// Its last address.
    pub address: String,
    /// When it was removed, in Unix milliseconds.
    pub gone_ms: Option<u64>,
    /// The node that took its place.
    pub replaced_by: Option<String>,
}

/// What is left to be copied in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Moves {
    /// Copies left.
    pub copies: u64,
    /// Their estimated size.
    pub bytes: u64,
    /// The recent rate.
    pub bytes_per_second: Option<u64>,
    /// Estimated seconds left.
    pub eta_s: Option<u64>,
    /// The throttle for each node, if one is set.
    pub limit_bytes_per_second: Option<u64>,
}

/// What a node's repair has done since the node started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Repair {
    /// Ranges of time compared with another copy.
    pub windows_compared: u64,
    /// Ranges that differed.
    pub windows_divergent: u64,
    /// Ranges that differed when they were last compared.
    pub divergent_now: u64,
    /// Samples fetched.
    pub rows_fetched: u64,
    /// Fetched samples that were missing here.
    pub rows_appended: u64,
    /// Bytes fetched.
    pub bytes_fetched: u64,
    /// Comparisons under way.
    pub running: u64,
    /// Comparisons that are due.
    pub waiting: u64,
    /// Estimated time for these; 0 if unknown.
    pub eta_ms: u64,
    /// New copies that are being filled.
    pub copying: u64,
    /// New copies that were filled.
    pub copied: u64,
}

/// Writes that a node keeps for nodes that missed them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hints {
    /// Bytes on disk.
    pub bytes: u64,
    /// Bytes that wait for the disk.
    pub queued_bytes: u64,
    /// Writes kept.
    pub kept: u64,
    /// Writes delivered later.
    pub replayed: u64,
    /// Writes left to repair.
    pub dropped: u64,
    /// Bytes that made room for newer hints.
    pub dropped_bytes: u64,
    /// Bytes that were not delivered in time.
    pub expired_bytes: u64,
    /// The nodes that hints wait for.
    pub nodes: Vec<HintBacklog>,
}

/// The hints that wait for one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HintBacklog {
    /// The node.
    pub id: String,
    /// Their size.
    pub bytes: u64,
}

/// A range in which a copy may lack samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Damage {
    /// The shard.
    pub shard: u16,
    /// The start, in Unix milliseconds.
    pub start: i64,
    /// The end, in Unix milliseconds.
    pub end: i64,
    /// What was found.
    pub what: String,
}

/// `POST /api/v1/admin/cluster/create`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Created {
    /// The cluster that the node belongs to.
    pub cluster: Option<String>,
    /// The node's id.
    pub node: String,
}
