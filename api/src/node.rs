//! What a node says about itself.

use crate::words::words;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

words! {
    /// Where a node is in its life.
    Phase {
        /// It opens its data.
        Starting = "starting",
        /// It has no cluster yet.
        Waiting = "waiting",
        /// It takes reads and writes.
        Ready = "ready",
        /// It answers reads and writes nothing more.
        DiskFailed = "disk_failed",
        /// It is about to be stopped.
        Drained = "drained",
        /// It is shutting down.
        Stopping = "stopping",
    }
}

/// `GET /api/v1/status/node`. It is answered while the node starts, too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStatus {
    /// The version of Sarsen.
    pub version: String,
    /// Where the node is in its life.
    pub state: Phase,
    /// The state as a sentence.
    pub reason: String,
    /// Everything that needs attention.
    pub conditions: Vec<Condition>,
    /// The node's id, once it is known.
    pub node: Option<String>,
    /// The cluster's id, once it is known.
    pub cluster: Option<String>,
    /// The epoch of the placement that the node works under.
    pub epoch: Option<u64>,
    /// Time since the process began to serve.
    pub uptime_seconds: u64,
    /// The data directory.
    pub data_dir: String,
    /// The retention of the namespace `default`.
    pub retention: String,
    /// The durability of the namespace `default`.
    pub durability: String,
    /// Resident memory of the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// User and system time of the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
    /// The node's data, once it is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// How far the start is, while the node starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<StartProgress>,
    /// The machine's clock.
    pub clock: Clock,
}

/// Something on a node that needs attention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Condition {
    /// Its name, such as `read_only`.
    pub condition: String,
    /// What is wrong, why, and what ends it.
    pub text: String,
}

/// The data of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Storage {
    /// Series in memory.
    pub series: u64,
    /// Samples in memory.
    pub head_samples: u64,
    /// Memory of series and samples, roughly.
    pub head_bytes: u64,
    /// Blocks on disk.
    pub blocks: u64,
    /// Samples in all blocks.
    pub block_samples: u64,
    /// Bytes of all blocks.
    pub block_bytes: u64,
    /// Segments of the log.
    pub wal_segments: u64,
    /// Bytes of the log that are not yet durable.
    pub wal_pending_bytes: u64,
    /// Why writes are refused, if they are.
    pub read_only: Option<String>,
    /// Damage that was found while opening.
    pub suspect: Vec<String>,
}

/// A machine's clock, and whether it can be trusted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Clock {
    /// Its time, in RFC 3339.
    pub now: String,
    /// `confirmed`, `unconfirmed` or `doubted`.
    pub standing: String,
    /// The evidence against it.
    pub doubt: Option<String>,
    /// By node id: how far that node's clock is ahead.
    pub nodes_ahead_ms: BTreeMap<String, i64>,
}

/// `GET /-/ready`, without an envelope.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Readiness {
    /// Whether requests should be sent to this node.
    pub ready: bool,
    /// Where the node is in its life.
    pub state: Phase,
    /// The state as a sentence.
    pub reason: String,
    /// Everything that needs attention.
    pub conditions: Vec<Condition>,
    /// How far the start is, while the node starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<StartProgress>,
}

/// The current step of a start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StartProgress {
    /// What is being done.
    pub step: String,
    /// Bytes done in this step.
    pub done_bytes: u64,
    /// Bytes of this step; 0 if unknown.
    pub total_bytes: u64,
}

/// `/drain`, without an envelope.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Drained {
    /// Always true.
    pub drained: bool,
    /// The leader of the control plane afterwards.
    pub leader: Option<String>,
    /// Why memory could not be written to blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
