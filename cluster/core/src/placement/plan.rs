//! Plans the ordered moves that lead from a placement to a target. Planning has no side effects.

use super::node::{Domain, Node, NodeId, NodeState};
use super::table::{Placement, Replica, ReplicaState};
use super::target::Target;
use super::tree::Tree;
use model::Shard;
use std::collections::{HashMap, HashSet};
use std::fmt;

/// One step for one shard: adds a replica, drops a replica, or does both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub shard: Shard,
    /// The node that loses its replica once the new one is complete. `None` if the move only adds a replica.
    pub from: Option<NodeId>,
    /// The node that gains a replica. `None` if the move only drops a replica.
    pub to: Option<NodeId>,
    pub reason: Reason,
    /// Bytes to copy.
    pub bytes: u64,
    /// Number of live replicas of the shard at the start of this move and while it runs.
    pub live: usize,
    /// Zero-based position among the moves of this shard, which run one at a time.
    pub step: usize,
    /// Whether the move has already started.
    pub under_way: bool,
    /// Whether the move is blocked because its destination, or that of an earlier move of the shard, is away or has no room.
    pub waits: bool,
}

/// The reason for a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The source node was permanently removed.
    Gone(NodeId),
    /// The source node has been unreachable for too long. Its replica is dropped once the new one is complete.
    Lost(NodeId),
    /// The source node is being drained.
    Draining(NodeId),
    /// The source node is still joining.
    NoMember(NodeId),
    /// The shard has too few replicas.
    TooFew { have: usize, want: usize },
    /// The shard has too many replicas.
    TooMany { have: usize, want: usize },
    /// A failure domain holds more replicas of this shard than the optimal spread allows.
    Crowded {
        domain: Domain,
        /// Number of replicas of the shard in the domain.
        have: usize,
        /// Maximum number allowed.
        most: usize,
    },
    /// A failure domain holds fewer replicas of this shard than the optimal spread requires.
    Missing { domain: Domain },
    /// The source node or one of its domains holds more than its fair share.
    Over {
        /// Display name of the domain or node.
        place: String,
        /// Number of replicas above the share before the plan runs.
        by: u64,
    },
    /// The destination node or one of its domains holds less than its fair share.
    Under {
        /// Display name of the domain or node.
        place: String,
        /// Number of replicas below the share before the plan runs.
        by: u64,
    },
    /// The node has exactly its fair share. It gives up this replica to make room for one that no other node can take.
    MakesRoom(NodeId),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gone(node) => write!(f, "node {node} is gone"),
            Self::Lost(node) => write!(f, "node {node} is lost"),
            Self::Draining(node) => write!(f, "node {node} is draining"),
            Self::NoMember(node) => write!(f, "node {node} is not a member"),
            Self::TooFew { have, want } => write!(f, "the shard has {have} of {want} copies"),
            Self::TooMany { have, want } => write!(f, "the shard has {have} copies and needs {want}"),
            Self::Crowded { domain, have, most } => {
                write!(f, "domain {domain} holds {have} copies of the shard and should hold {most}")
            }
            Self::Missing { domain } => write!(f, "domain {domain} should hold a copy of the shard"),
            Self::Over { place, by } => write!(f, "{place} is over its share by {by} {}", shards(*by)),
            Self::Under { place, by } => write!(f, "{place} is under its share by {by} {}", shards(*by)),
            Self::MakesRoom(node) => write!(f, "node {node} makes room for a shard that others cannot take"),
        }
    }
}

fn shards(count: u64) -> &'static str {
    if count == 1 { "shard" } else { "shards" }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {}: ", self.shard.0)?;
        match (self.from, self.to) {
            (Some(from), Some(to)) => write!(f, "{from} → {to}")?,
            (None, Some(to)) => write!(f, "add {to}")?,
            (Some(from), None) => write!(f, "drop {from}")?,
            (None, None) => {}
        }
        write!(f, ", {} bytes, {} live: {}", self.bytes, self.live, self.reason)
    }
}

/// The moves that lead from a placement to a target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Moves in execution order: shards with the fewest live replicas first, then blocked moves, then
    /// moves that only drop a replica. The moves of one shard are in step order.
    pub moves: Vec<Move>,
    /// Shards whose current move does not lead to the target and must be cancelled before their new moves start.
    pub cancel: Vec<Shard>,
    /// Shards that need a change but have no live replica to copy from, until a node returns or an admin abandons them.
    pub stranded: Vec<Shard>,
    /// Total bytes to copy.
    pub bytes: u64,
    /// Minimum number of live replicas of any shard during the plan, assuming that no node fails.
    pub fewest_live: usize,
}

impl Plan {
    /// Returns the number of replicas to create.
    pub fn copies(&self) -> usize {
        self.moves.iter().filter(|step| step.to.is_some()).count()
    }
}

