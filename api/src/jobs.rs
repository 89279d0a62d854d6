//! Operations on the cluster: the request, its plan, and the job that carries it out.

use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// The state of a job.
    JobState {
        /// Its moves are being made.
        Running = "running",
        /// It begins no more moves.
        Paused = "paused",
        /// Nothing is left to do.
        Done = "done",
        /// It was given up.
        Cancelled = "cancelled",
        /// It can never be done.
        Failed = "failed",
    }
}

impl JobState {
    /// Whether the job is not over.
    pub fn is_active(self) -> bool {
        matches!(self, JobState::Running | JobState::Paused)
    }
}

words! {
    /// What the expected time of a plan is based on.
    Estimate {
        /// The rate of the copies under way.
        Measured = "measured",
        /// The throttle, so the time is a lower bound.
        Limit = "limit",
        /// The plan copies nothing.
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
    /// The node that replaces it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
    /// The new replication factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<u8>,
    /// Answer with the plan, and change nothing.
    pub dry_run: bool,
    /// The node that leaves never comes back.
    pub lost: bool,
    /// Refuse unless the placement is at this epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The name to record in the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// The body and the answer of `POST /api/v1/admin/cluster/throttle`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Throttle {
    /// What each node may take from others; null for its configured limit.
    pub bytes_per_second: Option<u64>,
}

/// The answer to an operation, and to a change of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobAnswer {
    /// The job; null if it finished so long ago that it is forgotten.
    pub job: Option<Job>,
}

/// An operation that the cluster carries out. Sizes are estimates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Job {
    /// Its number.
    pub id: u64,
    /// The operation, such as `drain`.
    pub kind: String,
    /// The operation with its nodes, in words.
    pub what: String,
    /// The node that gives up copies.
    pub leaving: Option<String>,
    /// The node that gets copies.
    pub coming: Option<String>,
    /// Its state.
    pub state: JobState,
    /// `copying`, `waiting` or `finishing` while it runs; otherwise the state.
    pub phase: String,
    /// How far it is, once a leader has said so.
    pub percent: Option<f64>,
    /// Copies to make in all.
    pub copies: u64,
    /// Copies left.
    pub copies_left: Option<u64>,
    /// Bytes to copy in all.
    pub bytes: u64,
    /// Bytes left.
    pub bytes_left: Option<u64>,
    /// The recent rate.
    pub bytes_per_second: Option<u64>,
    /// Estimated seconds left.
    pub eta_s: Option<u64>,
    /// What blocks it.
    pub waits_for: Option<String>,
    /// Why it failed.
    pub error: Option<String>,
    /// The name given in the request.
    pub by: String,
    /// Its start, in Unix milliseconds.
    pub created_ms: u64,
    /// Its end, in Unix milliseconds.
    pub finished_ms: Option<u64>,
    /// Grows with every change of the job.
    pub revision: u64,
}

/// The answer to an operation with `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlanAnswer {
    /// What the operation would do.
    pub plan: Plan,
}

/// What an operation would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    /// The operation, such as `drain`.
    pub kind: String,
    /// The operation with its nodes, in words.
    pub what: String,
    /// The epoch that the plan was made under. Older nodes do not say.
    pub epoch: Option<u64>,
    /// Its moves, in order.
    pub moves: Vec<PlannedMove>,
    /// Copies to make.
    pub copies: u64,
    /// Their estimated size.
    pub bytes: u64,
    /// The fewest live copies of any shard at any moment, if no node fails.
    pub fewest_live_copies: usize,
    /// The expected time.
    pub expected_s: Option<u64>,
    /// What that time is based on.
    pub expected_by: Estimate,
    /// What each node may take from others.
    pub limit_bytes_per_second: u64,
    /// Moves that are made for other reasons.
    pub other_moves: usize,
    /// Shards that should move and have no live copy.
    pub stranded_shards: Vec<u16>,
    /// Why shards will have fewer copies than wanted.
    pub shortfall: Option<String>,
}

/// One move of a plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedMove {
    /// Its place in the plan, from 1.
    pub order: usize,
    /// The shard.
    pub shard: u16,
    /// The node that gives up a copy.
    pub from: Option<String>,
    /// The node that gets a copy.
    pub to: Option<String>,
    /// The reason.
    pub why: String,
    /// The estimated size.
    pub bytes: u64,
    /// Its place among the moves of its shard, from 1.
    pub step: u64,
    /// Live copies of the shard when the move begins.
    pub live_copies: usize,
}
