//! What a node knows of its cluster: the same for every request that begins under it, replaced as a whole when something changes.

use crate::jobs::Job;
use crate::placement::{Domain, Node, NodeId, NodeState, Placement, Replica};
use crate::quorum::{Consistency, is_available, readers};
use model::{Deletion, SeriesKey, Shard, ShardSet};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The cluster's identity.
    pub cluster: u128,
    /// With which labels become ids.
    pub key: SeriesKey,
    /// This node.
    pub me: NodeId,
    /// Which node holds what, with its epoch.
    pub placement: Placement,
    /// Copies of each shard that are wanted.
    pub replication_factor: u8,
    /// Every node that was not removed for good, this one too.
    pub nodes: BTreeMap<NodeId, Peer>,
    /// Every node that was, and what is remembered of it.
    pub gone: BTreeMap<NodeId, Departed>,
    /// The namespaces by name; `default` is always there.
    pub namespaces: BTreeMap<String, Namespace>,
    /// The jobs at work and the last ones that are over, by their number.
    pub jobs: BTreeMap<u64, Job>,
    /// The number of the last deletion. A node accepts this view after it has made it.
    pub deleted: i64,
    /// The deletions that some node may not have made yet, in their order.
    pub deletions: Arc<[Arc<Deletion>]>,
    /// The leader of the control plane, if one is known. Reads and writes do not need it.
    pub leader: Option<NodeId>,
    /// Whether anything may have been acknowledged. As long as it is false the placement is not moved but replaced when nodes join, so a
    /// write begins only under a view in which this is true. The coordinator of the first write proposes [`crate::state::Command::NoteData`] and
    /// waits for such a view.
    pub has_data: bool,
    /// Bytes a second of blocks that each node may fetch for the copies that it makes, if a limit was set.
    pub move_bytes_per_second: Option<u64>,
    /// The autopilot takes no node for lost.
    pub autopilot_paused: bool,
    /// The external operator that heals this cluster instead of the autopilot, if any, and the longest time between two renewals of its lease, in milliseconds.
    pub lease: Option<(String, u64)>,
}

/// A node of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// `host:port` where other nodes reach it.
    pub address: String,
    /// `host:port` of its HTTP API.
    pub http_address: String,
    /// Its failure domain.
    pub zone: Domain,
    /// Its share of the data relative to others.
    pub capacity: u32,
    /// What is agreed on.
    pub state: NodeState,
    /// What is believed: whether it answered lately. A guess that decides only which replica is asked first, and what people are told.
    pub health: Health,
    /// It takes no writes: its disk is nearly full, or has failed.
    pub is_read_only: bool,
    /// Samples on its disk are damaged or missing, and were not brought from other copies yet.
    pub is_damaged: bool,
    /// How often it was started, as far as is agreed on. A node that says less stands on an old copy of its directory.
    pub starts: u64,
}

/// A node that was removed for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departed {
    /// `host:port` where other nodes reached it.
    pub address: String,
    /// Since when, in milliseconds since 1970; 0 if that is not known.
    pub at_ms: u64,
    /// The node that took its place, if it was replaced.
    pub heir: Option<NodeId>,
}

/// How a node seems to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// It answers.
    #[default]
    Up,
    /// It has not answered for a moment, or is about to stop.
    Suspect,
    /// It has not answered for so long that no request waits for it.
    Down,
}

/// How the samples of a namespace are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// For how long, in milliseconds; 0 for ever.
    pub retention_ms: u64,
    /// Whether a write waits for the fsync (else it follows within 200 ms).
    pub fsync: bool,
    /// Of writes that do not say.
    pub write: Consistency,
    /// Of reads that do not say.
    pub read: Consistency,
}

impl Default for Namespace {
    fn default() -> Namespace {
        Namespace { retention_ms: 0, fsync: true, write: Consistency::Majority, read: Consistency::Majority }
    }
}

