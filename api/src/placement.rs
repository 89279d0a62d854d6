//! The assignment of shards to nodes.

use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// The replication health of a shard.
    ShardState {
        /// All copies are live.
        Ok = "ok",
        /// Some copies are not live, but a majority is.
        UnderReplicated = "under_replicated",
        /// Fewer than a majority of the copies are live.
        Unavailable = "unavailable",
    }
}

words! {
    /// The state of one copy.
    ReplicaState {
        /// The copy is still receiving data.
        Initializing = "initializing",
        /// The copy is complete.
        Available = "available",
        /// The copy is complete, but the move that created it has not finished.
        Arrived = "arrived",
        /// The copy is moving off its node.
        Leaving = "leaving",
    }
}

/// The response of `GET /api/v1/status/placement`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Placement {
    /// Version of the placement. It increases with every change.
    pub epoch: u64,
    /// Desired number of copies of each shard.
    #[serde(default)]
    pub replication_factor: u8,
    /// All shards, ordered by number.
    pub shards: Vec<PlacedShard>,
}

/// A shard and its copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlacedShard {
    #[serde(default)]
    pub shard: u16,
    #[serde(default)]
    pub state: ShardState,
    /// Number of complete copies on reachable nodes.
    #[serde(default)]
    pub live: usize,
    /// Phase of the move in progress, if any: `copying` or `cut-over`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#move: Option<String>,
    /// Number of copies that a majority read needs.
    #[serde(default)]
    pub need: usize,
    pub replicas: Vec<Replica>,
}

/// One copy of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Replica {
    /// Id of the node that holds the copy.
    pub node: String,
    pub state: ReplicaState,
}
