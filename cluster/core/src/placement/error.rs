//! Errors of the placement module.

use super::node::NodeId;
use model::Shard;

/// An error from computing, changing or decoding a placement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A failure domain path is invalid.
    #[error("failure domain {path:?} {why}; write it like eu/zone-a/rack-3")]
    Domain { path: String, why: &'static str },
    /// The shard count is not a power of two from 1 to 65,536.
    #[error("{got} shards: the number must be a power of two from 1 to 65536")]
    ShardCount { got: u32 },
    /// The policy and the placement have different shard counts.
    #[error(
        "the placement has {have} shards and the policy {want}: the number is fixed when the cluster is created"
    )]
    ShardsDiffer {
        /// Shard count of the placement.
        have: u32,
        /// Shard count of the policy.
        want: u32,
    },
    /// Two nodes have the same id.
    #[error("node {node} is listed twice: give one of them a new data directory")]
    DuplicateNode { node: NodeId },
    /// There are more nodes than the placement algorithm supports.
    #[error("{got} nodes: a cluster has at most {max}")]
    TooManyNodes { got: usize, max: usize },
    /// The shard is already moving. A shard has at most one move at a time.
    #[error("shard {} is moving already: wait for that move or cancel it", shard.0)]
    Moving { shard: Shard },
    /// The shard has no move to finish or to cancel.
    #[error("shard {} is not moving", shard.0)]
    NotMoving { shard: Shard },
    /// The change is invalid for the current placement, possibly because it is stale.
    #[error("the move of shard {} does not fit the placement: {why}; make a new plan", shard.0)]
    Unfit { shard: Shard, why: &'static str },
    /// The bytes are not a valid placement.
    #[error("malformed placement at byte {offset}: expected {what}")]
    Malformed {
        offset: usize,
        /// Description of the expected input.
        what: &'static str,
    },
    /// The placement has a format version that this binary does not support.
    #[error("the placement's format is version {got}, this program reads up to {known}: upgrade this node")]
    Version {
        got: u8,
        /// The newest supported version.
        known: u8,
    },
}
