//! A node's immutable snapshot of the cluster. Requests run under a view, and any change replaces the whole view.

use crate::details::Details;
use crate::gaps::{Gap, Key, describe};
use crate::headroom::Headroom;
use crate::health::{Problem, Verdict};
use crate::jobs::Job;
use crate::placement::{Domain, Node, NodeId, NodeState, Phase, Placement, Replica, ReplicaState};
use crate::quorum::{Consistency, readers};
use model::namespace::DEFAULT;
use model::{Damage, TimeRange, Warning, namespace};
use model::{Deletion, Holding, SeriesKey, Shard, ShardSet};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::LazyLock;

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Cluster id.
    pub cluster: u128,
    /// Key for hashing labels to series ids.
    pub key: SeriesKey,
    /// This node.
    pub me: NodeId,
    pub placement: Placement,
    pub replication_factor: u8,
    /// All nodes that have not been permanently removed, including this one.
    pub nodes: BTreeMap<NodeId, Peer>,
    /// Permanently removed nodes.
    pub gone: BTreeMap<NodeId, Departed>,
    /// Namespaces by name. Always contains `default`.
    pub namespaces: BTreeMap<String, Namespace>,
    /// Further settings of the namespaces, and their elected replicas.
    pub details: Arc<Details>,
    /// Active and recently finished jobs, by id.
    pub jobs: BTreeMap<u64, Job>,
    /// Number of the latest deletion. A node accepts this view only after applying that deletion.
    pub deleted: i64,
    /// Deletions that some node may not have applied yet, in order.
    pub deletions: Arc<[Arc<Deletion>]>,
    /// The Raft leader, if known. Reads and writes do not need a leader.
    pub leader: Option<NodeId>,
    /// The voting members of the Raft group.
    pub voters: BTreeSet<NodeId>,
    /// Whether any write may have been acknowledged. While this is false, the placement is replaced without moving data
    /// when nodes join, so writes require it to be true. The coordinator of the first write proposes
    /// [`crate::state::Command::NoteData`] and waits for the resulting view.
    pub has_data: bool,
    /// Per-node limit on fetching blocks for new replicas, if one was set.
    pub move_bytes_per_second: Option<u64>,
    /// If set, the autopilot does not declare nodes lost.
    pub autopilot_paused: bool,
    /// Holder and duration (in milliseconds) of the lease of an external operator that heals instead of the autopilot.
    pub lease: Option<(String, u64)>,
    /// This node's estimate, which follows the measurements within seconds.
    pub headroom: Headroom,
}

/// A cluster member, as seen by this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// `host:port` for connections from other nodes.
    pub address: String,
    /// `host:port` of the HTTP API.
    pub http_address: String,
    /// Failure domain.
    pub zone: Domain,
    /// Capacity relative to other nodes.
    pub capacity: u32,
    /// The state committed through Raft.
    pub state: NodeState,
    /// Whether the node gets its first replicas only on request.
    pub is_standby: bool,
    /// This node's estimate of the peer's liveness, used to choose replicas and to show the status to users.
    pub health: Health,
    /// Whether any node still hears it, although the leader has long received no heartbeat from it. A node that can only
    /// call may never learn who leads.
    pub is_still_heard: bool,
    pub verdict: Verdict,
    /// Whether the node's HTTP API serves clients without credentials, if known.
    pub is_open: Option<bool>,
    /// Free space below which the node rejects writes, or 0 if unknown.
    pub reserve_bytes: u64,
    /// Committed start count. A node that reports a lower count is running on a stale copy of its data directory.
    pub starts: u64,
}

impl Peer {
    pub fn has(&self, problem: Problem) -> bool {
        self.verdict.problems.contains(&problem)
    }

    /// Returns all problems of the node, most severe first.
    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        let silence = match self.health {
            Health::Down => Some(Problem::Down),
            // A node that is about to stop is marked suspect only to steer reads away. It still answers.
            Health::Suspect if !self.has(Problem::Stopping) => Some(Problem::Silent),
            Health::Suspect | Health::Up => None,
        };
        silence.into_iter().chain(self.verdict.problems.iter().copied())
    }

    /// Returns the most severe problem of the node.
    pub fn problem(&self) -> Option<Problem> {
        self.problems().next()
    }

    /// Returns the most severe [sickness](Problem::is_sickness) of the node. A dead node is merely unreachable.
    pub fn sickness(&self) -> Option<Problem> {
        // The health of a node that can only call drops with each failed attempt to reach it, so it proves no death.
        let is_alive = self.health == Health::Up || self.is_still_heard;
        self.problems()
            .find(|problem| problem.is_sickness() && (is_alive || *problem != Problem::Unreachable))
    }
}

