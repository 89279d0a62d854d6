//! How full each node is, and how many further replicas fit on it. The placement, the plans and the status share this.
//!
//! Series are sharded by hash, so all replicas count as equally large. The series of a shard are those that its fullest
//! holder reports: a new replica learns of a series only with its next sample.

use crate::health::Problem;
use crate::jobs;
use crate::placement::{NodeId, NodeState, Placement, Replica, ReplicaState, Resource, Room, Space};
use crate::quorum::Consistency;
use crate::view::{Health, Peer, View};
use model::{Occupancy, SeriesLoad, SnapshotTotals};
use std::collections::BTreeMap;

/// Share of a series limit that moves may fill. The rest is the reserve for churn.
const SERIES_SHARE_MAX: f64 = 0.9;
/// Factor by which a node may be fuller than another and count as equally full. Equal machines differ a little.
const EQUAL_FACTOR: f64 = 1.01;

/// The last measurements of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measured<'a> {
    pub disk_free: u64,
    /// The size of the disk, or 0 if it is unknown.
    pub disk_total: u64,
    pub data_bytes: u64,
    /// Bytes that the replicas which are being copied already take.
    pub received_bytes: u64,
    /// `None` for a node of a release up to 0.4.0.
    pub occupancy: Option<&'a Occupancy>,
}

/// The use of one resource of a node, in shares of its limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Gauge {
    pub used: f64,
    per_replica: f64,
}

/// The use of a node's resources. Unknown resources are `None`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NodeUsage {
    pub disk: Option<Gauge>,
    /// The series limit by number or by memory, whichever is nearer.
    pub series: Option<Gauge>,
    pub snapshots: Option<SnapshotTotals>,
    /// See [`Occupancy::disk_free`].
    disk_free: Option<u64>,
    /// Number of complete replicas.
    held: u64,
    space: Space,
}

/// The most used resource of the fullest node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fullest {
    pub node: NodeId,
    pub resource: Resource,
    pub share: f64,
}

/// The use of the resources of all nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    pub nodes: BTreeMap<NodeId, NodeUsage>,
    shards: u64,
}

impl Usage {
    pub fn new<'a>(view: &View, measured: impl Fn(NodeId) -> Measured<'a>) -> Usage {
        let placement = view.placement.settled();
        let measured = BTreeMap::from_iter(view.nodes.keys().map(|&node| (node, measured(node))));
        let complete_bytes = |one: &Measured<'_>| one.data_bytes.saturating_sub(one.received_bytes);
        let sizes = jobs::sizes(&view.placement, |node| measured.get(&node).map_or(0, complete_bytes));
        let replica_bytes = sizes.into_iter().max().unwrap_or(0);

        let is_running = |node: &NodeId| view.nodes.get(node).is_some_and(|peer| peer.health != Health::Down);
        let running = measured.iter().filter(|(node, _)| is_running(node));
        let replica_series = series_per_replica(
            &placement,
            &running.filter_map(|(node, one)| Some((*node, one.occupancy?))).collect(),
        );

        let mut held = BTreeMap::<NodeId, u64>::new();
        complete(placement.shards().iter().flatten()).for_each(|node| *held.entry(node).or_default() += 1);
        let of_node = |(&node, peer): (&NodeId, &Peer)| {
            let measured = measured[&node];
            let disk_max = disk_room(peer, &measured, replica_bytes);
            let usage = NodeUsage {
                disk: disk_gauge(peer, &measured, replica_bytes),
                series: measured.occupancy.map(|occupancy| series_gauge(occupancy, replica_series)),
                snapshots: measured.occupancy.map(|occupancy| occupancy.snapshots),
                disk_free: measured.occupancy.and_then(|occupancy| occupancy.disk_free),
                held: held.get(&node).copied().unwrap_or(0),
                // Merging needs the space of one more replica.
                space: Space { disk: disk_max.saturating_sub(1), disk_max, ..Space::UNLIMITED },
            };
            (node, usage)
        };
        let mut usage =
            Usage { nodes: view.nodes.iter().map(of_node).collect(), shards: view.shards().into() };

        let accepts_writes = |node: &NodeId| is_running(node) && view.nodes[node].state != NodeState::Lost;
        let tolerated =
            (EQUAL_FACTOR * usage.limiting_share(&placement, accepts_writes)).clamp(SERIES_SHARE_MAX, 1.0);
        for node in usage.nodes.values_mut() {
            let Some(gauge) = node.series.filter(|gauge| gauge.per_replica > 0.0) else { continue };
            // The small addend keeps a rounding error from costing a whole replica.
            let room = |share: f64| ((share / gauge.per_replica + 1e-9) as u64).saturating_sub(node.held);
            node.space = Space {
                series: room(SERIES_SHARE_MAX),
                series_tolerated: room(tolerated),
                series_max: room(1.0),
                ..node.space
            };
        }
        usage
    }

    /// Returns the highest share of a series limit on a node that some majority cannot do without. The cluster refuses
    /// series when that node is full, so filling another one as far does no harm.
    fn limiting_share(&self, placement: &Placement, accepts_writes: impl Fn(&NodeId) -> bool) -> f64 {
        let of_shard = |replicas: &Vec<Replica>| {
            let holders = complete(replicas.iter());
            let need = Consistency::Majority.need(holders.clone().count());
            let share = |node| self.nodes[&node].series_share_with(self.nodes[&node].held).unwrap_or(0.0);
            let mut shares = Vec::from_iter(holders.filter(&accepts_writes).map(share));
            shares.sort_by(f64::total_cmp);
            shares.into_iter().take(need).next_back().unwrap_or(0.0)
        };
        placement.shards().iter().map(of_shard).fold(0.0, f64::max)
    }

    /// Returns the room for the placement. It changes only when a replica more or less fits somewhere.
    pub fn room(&self) -> Room {
        let cap = |replicas: u64| if replicas < self.shards { replicas } else { u64::MAX };
        let capped = self.nodes.iter().map(|(node, NodeUsage { space, .. })| {
            let space = Space {
                disk: cap(space.disk),
                disk_max: cap(space.disk_max),
                series: cap(space.series),
                series_tolerated: cap(space.series_tolerated),
                series_max: cap(space.series_max),
            };
            (*node, space)
        });
        capped.filter(|(_, space)| *space != Space::UNLIMITED).collect()
    }

    /// Returns the free space of a node's file system, given the space that its heartbeat has `reported`.
    pub fn disk_free(&self, node: NodeId, reported: u64) -> u64 {
        self.nodes.get(&node).and_then(|usage| usage.disk_free).map_or(reported, |free| free.min(reported))
    }

    /// Returns the node that would be fullest with these numbers of replicas.
    pub fn fullest_with(&self, held: &BTreeMap<NodeId, u64>) -> Option<Fullest> {
        let of_node = |(&node, &replicas): (&NodeId, &u64)| {
            let usage = self.nodes.get(&node);
            let shares = [
                (Resource::Disk, usage.and_then(|usage| usage.disk_share_with(replicas))),
                (Resource::Series, usage.and_then(|usage| usage.series_share_with(replicas))),
            ];
            shares
                .into_iter()
                .filter_map(move |(resource, share)| Some(Fullest { node, resource, share: share? }))
        };
        held.iter().flat_map(of_node).max_by(|a, b| a.share.total_cmp(&b.share))
    }
}

