//! Keeps new replicas off the nodes that have no room for their bytes or their active series.
//!
//! A move that only improves the balance or the spread is left out. A replica that must be created goes to the node that
//! is best for the spread, and then to the least loaded one. The moves that remain still lead towards a fair target, so
//! repeated planning ends.

use super::node::{Domain, Node, NodeId, NodeState};
use super::table::{Placement, Replica, ReplicaState};
use model::Shard;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};

/// The space on each node. Other nodes have room for all replicas.
pub type Room = BTreeMap<NodeId, Space>;

/// The numbers of further replicas that fit on a node, counting those being copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Number of replicas whose bytes leave the space for merges.
    pub disk: u64,
    /// Number of replicas whose bytes leave the disk's reserve.
    pub disk_max: u64,
    /// Number of replicas whose series leave the reserve for churn.
    pub series: u64,
    /// Number of replicas with which the node is no fuller than those that already limit the cluster.
    pub series_tolerated: u64,
    /// Number of replicas whose series stay within the node's limit.
    pub series_max: u64,
}

impl Space {
    pub const UNLIMITED: Space = Space {
        disk: u64::MAX,
        disk_max: u64::MAX,
        series: u64::MAX,
        series_tolerated: u64::MAX,
        series_max: u64::MAX,
    };
}

/// A resource that limits the replicas of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Disk,
    Series,
}

/// The replicas that no node has room for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub copies: u64,
    pub resource: Resource,
    /// Number of further nodes, of the average size, that would hold them.
    pub nodes: u64,
    /// The failure domain that lacks the replicas.
    pub domain: Domain,
}

/// How well another replica fits on a node, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Well,
    Tolerated,
    InReserve,
    BeyondSeries,
    BeyondDisk,
}

/// Hands out the room of the nodes that have a share. It refers to these by their index.
#[derive(Clone)]
struct Allocator<'a> {
    holders: &'a [&'a Node],
    space: Vec<Space>,
    /// Number of new replicas of each node. At first, these are the ones that are being copied.
    taken: Vec<u64>,
    /// Number of replicas that each node has or is to get.
    counts: Vec<u64>,
    /// For each replica without room, its shard and the domain that lacks it.
    missing: Vec<(usize, Domain)>,
}

fn is_complete(replica: &Replica) -> bool {
    !matches!(replica.state, ReplicaState::Initializing { .. })
}