/// A permanently removed node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departed {
    /// The node's last `host:port` for connections from other nodes.
    pub address: String,
    /// Unix time of the removal in milliseconds, or 0 if unknown.
    pub at_ms: u64,
    /// The replacement node, if any.
    pub heir: Option<NodeId>,
}

/// A node's liveness according to the failure detector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    #[default]
    Up,
    /// The node has been unresponsive briefly, or is shutting down.
    Suspect,
    /// The node has been unresponsive for so long that requests no longer wait for it.
    Down,
}

crate::layout! { enum Health { 0 => Up, 1 => Suspect, 2 => Down } }

/// The settings of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// Retention period in milliseconds, or 0 for unlimited.
    pub retention_ms: u64,
    /// Whether a write waits for fsync. Otherwise the fsync follows within 200 ms.
    pub fsync: bool,
    /// Default consistency level for writes.
    pub write: Consistency,
    /// Default consistency level for reads.
    pub read: Consistency,
}

/// New values for some of a namespace's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamespacePatch {
    pub retention_ms: Option<u64>,
    pub fsync: Option<bool>,
    pub write: Option<Consistency>,
    pub read: Option<Consistency>,
}

impl NamespacePatch {
    pub fn apply(&self, to: Namespace) -> Namespace {
        Namespace {
            retention_ms: self.retention_ms.unwrap_or(to.retention_ms),
            fsync: self.fsync.unwrap_or(to.fsync),
            write: self.write.unwrap_or(to.write),
            read: self.read.unwrap_or(to.read),
        }
    }
}

impl Namespace {
    /// Returns the retention in milliseconds, or `None` if samples are kept forever.
    pub fn retention(&self) -> Option<i64> {
        i64::try_from(self.retention_ms).ok().filter(|retention_ms| *retention_ms > 0)
    }
}

impl Default for Namespace {
    fn default() -> Namespace {
        Namespace { retention_ms: 0, fsync: true, write: Consistency::Majority, read: Consistency::Majority }
    }
}

/// Returns the keys whose values differ, in one pass over both maps.
fn differing<'a, V>(
    a: &'a BTreeMap<String, V>,
    b: &'a BTreeMap<String, V>,
    is_same: impl Fn(&V, &V) -> bool,
) -> Vec<&'a str> {
    let mut keys = Vec::new();
    let mut rest = b.iter().peekable();
    for (key, value) in a {
        while let Some((gone, _)) = rest.next_if(|(other, _)| *other < key) {
            keys.push(gone.as_str());
        }
        if rest.next_if(|(other, _)| *other == key).is_none_or(|(_, other)| !is_same(value, other)) {
            keys.push(key);
        }
    }
    keys.extend(rest.map(|(key, _)| key.as_str()));
    keys
}

impl View {
    /// Returns the view of a healthy cluster with default settings and no jobs, for tests and benchmarks.
    pub fn at_rest(cluster: u128, me: NodeId, nodes: &[Node], replicas: u8, placement: Placement) -> View {
        let peer = |node: &Node| Peer {
            address: format!("node-{}:7421", node.id),
            http_address: String::new(),
            zone: node.domain.clone(),
            capacity: node.capacity.get(),
            state: node.state,
            is_standby: false,
            health: Health::Up,
            is_still_heard: false,
            verdict: Verdict::default(),
            is_open: None,
            reserve_bytes: 0,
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
            details: Arc::default(),
            jobs: BTreeMap::new(),
            deleted: 0,
            deletions: Arc::default(),
            leader: None,
            voters: nodes.iter().map(|node| node.id).collect(),
            has_data: true,
            move_bytes_per_second: None,
            autopilot_paused: false,
            lease: None,
            headroom: Headroom::default(),
        }
    }

    /// Returns whether this node holds the only replica of every shard.
    pub fn is_alone(&self) -> bool {
        let mine = |replicas: &Vec<Replica>| matches!(&replicas[..], [only] if only.node == self.me);
        self.placement.shards().iter().all(mine)
    }

    /// Returns a copy of this view with the leader and the peer details, except their state, taken from `newer`.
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

    /// Returns this view with the deletions for newly opened storage whose last applied deletion is `applied`.
    ///
    /// Storage that has lost this number reports 0 and applies all deletions again. A node with a complete replica is
    /// past every [wipe](crate::state::tombstones), and must not repeat it.
    pub fn for_opening(&self, applied: i64) -> View {
        let skips_wipe = applied == 0 && self.has_complete_replica();
        let deletions = self.deletions.iter().filter(|one| !(skips_wipe && is_wipe(one))).cloned().collect();
        View { deletions, ..self.clone() }
    }

