//! The replicated state machine of the control plane. It changes only through commands, in Raft log order.
//!
//! It is pure and deterministic: the same commands give the same state, and equal states have equal bytes
//! ([`State::encode`]; `docs/format/control-state.md`). It has no clock; the proposer puts the time in the command.
//!
//! Invariants:
//!
//! * Every placement change increases the epoch. A command computed from another epoch is rejected.
//! * Once a write may have been acknowledged ([`State::has_data`], never reset), the placement changes only by moves,
//!   or when a loss is accepted ([`crate::loss`]).
//! * Requests are idempotent, so proposers can retry: a repeated token changes nothing and gets the original result.
//!   The last [`TOKENS_MAX`] tokens are remembered.
//! * Raft member ids are never reused. A node with a new incarnation has lost its Raft log and gets a new member id.
//! * A node's start count never decreases, and each count belongs to one process. Of two processes that start from
//!   copies of one data directory, at most one is registered.
//! * A job and its initial effect commit atomically ([`crate::jobs`]). A job that conflicts with another is rejected.
//! * A deletion starts a new epoch. A node accepts that epoch only after applying the deletion, and then rejects data
//!   from earlier epochs.
//! * A rejected command changes nothing, except that its token is remembered.

mod backups;
mod change;
mod codec;
mod cold;
mod command;
mod details;
mod gaps;
mod jobs;
mod loss;
mod namespaces;
mod preview;
mod rules;

pub use crate::outcome::{Fault, Outcome, Refusal};
pub use command::{Command, CommandRequest, Table};

use crate::Feature;
use crate::details::Details;
use crate::jobs::Job;
use crate::placement::{Domain, NodeId, NodeState, Placement, Policy, Room, Target, compute_within};
use crate::view::Namespace;
use model::SeriesKey;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::{NonZeroU8, NonZeroU32};
use std::sync::Arc;

/// Number of results kept for deduplication. Proposers retry for seconds, and there are a few commands per second.
pub const TOKENS_MAX: usize = 1024;
/// Maximum number of nodes, excluding permanently removed ones.
const NODES_MAX: usize = 256;
const REPLICATION_FACTOR_MAX: u8 = 9;
/// Maximum number of namespaces that [`Command::ApplyNamespace`] creates, as in older releases.
const NAMESPACES_MAX: usize = 256;
/// Maximum number of namespaces that [`Command::CreateNamespace`] creates.
const CREATED_NAMESPACES_MAX: usize = 10_000;
/// Maximum encoded size of the [`Details`], without rules. A snapshot must fit in one message.
pub(crate) const DETAILS_BYTES_MAX: usize = 5 << 20;
/// Maximum length of an address or name, in bytes.
const TEXT_BYTES_MAX: usize = 255;
pub const RECORD_BYTES_MAX: usize = 64 << 10;
/// Maximum lease duration, in milliseconds.
const LEASE_MS_MAX: u64 = 3_600_000;
/// Maximum total size of one table's records, in bytes. A snapshot must fit in one message.
const RECORDS_BYTES_MAX: usize = 8 << 20;

/// Placeholder for the address of a fork's node that has not started yet. It cannot be resolved.
const NOT_STARTED: &str = "not started";

/// The cluster's immutable identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Random id, generated when the cluster was created.
    pub id: u128,
    /// Number of shards.
    pub shards: u32,
    /// For a fork, the id of the cluster that wrote the data first.
    pub origin: Option<u128>,
}

impl Cluster {
    /// Returns the key for hashing labels to series ids.
    pub fn key(&self) -> SeriesKey {
        SeriesKey::of_cluster(self.origin.unwrap_or(self.id))
    }
}

/// The properties that a node reports when it joins or starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// `host:port` for connections from other nodes.
    pub address: String,
    /// `host:port` of the HTTP API. May be empty.
    pub http_address: String,
    /// Failure domain.
    pub zone: Domain,
    /// Capacity relative to other nodes, at least 1.
    pub capacity: u32,
    /// Whether the node joins without taking replicas until it is explicitly added.
    pub standby: bool,
    /// Number of times the data directory has been started, including this start.
    pub starts: u64,
    /// Random process id that distinguishes processes running on copies of one data directory.
    pub boot: u128,
}

