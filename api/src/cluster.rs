//! The cluster as one node sees it.

use crate::words::words;
use crate::{Autopilot, Job};
use serde::{Deserialize, Serialize};

words! {
    /// The replication health of the cluster.
    Safety {
        /// Every shard is fully replicated.
        Safe = "safe",
        /// Some shards are under-replicated. Reads and writes still work.
        Degraded = "degraded",
        /// Some reads or writes fail with status 503.
        Unavailable = "unavailable",
    }
}

words! {
    /// A node's membership state, as committed by the control plane.
    MemberState {
        /// The node is on standby and holds no copies.
        Joining = "joining",
        /// The node holds its share of the copies.
        Up = "up",
        /// The node's copies are moving, or have moved, to other nodes.
        Draining = "draining",
        /// The node was unreachable or sick for too long, so its copies are rebuilt on other nodes.
        Lost = "lost",
        /// The node was permanently removed.
        Gone = "gone",
    }
}

words! {
    /// A node's reachability.
    Health {
        /// The node responds.
        Up = "up",
        /// The node has not responded for a few seconds.
        Suspect = "suspect",
        /// The node has not responded for long enough to count as down.
        Down = "down",
    }
}

words! {
    /// Whether the other nodes could rebuild the copies of a loss.
    Rebuild {
        /// They have room for all copies.
        Fits = "fits",
        /// Fewer nodes would remain than a shard has copies.
        TooFewNodes = "too_few_nodes",
        /// They lack disk space, or room for active series.
        NoRoom = "no_room",
    }
}

words! {
    /// A resource that limits the copies of a node.
    Resource {
        /// Disk space.
        Disk = "disk",
        /// Active series, by number or by memory.
        Series = "series",
    }
}

/// The losses that the cluster has room for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Headroom {
    /// The worst prospect after the loss of a node.
    pub node: Rebuild,
    /// The worst prospect after the loss of a zone, if there are zones.
    pub zone: Option<Rebuild>,
    /// Number of copies that are due now, and that no node has room for.
    pub copies_without_room: u64,
    /// Explanation of the prospects, with the number of nodes to add.
    pub summary: String,
}

/// The used shares of a node's limits, from 0 to 1. Absent if they are unknown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Fullness {
    /// Share of the disk without its reserve.
    pub disk: Option<f64>,
    /// Share of the series limit, by number or by memory.
    pub series: Option<f64>,
}

/// The response of `GET /api/v1/status/cluster`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    #[serde(default)]
    pub safety: Safety,
    /// A short, more specific form of `safety` for display, such as `ONE NODE`.
    #[serde(default)]
    pub title: String,
    /// Explanation of `safety`, with a suggested fix.
    #[serde(default)]
    pub summary: String,
    /// Weaknesses in the shape of the cluster, such as unequal zones, each with its fix.
    #[serde(default)]
    pub advice: Vec<String>,
    /// Older nodes omit it.
    pub headroom: Option<Headroom>,
    /// Cluster id.
    pub cluster: String,
    /// Id of the responding node.
    #[serde(default)]
    pub me: String,
    /// Id of the control plane's leader, if there is one.
    pub leader: Option<String>,
    /// The placement epoch.
    pub epoch: u64,
    /// Whether any write may have been acknowledged. Older nodes omit it.
    pub has_data: Option<bool>,
    /// Desired number of copies of each shard.
    pub replication_factor: u8,
    #[serde(default)]
    pub shards: ShardCounts,
    pub nodes: Vec<Member>,
    /// Permanently removed nodes.
    #[serde(default)]
    pub gone: Vec<FormerMember>,
    /// Active jobs, and the most recently finished jobs.
    #[serde(default)]
    pub jobs: Vec<Job>,
    #[serde(default)]
    pub moves: Moves,
    /// Reasons that shard moves are blocked, with suggested fixes.
    #[serde(default)]
    pub waits_for: Vec<String>,
    #[serde(default)]
    pub autopilot: Autopilot,
    /// Repair statistics of the responding node.
    #[serde(default)]
    pub repair: Repair,
    /// Hint statistics of the responding node.
    #[serde(default)]
    pub hints: Hints,
    /// Damaged ranges on the responding node.
    #[serde(default)]
    pub damage: Vec<Damage>,
    /// The times in which acknowledged samples may be gone for good.
    #[serde(default)]
    pub gaps: Vec<crate::Gap>,
    #[serde(default)]
    pub backups: crate::Backups,
    /// Null until the cold tier is first set.
    pub cold: Option<crate::ColdTier>,
    /// The problems of all nodes that answer, most severe first. Older nodes omit it.
    pub problems: Option<Vec<crate::Problem>>,
    /// The conditions, rejections and suggestions of all nodes that answer.
    #[serde(default)]
    pub notices: Vec<Notice>,
    #[serde(default)]
    pub senders: crate::Senders,
}

/// A message from the status of one or more nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Notice {
    /// The name of a condition, `rejections` or `suggestion`.
    pub kind: String,
    pub text: String,
    /// Ids of the nodes that report it.
    pub nodes: Vec<String>,
}

/// Number of shards in each state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardCounts {
    pub total: u32,
    /// Shards with fewer live copies than the replication factor.
    pub under_replicated: u32,
    /// Shards without a majority of live copies.
    pub unavailable: u32,
    /// Lowest number of live copies of any shard.
    pub min_copies: u32,
    /// Shards with a move in progress.
    pub moving: u32,
}

