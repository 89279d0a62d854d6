//! Which node holds which shard.

use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// Whether a shard has its copies.
    ShardState {
        /// All wanted copies are live.
        Ok = "ok",
        /// Fewer copies are live, and they are a majority.
        UnderReplicated = "under_replicated",
        /// No majority is live.
        Unavailable = "unavailable",
    }
}

words! {
    /// The state of one copy.
    ReplicaState {
        /// It is being filled.
        Initializing = "initializing",
        /// It is complete.
        Available = "available",
        /// It is complete, and its move is not finished yet.
        Arrived = "arrived",
        /// It is being given up.
        Leaving = "leaving",
    }
}

/// `GET /api/v1/status/placement`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Placement {
    /// The number of changes so far.
    pub epoch: u64,
    /// Copies of each shard that are wanted.
    #[serde(default)]
    pub replication_factor: u8,
    /// Every shard, in order.
    pub shards: Vec<PlacedShard>,
}

/// A shard and its copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlacedShard {
    /// Its number.
    #[serde(default)]
    pub shard: u16,
    /// Whether it has its copies.
    #[serde(default)]
    pub state: ShardState,
    /// Complete copies on nodes that answer.
    #[serde(default)]
    pub live: usize,
    /// `copying` or `cut-over` while it moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#move: Option<String>,
    /// Copies that a majority read needs.
    #[serde(default)]
    pub need: usize,
    /// Its copies.
    pub replicas: Vec<Replica>,
}

/// One copy of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Replica {
    /// The node that holds it.
    pub node: String,
    /// Its state.
    pub state: ReplicaState,
}