/// Plans the moves from `old` to `target`. `size` returns the size of one replica of a shard, in bytes.
///
/// A move whose new replica has arrived counts as finished, because it can no longer be cancelled.
pub fn plan(old: &Placement, target: &Target, size: impl Fn(Shard) -> u64) -> Plan {
    let old = &old.settled();
    let planner = Planner::new(old, target);
    let mut plan = Plan { fewest_live: usize::MAX, ..Plan::default() };
    for (number, (replicas, wanted)) in old.shards().iter().zip(&target.shards).enumerate() {
        let shard = Shard(number as u16);
        planner.shard(shard, replicas, wanted, size(shard), &mut plan);
    }
    // The sort keeps each shard's moves in order: its number of live replicas falls only in its last moves.
    plan.moves.sort_by_key(|step| match step.to {
        Some(_) => (false, step.waits, step.live, step.step, step.shard),
        None => (true, step.waits, 0, step.step, step.shard),
    });
    plan.moves.iter_mut().filter(|step| step.to.is_none()).for_each(|step| step.bytes = 0);
    plan.bytes = plan.moves.iter().fold(0, |sum: u64, step| sum.saturating_add(step.bytes));
    plan
}

struct Planner<'a> {
    target: &'a Target,
    nodes: HashMap<NodeId, &'a Node>,
    /// Tree vertex of each node that has a share.
    leaf: HashMap<NodeId, usize>,
    tree: Tree,
    /// Number of replicas under each tree vertex before the plan runs.
    held: Vec<u64>,
}

impl<'a> Planner<'a> {
    fn new(old: &Placement, target: &'a Target) -> Self {
        let holders = target.holders();
        let tree = Tree::new(&holders);
        let leaf: HashMap<NodeId, usize> =
            holders.iter().enumerate().map(|(i, node)| (node.id, tree.leaf(i))).collect();
        let nodes = target.nodes.iter().map(|node| (node.id, node)).collect();
        let mut planner = Self { target, nodes, leaf, tree, held: Vec::new() };
        let settled = old.shards().iter().flatten().filter(|r| r.state != ReplicaState::Leaving);
        planner.held = planner.count(settled.map(|r| r.node));
        planner
    }

    /// Counts the replicas under each tree vertex, given the node of each replica.
    fn count(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<u64> {
        let mut held = vec![0; self.leaf.len()];
        let first = self.tree.leaves().start;
        nodes.filter_map(|node| self.leaf.get(&node)).for_each(|leaf| held[leaf - first] += 1);
        self.tree.sums(held)
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.state.is_live())
    }

    fn is_blocked(&self, shard: Shard, destination: Option<NodeId>) -> bool {
        destination.is_some_and(|node| !self.is_live(node) || self.target.blocked.contains(&(shard, node)))
    }

    fn shard(&self, shard: Shard, replicas: &[Replica], wanted: &[NodeId], bytes: u64, plan: &mut Plan) {
        let initializing = |r: &&Replica| matches!(r.state, ReplicaState::Initializing { .. });
        let mut live = replicas.iter().filter(|r| !initializing(r) && self.is_live(r.node)).count();
        if !replicas.is_empty() {
            plan.fewest_live = plan.fewest_live.min(live);
        }
        let coming = replicas.iter().find(initializing).map(|r| r.node);
        let leaving = replicas.iter().find(|r| r.state == ReplicaState::Leaving).map(|r| r.node);
        let wants = |node: NodeId| wanted.contains(&node);
        let stays = |node: &NodeId| replicas.iter().any(|r| r.node == *node) && Some(*node) != leaving;
        // A move that only drops a replica continues only if the target needs no new replica.
        let ends = || leaving.is_some() && wanted.iter().all(stays);
        let fits = |node: NodeId| wants(node) && !self.target.blocked.contains(&(shard, node));
        let goes_on = coming.map_or_else(ends, fits) && !leaving.is_some_and(wants);

        // The shard's replicas after its current move has finished or been cancelled.
        let over = if goes_on { leaving } else { coming };
        let have: Vec<NodeId> = replicas.iter().map(|r| r.node).filter(|&node| Some(node) != over).collect();
        let gone: Vec<NodeId> = have.iter().copied().filter(|&node| !wants(node)).collect();
        let added: Vec<NodeId> = wanted.iter().copied().filter(|node| !have.contains(node)).collect();
        if coming.is_none() && leaving.is_none() && gone.is_empty() && added.is_empty() {
            return;
        }
        if live == 0 && !replicas.is_empty() {
            plan.stranded.push(shard);
            return;
        }
        let mut changes = Vec::new();
        if goes_on {
            changes.push((leaving, coming));
        } else if coming.is_some() || leaving.is_some() {
            plan.cancel.push(shard);
        }
        changes.extend(self.pairs(shard, gone, added));

        let mut now: HashSet<NodeId> =
            replicas.iter().map(|r| r.node).filter(|&node| Some(node) != coming).collect();
        let mut waits = false;
        for (step, (from, to)) in changes.into_iter().enumerate() {
            let reason = self.reason(&now, wanted.len(), from, to);
            let under_way = goes_on && step == 0;
            waits |= self.is_blocked(shard, to);
            plan.moves.push(Move { shard, from, to, reason, bytes, live, step, under_way, waits });
            live += usize::from(to.is_some());
            live -= usize::from(from.is_some_and(|from| self.is_live(from)));
            plan.fewest_live = plan.fewest_live.min(live);
            now.retain(|&node| Some(node) != from);
            now.extend(to);
        }
    }

