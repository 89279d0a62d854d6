//! Keeps new replicas off the nodes that have no disk space for them.
//!
//! A move that only improves the balance or the spread is left out. A replica that must be created goes to the node that
//! is best for the spread, and then to the least loaded one. The moves that remain still lead towards a fair target, so
//! repeated planning ends.

use super::node::{Node, NodeId, NodeState};
use super::table::{Placement, ReplicaState};
use std::collections::{BTreeMap, BTreeSet};

/// The number of further replicas that fit on each node, counting those being copied. Other nodes have room for all.
pub type Room = BTreeMap<NodeId, u64>;

/// Changes `shards`, which has indices into `holders`, to respect `room`. Returns the nodes that keep a new replica
/// without room for it, because no other node can take it.
pub(super) fn fit(
    old: &Placement,
    holders: &[&Node],
    shards: &mut [Vec<usize>],
    room: &Room,
) -> BTreeSet<NodeId> {
    let mut room: Vec<u64> =
        holders.iter().map(|node| room.get(&node.id).copied().unwrap_or(u64::MAX)).collect();
    let mut counts = vec![0_u64; holders.len()];
    shards.iter().flatten().for_each(|&node| counts[node] += 1);
    let is_initializing = |state: ReplicaState| matches!(state, ReplicaState::Initializing { .. });
    let mut shards: Vec<_> = shards.iter_mut().zip(old.shards()).collect();
    // Copies that have begun keep their room.
    shards.sort_by_key(|(_, old)| !old.iter().any(|replica| is_initializing(replica.state)));
    let mut full = BTreeSet::new();
    for (chosen, old) in shards {
        let state = |node: usize| {
            old.iter().find(|replica| replica.node == holders[node].id).map(|replica| replica.state)
        };
        let is_new = |node: usize| state(node).is_none_or(is_initializing);
        for at in 0..chosen.len() {
            let wanted = chosen[at];
            let fits = |node: usize| !is_new(node) || room[node] > 0;
            if !fits(wanted) {
                let rank = |&node: &usize| {
                    let Node { domain, capacity, state: member_state, .. } = holders[node];
                    let rest = chosen.iter().filter(|other| **other != wanted);
                    let nearness: usize = rest.map(|&other| holders[other].domain.common_depth(domain)).sum();
                    let load = (counts[node] << 32) / u64::from(capacity.get());
                    (state(node).is_none(), *member_state == NodeState::Away, nearness, load)
                };
                let candidates = (0..holders.len()).filter(|node| !chosen.contains(node) && fits(*node));
                let Some(best) = candidates.min_by_key(rank) else {
                    full.insert(holders[wanted].id);
                    continue;
                };
                counts[wanted] -= 1;
                counts[best] += 1;
                chosen[at] = best;
            }
            room[chosen[at]] -= u64::from(is_new(chosen[at]));
        }
    }
    full
}

#[cfg(test)]
mod tests {
    use super::super::{Change, Policy, compute, compute_within, plan};
    use super::*;
    use std::num::{NonZeroU8, NonZeroU32};

    const POLICY: Policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 16 };

    /// Loses the last node of a balanced cluster, and makes one planned move at a time until none is left. Returns the
    /// number of replicas of each node before and after, and the nodes that moves wait for.
    fn heal(zones: &str, room: &[(u128, u64)]) -> (Vec<usize>, Vec<usize>, Vec<u128>) {
        let node = |(zone, id): (char, u128)| Node {
            id: NodeId(id),
            domain: zone.to_string().parse().unwrap(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        let mut nodes: Vec<Node> = zones.chars().zip(0..).map(node).collect();
        let empty = Placement::empty(POLICY.shards).unwrap();
        let mut placement = empty.adopt(&compute(&empty, &nodes, &POLICY).unwrap());
        let counts = |placement: &Placement| {
            let replicas = || placement.shards().iter().flatten();
            (0..zones.len() as u128).map(|id| replicas().filter(|one| one.node.0 == id).count()).collect()
        };
        let before = counts(&placement);
        nodes.last_mut().unwrap().state = NodeState::Lost;
        let mut room: Room = room.iter().map(|(id, room)| (NodeId(*id), *room)).collect();
        for _ in 0..100 {
            let target = compute_within(&placement, &nodes, &POLICY, &room).unwrap();
            let mut moves = plan(&placement, &target, |_| 0).moves.into_iter();
            let Some(step) = moves.find(|step| step.to.is_none_or(|to| !target.full.contains(&to))) else {
                return (before, counts(&placement), target.full.iter().map(|node| node.0).collect());
            };
            let shard = step.shard;
            placement = placement.change(&[Change::Begin { shard, from: step.from, to: step.to }]).unwrap();
            placement =
                placement.change(&[Change::CutOver { shard, since: placement.changed(shard) }]).unwrap();
            placement =
                placement.change(&[Change::Finish { shard, since: placement.changed(shard) }]).unwrap();
            step.to.and_then(|to| room.get_mut(&to)).into_iter().for_each(|room| *room -= 1);
        }
        panic!("the moves do not end");
    }

    #[test]
    fn healing_stays_in_the_zone_and_fills_a_node_only_as_far_as_it_has_room() {
        for room in [0, 1] {
            let (before, after, full) = heal("abccc", &[(2, room)]);
            let held = before[2] + room as usize;
            assert_eq!((after, full), (vec![16, 16, held, 16 - held, 0], vec![]));
        }
    }

    #[test]
    fn healing_leaves_a_zone_that_has_no_room() {
        let (before, after, full) = heal("aabbcc", &[(4, 0)]);
        assert_eq!((after[4], after[5], full), (before[4], 0, vec![]));
        assert!(after[..4].iter().all(|count| (9..=11).contains(count)), "{after:?}");
    }

    #[test]
    fn moves_wait_for_a_full_node_if_no_other_can_take_them() {
        let (before, after, full) = heal("abcc", &[(2, 0)]);
        assert_eq!((after, full), (before, vec![2]));
    }
}
