//! Computes the target placement.

use super::error::Error;
use super::flow::Network;
use super::node::{Domain, Node, NodeId, NodeState, Policy};
use super::room::{self, Room, Shortage};
use super::table::{Placement, Replica, ReplicaState};
use super::tree::Tree;
use super::{share, spread};
use model::Shard;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::ops::RangeInclusive;

/// Maximum number of nodes. The time and memory of [`compute`] grow with nodes times shards.
const NODES_MAX: usize = 1024;

/// The desired nodes of every shard, and the inputs from which they were computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub policy: Policy,
    /// The input nodes, sorted by id.
    pub nodes: Vec<Node>,
    /// The nodes that should hold each shard, sorted by id.
    pub shards: Vec<Vec<NodeId>>,
    /// Load of each failure domain, then of each node that has a share. The first entry is the whole cluster.
    pub loads: Vec<Load>,
    /// Achievable replicas per shard: the replication factor, or the number of nodes with a share if that is lower.
    pub copies: usize,
    /// The new replicas in `shards` that must wait, because no node has room for them.
    pub blocked: BTreeSet<(Shard, NodeId)>,
    pub shortage: Option<Shortage>,
}

/// The load of a failure domain or node, in replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// The domain itself, or the node's domain.
    pub domain: Domain,
    /// The node; `None` for the domain as a whole.
    pub node: Option<NodeId>,
    /// Fair share of all replicas, rounded down and up.
    pub fair: RangeInclusive<u64>,
    /// Allowed number of replicas of any one shard. The upper end exceeds 1 if there are fewer domains than replicas.
    pub per_shard: RangeInclusive<u32>,
    /// Number of replicas assigned in the target.
    pub copies: u64,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "node {node}"),
            None => write!(f, "domain {}", self.domain),
        }
    }
}

impl Target {
    /// Returns a message for the user if there are too few nodes for the replication factor.
    pub fn shortfall(&self) -> Option<String> {
        let wanted = usize::from(self.policy.replication_factor.get());
        (self.copies < wanted).then(|| {
            let (have, s) = (self.copies, if self.copies == 1 { "" } else { "s" });
            format!("replication factor {wanted} with {have} node{s} to hold copies: add {}", wanted - have)
        })
    }

    /// Returns the nodes that have a share of the replicas, sorted by id.
    pub(super) fn holders(&self) -> Vec<&Node> {
        holders(&self.nodes)
    }
}

fn holders(nodes: &[Node]) -> Vec<&Node> {
    nodes.iter().filter(|node| node.state.has_share()).collect()
}

/// Computes the target that needs the fewest new replicas. The module documentation lists the guarantees.
///
/// A replica whose node is not in `nodes` is treated as permanently lost. If there are too few nodes for the
/// replication factor, replicas on draining or lost nodes are kept, because dropping them would only reduce safety.
pub fn compute(old: &Placement, nodes: &[Node], policy: &Policy) -> Result<Target, Error> {
    compute_within(old, nodes, policy, &Room::new(), false)
}

/// Like [`compute`], but avoids new replicas on nodes that have no room for them. If it `saves_last_copies`, a shard
/// with one replica left gets a second one even beyond a series limit.
pub fn compute_within(
    old: &Placement,
    nodes: &[Node],
    policy: &Policy,
    room: &Room,
    saves_last_copies: bool,
) -> Result<Target, Error> {
    let policy = policy.check()?;
    let old = &old.settled();
    let have = old.shards().len() as u32;
    if have != policy.shards {
        return Err(Error::ShardsDiffer { have, want: policy.shards });
    }
    if nodes.len() > NODES_MAX {
        return Err(Error::TooManyNodes { got: nodes.len(), max: NODES_MAX });
    }
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|node| node.id);
    if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(Error::DuplicateNode { node: pair[0].id });
    }

    let holders = holders(&nodes);
    let wanted = usize::from(policy.replication_factor.get());
    let copies = wanted.min(holders.len());
    let tree = Tree::new(&holders);
    let capacities: Vec<u32> = holders.iter().map(|node| node.capacity.get()).collect();
    let per_shard = spread::intervals(&tree, copies);
    let fair = share::shares(&tree, &capacities, &per_shard, policy.shards);

    let mut shards = assign(old, &holders, &tree, &per_shard, &fair, copies);
    let (blocked, shortage) = room::fit(old, &nodes, &holders, &mut shards, room, saves_last_copies);
    let mut held = vec![0; holders.len()];
    shards.iter().flatten().for_each(|&node| held[node] += 1);
    let held = tree.sums(held);
    let loads = (0..tree.len()).map(|v| {
        let node = v.checked_sub(tree.leaves().start).map(|leaf| holders[leaf]);
        let domain = node.map_or_else(|| tree.domains[v].clone(), |node| node.domain.clone());
        let (fair, per_shard) = (fair[v].clone(), per_shard[v].clone());
        Load { domain, node: node.map(|node| node.id), fair, per_shard, copies: held[v] }
    });
    let loads = loads.collect();

    let draining = |node: &&Node| matches!(node.state, NodeState::Draining | NodeState::Lost);
    let mut draining: Vec<&Node> = nodes.iter().filter(draining).collect();
    draining.sort_by_key(|node| (node.state, node.id));
    let shards = shards.iter_mut().zip(old.shards()).map(|(chosen, old)| {
        chosen.sort_unstable();
        let mut ids: Vec<NodeId> = chosen.iter().map(|&node| holders[node].id).collect();
        let whole = |r: &&Replica| !matches!(r.state, ReplicaState::Initializing { .. });
        let holds = |node: &&&Node| old.iter().filter(whole).any(|r| r.node == node.id);
        let stay = draining.iter().filter(holds).map(|node| node.id);
        ids.extend(stay.take(wanted - ids.len()));
        ids.sort_unstable();
        ids
    });
    let shards = shards.collect();
    Ok(Target { policy, nodes, shards, loads, copies, blocked, shortage })
}