/// A node of the cluster. Measurements are absent until the leader has received a heartbeat from the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    pub id: String,
    /// The node's failure domain. Empty if it has none.
    pub zone: String,
    /// The state for display: `member_state`, or `health` if that is worse.
    pub state: String,
    /// The committed membership state. Older nodes report only `state`.
    pub member_state: Option<MemberState>,
    pub health: Health,
    /// Whether the node is draining and has no copies left.
    pub empty: bool,
    /// Time since which the node has not responded, in Unix milliseconds. Absent while `health` is `up`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_since_ms: Option<u64>,
    /// Whether the node rejects writes.
    pub read_only: bool,
    /// Whether the node has a problem that counts against `safety`. Older nodes omit it.
    pub impaired: bool,
    /// The node's problems, most severe first, such as `down`, `stalled` or `slow_disk`.
    pub problems: Vec<String>,
    /// Whether a problem lies with the running node or its machine, so that another node would do better.
    pub sick: bool,
    /// Whether the node is still receiving samples that it missed.
    pub catching_up: bool,
    /// Explanation of the state, if the node is not simply up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Address for traffic between nodes.
    pub address: String,
    /// Address of the HTTP API.
    pub http_address: String,
    /// The node's Sarsen version, if the responding node knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Weight that determines the node's share of the data.
    pub capacity: u32,
    /// Number of times that the node has started.
    pub starts: u64,
    /// Number of shards with a copy on the node.
    pub shards: usize,
    /// Whether the node votes in the control plane.
    pub voter: bool,
    pub copies: CopyCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filling: Option<Filling>,
    /// Age of the last heartbeat, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_ms_ago: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_by: Option<SeenBy>,
    /// The latest placement epoch that the node has accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Number of active series.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub series: Option<u64>,
    /// Rate at which samples were written through the node in the last minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub samples_per_second: Option<u64>,
    /// Approximate size of the node's samples.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_bytes: Option<u64>,
    /// CPU utilization, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<f64>,
    /// Number of damaged ranges on the node's disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    pub fullness: Fullness,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<crate::SnapshotTotals>,
}

/// Number of a node's shard copies in each state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CopyCounts {
    /// Copies that are still receiving data.
    pub initializing: u32,
    /// Copies that serve reads.
    pub available: u32,
    /// Copies that are moving off the node.
    pub leaving: u32,
}

/// The data that a node still has to receive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Filling {
    /// Number of remaining shard copies.
    pub copies: u64,
    /// Estimated remaining bytes.
    pub bytes: u64,
    /// Estimated remaining time, in seconds.
    pub eta_s: Option<u64>,
}

/// The number of other nodes that can reach a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SeenBy {
    /// Number of other nodes that recently heard from the node.
    pub count: u32,
    /// Number of other nodes that the leader can reach.
    pub of: u32,
}

/// Space on a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Disk {
    /// Free space. Reported as 0 while the node rejects writes.
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Free space below which the node rejects writes, or 0 if unknown.
    pub reserve_bytes: u64,
}

/// A permanently removed node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FormerMember {
    pub id: String,
    /// The node's last known address.
    pub address: String,
    /// Time of the removal, in Unix milliseconds.
    pub gone_ms: Option<u64>,
    /// Id of the node that replaced it.
    pub replaced_by: Option<String>,
}

/// The remaining shard moves of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Moves {
    /// Number of remaining shard copies.
    pub copies: u64,
    /// Estimated remaining bytes.
    pub bytes: u64,
    /// Recent transfer rate.
    pub bytes_per_second: Option<u64>,
    /// Estimated remaining time, in seconds.
    pub eta_s: Option<u64>,
    /// Transfer rate limit per node, if a throttle is set.
    pub limit_bytes_per_second: Option<u64>,
}

/// A node's repair statistics since it started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Repair {
    /// Number of time windows compared with another copy.
    pub windows_compared: u64,
    /// Number of compared windows that differed.
    pub windows_divergent: u64,
    /// Number of windows that differed in their most recent comparison.
    pub divergent_now: u64,
    /// Number of samples fetched from other nodes.
    pub rows_fetched: u64,
    /// Number of fetched samples that were missing locally.
    pub rows_appended: u64,
    pub bytes_fetched: u64,
    /// Number of comparisons in progress.
    pub running: u64,
    /// Number of comparisons that are due.
    pub waiting: u64,
    /// Estimated time to finish the pending comparisons, in milliseconds. 0 if unknown.
    pub eta_ms: u64,
    /// Number of new shard copies that are being filled.
    pub copying: u64,
    /// Number of new shard copies that were completed.
    pub copied: u64,
}

/// Statistics on hints: writes that a node stores for other nodes that missed them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hints {
    /// Size of the hints on disk.
    pub bytes: u64,
    /// Size of the hints that are not yet on disk.
    pub queued_bytes: u64,
    /// Number of writes stored as hints.
    pub kept: u64,
    /// Number of hints delivered.
    pub replayed: u64,
    /// Number of missed writes that were not stored. Repair restores them.
    pub dropped: u64,
    /// Size of the hints evicted to make room for newer hints.
    pub dropped_bytes: u64,
    /// Size of the hints that expired before delivery.
    pub expired_bytes: u64,
    /// Pending hints by destination node.
    pub nodes: Vec<HintBacklog>,
}

/// The pending hints for one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HintBacklog {
    /// Id of the destination node.
    pub id: String,
    pub bytes: u64,
}

/// A time range in which a shard copy may lack samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Damage {
    pub shard: u16,
    /// Start of the range, in Unix milliseconds.
    pub start: i64,
    /// End of the range, in Unix milliseconds.
    pub end: i64,
    /// Description of the damage.
    pub what: String,
}

/// The request of `POST /api/v1/admin/cluster/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CreateCluster {
    /// Number of shards, in place of the node's setting `shards`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

/// The response of `POST /api/v1/admin/cluster/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Created {
    /// Id of the cluster that the node belongs to.
    pub cluster: Option<String>,
    /// Id of the responding node.
    pub node: String,
}
