//! The status of a single node.

use crate::words::words;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

words! {
    /// The lifecycle phase of a node.
    Phase {
        /// The node is opening its data directory.
        Starting = "starting",
        /// The node is waiting to join a cluster.
        Waiting = "waiting",
        /// The node serves reads and writes.
        Ready = "ready",
        /// The disk has failed. The node serves reads but rejects writes.
        DiskFailed = "disk_failed",
        /// The node cannot serve requests although others can: it lacks the placement, or reaches too few nodes.
        CutOff = "cut_off",
        /// The node was drained in preparation for shutdown.
        Drained = "drained",
        /// The node is shutting down.
        Stopping = "stopping",
    }
}

/// The response of `GET /api/v1/status/node`, which is also available during startup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStatus {
    /// The node's Sarsen version.
    pub version: String,
    pub state: Phase,
    /// Human-readable explanation of `state`.
    pub reason: String,
    pub conditions: Vec<Condition>,
    /// Node id, once it is known.
    pub node: Option<String>,
    /// Cluster id, once it is known.
    pub cluster: Option<String>,
    /// The placement epoch that the node currently uses.
    pub epoch: Option<u64>,
    /// Time since the process started serving.
    pub uptime_seconds: u64,
    pub data_dir: String,
    /// The retention of the namespace `default`.
    pub retention: String,
    /// The durability of the namespace `default`.
    pub durability: String,
    /// Resident memory of the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// User and system CPU time of the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
    pub memory: Memory,
    /// Absent until the storage engine is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Present while the node refuses the new series of a metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explosion: Option<Explosion>,
    /// Present while the node sees a pair of senders that no setting handles. It names the setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<String>,
    /// Examples of the samples and requests that the node has rejected in the last three minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejections: Option<String>,
    /// Present only during startup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<StartProgress>,
    pub clock: Clock,
    /// Present if the request has `cluster=true`, and the node has opened its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_status: Option<Box<crate::ClusterStatus>>,
}

/// The [problems](crate::Problem) of one kind on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Condition {
    /// Machine-readable name, such as `read_only`.
    pub condition: String,
    /// Description of the problem, its cause and its fix.
    pub text: String,
}

/// A node's memory budget and its use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Memory {
    /// Bytes that all shares together may use. 0 if the node reports no budget.
    pub budget_bytes: u64,
    pub shares: Vec<MemoryShare>,
}

/// The memory that a node uses for one purpose.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct MemoryShare {
    /// `head`, `caches`, `maintenance`, `writes`, `queries` or `other`.
    pub name: String,
    pub used_bytes: u64,
    /// Bytes that this share may use. The limits of all shares add up to more than the budget.
    pub limit_bytes: u64,
}

/// A metric that has grown until the node refuses its new series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Explosion {
    /// Absent for `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub metric: String,
    /// The label with the most distinct values among the metric's newest series.
    pub label: String,
    /// Number of the metric's series in this node's memory.
    pub series: u64,
}

/// Statistics of a node's storage engine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Storage {
    /// Number of series in memory.
    pub series: u64,
    /// Number of samples in memory.
    pub head_samples: u64,
    /// Approximate memory used by series and samples.
    pub head_bytes: u64,
    /// Number of blocks on disk.
    pub blocks: u64,
    /// Number of samples in all blocks.
    pub block_samples: u64,
    /// Total size of all blocks on the node's disk.
    pub block_bytes: u64,
    /// Total size of the objects in the cold tier that have the values of some of these blocks.
    #[serde(default)]
    pub cold_bytes: u64,
    /// Number of write-ahead log segments.
    pub wal_segments: u64,
    /// Absent unless a namespace is downsampled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary_days: Option<SummaryDays>,
    /// Bytes in the write-ahead log that are not yet durable.
    pub wal_pending_bytes: u64,
    /// The reason that writes are rejected, if any.
    pub read_only: Option<String>,
    /// Descriptions of the damage found at startup.
    pub suspect: Vec<String>,
}

/// The progress of summaries, in past days of single shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SummaryDays {
    pub done: u64,
    pub due: u64,
    /// Days with samples in memory, which wait for a flush.
    pub unflushed: u64,
}

/// A machine's clock, and whether it can be trusted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Clock {
    /// The current time, in RFC 3339.
    pub now: String,
    /// Trust in the clock: `confirmed`, `unconfirmed` or `doubted`.
    pub standing: String,
    /// The evidence that the clock is wrong, if any.
    pub doubt: Option<String>,
    /// Milliseconds by which each other node's clock is ahead of this clock, by node id.
    pub nodes_ahead_ms: BTreeMap<String, i64>,
}

/// The response of `GET /-/ready`. It is not wrapped in a `data` field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Readiness {
    /// Whether requests should be sent to this node.
    pub ready: bool,
    pub state: Phase,
    /// Human-readable explanation of `state`.
    pub reason: String,
    pub conditions: Vec<Condition>,
    /// Present only during startup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<StartProgress>,
}

/// The progress of the current startup step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StartProgress {
    /// Description of the step.
    pub step: String,
    /// Bytes processed in this step.
    pub done_bytes: u64,
    /// Total bytes to process in this step. 0 if unknown.
    pub total_bytes: u64,
}

/// The response of `/drain`. It is not wrapped in a `data` field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Drained {
    /// Always true.
    pub drained: bool,
    /// Id of the control plane's leader after the drain.
    pub leader: Option<String>,
    /// The reason that in-memory samples could not be flushed to blocks, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