    /// Returns whether this node must have applied a deletion whose record the cluster has since retired.
    pub fn is_past_retired_deletion(&self) -> bool {
        let recorded = self.deletions.iter().filter(|one| !is_wipe(one)).count();
        self.deleted > recorded as i64 && self.has_complete_replica()
    }

    fn has_complete_replica(&self) -> bool {
        (0..self.shards()).any(|shard| self.placement.holding(Shard(shard as u16)).contains(&self.me))
    }

    /// Returns whether replicas may have blocks whose values are in the cold tier.
    pub fn has_cold_blocks(&self) -> bool {
        self.details.cold.as_ref().is_some_and(crate::cold::Cold::is_in_use)
    }

    /// Returns this node's part in a shard.
    pub fn holding(&self, shard: Shard) -> Holding {
        let own = self.placement.replicas(shard).iter().find(|replica| replica.node == self.me);
        match own.map(|replica| replica.state) {
            Some(ReplicaState::Initializing { .. }) => Holding::Arriving,
            Some(ReplicaState::Leaving) if self.placement.phase(shard) == Phase::CutOver => Holding::Left,
            Some(_) => Holding::Held,
            None => Holding::Left,
        }
    }

    /// Returns a node's address for use in messages, or its id if the node is unknown.
    pub fn address_of(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| format!("node {node}"), |peer| peer.address.clone())
    }

    /// Returns the settings of `default`.
    pub fn namespace(&self) -> Namespace {
        self.namespaces.get(DEFAULT).copied().unwrap_or_default()
    }

    /// Returns the settings of a namespace, if it exists and can hold series.
    pub fn namespace_named(&self, name: &str) -> Option<Namespace> {
        self.namespaces.get(name).copied().filter(|_| self.holds_series(name))
    }

    /// Returns the namespaces that can hold series.
    pub fn namespaces_in_use(&self) -> impl Iterator<Item = (&str, &Namespace)> {
        let all = self.namespaces.iter().map(|(name, namespace)| (name.as_str(), namespace));
        all.filter(|(name, _)| self.holds_series(name))
    }

    /// Returns the namespaces that are new or gone since `old`, or have other settings or another horizon.
    pub fn namespaces_changed_since<'a>(&'a self, old: &'a View) -> BTreeSet<&'a str> {
        let mut names = differing(&self.namespaces, &old.namespaces, PartialEq::eq);
        if !Arc::ptr_eq(&self.details, &old.details) {
            names.extend(differing(&self.details.namespaces, &old.details.namespaces, |a, b| {
                (&a.settings, a.horizon, &a.rollups) == (&b.settings, b.horizon, &b.rollups)
            }));
        }
        names.into_iter().collect()
    }

    /// Returns the downsampled namespaces whose samples expire, each with its horizon and its retention.
    pub fn expiring_horizons(&self) -> Vec<(&str, i64, i64)> {
        let all = self.namespaces_in_use();
        all.filter_map(|(name, one)| Some((name, self.details.of(name).current_horizon()?, one.retention()?)))
            .collect()
    }

    fn holds_series(&self, name: &str) -> bool {
        name == DEFAULT || self.details.namespaces.contains_key(name)
    }

    /// Returns the longest retention of all namespaces, or `None` if one is unlimited. Replicas keep and compare all
    /// samples within it.
    pub fn retention_ms(&self) -> Option<i64> {
        self.namespaces.iter().try_fold(self.namespace().retention()?, |longest, (name, namespace)| {
            match namespace.retention() {
                Some(retention_ms) if retention_ms <= longest => Some(longest),
                longer if self.holds_series(name) => longer,
                _ => Some(longest),
            }
        })
    }

    /// Returns the settings for the storage that all namespaces share: the longest retention and the safest durability.
    pub fn shared_settings(&self) -> Namespace {
        let retention_ms = self.retention_ms().map_or(0, i64::unsigned_abs);
        Namespace {
            retention_ms,
            fsync: self.namespaces_in_use().any(|(_, one)| one.fsync),
            ..self.namespace()
        }
    }

    /// Returns the placement epoch.
    pub fn epoch(&self) -> u64 {
        self.placement.epoch()
    }

    /// Returns the number of shards.
    #[inline]
    pub fn shards(&self) -> u32 {
        self.placement.shards().len() as u32
    }

    /// Returns the shards that have a replica on `node`, including initializing replicas.
    pub fn held_by(&self, node: NodeId) -> ShardSet {
        let holds = |shard: &Shard| self.placement.replicas(*shard).iter().any(|r| r.node == node);
        (0..self.shards()).map(|shard| Shard(shard as u16)).filter(holds).collect()
    }

    /// Returns the shards for which `node` serves reads.
    pub fn readable_at(&self, node: NodeId) -> ShardSet {
        let all = (0..self.shards()).map(|shard| Shard(shard as u16));
        all.filter(|shard| self.is_readable_at(node, *shard)).collect()
    }

    /// Returns whether `node` serves reads of `shard`.
    pub fn is_readable_at(&self, node: NodeId, shard: Shard) -> bool {
        readers(self.placement.replicas(shard), Consistency::Majority).0.contains(&node)
    }

    /// Returns whether a node is believed to be up. A suspect node is not.
    pub fn answers(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.health == Health::Up)
    }

    /// Returns whether a node is believed to answer without delay.
    pub fn is_prompt(&self, node: NodeId) -> bool {
        self.answers(node) && !self.nodes[&node].problems().any(Problem::delays)
    }

    /// Returns whether a node is a member with this problem.
    pub fn has(&self, node: NodeId, problem: Problem) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.has(problem))
    }

    /// Returns whether a node has a sickness for which it is emptied. Receiving copies can make a healthy node slow.
    pub fn is_sick(&self, node: NodeId) -> bool {
        let is_busy = |sickness| {
            matches!(sickness, Problem::SlowDisk | Problem::Slow) && self.placement.is_moving_to(node)
        };
        self.nodes.get(&node).and_then(Peer::sickness).is_some_and(|sickness| !is_busy(sickness))
    }

    /// Returns whether this node's reads would wait for its own disk.
    pub fn is_own_disk_slow(&self) -> bool {
        self.has(self.me, Problem::Stalled) || self.has(self.me, Problem::SlowDisk)
    }

    /// Returns whether a node is a member and not down. A removed node may stay in the placement until its moves end.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.health != Health::Down)
    }

    /// Returns the condition for [`crate::state::Command::IfUnchanged`].
    pub fn fingerprint(&self, namespace: &str) -> u64 {
        let retention_ms = self.namespaces.get(namespace).map(|one| one.retention_ms);
        self.details.fingerprint(namespace, retention_ms, self.deleted)
    }

    /// Returns all gaps with their ids, including the accepted ones that their node has not withdrawn yet.
    pub fn gaps(&self) -> impl Iterator<Item = (u64, &Gap)> {
        self.details.gaps.iter().flat_map(|gaps| &gaps.all).map(|(id, gap)| (*id, gap))
    }

    /// Returns the gaps that are not accepted.
    pub fn open_gaps(&self) -> impl Iterator<Item = &Gap> {
        self.gaps().map(|(_, gap)| gap).filter(|gap| !gap.is_accepted)
    }

    /// Returns the part of this node's `damage` that no gap covers.
    pub fn uncovered(&self, mut damage: Vec<Damage>) -> Vec<Damage> {
        if !damage.is_empty() {
            let covered: BTreeSet<Key> = self.gaps().map(|(_, gap)| gap.key()).collect();
            damage.retain(|damage| !covered.contains(&Gap::new(self.me, damage).key()));
        }
        damage
    }

    /// Returns the warning for a read of `rows` from `shards`, if it meets an open gap.
    pub fn gap_warning(&self, shards: &ShardSet, rows: TimeRange) -> Option<Warning> {
        let met = self.open_gaps().filter(|gap| shards.contains(gap.shard()) && gap.rows().overlaps(&rows));
        Some(Warning::missing(format_args!("damaged disks have left a gap {}", describe(met)?)))
    }
}