impl View {
    /// A cluster at rest, for tests and benchmarks: these nodes are up, hold what the placement says, and nothing else was ever asked of them.
    pub fn at_rest(cluster: u128, me: NodeId, nodes: &[Node], replicas: u8, placement: Placement) -> View {
        let peer = |node: &Node| Peer {
            address: format!("node-{}:7421", node.id),
            http_address: String::new(),
            zone: node.domain.clone(),
            capacity: node.capacity.get(),
            state: node.state,
            health: Health::Up,
            is_read_only: false,
            is_damaged: false,
            starts: 1,
        };
        View {
            cluster,
            key: SeriesKey::of_cluster(cluster),
            me,
            placement,
            replication_factor: replicas,
            nodes: nodes.iter().map(|node| (node.id, peer(node))).collect(),
            gone: BTreeMap::new(),
            namespaces: BTreeMap::from([("default".to_owned(), Namespace::default())]),
            jobs: BTreeMap::new(),
            deleted: 0,
            deletions: Arc::default(),
            leader: None,
            has_data: true,
            move_bytes_per_second: None,
            autopilot_paused: false,
            lease: None,
        }
    }

    /// Whether this node has all shards, and no other node has any.
    pub fn is_alone(&self) -> bool {
        let mine = |replicas: &Vec<Replica>| matches!(&replicas[..], [only] if only.node == self.me);
        self.placement.shards().iter().all(mine)
    }

    /// This view with what a newer one knows of the leader and of how the nodes are.
    pub fn with_health_of(&self, newer: &View) -> View {
        let mut view = View { leader: newer.leader, ..self.clone() };
        for (id, peer) in &mut view.nodes {
            match newer.nodes.get(id) {
                Some(now) => *peer = Peer { state: peer.state, ..now.clone() },
                None => peer.health = Health::Down,
            }
        }
        view
    }

    /// A node's address, for messages.
    pub fn address_of(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| format!("node {node}"), |peer| peer.address.clone())
    }

    /// The one namespace that holds series.
    pub fn namespace(&self) -> Namespace {
        self.namespaces.get("default").copied().unwrap_or_default()
    }

    /// Its retention; `None` is for ever. No node has a retention of its own, or copies would differ.
    pub fn retention_ms(&self) -> Option<i64> {
        i64::try_from(self.namespace().retention_ms).ok().filter(|retention_ms| *retention_ms > 0)
    }

    /// Which change of the placement this is.
    pub fn epoch(&self) -> u64 {
        self.placement.epoch()
    }

    /// How many shards there are.
    pub fn shards(&self) -> u32 {
        self.placement.shards().len() as u32
    }

    /// The shards of which `node` has, or is getting, a copy.
    pub fn held_by(&self, node: NodeId) -> ShardSet {
        let holds = |shard: &Shard| self.placement.replicas(*shard).iter().any(|r| r.node == node);
        (0..self.shards()).map(|shard| Shard(shard as u16)).filter(holds).collect()
    }

    /// The shards of which `node` has a copy that answers reads.
    pub fn readable_at(&self, node: NodeId) -> ShardSet {
        let reads = |shard: &Shard| readers(self.placement.replicas(*shard), Consistency::Majority).0;
        let holds = |shard: &Shard| reads(shard).contains(&node);
        (0..self.shards()).map(|shard| Shard(shard as u16)).filter(holds).collect()
    }

    /// Whether a node answers, as far as is known. One under suspicion does not.
    pub fn answers(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.health == Health::Up)
    }

    /// Whether a node is a member that is not down. A removed node may stay in the placement until its move ends.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.health != Health::Down)
    }

    /// Shards with fewer copies than are wanted on nodes that answer, and shards without a majority of their copies there.
    pub fn under_replicated(&self) -> (usize, usize) {
        let up = |node: NodeId| self.answers(node);
        let (mut under, mut unavailable) = (0, 0);
        for replicas in self.placement.shards() {
            let (may, _) = readers(replicas, Consistency::Majority);
            let live = may.into_iter().filter(|node| up(*node)).count();
            under += usize::from(live < usize::from(self.replication_factor));
            unavailable += usize::from(!is_available(replicas, up));
        }
        (under, unavailable)
    }

    /// The fewest copies of any shard that answer reads, on nodes that answer.
    pub fn fewest_copies(&self) -> usize {
        let live = |replicas: &Vec<Replica>| {
            readers(replicas, Consistency::Majority).0.into_iter().filter(|node| self.answers(*node)).count()
        };
        self.placement.shards().iter().map(live).min().unwrap_or(0)
    }
}
