//! Whether the cluster has room to rebuild a lost node or a lost zone, and what it needs otherwise.

use crate::advice::zones;
use crate::placement::{Forecast, Node, NodeId, Resource, Room, Shortage};
use crate::view::{Peer, View};
use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU32;

/// The prospect of rebuilding the replicas of a loss, from best to worst.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Rebuild {
    Fits,
    /// Fewer nodes would remain than a shard has replicas.
    #[default]
    TooFewNodes,
    NoRoom(Shortage),
}

impl Rebuild {
    /// Returns the number of replicas that would find no room.
    pub fn copies_without_room(&self) -> u64 {
        match self {
            Rebuild::NoRoom(shortage) => shortage.copies,
            Rebuild::Fits | Rebuild::TooFewNodes => 0,
        }
    }
}

/// The losses that the cluster has room for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headroom {
    /// The replicas that are due already, and find no room.
    pub shortage: Option<Shortage>,
    /// The worst prospect after the loss of a node.
    pub node: Rebuild,
    /// The worst prospect after the loss of a zone, if there are zones.
    pub zone: Option<Rebuild>,
    zones: u64,
    /// The nodes whose disks have no room for another replica.
    pub short_of_disk: BTreeSet<NodeId>,
}

impl Headroom {
    pub fn new(view: &View, room: &Room) -> Headroom {
        let placed = |(&id, peer): (&NodeId, &Peer)| {
            Some(Node {
                id,
                domain: peer.zone.clone(),
                capacity: NonZeroU32::new(peer.capacity)?,
                state: peer.state,
            })
        };
        let nodes = Vec::from_iter(view.nodes.iter().filter_map(placed));
        let holders = Vec::from_iter(nodes.iter().filter(|node| node.state.has_share()));
        let placement = view.placement.settled();
        let copies = usize::from(view.replication_factor);
        let forecast = Forecast::new(&placement, &nodes, &holders, copies, room);

        let rebuild = |lost: &[NodeId]| match holders.len() - lost.len() {
            remaining if remaining < copies => Rebuild::TooFewNodes,
            _ if room.is_empty() => Rebuild::Fits,
            _ => forecast.shortage(|node| lost.contains(&node)).map_or(Rebuild::Fits, Rebuild::NoRoom),
        };
        let severity = |rebuild: &Rebuild| (rebuild.copies_without_room(), *rebuild != Rebuild::Fits);
        let zones = zones(&holders.iter().map(|node| (node.id, &view.nodes[&node.id])).collect());
        let of_zones = zones.values().map(|zone| rebuild(&Vec::from_iter(zone.keys().copied())));

        Headroom {
            shortage: forecast.shortage(|_| false),
            node: holders.iter().map(|node| rebuild(&[node.id])).max_by_key(severity).unwrap_or_default(),
            zone: of_zones.max_by_key(severity),
            zones: zones.len() as u64,
            short_of_disk: room.iter().filter(|(_, space)| space.disk == 0).map(|(node, _)| *node).collect(),
        }
    }
}

impl fmt::Display for Headroom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.node {
            Rebuild::Fits => f.write_str("a lost node could be rebuilt")?,
            Rebuild::TooFewNodes => return f.write_str("rebuilding a lost node needs a new one"),
            Rebuild::NoRoom(shortage) => write!(f, "a lost node could not be rebuilt, with {shortage}")?,
        }
        match &self.zone {
            None => Ok(()),
            Some(Rebuild::Fits) => f.write_str(". A lost zone could be rebuilt"),
            Some(Rebuild::TooFewNodes) => f.write_str(". Rebuilding a lost zone needs new nodes"),
            Some(Rebuild::NoRoom(shortage)) => {
                // The new nodes of the lost zone do not help.
                let nodes = shortage.nodes.div_ceil(self.zones.max(2) - 1);
                f.write_str(". A lost zone could not be rebuilt, with ")?;
                explain(shortage, nodes, " to each zone", f)
            }
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.domain.segments().is_empty() {
            String::new()
        } else {
            format!(" in zone {}", self.domain)
        };
        explain(self, self.nodes, &place, f)
    }
}