/// The replicated record of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Profile from the node's last registered start.
    pub profile: Profile,
    /// Id of the node's data directory. A wiped directory gets a new id.
    pub disk: u128,
    /// Id of the node's Raft log.
    pub incarnation: u64,
    /// Raft member id.
    pub member: u64,
    pub state: NodeState,
    /// Meaningful only if `state` is `Gone`.
    pub gone: Gone,
}

/// Details of a node's permanent removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gone {
    /// Unix time of the removal in milliseconds, by the proposer's clock, or 0 if unknown.
    pub at_ms: u64,
    /// The replacement node, if any.
    pub heir: Option<NodeId>,
}

/// An opaque, versioned value in a table. Currently used only for tombstones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Incremented on every change. Commands must name the current revision (compare-and-swap).
    pub revision: u64,
    pub bytes: Vec<u8>,
}

/// Runtime settings of the control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// If set, the autopilot does not declare nodes lost.
    pub autopilot_paused: bool,
    /// If set, an external operator heals the cluster instead of the autopilot.
    pub lease: Option<Lease>,
    /// Per-node limit on fetching blocks for new replicas, or 0 to use each node's configured limit.
    pub move_bytes_per_second: u64,
}

/// The lease of an external operator that heals the cluster instead of the autopilot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub holder: String,
    /// Time without renewal after which the lease expires, in milliseconds by the leader's clock.
    pub ttl_ms: u64,
    /// Counter that increases with every renewal.
    pub renewals: u64,
}

/// The inputs to placement that are measured, and therefore not replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Constraints {
    /// The nodes that are down.
    pub away: BTreeSet<NodeId>,
    /// The lost nodes whose replicas can still be read.
    pub readable: BTreeSet<NodeId>,
    pub room: Room,
}

/// The replicated state of the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    cluster: Cluster,
    replication_factor: u8,
    feature_version: u32,
    has_data: bool,
    settings: Settings,
    nodes: BTreeMap<NodeId, Node>,
    members_given: u64,
    namespaces: BTreeMap<String, Namespace>,
    details: Arc<Details>,
    placement: Placement,
    jobs: Jobs,
    tombstones: Records,
    /// Log index of the last applied command.
    applied: u64,
    answers: VecDeque<(u128, Result<Outcome, Refusal>)>,
}

/// Jobs by id. `given` is the last id assigned; ids are never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Jobs {
    given: u64,
    all: BTreeMap<u64, Job>,
}

/// Records by id. `given` is the last id assigned; ids are never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Records {
    given: u64,
    all: BTreeMap<u64, Record>,
}

impl State {
    /// Creates the state of a new cluster, whose first node is Raft member 1 and holds every shard.
    ///
    /// # Errors
    /// Fails if the shard count, the replication factor or the node is invalid.
    pub fn create(
        cluster: Cluster,
        replication_factor: u8,
        id: NodeId,
        (disk, incarnation): (u128, u64),
        profile: Profile,
        has_data: bool,
    ) -> Result<State, Refusal> {
        let placement = Placement::empty(cluster.shards).map_err(Refusal::invalid)?;
        let mut state = State {
            cluster,
            replication_factor: 1,
            feature_version: 1,
            has_data: false,
            settings: Settings::default(),
            nodes: BTreeMap::new(),
            members_given: 0,
            namespaces: BTreeMap::from([("default".to_owned(), Namespace::default())]),
            details: Arc::default(),
            placement,
            jobs: Jobs::default(),
            tombstones: Records::default(),
            applied: 0,
            answers: VecDeque::new(),
        };
        state.change(&Command::AddNode { id, disk, incarnation, cluster: cluster.id, profile })?;
        state.change(&Command::SetReplicationFactor { factor: replication_factor })?;
        state.change(&Command::SetNodeState { id, state: NodeState::Up })?;
        if let Some(adopt) = state.adoption() {
            state.change(&adopt)?;
        }
        state.has_data = has_data;
        Ok(state)
    }

