//! Tests of the placement guarantees, and their shared helpers.

mod bytes;
mod laws;
mod oracle;
mod scale;
mod scenarios;

use super::*;
use model::Shard;
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU8, NonZeroU32};

/// Returns a node in state `Up`.
fn node(id: u128, domain: &str, capacity: u32) -> Node {
    Node {
        id: NodeId(id),
        domain: domain.parse().unwrap(),
        capacity: NonZeroU32::new(capacity).unwrap(),
        state: NodeState::Up,
    }
}

/// Returns nodes 1, 2, … of equal capacity in the given domains.
fn nodes(domains: &[&str]) -> Vec<Node> {
    (1..).zip(domains).map(|(id, domain)| node(id, domain, 1)).collect()
}

fn policy(replication_factor: u8, shards: u32) -> Policy {
    Policy { replication_factor: NonZeroU8::new(replication_factor).unwrap(), shards }
}

/// Returns the initial placement of a new cluster.
fn fresh(nodes: &[Node], policy: &Policy) -> Placement {
    let empty = Placement::empty(policy.shards).unwrap();
    empty.adopt(&compute(&empty, nodes, policy).unwrap())
}

/// Counts the replicas on each node.
fn held(shards: &[Vec<NodeId>]) -> BTreeMap<u128, u64> {
    let mut held = BTreeMap::new();
    shards.iter().flatten().for_each(|node| *held.entry(node.0).or_default() += 1);
    held
}

/// Counts the replicas that are in the target but not in `old`.
fn new_copies(old: &Placement, target: &Target) -> usize {
    let added = |(old, new): (&Vec<Replica>, &Vec<NodeId>)| {
        new.iter().filter(|&&node| old.iter().all(|r| r.node != node)).count()
    };
    old.shards().iter().zip(&target.shards).map(added).sum()
}

/// Counts the pairs of replicas that share a domain at each level, top level first.
fn pairs(chosen: &[NodeId], nodes: &[Node]) -> Vec<usize> {
    let levels = nodes.iter().map(|node| node.domain.segments().len()).max().unwrap_or(0);
    let path = |id: &NodeId| nodes.iter().find(|node| node.id == *id).unwrap().domain.segments();
    let shared = |level: usize| {
        let same =
            |a: &[String], b: &[String]| a.len() > level && b.len() > level && a[..=level] == b[..=level];
        let all = chosen.iter().enumerate().flat_map(|(i, a)| chosen[..i].iter().map(move |b| (a, b)));
        all.filter(|(a, b)| same(path(a), path(b))).count()
    };
    (0..levels).map(shared).collect()
}

fn begin(now: &Placement, step: &Move) -> Result<Placement, Error> {
    let Move { shard, from, to, .. } = *step;
    now.change(&[Change::Begin { shard, from, to }])
}

/// Completes a shard's move from any phase.
fn finish(now: &Placement, shard: Shard) -> Placement {
    let mut now = now.clone();
    if let Phase::Copying(_) = now.phase(shard) {
        now = now.change(&[Change::CutOver { shard, since: now.changed(shard) }]).unwrap();
    }
    now.change(&[Change::Finish { shard, since: now.changed(shard) }]).unwrap()
}

/// Executes a plan move by move, checks the invariants at each step, and returns the resulting placement.
fn carry_out(old: &Placement, target: &Target, plan: &Plan) -> Placement {
    let mut now = old.clone();
    let arrived = |shard: &Shard| old.replicas(*shard).iter().any(|r| r.state == ReplicaState::Arrived);
    for shard in old.moving().filter(arrived) {
        now = finish(&now, shard);
    }
    for &shard in &plan.cancel {
        now = now.change(&[Change::Cancel { shard, since: now.changed(shard) }]).unwrap();
    }
    let state = |id: NodeId| target.nodes.iter().find(|node| node.id == id).map(|node| node.state);
    let live = |placement: &Placement, shard: Shard| {
        let whole = placement
            .replicas(shard)
            .iter()
            .filter(|r| !matches!(r.state, ReplicaState::Initializing { .. }));
        whole.filter(|r| matches!(state(r.node), Some(NodeState::Up | NodeState::Draining))).count()
    };
    let mut waited = BTreeSet::new();
    for step in &plan.moves {
        // After a move to an absent node, the plan counts that node as live but `live` does not. Skip the comparison.
        let counts = !waited.contains(&step.shard.0);
        assert!(!counts || live(&now, step.shard) == step.live, "{step}");
        if step.waits {
            waited.insert(step.shard.0);
        }
        let epoch = now.epoch();
        if !step.under_way {
            now = begin(&now, step).unwrap();
        }
        let in_transit = |r: &&Replica| matches!(r.state, ReplicaState::Initializing { .. });
        let moving = now.replicas(step.shard).iter().filter(in_transit).count();
        assert_eq!(moving, usize::from(step.to.is_some()), "one replica at a time: {step}");
        assert!(!counts || live(&now, step.shard) == step.live, "nothing is given up before: {step}");
        now = finish(&now, step.shard);
        assert!(now.epoch() > epoch);
        assert_eq!(Placement::decode(&now.encode()).unwrap(), now);
    }
    now
}

/// Returns the nodes of each shard.
fn ids(placement: &Placement) -> Vec<Vec<NodeId>> {
    placement.shards().iter().map(|replicas| replicas.iter().map(|r| r.node).collect()).collect()
}

/// Plans and executes the moves to `target`, and asserts that they reach it.
fn move_to(old: &Placement, target: &Target) -> Placement {
    let plan = plan(old, target, |_| 1);
    assert_eq!(plan.stranded, []);
    let new = carry_out(old, target, &plan);
    assert_eq!(ids(&new), target.shards);
    new
}
