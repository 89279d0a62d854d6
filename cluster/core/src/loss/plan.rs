//! Decides from the surveys whether a loss can be accepted, how, and which samples may be missing.

use super::{Loss, Recovery, Survey};
use crate::placement::NodeId;
use crate::quorum::{Consistency, blocking, is_available};
use crate::state::{Command, CommandRequest, Fault, Refusal, State};
use crate::wire::Id;
use model::{Shard, Timestamp};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Distance by which a recovery advances the term, the log index and the epoch. The lost nodes may have gone on without
/// the others, and no number may mean two things.
const GAP: u64 = 1_000_000;

/// The surveys of the remaining nodes.
#[derive(Default)]
pub struct Surveys {
    /// Without their states.
    all: BTreeMap<NodeId, Survey>,
    /// The most advanced node, and its state.
    newest: Option<(NodeId, Vec<u8>)>,
}

/// The effects of accepting a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The addresses of the lost nodes that are still members.
    pub nodes: BTreeMap<NodeId, String>,
    /// The shards that have no majority without these nodes.
    pub shards: Vec<AffectedShard>,
    /// The node that restarts the control plane and its instruction, if most voters are lost.
    pub recovery: Option<(NodeId, Recovery)>,
    /// The command to commit otherwise.
    pub loss: Loss,
}

/// A shard that has lost its majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedShard {
    pub shard: Shard,
    /// The remaining nodes that have a replica, even an incomplete one.
    pub remaining: Vec<NodeId>,
    /// Acknowledged samples may be missing if their timestamp, or the time of their write, is at least this.
    /// `i64::MIN` if nothing narrows it down, and `None` if the remaining replicas are known to overlap every majority.
    pub missing_from: Option<Timestamp>,
}

fn conflict<T>(text: String) -> Result<T, Refusal> {
    Err(Refusal::new(Fault::Conflict, text))
}

impl Surveys {
    pub fn add(&mut self, node: NodeId, mut survey: Survey) {
        // Applied commands count first, so that no node goes back. Raft's order of logs breaks ties.
        let rank = |survey: &Survey| (survey.applied, survey.position.last_term, survey.position.last_index);
        let state = std::mem::take(&mut survey.state);
        if self.newest.as_ref().is_none_or(|(newest, _)| rank(&self.all[newest]) < rank(&survey)) {
            self.newest = Some((node, state));
        }
        self.all.insert(node, survey);
    }

    /// Plans to continue without the nodes `lost`. The plan is empty if that has been done already.
    ///
    /// # Errors
    /// Fails if a lost node may still run, if a member is missing from the surveys, or if the cluster can heal itself.
    pub fn plan(&self, lost: &BTreeSet<NodeId>, at_ms: u64) -> Result<Plan, Refusal> {
        let (newest, state) = self.newest.as_ref().expect("BUG: a loss is planned without a survey");
        let state = State::decode(state).map_err(Refusal::invalid)?;
        let (nodes, remaining): (BTreeMap<NodeId, String>, BTreeMap<NodeId, String>) = state
            .members()
            .map(|(id, node)| (id, node.profile.address.clone()))
            .partition(|(id, _)| lost.contains(id));
        self.check_silence(&state, &nodes)?;
        if let Some((id, address)) = remaining.iter().find(|(id, _)| !self.all.contains_key(id)) {
            return conflict(format!(
                "this node is behind, and does not know node {id} ({address}); run the command at node {newest}"
            ));
        }
        let can_elect = self.can_elect(&state, &remaining);
        let shards = (0..state.cluster().shards).map(|shard| Shard(shard as u16));
        let shards: Vec<_> =
            shards.filter_map(|shard| self.affected(&state, shard, &remaining, can_elect)).collect();
        let loss = Loss { nodes: nodes.keys().map(Id::of).collect(), at_ms, epoch_min: 0 };
        let recovery = match remaining.keys().next() {
            Some(first) if !can_elect => Some((*first, self.recovery(state, loss.clone(), *first)?)),
            _ if shards.is_empty() && !nodes.is_empty() => {
                return conflict(
                    "there is no loss to accept: every shard and the control plane have a majority without these \
                     nodes; remove each with `sarsen cluster remove NODE --lost`"
                        .to_owned(),
                );
            }
            _ => None,
        };
        Ok(Plan { nodes, shards, recovery, loss })
    }