impl<'a> Allocator<'a> {
    fn new(old: &Placement, holders: &'a [&'a Node], shards: &[Vec<usize>], room: &Room) -> Allocator<'a> {
        let space = holders.iter().map(|node| room.get(&node.id).copied().unwrap_or(Space::UNLIMITED));
        let count = |(node, holder): (usize, &&Node)| {
            let has_replica = |(chosen, old): &(&Vec<usize>, &Vec<Replica>)| {
                chosen.contains(&node) || old.iter().any(|replica| replica.node == holder.id)
            };
            shards.iter().zip(old.shards()).filter(has_replica).count() as u64
        };
        let begun = |holder: &&Node| {
            let replicas = old.shards().iter().flatten();
            replicas.filter(|replica| replica.node == holder.id && !is_complete(replica)).count() as u64
        };
        Allocator {
            holders,
            space: space.collect(),
            taken: holders.iter().map(begun).collect(),
            counts: holders.iter().enumerate().map(count).collect(),
            missing: Vec::new(),
        }
    }

    fn replica<'r>(&self, node: usize, old: &'r [Replica]) -> Option<&'r Replica> {
        old.iter().find(|replica| replica.node == self.holders[node].id)
    }

    /// Returns how well a node suits a shard that has the replicas `old`.
    fn fit(&self, node: usize, old: &[Replica]) -> Fit {
        let Space { disk, disk_max, series, series_tolerated, series_max } = self.space[node];
        plant!(IgnoreSeriesRoom, let series = u64::MAX);
        let taken = self.taken[node];
        match self.replica(node, old) {
            Some(replica) if is_complete(replica) => Fit::Well,
            // A copy that has begun may use the margins, or merges and churn would cancel and restart it.
            Some(_) if taken < disk_max.min(series_max) => Fit::Well,
            _ if taken >= disk => Fit::BeyondDisk,
            _ if taken < series => Fit::Well,
            _ if taken < series_tolerated => Fit::Tolerated,
            _ if taken < series_max => Fit::InReserve,
            _ => Fit::BeyondSeries,
        }
    }

    /// Returns the best node for a replica beside those on `others`, if it fits no worse than `worst`.
    fn best(&self, old: &[Replica], others: &[usize], worst: Fit) -> Option<usize> {
        let rank = |node: usize| {
            let Node { domain, capacity, state, .. } = self.holders[node];
            let nearness: usize =
                others.iter().map(|&other| self.holders[other].domain.common_depth(domain)).sum();
            let load = (self.counts[node] << 32) / u64::from(capacity.get());
            (
                self.fit(node, old),
                self.replica(node, old).is_none(),
                *state == NodeState::Away,
                nearness,
                load,
            )
        };
        let candidates = (0..self.holders.len()).filter(|node| !others.contains(node));
        candidates.filter(|&node| self.fit(node, old) <= worst).min_by_key(|&node| rank(node))
    }

    fn take(&mut self, node: usize, old: &[Replica]) {
        self.taken[node] += u64::from(!self.replica(node, old).is_some_and(is_complete));
    }

    /// Gives back the room of the replicas among `old` that are being copied.
    fn release(&mut self, old: &[Replica]) {
        for begun in old.iter().filter(|replica| !is_complete(replica)) {
            let node = self.holders.iter().position(|holder| holder.id == begun.node);
            node.into_iter().for_each(|node| self.taken[node] -= 1);
        }
    }

    fn shortage(&self) -> Option<Shortage> {
        let (_, domain) = self.missing.first()?;
        let copies = self.missing.len() as u64;
        let lacks_series =
            |node: usize| (self.space[node].series..self.space[node].disk).contains(&self.taken[node]);
        let resource =
            if (0..self.holders.len()).any(lacks_series) { Resource::Series } else { Resource::Disk };

        // The nodes that lack room are full, so their replicas are as many as a node can hold.
        let full = (0..self.holders.len()).filter(|&node| self.fit(node, &[]) > Fit::Well);
        let full = Vec::from_iter(full.map(|node| self.counts[node]));
        let of_one_node = (full.iter().sum::<u64>() / full.len().max(1) as u64).max(1);
        let of_one_shard = self.missing.chunk_by(|a, b| a.0 == b.0).map(<[_]>::len).max().unwrap_or(0);
        let nodes = copies.div_ceil(of_one_node).max(of_one_shard as u64);
        Some(Shortage { copies, resource, nodes, domain: domain.clone() })
    }
}

/// Returns the domain of a node that holds one of the replicas `old`, and is not among the `holders`.
fn vacated<'a>(old: &[Replica], nodes: &'a [Node], holders: &[&Node]) -> Option<&'a Domain> {
    let has_left = |replica: &&Replica| holders.iter().all(|holder| holder.id != replica.node);
    let mut left =
        old.iter().filter(has_left).filter_map(|replica| nodes.iter().find(|node| node.id == replica.node));
    left.next().map(|node| &node.domain)
}