impl NodeUsage {
    fn disk_share_with(&self, replicas: u64) -> Option<f64> {
        self.disk
            .map(|gauge| (gauge.used + (replicas as f64 - self.held as f64) * gauge.per_replica).max(0.0))
    }

    fn series_share_with(&self, replicas: u64) -> Option<f64> {
        self.series.map(|gauge| replicas as f64 * gauge.per_replica)
    }
}

/// Returns the nodes of the complete replicas.
fn complete<'a>(replicas: impl Iterator<Item = &'a Replica> + Clone) -> impl Iterator<Item = NodeId> + Clone {
    replicas
        .filter(|replica| !matches!(replica.state, ReplicaState::Initializing { .. }))
        .map(|replica| replica.node)
}

/// Returns the average number and memory of a shard's active series.
fn series_per_replica(placement: &Placement, reports: &BTreeMap<NodeId, &Occupancy>) -> (f64, f64) {
    let mut sizes = vec![SeriesLoad::default(); placement.shards().len()];
    for (shard, load) in reports.values().flat_map(|report| &report.shards) {
        if let Some(size) = sizes.get_mut(usize::from(shard.0)) {
            *size = (*size).max(*load);
        }
    }

    let is_reported =
        |replicas: &Vec<Replica>| complete(replicas.iter()).any(|node| reports.contains_key(&node));
    let known = sizes.iter().zip(placement.shards()).filter(|(_, replicas)| is_reported(replicas));
    let known = Vec::from_iter(known.map(|(size, _)| size));
    let mean = |of: fn(&SeriesLoad) -> u64| {
        known.iter().map(|size| of(size) as f64).sum::<f64>() / known.len().max(1) as f64
    };
    (mean(|size| size.count), mean(|size| size.bytes))
}

fn series_gauge(occupancy: &Occupancy, (replica_count, replica_bytes): (f64, f64)) -> Gauge {
    let SeriesLoad { count, bytes } = occupancy.limit;
    let share =
        |of_count: f64, of_bytes: f64| (of_count / count.max(1) as f64).max(of_bytes / bytes.max(1) as f64);
    let loads = || occupancy.shards.iter().map(|(_, load)| load);
    let sum = |of: fn(&SeriesLoad) -> u64| loads().map(of).fold(0, u64::saturating_add) as f64;
    Gauge {
        used: share(sum(|load| load.count), sum(|load| load.bytes)),
        per_replica: share(replica_count, replica_bytes),
    }
}

fn disk_gauge(peer: &Peer, measured: &Measured<'_>, replica_bytes: u64) -> Option<Gauge> {
    let usable = measured.disk_total.saturating_sub(peer.reserve_bytes).max(1) as f64;
    let free = measured.disk_free.saturating_sub(peer.reserve_bytes) as f64;
    (measured.disk_total > 0)
        .then(|| Gauge { used: 1.0 - free / usable, per_replica: replica_bytes as f64 / usable })
}

fn disk_room(peer: &Peer, measured: &Measured<'_>, replica_bytes: u64) -> u64 {
    if peer.has(Problem::ReadOnly) {
        return 0;
    }
    let bytes = measured.disk_free.saturating_add(measured.received_bytes).saturating_sub(peer.reserve_bytes);
    bytes.checked_div(replica_bytes).filter(|_| measured.disk_total > 0).unwrap_or(u64::MAX)
}