/// Chooses the nodes (by index) of every shard by solving a minimum-cost flow problem.
///
/// Flow runs from each shard down its own copy of the domain tree, which enforces the spread, into the nodes. From
/// there it runs up a shared tree, which enforces the fair shares. One unit of flow into a node is one replica. It
/// costs 0 if the replica exists or is initializing, and 1 if it is leaving or its node is away. A new replica costs
/// more than all such unit costs combined.
fn assign(
    old: &Placement,
    holders: &[&Node],
    tree: &Tree,
    per_shard: &[RangeInclusive<u32>],
    fair: &[RangeInclusive<u64>],
    copies: usize,
) -> Vec<Vec<usize>> {
    let index: HashMap<NodeId, usize> = holders.iter().enumerate().map(|(i, node)| (node.id, i)).collect();
    let (count, domains, first_leaf) = (old.shards().len(), tree.domains.len(), tree.leaves().start);
    let new_copy = (count * copies) as u32 + 1;
    // Vertices: the shared tree, then one copy of its domain vertices per shard.
    let mut network = Network::new(tree.len() + count * domains);
    for (v, fair) in fair.iter().enumerate().skip(1) {
        network.edge(v, tree.parent[v], *fair.start() as u32, *fair.end() as u32, 0);
    }
    network.supply(0, -((count * copies) as i64));

    let mut order: Vec<usize> = (1..tree.len()).collect();
    let mut leaves = vec![None; count * holders.len()];
    for (shard, replicas) in old.shards().iter().enumerate() {
        let domain = |v: usize| tree.len() + shard * domains + v;
        network.supply(domain(0), copies as i64);
        let mut costs = vec![new_copy; holders.len()];
        for replica in replicas {
            if let Some(&node) = index.get(&replica.node) {
                // Break ties in favor of replicas that are reachable and not already leaving.
                let away = holders[node].state == NodeState::Away;
                costs[node] = u32::from(away || replica.state == ReplicaState::Leaving);
            }
        }
        // Among edges of equal cost, earlier ones fill first. A different order per shard makes each node share its
        // shards with many peers, so that many peers help to rebuild it.
        order.sort_unstable_by_key(|&v| (scatter(shard, v), v));
        for &v in &order {
            let (least, most) = (*per_shard[v].start(), *per_shard[v].end());
            let from = domain(tree.parent[v]);
            match v.checked_sub(first_leaf) {
                None => drop(network.edge(from, domain(v), least, most, 0)),
                Some(node) => {
                    let edge = network.edge(from, v, least, most, costs[node]);
                    leaves[shard * holders.len() + node] = Some(edge);
                }
            }
        }
    }
    network.solve().expect("BUG: spread and shares can always be met together");
    #[cfg(test)]
    network.assert_cheapest();
    let chosen = |shard: usize| {
        let edges = &leaves[shard * holders.len()..][..holders.len()];
        let flows = |edge: &Option<_>| edge.is_some_and(|edge| network.flow(edge) > 0);
        (0..holders.len()).filter(|&node| flows(&edges[node])).collect()
    };
    (0..count).map(chosen).collect()
}

/// Hashes a shard and a vertex with the SplitMix64 mixing function, a fixed pseudo-random permutation.
fn scatter(shard: usize, vertex: usize) -> u64 {
    let mut z = ((shard as u64) << 32 | vertex as u64).wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