/// The encoded [wipe](crate::state::tombstones). It differs from every client's deletion, which is confined to one namespace.
pub static WIPE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    Deletion { number: 0, selectors: vec![vec![namespace::any()]], range: TimeRange::ALL }.encode()
});

/// Returns whether `deletion` is the [`WIPE`].
pub fn is_wipe(deletion: &Deletion) -> bool {
    deletion.encode() == *WIPE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unreachable(health: Health, is_still_heard: bool) -> Peer {
        Peer {
            address: String::new(),
            http_address: String::new(),
            zone: Domain::default(),
            capacity: 1,
            state: NodeState::Up,
            is_standby: false,
            health,
            is_still_heard,
            verdict: Verdict { problems: [Problem::Unreachable].into(), ..Verdict::default() },
            is_open: None,
            reserve_bytes: 0,
            starts: 1,
        }
    }

    #[test]
    fn unreachable_node_is_sick_only_while_it_shows_signs_of_life() {
        assert_eq!(unreachable(Health::Up, false).sickness(), Some(Problem::Unreachable));
        for health in [Health::Suspect, Health::Down] {
            assert_eq!(unreachable(health, true).sickness(), Some(Problem::Unreachable));
            assert_eq!(unreachable(health, false).sickness(), None);
        }

        let cut_from_leader = Peer { verdict: Verdict::default(), ..unreachable(Health::Down, true) };
        assert_eq!(cut_from_leader.sickness(), None);
    }
}
