//! Applies an accepted [`Loss`].

use super::*;
use crate::loss::Loss;
use crate::placement::{Replica, ReplicaState};
use crate::quorum::is_available;
use crate::wire::Id;
use model::Shard;

impl State {
    /// Removes the lost nodes, and gives each shard that has no majority without them a new replica set.
    pub(super) fn accept_loss(&mut self, loss: &Loss) -> Result<Outcome, Refusal> {
        let lost: BTreeSet<NodeId> = loss.nodes.iter().map(Id::node).collect();
        if let Some(id) = lost.iter().find(|id| !self.nodes.contains_key(id)) {
            return Err(Refusal::new(Fault::NotFound, format!("there is no node {id}")));
        }
        let remains = |(id, node): &(&NodeId, &Node)| node.state != NodeState::Gone && !lost.contains(id);
        let remaining: Vec<NodeId> = self.nodes.iter().filter(remains).map(|(id, _)| *id).collect();
        let mut heirs = remaining.clone();
        if heirs.iter().any(|id| self.nodes[id].state.has_share()) {
            heirs.retain(|id| self.nodes[id].state.has_share());
        }
        if heirs.is_empty() {
            return Err(Refusal::invalid("at least one node must remain"));
        }
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| lost.contains(id)) {
            if node.state != NodeState::Gone {
                (node.state, node.gone) = (NodeState::Gone, Gone { at_ms: loss.at_ms, heir: None });
            }
        }
        let epoch = self.placement.epoch().saturating_add(1).max(loss.epoch_min);
        let shards =
            self.placement.shards().iter().enumerate().map(|(number, replicas)| {
                match is_available(replicas, |node| remaining.contains(&node)) {
                    true => (replicas.clone(), self.placement.changed(Shard(number as u16))),
                    false => (reduce(replicas, &remaining, heirs[number % heirs.len()]), epoch),
                }
            });
        let (shards, changed) = shards.unzip();
        self.placement = Placement::from_parts(epoch, shards, changed);
        self.feature_version = self.feature_version.max(Feature::Details.version());
        self.update_cold(crate::cold::Cold::note_loss);
        // A rollup would take the gaps for final. A new grace period leaves time to restore them.
        let rolled_up = self.details.namespaces.iter().filter(|(_, details)| details.has_rollups());
        Vec::from_iter(rolled_up.map(|(name, _)| name.clone()))
            .iter()
            .for_each(|name| self.mark_retention_changed(name));
        Ok(Outcome::Epoch(epoch))
    }
}

/// Returns a replica set whose only majority consists of all `remaining` replicas, or else an empty replica on `heir`.
///
/// Any remaining replica, even an incomplete one, may be the only one with some sample. Keeping one lost replica fewer
/// than there are remaining ones makes reads and new copies consult all of them, until moves have replaced the lost ones.
fn reduce(replicas: &[Replica], remaining: &[NodeId], heir: NodeId) -> Vec<Replica> {
    let (mut nodes, lost): (Vec<NodeId>, Vec<NodeId>) =
        replicas.iter().map(|replica| replica.node).partition(|node| remaining.contains(node));
    match nodes.len() {
        0 => nodes.push(heir),
        count => nodes.extend(lost.into_iter().take(count - 1)),
    }
    nodes.sort_unstable();
    nodes.into_iter().map(|node| Replica { node, state: ReplicaState::Available }).collect()
}