/// Changes `shards`, which has indices into `holders`, to respect `room`. Returns the new replicas that remain without
/// room, because no other node can take them.
///
/// If it `saves_last_copies`, a shard with one replica left gets a second one regardless of its series.
pub(super) fn fit(
    old: &Placement,
    nodes: &[Node],
    holders: &[&Node],
    shards: &mut [Vec<usize>],
    room: &Room,
    saves_last_copies: bool,
) -> (BTreeSet<(Shard, NodeId)>, Option<Shortage>) {
    let mut allocator = Allocator::new(old, holders, shards, room);
    let states = BTreeMap::from_iter(nodes.iter().map(|node| (node.id, node.state)));
    let count = |old: &[Replica], is: fn(NodeState) -> bool| {
        old.iter().filter(|one| is_complete(one) && states.get(&one.node).copied().is_some_and(is)).count()
    };
    let surviving = |old: &[Replica]| count(old, |state| state != NodeState::Lost);

    // The free room goes to the shards that need it most.
    let mut shards = Vec::from_iter(shards.iter_mut().zip(old.shards()).enumerate());
    shards.sort_by_cached_key(|(_, (_, old))| (surviving(old), count(old, NodeState::has_share)));
    // Shards with a copy under way have their room. If it has shrunk, the first ones lose it. Nodes copy in the order
    // above, so its reverse cancels the copies that have received the least. Their bytes stay on the disk for a while.
    let (waiting, begun): (Vec<_>, Vec<_>) =
        shards.into_iter().partition(|(_, (_, old))| old.iter().all(is_complete));

    let mut blocked = BTreeSet::new();
    for (shard, (chosen, old)) in waiting.into_iter().chain(begun.into_iter().rev()) {
        allocator.release(old);
        let mut is_last_copy = saves_last_copies && chosen.len() > 1 && surviving(old) == 1;
        chosen.sort_by_key(|&node| allocator.replica(node, old).is_none());
        for at in 0..chosen.len() {
            let wanted = chosen[at];
            if allocator.fit(wanted, old) > Fit::Well {
                let others = [&chosen[..at], &chosen[at + 1..]].concat();
                let worst = if is_last_copy { Fit::BeyondSeries } else { Fit::Tolerated };
                allocator.counts[wanted] -= u64::from(allocator.replica(wanted, old).is_none());
                let Some(best) = allocator.best(old, &others, worst) else {
                    let domain = vacated(old, nodes, holders).unwrap_or(&holders[wanted].domain);
                    allocator.missing.push((shard, domain.clone()));
                    blocked.insert((Shard(shard as u16), holders[wanted].id));
                    continue;
                };
                allocator.counts[best] += u64::from(allocator.replica(best, old).is_none());
                chosen[at] = best;
            }
            allocator.take(chosen[at], old);
            is_last_copy &= allocator.replica(chosen[at], old).is_some_and(is_complete);
        }
    }
    (blocked, allocator.shortage())
}

/// Predicts whether the replicas of lost nodes would find room.
pub struct Forecast<'a> {
    placement: &'a Placement,
    nodes: &'a [Node],
    copies: usize,
    /// The nodes that hold or are receiving each shard.
    shards: Vec<Vec<usize>>,
    allocator: Allocator<'a>,
}