    /// Returns the initial state of the fork `id`, which `founder` creates with a new Raft log. The addresses and
    /// starts of the original's nodes are forgotten, so that the fork never contacts them.
    pub fn fork(mut self, id: u128, founder: NodeId, incarnation: u64) -> State {
        let origin = Some(self.cluster.origin.unwrap_or(self.cluster.id));
        self.cluster = Cluster { id, origin, ..self.cluster };
        for (id, node) in &mut self.nodes {
            let profile = &mut node.profile;
            (profile.address, profile.http_address) = (NOT_STARTED.to_owned(), String::new());
            (profile.starts, profile.boot) = (1, 1);
            if *id == founder {
                node.incarnation = incarnation;
            }
        }
        self.settings.lease = None;
        // The schedule, the jobs and the last backup are those of the original.
        Arc::make_mut(&mut self.details).backups = None;
        self.update_cold(crate::cold::Cold::disown);
        State { applied: 0, answers: VecDeque::new(), ..self }
    }

    pub fn cluster(&self) -> Cluster {
        self.cluster
    }

    pub fn replication_factor(&self) -> u8 {
        self.replication_factor
    }

    /// Returns the feature version that all nodes may use.
    pub fn feature_version(&self) -> u32 {
        self.feature_version
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.feature_version >= feature.version()
    }

    fn require(&self, feature: Feature) -> Result<(), Refusal> {
        // A refusal is part of the state, so all releases must word it alike.
        let subject = match feature {
            _ if self.has(feature) => return Ok(()),
            Feature::Deletions => "deletions need",
            Feature::Details => "these settings need",
            Feature::Rollups => "rollups need",
            Feature::Gaps => "gaps need",
            _ => "this change needs",
        };
        Err(Refusal::invalid(format!("{subject} feature version {}", feature.version())))
    }

    /// Returns whether any write may have been acknowledged.
    pub fn has_data(&self) -> bool {
        self.has_data
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns all nodes, including removed ones.
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    /// Returns the nodes that are not removed.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.state != NodeState::Gone).map(|(id, node)| (*id, node))
    }

