//! Dry runs of jobs.

use super::Kind;
use crate::placement::{Move, NodeId, Placement, ReplicaState, plan};
use crate::state::{Fault, Refusal, State};
use model::Shard;
use std::collections::{BTreeMap, BTreeSet};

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
}

/// Predicts the effect of a job. `away` lists the unreachable nodes, and `size` returns a replica's size in bytes.
///
/// # Errors
/// Returns the refusal that starting the job would get. Also refuses a job that could never finish.
pub fn preview(
    state: &State,
    kind: &Kind,
    lost: bool,
    away: &BTreeSet<NodeId>,
    size: impl Fn(Shard) -> u64,
) -> Result<Preview, Refusal> {
    let mut then = state.clone();
    match state.asked_before(kind, lost) {
        // A repeated request has no further effect.
        Some(answer) => drop(answer?),
        None => {
            then.begin(kind, lost, 0)?;
            if let Some(node) = kind.empties().filter(|_| !lost) {
                check_room(&then, node)?;
            }
        }
    }
    let target = then.target_without(away);
    let all = target.as_ref().map(|target| plan(then.placement(), target, size)).unwrap_or_default();
    let (moves, others): (Vec<Move>, Vec<Move>) = all.moves.into_iter().partition(|step| kind.owns(step));
    let mut to: BTreeMap<NodeId, u64> = BTreeMap::new();
    for step in &moves {
        if let Some(node) = step.to {
            *to.entry(node).or_default() += step.bytes;
        }
    }
    Ok(Preview {
        copies: moves.iter().filter(|step| step.to.is_some()).count() as u64,
        bytes: to.values().sum(),
        bytes_to_one: to.values().copied().max().unwrap_or(0),
        fewest_live: all.fewest_live,
        others: others.len(),
        stranded: all.stranded,
        shortfall: target.and_then(|target| target.shortfall()),
        moves,
    })
}

/// Fails if the target placement keeps replicas on `node`, because too few other nodes could take them.
fn check_room(state: &State, node: NodeId) -> Result<(), Refusal> {
    if !state.target().is_some_and(|target| target.shards.iter().flatten().any(|holder| *holder == node)) {
        return Ok(());
    }
    let others = state.nodes().values().filter(|other| other.state.has_share()).count();
    Err(Refusal::new(
        Fault::Conflict,
        format!(
            "node {node} cannot be emptied: each shard has {} copies, and only {others} other nodes can hold them. Add a node \
         first (`sarsen server --join`), or lower the number of copies (`sarsen cluster replication-factor {others}`). \
         A short stop needs no drain",
            state.replication_factor()
        ),
    ))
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
