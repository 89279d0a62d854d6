//! The summary of a database's health that drills use.

use super::super::draft::Draft;
use super::super::evidence::Kind;
use super::super::gates;
use super::super::instances::{Instance, Role};
use super::super::observed::{Copy, CopyState, Database, Health, Ms};
use super::super::status::is_ready;
use operator_resources::names::serial_of;
use operator_resources::{ClusterStatus, FailureMode, Grace};
use std::collections::{BTreeMap, BTreeSet};

/// A snapshot of a database's health.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthSummary {
    /// Time of the snapshot.
    pub now: Ms,
    /// Last time that the database was seen with a leader.
    pub leader_seen_at: Ms,
    /// The reason that no run may start, if any.
    pub blocker: Option<String>,
    /// The reason that active runs must stop, if any.
    pub end: Option<String>,
    pub is_paused: bool,
    /// Instances that may be lost, each with the reason.
    pub troubles: BTreeMap<String, String>,
    /// Instances marked by a drill, each with the drill's name.
    pub marked: BTreeMap<String, String>,
    /// Marked instances that have no pod.
    pub podless: BTreeSet<String>,
    /// Groups that have instances, in spec order.
    pub groups: Vec<GroupHealth>,
    /// The replication factor.
    pub factor: usize,
    /// Number of shards.
    pub shards: usize,
    /// Used space on the fullest node.
    pub node_bytes_max: u64,
    /// Lowest number of live replicas of any shard.
    pub copies_min: usize,
    /// Whether every shard has all its replicas on nodes that are up.
    pub is_whole: bool,
    /// `failurePolicy.zoneLossGrace`
    pub zone_loss_grace: Grace,
}

/// A group of instances that a failure drill can take down.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupHealth {
    pub group: String,
    /// Names of the members, oldest first.
    pub instances: Vec<String>,
    /// The reason that the group cannot be taken down safely, if any.
    pub needed: Option<String>,
}

impl HealthSummary {
    /// Keeps the time at which a leader was last seen from the previous snapshot, if that time is later.
    pub fn after(mut self, before: Option<&HealthSummary>) -> HealthSummary {
        self.leader_seen_at = self.leader_seen_at.max(before.map_or(0, |before| before.leader_seen_at));
        self
    }

    /// Returns whether `instance` is a member of any group.
    pub fn has(&self, instance: &str) -> bool {
        self.groups.iter().any(|place| place.instances.iter().any(|name| name == instance))
    }

    /// Returns whether every shard has a majority of live replicas.
    pub fn has_majority(&self) -> bool {
        self.copies_min > self.factor / 2
    }
}

/// Returns the current health summary, or `None` if no node responds.
pub fn health(draft: &Draft, status: &ClusterStatus) -> Option<HealthSummary> {
    let (observed, spec) = (draft.observed, draft.spec);
    let database = observed.database.as_ref()?;
    let there = || draft.instances.all.values().filter(|instance| instance.role != Role::Retired);
    // A suspect node counts as live, because it usually still responds.
    let responds = |copy: &&Copy| {
        let is_down = database.nodes.get(&copy.node).is_none_or(|node| node.health == Health::Down);
        copy.state != CopyState::Initializing && !is_down
    };
    let marked = |instance: &Instance| {
        Some((instance.name.to_owned(), instance.claim?.drill.as_ref().map(|marked| marked.by.clone())?))
    };
    let is_paused = observed.paused || spec.paused;
    let mut health = HealthSummary {
        now: observed.now,
        leader_seen_at: if database.has_leader { observed.now } else { 0 },
        blocker: None,
        end: None,
        is_paused,
        troubles: there().filter_map(|instance| trouble(draft, database, instance)).collect(),
        marked: there().filter_map(marked).collect(),
        podless: there()
            .filter(|instance| super::is_away(instance) && instance.pod.is_none())
            .map(|instance| instance.name.to_owned())
            .collect(),
        groups: spec.groups.iter().filter_map(|group| place(draft, database, &group.name)).collect(),
        factor: database.factor,
        shards: database.shards.len(),
        node_bytes_max: database.nodes.values().map(|node| node.bytes_used).max().unwrap_or(0),
        copies_min: database
            .shards
            .iter()
            .map(|copies| copies.iter().filter(responds).count())
            .min()
            .unwrap_or(0),
        is_whole: database.shards.iter().all(|copies| database.live(copies).count() >= database.factor),
        zone_loss_grace: spec.failure_policy.zone_loss_grace,
    };
    health.end = if observed.deleting {
        Some("the cluster is being deleted".into())
    } else if is_paused {
        Some("the cluster is paused".into())
    } else if spec.failure_policy.mode != FailureMode::Automatic {
        Some("failurePolicy.mode is not Automatic, so a lost instance would not be replaced".into())
    } else {
        None
    };
    health.blocker = blocker(draft, status, database, &health);
    Some(health)
}

/// Sickness counts only on a node with a complete replica, because a new node is sick until the others reach it.
fn trouble(draft: &Draft, database: &Database, instance: &Instance) -> Option<(String, String)> {
    let down = (instance.is_placed() && instance.is_down()).then_some("it is unreachable");
    let has_replica = |node| database.copies(node).any(|copy| copy.state != CopyState::Initializing);
    let is_needed = instance.node_id().is_some_and(has_replica);
    let found = draft.evidence.get(instance.name).filter(|found| found.kind != Kind::Sick || is_needed);
    Some((instance.name.to_owned(), found.map(|found| found.message.as_str()).or(down)?.to_owned()))
}

fn place(draft: &Draft, database: &Database, group: &str) -> Option<GroupHealth> {
    let members: Vec<&Instance> = draft.instances.members(group).collect();
    let mut instances: Vec<String> = members.iter().map(|member| member.name.to_owned()).collect();
    instances.sort_by_key(|name| serial_of(name));
    let nodes = members.iter().filter_map(|member| member.node_id()).collect();
    let needed = gates::quorum(database, &nodes).err().map(|(_, message)| message);
    (!instances.is_empty()).then(|| GroupHealth { group: group.to_owned(), instances, needed })
}

fn blocker(
    draft: &Draft,
    status: &ClusterStatus,
    database: &Database,
    health: &HealthSummary,
) -> Option<String> {
    if health.end.is_some() {
        return health.end.clone();
    }
    if let Err((_, message)) = gates::database(draft.observed) {
        return Some(message);
    }
    if let Some(by) = health.marked.values().next() {
        return Some(format!("drill {by} is running"));
    }
    if let Some((name, message)) = health.troubles.iter().next() {
        return Some(format!("{name}: {message}"));
    }
    if !is_ready(status) {
        return Some(format!("the cluster is not ready: {}", status.message));
    }
    if let Some(job) = database.jobs.first() {
        return Some(format!("job {} ({}) of the database is running", job.id, job.kind));
    }
    let is_settled = |copies: &Vec<Copy>| {
        copies.len() == database.factor && copies.iter().all(|copy| copy.state == CopyState::Available)
    };
    if !health.is_whole || !database.shards.iter().all(is_settled) {
        return Some("some shards are under-replicated or moving".into());
    }
    draft.plan.actions.first().map(|action| format!("the operator has pending work: {action}"))
}