    /// Fails if one of the nodes `lost`, or a node that `state` does not list, may be running.
    fn check_silence(&self, state: &State, lost: &BTreeMap<NodeId, String>) -> Result<(), Refusal> {
        for (witness, survey) in &self.all {
            for node in survey.heard.iter().map(Id::node).chain([*witness]) {
                if let Some(address) = lost.get(&node) {
                    return conflict(format!(
                        "node {node} ({address}) may still run: node {witness} has heard it recently, or has just \
                         started. If it is lost, retry when `sarsen status` shows it as down"
                    ));
                }
                if !state.nodes().contains_key(&node) {
                    return conflict(format!(
                        "node {witness} hears node {node}, which joined while it was away; run the command at node \
                         {node}, which has a newer state"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the remaining nodes have a leader or can elect one.
    fn can_elect(&self, state: &State, remaining: &BTreeMap<NodeId, String>) -> bool {
        let latest = self.all.values().max_by_key(|survey| survey.position.delivered);
        let voters = latest.map_or(&[][..], |survey| &survey.voters);
        let remains =
            |voter: &&u64| state.node_of_member(**voter).is_some_and(|id| remaining.contains_key(&id));
        self.all.values().any(|survey| survey.leads)
            || voters.iter().filter(remains).count() >= Consistency::Majority.need(voters.len())
    }

    fn affected(
        &self,
        state: &State,
        shard: Shard,
        remaining: &BTreeMap<NodeId, String>,
        can_elect: bool,
    ) -> Option<AffectedShard> {
        let (replicas, holding) = (state.placement().replicas(shard), state.placement().holding(shard));
        if is_available(replicas, |node| remaining.contains_key(&node)) {
            return None;
        }
        let remaining: Vec<NodeId> =
            replicas.iter().map(|replica| replica.node).filter(|node| remaining.contains_key(node)).collect();
        let unknown_from = |peer: &NodeId| {
            let compared = remaining.iter().flat_map(|node| &self.all[node].compared);
            let compared = compared.filter(|one| (one.shard, one.peer.node()) == (shard.0.into(), *peer));
            compared.map(|one| one.until_ms.saturating_add(1)).max().unwrap_or(i64::MIN)
        };
        // A sample is safe if it would be on a replica that remains or was compared, whichever majority stored it.
        let mut lost: Vec<i64> =
            holding.iter().filter(|node| !remaining.contains(node)).map(unknown_from).collect();
        lost.sort_unstable_by_key(|from| Reverse(*from));
        let lacking = blocking(holding.len()).saturating_sub(holding.len() - lost.len());
        let mut missing_from = lost[..lacking].last().copied();
        // Lost nodes that had the control plane may have added copies unseen, and then needed no remaining one.
        if !can_elect {
            missing_from = missing_from.or(lost.first().copied()).or(Some(i64::MIN));
        }
        Some(AffectedShard { shard, remaining, missing_from: missing_from.map(Timestamp) })
    }

    fn recovery(&self, mut state: State, loss: Loss, founder: NodeId) -> Result<Recovery, Refusal> {
        let beyond =
            |of: fn(&Survey) -> u64| self.all.values().map(of).max().unwrap_or(0).saturating_add(GAP);
        let index = beyond(|survey| survey.applied.max(survey.position.last_index));
        let loss = Loss { epoch_min: beyond(|survey| survey.epoch), ..loss };
        let request = CommandRequest { token: index.into(), command: Command::AcceptLoss { loss } };
        state.apply(index.max(state.applied().saturating_add(1)), &request)?;
        let (term, expected) = (beyond(|survey| survey.position.term), self.all[&founder].position);
        Ok(Recovery { state: state.encode(), term, expected })
    }
}