    /// Pairs each dropped replica with the nearest new one, to preserve the spread during the moves. The pairs are
    /// ordered so that the number of live replicas rises first and falls last.
    fn pairs(
        &self,
        shard: Shard,
        mut gone: Vec<NodeId>,
        mut added: Vec<NodeId>,
    ) -> Vec<(Option<NodeId>, Option<NodeId>)> {
        let domain = |node: &NodeId| self.nodes.get(node).map(|node| &node.domain);
        let near = |a: &NodeId, b: &NodeId| match (domain(a), domain(b)) {
            (Some(a), Some(b)) => a.common_depth(b),
            _ => 0,
        };
        let mut pairs = Vec::new();
        while !gone.is_empty() && !added.is_empty() {
            let all = (0..gone.len()).flat_map(|g| (0..added.len()).map(move |a| (g, a)));
            // Replace dead replicas first. Iterate in reverse because `max_by_key` returns the last maximum.
            let best = all.rev().max_by_key(|&(g, a)| (!self.is_live(gone[g]), near(&gone[g], &added[a])));
            let Some((g, a)) = best else { break };
            pairs.push((Some(gone.remove(g)), Some(added.remove(a))));
        }
        pairs.extend(added.into_iter().map(|to| (None, Some(to))));
        pairs.extend(gone.into_iter().map(|from| (Some(from), None)));
        let rank = |&(from, to): &(Option<NodeId>, Option<NodeId>)| {
            (to.is_none(), self.is_blocked(shard, to), from.is_some_and(|from| self.is_live(from)))
        };
        pairs.sort_by_key(rank);
        pairs
    }

    fn reason(
        &self,
        now: &HashSet<NodeId>,
        wanted: usize,
        from: Option<NodeId>,
        to: Option<NodeId>,
    ) -> Reason {
        let Some(from) = from else { return Reason::TooFew { have: now.len(), want: wanted } };
        match self.nodes.get(&from).map(|node| node.state) {
            Some(NodeState::Joining) => return Reason::NoMember(from),
            None | Some(NodeState::Gone) => return Reason::Gone(from),
            Some(NodeState::Lost) => return Reason::Lost(from),
            Some(NodeState::Draining) => return Reason::Draining(from),
            Some(NodeState::Up | NodeState::Away) => {}
        }
        let Some(to) = to else { return Reason::TooMany { have: now.len(), want: wanted } };
        let path = |node: NodeId| self.leaf.get(&node).map_or(Vec::new(), |&leaf| self.tree.path(leaf));
        let (mut left, mut entered) = (path(from), path(to));
        let shared = left.iter().zip(&entered).take_while(|(a, b)| a == b).count();
        (left, entered) = (left.split_off(shared), entered.split_off(shared));
        let (loads, held) = (&self.target.loads, &self.held);
        let copies = self.count(now.iter().copied());
        let domain = |v: usize| loads[v].domain.clone();
        let crowded = left.iter().find(|&&v| copies[v] > u64::from(*loads[v].per_shard.end()));
        let missing = entered.iter().find(|&&v| copies[v] < u64::from(*loads[v].per_shard.start()));
        let over = left.iter().find(|&&v| held[v] > *loads[v].fair.end());
        let under = entered.iter().find(|&&v| held[v] < *loads[v].fair.start());
        let place = |v: usize| loads[v].to_string();
        match (crowded, missing, over, under) {
            (Some(&v), ..) => {
                let most = *loads[v].per_shard.end() as usize;
                Reason::Crowded { domain: domain(v), have: copies[v] as usize, most }
            }
            (_, Some(&v), ..) => Reason::Missing { domain: domain(v) },
            (_, _, Some(&v), _) => Reason::Over { place: place(v), by: held[v] - loads[v].fair.end() },
            (_, _, _, Some(&v)) => Reason::Under { place: place(v), by: loads[v].fair.start() - held[v] },
            _ => Reason::MakesRoom(from),
        }
    }
}
