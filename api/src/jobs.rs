//! Operations on the cluster: the request, its plan, and the job that carries it out.

use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// The state of a job.
    JobState {
        /// The job's moves are in progress.
        Running = "running",
        /// The job starts no new moves.
        Paused = "paused",
        /// The job completed successfully.
        Done = "done",
        /// The job was cancelled before it completed.
        Cancelled = "cancelled",
        /// The job cannot be completed.
        Failed = "failed",
    }
}

impl JobState {
    /// Returns whether the job is running or paused.
    pub fn is_active(self) -> bool {
        matches!(self, JobState::Running | JobState::Paused)
    }
}

words! {
    /// The basis of a plan's time estimate.
    Estimate {
        /// The measured rate of the transfers in progress.
        Measured = "measured",
        /// The rate limit, so the estimate is a lower bound.
        Limit = "limit",
        /// The plan copies no data.
        NothingIsCopied = "nothing is copied",
    }
}

/// The body of `POST /api/v1/admin/cluster/{operation}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct OperationRequest {
    /// The node to add, drain, heal or remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The node to replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The replacement for `old`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
    /// The new replication factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<u8>,
    /// Return the plan without changing anything.
    pub dry_run: bool,
    /// Declare that the departing node will never return.
    pub lost: bool,
    /// Reject the request unless the placement is at this epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Name of the requester, recorded in the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// The body and the response of `POST /api/v1/admin/cluster/throttle`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Throttle {
    /// Maximum rate at which each node receives shard data. Null restores each node's configured limit.
    pub bytes_per_second: Option<u64>,
}

/// The response to starting an operation or changing a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobAnswer {
    /// The warnings of the job's plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Null if the job finished so long ago that it is no longer recorded.
    pub job: Option<Job>,
}

/// An operation that the cluster carries out. Sizes are estimates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Job {
    pub id: u64,
    /// The operation, such as `drain`.
    pub kind: String,
    /// Human-readable description of the operation and its nodes.
    pub what: String,
    /// Id of the node that copies move from.
    pub leaving: Option<String>,
    /// Id of the node that copies move to.
    pub coming: Option<String>,
    pub state: JobState,
    /// `copying`, `waiting` or `finishing` while the job runs. Otherwise the same as `state`.
    pub phase: String,
    /// Progress from 0 to 100. Null until the leader has reported it.
    pub percent: Option<f64>,
    /// Total number of shard copies to create.
    pub copies: u64,
    pub copies_left: Option<u64>,
    /// Total number of bytes to copy.
    pub bytes: u64,
    pub bytes_left: Option<u64>,
    /// Recent transfer rate.
    pub bytes_per_second: Option<u64>,
    /// Estimated remaining time, in seconds.
    pub eta_s: Option<u64>,
    /// The reason that the job is blocked, if any.
    pub waits_for: Option<String>,
    /// The reason that the job failed, if it did.
    pub error: Option<String>,
    /// Name of the requester.
    pub by: String,
    /// Start time, in Unix milliseconds.
    pub created_ms: u64,
    /// End time, in Unix milliseconds.
    pub finished_ms: Option<u64>,
    /// A counter that increases with every change to the job.
    pub revision: u64,
}

/// The response to an operation with `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlanAnswer {
    pub plan: Plan,
}

/// A preview of an operation's effects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    /// The operation, such as `drain`.
    pub kind: String,
    /// Human-readable description of the operation and its nodes.
    pub what: String,
    /// The placement epoch that the plan is based on. Older nodes omit it.
    pub epoch: Option<u64>,
    /// The moves in execution order.
    pub moves: Vec<PlannedMove>,
    /// Number of shard copies to create.
    pub copies: u64,
    /// Estimated number of bytes to copy.
    pub bytes: u64,
    /// Lowest number of live copies of any shard during the operation, assuming that no node fails.
    pub fewest_live_copies: usize,
    /// Estimated duration, in seconds.
    pub expected_s: Option<u64>,
    /// The basis of `expected_s`.
    pub expected_by: Estimate,
    /// Maximum rate at which each node receives shard data.
    pub limit_bytes_per_second: u64,
    /// Number of pending moves that are unrelated to this operation.
    pub other_moves: usize,
    /// Shards that should move but have no live copy to read from.
    pub stranded_shards: Vec<u16>,
    /// The reason that some shards will remain under-replicated, if any.
    pub shortfall: Option<String>,
    /// Id of the node that loses its copies, if any.
    pub leaving: Option<String>,
    /// The fullest node afterwards, if the nodes have reported their use.
    pub fullest: Option<Fullest>,
    /// Other consequences of the operation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The most used resource of the fullest node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Fullest {
    /// The node's id.
    pub node: String,
    pub resource: crate::Resource,
    /// The used share of the limit, from 0 to 1.
    pub share: f64,
}

/// One move of a plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedMove {
    /// Position in the plan, starting at 1.
    pub order: usize,
    pub shard: u16,
    /// Id of the node that loses a copy.
    pub from: Option<String>,
    /// Id of the node that receives a copy.
    pub to: Option<String>,
    /// The reason for the move.
    pub why: String,
    /// Estimated number of bytes to copy.
    pub bytes: u64,
    /// Position among the moves of the same shard, starting at 1.
    pub step: u64,
    /// Number of live copies of the shard when the move starts.
    pub live_copies: usize,
}