impl<'a> Forecast<'a> {
    /// `placement` must be [settled](Placement::settled), and `holders` must be those `nodes` that have a share.
    pub fn new(
        placement: &'a Placement,
        nodes: &'a [Node],
        holders: &'a [&'a Node],
        copies: usize,
        room: &Room,
    ) -> Forecast<'a> {
        let index = BTreeMap::from_iter(holders.iter().map(|node| node.id).zip(0..));
        let of_shard = |old: &Vec<Replica>| {
            let staying = old.iter().filter(|replica| replica.state != ReplicaState::Leaving);
            staying.filter_map(|replica| index.get(&replica.node).copied()).collect()
        };
        let shards: Vec<Vec<usize>> = placement.shards().iter().map(of_shard).collect();

        let allocator = Allocator::new(placement, holders, &shards, room);
        Forecast { placement, nodes, copies, shards, allocator }
    }

    /// Returns the replicas that would find no room if the nodes that satisfy `is_lost` were lost too.
    pub fn shortage(&self, is_lost: impl Fn(NodeId) -> bool) -> Option<Shortage> {
        let holders = self.allocator.holders;
        let lost = Vec::from_iter(holders.iter().map(|node| is_lost(node.id)));
        let remaining = Vec::from_iter(holders.iter().copied().filter(|node| !is_lost(node.id)));
        let copies = self.copies.min(remaining.len());
        let mut allocator = self.allocator.clone();
        for node in (0..holders.len()).filter(|&node| lost[node]) {
            allocator.space[node] = Space { disk: 0, ..Space::UNLIMITED };
        }

        for (shard, (chosen, old)) in self.shards.iter().zip(self.placement.shards()).enumerate() {
            let kept = chosen.iter().copied().filter(|&node| !lost[node]);
            let lacking = copies.saturating_sub(kept.clone().count());
            if lacking == 0 {
                continue;
            }

            let mut kept = Vec::from_iter(kept);
            for _ in 0..lacking {
                match allocator.best(&[], &kept, Fit::Tolerated) {
                    Some(node) => {
                        allocator.take(node, &[]);
                        allocator.counts[node] += 1;
                        kept.push(node);
                    }
                    None => {
                        let domain = vacated(old, self.nodes, &remaining);
                        allocator.missing.push((shard, domain.cloned().unwrap_or_default()));
                    }
                }
            }
        }
        allocator.shortage()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Change, Move, Policy, compute, compute_within, plan};
    use super::*;
    use std::num::{NonZeroU8, NonZeroU32};

    const POLICY: Policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 16 };

    fn disk(copies: u64) -> Space {
        Space { disk: copies, disk_max: copies + 1, ..Space::UNLIMITED }
    }

    fn series(copies: u64) -> Space {
        Space { series: copies, series_tolerated: copies, series_max: copies + 1, ..Space::UNLIMITED }
    }

    /// Returns a node for each letter, which names its zone.
    fn nodes(zones: &str) -> Vec<Node> {
        let node = |(zone, id): (char, u128)| Node {
            id: NodeId(id),
            domain: zone.to_string().parse().unwrap(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        zones.chars().zip(0..).map(node).collect()
    }

    fn balanced(nodes: &[Node]) -> Placement {
        let empty = Placement::empty(POLICY.shards).unwrap();
        empty.adopt(&compute(&empty, nodes, &POLICY).unwrap())
    }

    /// Loses the last `lost` nodes of a balanced cluster, and makes one planned move at a time until none is left.
    /// Returns the number of replicas of each node before and after, and the shortage that remains.
    fn heal(zones: &str, lost: usize, room: &[(u128, Space)]) -> (Vec<usize>, Vec<usize>, Option<Shortage>) {
        let mut nodes = nodes(zones);
        let mut placement = balanced(&nodes);
        let counts = |placement: &Placement| {
            let replicas = || placement.shards().iter().flatten();
            (0..zones.len() as u128).map(|id| replicas().filter(|one| one.node.0 == id).count()).collect()
        };
        let before = counts(&placement);
        nodes.iter_mut().rev().take(lost).for_each(|node| node.state = NodeState::Lost);
        let mut room: Room = room.iter().map(|(id, space)| (NodeId(*id), *space)).collect();

        for _ in 0..100 {
            let target = compute_within(&placement, &nodes, &POLICY, &room, true).unwrap();
            let Some(step) = plan(&placement, &target, |_| 0).moves.into_iter().find(|step| !step.waits)
            else {
                return (before, counts(&placement), target.shortage);
            };
            let shard = step.shard;
            placement = placement.change(&[Change::Begin { shard, from: step.from, to: step.to }]).unwrap();
            placement =
                placement.change(&[Change::CutOver { shard, since: placement.changed(shard) }]).unwrap();
            placement =
                placement.change(&[Change::Finish { shard, since: placement.changed(shard) }]).unwrap();
            if let Some(Space { disk, disk_max, series, series_tolerated, series_max }) =
                step.to.and_then(|to| room.get_mut(&to))
            {
                [disk, disk_max, series, series_tolerated, series_max]
                    .into_iter()
                    .for_each(|left| *left = left.saturating_sub(1));
            }
        }
        panic!("the moves do not end");
    }

    #[test]
    fn healing_stays_in_the_zone_and_fills_a_node_only_as_far_as_it_has_room() {
        for (room, space) in [0, 1].into_iter().flat_map(|room| [(room, disk(room)), (room, series(room))]) {
            let (before, after, shortage) = heal("abccc", 1, &[(2, space)]);
            let held = before[2] + room as usize;
            assert_eq!((after, shortage), (vec![16, 16, held, 16 - held, 0], None));
        }
    }

    #[test]
    fn healing_leaves_a_zone_that_has_no_room() {
        for space in [disk(0), series(0)] {
            let (before, after, shortage) = heal("aabbcc", 1, &[(4, space)]);
            assert_eq!((after[4], after[5], shortage), (before[4], 0, None));
            assert!(after[..4].iter().all(|count| (9..=11).contains(count)), "{after:?}");
        }
    }

    #[test]
    fn copies_that_fit_are_made_and_the_others_wait() {
        for (space, resource) in [(disk(3), Resource::Disk), (series(3), Resource::Series)] {
            let (_, after, shortage) = heal("abcc", 1, &[(2, space)]);
            assert_eq!(after, [16, 16, 11, 5]);
            assert_eq!(
                shortage,
                Some(Shortage { copies: 5, resource, nodes: 1, domain: "c".parse().unwrap() })
            );
        }
    }

    #[test]
    fn begun_copy_is_cancelled_only_if_it_exceeds_the_margins() {
        let mut nodes = nodes("abcc");
        let placement = balanced(&nodes);
        nodes[3].state = NodeState::Lost;
        let planned = |placement: &Placement, space| {
            let room = Room::from([(NodeId(2), space)]);
            plan(placement, &compute_within(placement, &nodes, &POLICY, &room, true).unwrap(), |_| 0)
        };
        let Move { shard, from, to, .. } = planned(&placement, Space::UNLIMITED).moves[0];
        let copying = placement.change(&[Change::Begin { shard, from, to }]).unwrap();

        for space in [disk(0), series(0)] {
            assert_eq!(planned(&copying, space).cancel, []);
        }
        for space in [Space { disk_max: 0, ..disk(0) }, Space { series_max: 0, ..series(0) }] {
            let plan = planned(&copying, space);
            assert_eq!(plan.cancel, [shard]);
            assert!(plan.moves.iter().all(|step| step.waits));
        }
    }

    #[test]
    fn copy_that_a_node_makes_last_is_cancelled_first() {
        let mut nodes = nodes("abcc");
        let mut placement = balanced(&nodes);
        nodes[3].state = NodeState::Lost;
        let planned = |placement: &Placement, space| {
            let room = Room::from([(NodeId(2), space)]);
            plan(placement, &compute_within(placement, &nodes, &POLICY, &room, true).unwrap(), |_| 0)
        };
        let moves = planned(&placement, Space::UNLIMITED).moves;
        for &Move { shard, from, to, .. } in &moves[..3] {
            placement = placement.change(&[Change::Begin { shard, from, to }]).unwrap();
        }

        assert_eq!(planned(&placement, Space { disk_max: 2, ..disk(1) }).cancel, [moves[2].shard]);
    }

    #[test]
    fn shortage_of_a_lost_zone_counts_the_nodes_that_would_hold_it() {
        let room = Vec::from_iter((0..4).map(|node| (node, series(1))));
        let (_, after, shortage) = heal("aabbcc", 2, &room);
        assert_eq!(after[..4], [9; 4]);
        let shortage = shortage.unwrap();
        assert_eq!((shortage.copies, shortage.nodes, shortage.domain.to_string()), (12, 2, "c".to_owned()));
    }

    #[test]
    fn node_is_filled_beyond_the_reserve_only_if_no_other_has_room() {
        let tolerant = Space { series_tolerated: 8, series_max: 8, ..series(0) };
        assert_eq!(heal("aabbcc", 1, &[(4, tolerant)]).1[4], 8);
        assert_eq!(heal("abcc", 1, &[(2, tolerant)]).1, [16, 16, 16, 0]);
    }

    #[test]
    fn last_copy_gets_a_second_one_beyond_the_series_limit_but_not_beyond_the_disk() {
        // The shards that both lost nodes held have one copy left.
        let healed = |space| {
            let (before, after, _) = heal("abcde", 2, &[(0, space), (1, space), (2, space)]);
            after[..3].iter().sum::<usize>() - before[..3].iter().sum::<usize>()
        };
        let (before, ..) = heal("abcde", 0, &[]);
        assert!((1..before[3] + before[4]).contains(&healed(series(0))));
        assert_eq!(healed(disk(0)), 0);
    }
}