    /// Returns a node, unless it is unknown or removed.
    pub fn member(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id).filter(|node| node.state != NodeState::Gone)
    }

    pub fn namespaces(&self) -> &BTreeMap<String, Namespace> {
        &self.namespaces
    }

    pub fn details(&self) -> &Arc<Details> {
        &self.details
    }

    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Returns the table's records by id.
    pub fn records(&self, table: Table) -> &BTreeMap<u64, Record> {
        match table {
            Table::Tombstones => &self.tombstones.all,
        }
    }

    /// Returns the number of the latest deletion.
    pub fn deleted(&self) -> i64 {
        self.tombstones.given as i64
    }

    /// Returns the active and the most recently finished jobs, by id.
    pub fn jobs(&self) -> &BTreeMap<u64, Job> {
        &self.jobs.all
    }

    /// Returns the log index of the last applied command.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the node with the given Raft member id.
    pub fn node_of_member(&self, member: u64) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.member == member).map(|(id, _)| *id)
    }

    /// Returns whether the placement may change only by moves, because other nodes may hold data.
    fn needs_moves(&self) -> bool {
        plant!(AdoptOverData, return false);
        self.has_data && self.nodes.len() > 1
    }

    /// Returns a command that replaces the placement with the target, or `None` if they match or data may need moving.
    pub fn adoption(&self) -> Option<Command> {
        if self.needs_moves() {
            return None;
        }
        let target = self.target()?;
        let placement = self.placement.adopt(&target);
        let from_epoch = self.placement.epoch();
        let differs = placement.shards() != self.placement.shards();
        (differs && target.copies > 0).then_some(Command::AdoptPlacement { from_epoch, placement })
    }

    /// Computes the target placement.
    pub fn target(&self) -> Option<Target> {
        self.target_under(&Constraints::default())
    }

    /// Returns whether the other nodes can take all replicas of `node`.
    pub fn can_empty(&self, node: NodeId, constraints: &Constraints) -> bool {
        let mut then = self.clone();
        let target =
            then.set_node_state(node, NodeState::Lost).ok().and_then(|_| then.target_under(constraints));

        // The replicas of other nodes may lack room already.
        let without_room = |target: Target| target.shortage.map_or(0, |shortage| shortage.copies);
        let before = self.target_under(constraints).map_or(0, without_room);
        target.is_some_and(|target| target.shortfall().is_none() && without_room(target) <= before)
    }

    /// Computes the target placement under the current condition of the nodes.
    pub fn target_under(&self, constraints: &Constraints) -> Option<Target> {
        let Constraints { away, readable, room } = constraints;
        let placed = |(id, node): (&NodeId, &Node)| {
            let mut placed = node.placed(*id)?;
            placed.state = match placed.state {
                NodeState::Up if away.contains(id) => NodeState::Away,
                // `Away` would give the draining node a share; `Lost` does not.
                NodeState::Draining if away.contains(id) => NodeState::Lost,
                // A sick node may have the only copy.
                NodeState::Lost if readable.contains(id) => NodeState::Draining,
                other => other,
            };
            Some(placed)
        };
        let nodes: Vec<_> = self.nodes.iter().filter_map(placed).collect();
        let replication_factor = NonZeroU8::new(self.replication_factor)?;
        let policy = Policy { replication_factor, shards: self.cluster.shards };
        compute_within(&self.placement, &nodes, &policy, room, self.may_have_lost_copies()).ok()
    }

    /// Returns whether a shard with one replica has lost the others, and did not merely begin with one.
    fn may_have_lost_copies(&self) -> bool {
        let is_lost = |node: &Node| matches!(node.state, NodeState::Lost | NodeState::Gone);
        let raises_factor = |job: &Job| {
            job.is_active() && matches!(job.kind, crate::jobs::Kind::ReplicationFactor { from: 1, .. })
        };
        self.nodes.values().any(is_lost) && !self.jobs.all.values().any(raises_factor)
    }

    /// Returns the command that frees the address of a valid `start`, if another member is registered there. It is an
    /// ordinary registration, so that older releases apply it too.
    pub fn displacement(&self, start: &Command) -> Option<Command> {
        let Command::RegisterStart { node: id, disk, profile } = start else { return None };
        self.same_directory(*id, self.nodes.get(id)?, *disk, profile).ok()?;
        let (holder, node) = self.holder_of(&profile.address, *id)?;
        // Like every address, the placeholder must be unique.
        let profile = Profile { address: format!("unknown address {}", node.member), ..node.profile.clone() };
        Some(Command::RegisterStart { node: holder, disk: node.disk, profile })
    }

    /// Returns the result of the recent request with this token, if there was one.
    pub fn result_of(&self, token: u128) -> Option<&Result<Outcome, Refusal>> {
        self.answers.iter().find(|(known, _)| *known == token).map(|(_, result)| result)
    }

    /// Converts a [`Command::PatchNamespace`] to the equivalent [`Command::ApplyNamespace`] for this state.
    pub fn resolve(&self, command: Command) -> Command {
        let Command::PatchNamespace { name, patch } = command else { return command };
        let namespace = patch.apply(self.namespaces.get(&name).copied().unwrap_or_default());
        Command::ApplyNamespace { name, namespace }
    }

    /// Applies an encoded log entry and discards its result. Skips entries that are unreadable or already applied.
    pub fn replay(&mut self, index: u64, entry: &[u8]) {
        if let Some(request) = CommandRequest::decode(entry).ok().filter(|_| index > self.applied) {
            let _ = self.apply(index, &request);
        }
    }

    /// Applies the request at log position `index`. A repeated token changes nothing and gets the original result.
    ///
    /// # Errors
    /// Fails if the command is not valid in the current state.
    pub fn apply(&mut self, index: u64, request: &CommandRequest) -> Result<Outcome, Refusal> {
        assert!(
            index > self.applied,
            "BUG: log entry {index} is applied twice; the applied index is {}",
            self.applied
        );
        self.applied = index;
        if let Some(answer) = self.result_of(request.token) {
            return answer.clone();
        }
        let answer = self.change(&request.command);
        self.answers.push_back((request.token, answer.clone()));
        if self.answers.len() > TOKENS_MAX {
            self.answers.pop_front();
        }
        answer
    }
}

impl Node {
    /// Converts the node to placement input, or returns `None` if it was removed.
    fn placed(&self, id: NodeId) -> Option<crate::placement::Node> {
        let capacity = NonZeroU32::new(self.profile.capacity)?;
        let domain = self.profile.zone.clone();
        plant!(IgnoreDomains, let domain = Domain::default());
        let node = crate::placement::Node { id, domain, capacity, state: self.state };
        (self.state != NodeState::Gone).then_some(node)
    }
}

#[cfg(test)]
mod tests;
pub mod tombstones;
