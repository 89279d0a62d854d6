//! Weaknesses in the shape of a cluster, which no failure has exposed yet.

use crate::placement::{Domain, NodeId};
use crate::quorum::is_available;
use crate::view::{Peer, View};
use std::collections::BTreeMap;

/// Number of replicas per node below which rounding makes the nodes' loads differ noticeably.
const COPIES_PER_NODE_MIN: usize = 8;
/// Number of active series above which a shard is slow to flush, merge and repair, each of which uses one thread.
const SHARD_SERIES_MAX: u64 = 100_000;
/// Maximum value of `--shards`.
const SHARDS_MAX: u64 = 1024;

/// Returns a sentence for each weakness, with the way out. `shard_series` is the number of active series in a shard.
pub fn advice(view: &View, shard_series: u64) -> Vec<String> {
    let holders: BTreeMap<NodeId, &Peer> =
        view.nodes.iter().filter(|(_, peer)| peer.state.has_share()).map(|(id, peer)| (*id, peer)).collect();
    let zones = zones(&holders);
    let found = [
        essential_zone(view, &zones).or_else(|| unequal_zones(view, &zones)),
        few_shards(view, holders.len()),
        large_shards(view, shard_series),
    ];
    found.into_iter().flatten().collect()
}

/// The capacity of each node, by zone.
type Zones = BTreeMap<String, BTreeMap<NodeId, u32>>;

/// Groups the nodes at the widest level at which their domains differ. Empty if there is no such level.
pub(crate) fn zones(holders: &BTreeMap<NodeId, &Peer>) -> Zones {
    let domains: Vec<&Domain> = holders.values().map(|peer| &peer.zone).collect();
    let level = domains.windows(2).map(|pair| pair[0].common_depth(pair[1])).min().unwrap_or(usize::MAX);
    let mut zones = Zones::new();
    for (id, peer) in holders {
        let Some(path) = peer.zone.segments().get(..=level.min(Domain::BYTES_MAX)) else {
            return Zones::new();
        };
        zones.entry(path.join("/")).or_default().insert(*id, peer.capacity);
    }
    zones
}

fn essential_zone(view: &View, zones: &Zones) -> Option<String> {
    let copies = usize::from(view.replication_factor);
    let nodes: usize = zones.values().map(BTreeMap::len).sum();
    if copies < 3 || nodes < copies || view.placement.moving().next().is_some() {
        return None;
    }

    let stopped = |nodes: &BTreeMap<NodeId, u32>| {
        let shards = view.placement.shards().iter().filter(|replicas| replicas.len() == copies);
        shards.filter(|replicas| !is_available(replicas, |node| !nodes.contains_key(&node))).count()
    };
    let by_zone = zones.iter().map(|(name, nodes)| (name, stopped(nodes)));
    let (name, count) = by_zone.rev().max_by_key(|(_, count)| *count)?;
    let shards = match count {
        0 => return None,
        1 => "1 shard, so losing it stops that shard".to_owned(),
        _ => format!("{count} shards, so losing it stops them"),
    };
    Some(format!("zone {name} has most copies of {shards} and can lose data; add nodes in another zone"))
}

fn unequal_zones(view: &View, zones: &Zones) -> Option<String> {
    let capacity = |nodes: &BTreeMap<NodeId, u32>| nodes.values().copied().map(u64::from).sum::<u64>();
    let (largest, most) =
        zones.iter().map(|(name, nodes)| (name, capacity(nodes))).max_by_key(|zone| zone.1)?;
    let small = zones.iter().filter(|(_, nodes)| 2 * capacity(nodes) <= most);
    let small: Vec<&str> = small.map(|(name, _)| name.as_str()).collect();
    (!small.is_empty() && zones.len() <= usize::from(view.replication_factor)).then(|| {
        format!(
            "the zones are unequal: each holds every shard, so the smallest limits the cluster, and the others may be too \
             small to rebuild {largest}; add nodes to {}",
            small.join(" and ")
        )
    })
}

fn few_shards(view: &View, nodes: usize) -> Option<String> {
    let copies = usize::from(view.replication_factor);
    let wanted = (COPIES_PER_NODE_MIN * nodes).div_ceil(copies).next_power_of_two();
    (nodes > copies && wanted > view.shards() as usize).then(|| {
        format!(
            "{} shards are too few for {nodes} nodes, since each copy is a large part of a node's load; use fewer and larger \
             nodes, or create a cluster with `--shards {wanted}` and copy the data with `sarsen import`",
            view.shards()
        )
    })
}

fn large_shards(view: &View, series: u64) -> Option<String> {
    let shards = u64::from(view.shards());
    let wanted = series.saturating_mul(shards).div_ceil(SHARD_SERIES_MAX).min(SHARDS_MAX).next_power_of_two();
    (wanted > shards).then(|| {
        format!("a shard has more than {SHARD_SERIES_MAX} series, so flushes and repairs take long; give the next cluster of this size `--shards {wanted}`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{Node, NodeState, Placement, Policy, compute};
    use std::num::{NonZeroU8, NonZeroU32};

    /// Returns the advice for a cluster with a node in each of the `zones`.
    fn of(zones: &str, shards: u32) -> String {
        let node = |(zone, id): (&str, u128)| Node {
            id: NodeId(id),
            domain: zone.parse().unwrap(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        let nodes: Vec<Node> = zones.split(',').zip(1..).map(node).collect();
        let empty = Placement::empty(shards).unwrap();
        let policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards };
        let placement = empty.adopt(&compute(&empty, &nodes, &policy).unwrap());
        advice(&View::at_rest(1, NodeId(1), &nodes, 3, placement), SHARD_SERIES_MAX).join("\n")
    }

    #[test]
    fn usual_clusters_get_no_advice() {
        for zones in
            ["", "a", ",,", "a,a,a,a", "a,b", "a,b,c", "a,a,b,b,c,c", "a,a,a,b,b,c,c", "eu/a,eu/b,eu/c,eu/d"]
        {
            assert_eq!(of(zones, 64), "", "{zones}");
        }
    }

    #[test]
    fn shards_are_chosen_by_series() {
        let view = |shards| View::at_rest(1, NodeId(1), &[], 3, Placement::empty(shards).unwrap());
        assert!(large_shards(&view(64), 470_000).unwrap().ends_with("`--shards 512`"));
        assert_eq!(large_shards(&view(1024), 470_000), None);
    }

    #[test]
    fn weak_shapes_are_named_with_the_way_out() {
        assert!(of("a,a,a,a,b,c", 64).ends_with("too small to rebuild a; add nodes to b and c"));
        assert!(of("eu/a,eu/a,eu/b", 64).starts_with("zone eu/a has most copies of 64 shards"));
        assert!(of("a,a,b,b,c,c", 4).contains("`--shards 16`"));
    }

    #[test]
    fn zone_whose_loss_stops_most_shards_is_named() {
        for (zones, worst) in [("a,a,b,b,b", "zone b"), ("a,a,a,b,b", "zone a")] {
            let advice = of(zones, 64);
            assert!(advice.starts_with(worst), "{advice}");
        }
    }
}
