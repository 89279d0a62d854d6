//! The result of a dry run of a job, and the size estimates that it needs.

use crate::placement::{Move, NodeId, Placement, ReplicaState, Shortage};
use model::Shard;
use std::collections::BTreeMap;

/// The predicted effect of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The job's moves, in execution order.
    pub moves: Vec<Move>,
    /// Number of replicas to create.
    pub copies: u64,
    /// Estimated total bytes to copy.
    pub bytes: u64,
    /// Largest number of bytes to copy to a single node. Copies to different nodes run in parallel.
    pub bytes_to_one: u64,
    /// Minimum number of live replicas of any shard during the plan, assuming that no node fails.
    pub fewest_live: usize,
    /// Number of planned moves that do not belong to this job.
    pub others: usize,
    /// Shards that need a change but have no live replica.
    pub stranded: Vec<Shard>,
    /// Message for the user if there will be too few nodes for the replication factor.
    pub shortfall: Option<String>,
    pub shortage: Option<Shortage>,
    /// Number of replicas of each node afterwards, including those that would wait for room.
    pub held: BTreeMap<NodeId, u64>,
}

/// Estimates the size of one replica of each shard, in bytes.
///
/// Series are sharded by hash, so a node's data is divided evenly among its complete replicas. Data of moved or
/// initializing replicas inflates a node's estimate, so the smallest estimate among a shard's holders is used.
pub fn sizes(placement: &Placement, data_bytes: impl Fn(NodeId) -> u64) -> Vec<u64> {
    let whole = |state: ReplicaState| !matches!(state, ReplicaState::Initializing { .. });
    let mut held: BTreeMap<NodeId, u64> = BTreeMap::new();
    for replica in placement.shards().iter().flatten().filter(|replica| whole(replica.state)) {
        *held.entry(replica.node).or_default() += 1;
    }
    let part: BTreeMap<NodeId, u64> =
        held.into_iter().map(|(node, shards)| (node, data_bytes(node) / shards)).collect();
    // A node that has not reported its size is ignored.
    let known = |node: &NodeId| part.get(node).copied().filter(|bytes| *bytes > 0);
    let of = |replicas: &Vec<crate::placement::Replica>| {
        let holders = replicas.iter().filter(|replica| whole(replica.state));
        holders.filter_map(|replica| known(&replica.node)).min().unwrap_or(0)
    };
    placement.shards().iter().map(of).collect()
}