fn explain(shortage: &Shortage, nodes: u64, place: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let (what, remedy) = match shortage.resource {
        Resource::Disk => ("bytes", "free or add disk space"),
        Resource::Series => ("series", "memory (or raise `limits.series_max`, if it is set)"),
    };
    let copies =
        if shortage.copies == 1 { "1 copy".to_owned() } else { format!("{} copies", shortage.copies) };
    let nodes = if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
    write!(f, "no room for the {what} of {copies}: add {nodes}{place}, or {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{NodeState, Placement, Policy, compute, compute_within};
    use crate::usage::{Measured, Usage};
    use model::{Occupancy, SeriesLoad, Shard};
    use std::collections::BTreeMap;
    use std::num::NonZeroU8;

    const POLICY: Policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 64 };
    const SHARD_SERIES: u64 = 1_000;

    /// A balanced cluster in which each node uses the same share of its series limit.
    struct Cluster {
        nodes: Vec<Node>,
        view: View,
        limit: u64,
    }

    impl Cluster {
        fn new(zones: &str, percent: u64) -> Cluster {
            let node = |(zone, id): (char, u128)| Node {
                id: NodeId(id),
                domain: zone.to_string().parse().unwrap(),
                capacity: NonZeroU32::MIN,
                state: NodeState::Up,
            };
            let nodes = Vec::from_iter(zones.chars().zip(0..).map(node));
            let empty = Placement::empty(POLICY.shards).unwrap();
            let view = View::at_rest(
                1,
                NodeId(0),
                &nodes,
                3,
                empty.adopt(&compute(&empty, &nodes, &POLICY).unwrap()),
            );
            let limit = view.held_by(NodeId(0)).len() as u64 * SHARD_SERIES * 100 / percent;
            Cluster { nodes, view, limit }
        }

        fn room(&self) -> Room {
            let occupancy = |node: &NodeId| {
                let load = |shard: Shard| (shard, SeriesLoad { count: SHARD_SERIES, bytes: 1 });
                let limit = SeriesLoad { count: self.limit, bytes: u64::MAX };
                let shards = self.view.held_by(*node).iter().map(load).collect();
                (*node, Occupancy { limit, shards, ..Occupancy::default() })
            };
            let reports = BTreeMap::from_iter(self.view.nodes.keys().map(occupancy));
            Usage::new(&self.view, |node| Measured { occupancy: reports.get(&node), ..Measured::default() })
                .room()
        }

        /// Loses the first node, and returns the number of replicas that each node would then hold.
        fn lose_node(&mut self) -> Vec<usize> {
            self.nodes[0].state = NodeState::Lost;
            self.view.nodes.get_mut(&NodeId(0)).unwrap().state = NodeState::Lost;
            let target =
                compute_within(&self.view.placement, &self.nodes, &POLICY, &self.room(), true).unwrap();
            let held = |node: &Node| {
                let blocked = target.blocked.iter().filter(|(_, id)| *id == node.id).count();
                target.shards.iter().flatten().filter(|id| **id == node.id).count() - blocked
            };
            self.nodes.iter().map(held).collect()
        }
    }

    #[test]
    fn example_of_the_sizing_page_holds() {
        let page = include_str!("../../../docs/operate/sizing.md");
        let rows = page.lines().filter_map(|line| {
            let [_, percent, node, zone, _] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
                return None;
            };
            Some((percent.strip_suffix(" %")?.parse().ok()?, node, zone))
        });
        let rows = Vec::from_iter(rows);
        assert_eq!(rows.len(), 4);

        for (percent, node, zone) in rows {
            let mut cluster = Cluster::new("aabbcc", percent);
            let headroom = Headroom::new(&cluster.view, &cluster.room());
            assert_eq!(headroom.node == Rebuild::Fits, node != "not rebuilt", "{percent}: {headroom}");
            assert_eq!(headroom.zone == Some(Rebuild::Fits), zone != "not rebuilt", "{percent}: {headroom}");

            let held = cluster.lose_node();
            assert_eq!(held.iter().sum::<usize>() == 3 * 64, node != "not rebuilt", "{percent}: {held:?}");
            assert_eq!(held[1] == 64, node.starts_with("its neighbour"), "{percent}: {held:?}");
            assert!(
                held.iter().all(|held| *held as u64 * SHARD_SERIES * 10 <= 9 * cluster.limit),
                "{percent}: {held:?}"
            );
        }
    }

    #[test]
    fn nearly_full_node_can_be_replaced_by_an_equal_one() {
        let mut cluster = Cluster::new("abc", 97);
        let new = Node { id: NodeId(3), ..cluster.nodes[0].clone() };
        cluster.view.nodes.insert(new.id, cluster.view.nodes[&NodeId(0)].clone());
        cluster.nodes.push(new);
        assert_eq!(cluster.lose_node(), [0, 64, 64, 64]);
    }

    #[test]
    fn summary_names_the_nodes_to_add() {
        let summary = |zones, percent| {
            let cluster = Cluster::new(zones, percent);
            Headroom::new(&cluster.view, &cluster.room()).to_string()
        };
        assert_eq!(summary("abc", 95), "rebuilding a lost node needs a new one");
        assert_eq!(summary("aabbcc", 10), "a lost node could be rebuilt. A lost zone could be rebuilt");
        assert!(
            summary("aabbcc", 70).contains("no room for the series of 28 copies: add 1 node to each zone")
        );
        assert!(summary("aabbcc", 80).contains("no room for the series of 12 copies: add 1 node in zone"));
    }
}
