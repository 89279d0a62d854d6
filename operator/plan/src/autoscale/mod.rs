//! Scaling out: raises the number of instances of each group towards `groups[].maxNodes` while nodes are short of room.
//!
//! ```text
//! a node is short of room ─► its PVC records since when ─► spec.scaleOutDelay ─► the PVCs record one instance more
//! ```
//!
//! The recorded number replaces `groups[].nodes` for the rest of the planner ([`scaled_spec`]), which creates the
//! instances as if the user had asked for them. Only a lower `maxNodes` lowers that number.

mod need;

use super::action::{Note, Reason};
use super::draft::Draft;
use super::instances::{Instance, Role};
use super::observed::{Database, Explosion, Ms, NodeState, Observed, Scaled};
use super::quantity::bytes;
use super::rollout;
use need::{Need, Reading};
use operator_resources::{ClusterSpec, Group, Span};

/// Default of `spec.scaleOutDelay`. The series of a spike stay active for 15 minutes after their last sample.
const DELAY: Span = Span::minutes(20);
/// Minimum and maximum number of shards of a new database that may grow.
const SHARDS: (u64, u64) = (64, 1024);
/// Number of replicas that each node should hold, so that the nodes are about equally full.
const NODE_REPLICAS_MIN: u64 = 8;
/// Memory that the active series of one shard should take at most: 100,000 series of 2 KiB.
const SHARD_MEMORY_BYTES_MAX: u64 = 100_000 * 2_048;

/// The state of scaling out, for the condition `ScalingLimited`.
pub struct Summary {
    pub is_limited: bool,
    pub reason: &'static str,
    pub message: String,
}

/// Returns the highest number of instances that a PVC records.
fn recorded(observed: &Observed) -> Option<&Scaled> {
    let claims = observed.claims.values().filter(|claim| claim.stays());
    claims.filter_map(|claim| claim.scaled.as_ref()).max_by_key(|scaled| scaled.nodes)
}

/// Returns the number of instances up to which the group may grow. A group without nodes is being emptied.
fn maximum(group: &Group) -> Option<u32> {
    group.max_nodes.filter(|_| group.nodes > 0).map(|max| max.max(group.nodes))
}

/// Returns `spec` with the number of instances that each group has grown to.
pub fn scaled_spec(observed: &Observed, spec: &ClusterSpec) -> ClusterSpec {
    let nodes = recorded(observed).map_or(0, |scaled| scaled.nodes);
    let mut spec = spec.clone();
    for group in &mut spec.groups {
        group.nodes = nodes.clamp(group.nodes, maximum(group).unwrap_or(group.nodes));
    }
    spec
}

/// Returns the number of shards for a new database, if `spec.shards` is unset and its largest size needs more than the
/// default.
pub fn shards(spec: &ClusterSpec) -> Option<u32> {
    if spec.shards.is_some() || !spec.scales() {
        return None;
    }

    let shards_of = |group: &Group| {
        let resources = spec.template(&group.name).resources.unwrap_or_default();
        let memory = resources.limits.and_then(|limits| bytes(limits.get("memory")?)).unwrap_or(0);
        let replicas = NODE_REPLICAS_MIN.max(memory.div_ceil(SHARD_MEMORY_BYTES_MAX));
        u64::from(maximum(group).unwrap_or(group.nodes)) * replicas
    };
    let needed = spec.groups.iter().map(shards_of).sum::<u64>().div_ceil(spec.replication_factor.into());
    (needed > SHARDS.0).then(|| needed.min(SHARDS.1).next_power_of_two() as u32)
}

/// Returns whether the group may have one more instance, which would get a shard.
fn may_grow(draft: &Draft, database: &Database, group: &Group) -> bool {
    let domains = draft.spec.groups.iter().filter(|group| group.nodes > 0).count();
    let replicas = database.shards.len() * database.factor.min(domains) / domains.max(1);
    maximum(group).is_some_and(|max| group.nodes < max) && (group.nodes as usize) < replicas
}

/// Returns whether the group has all its instances, and each is in the placement.
fn is_complete(draft: &Draft, group: &Group) -> bool {
    let is_in = |instance: &Instance| instance.node.is_some_and(|(_, node)| node.state == NodeState::Up);
    let members = || draft.instances.members(&group.name);
    members().count() == group.nodes as usize && members().all(is_in)
}

/// Returns the groups that the next step may add to. None may while shards move, because the figures then mislead.
///
/// The figures also mislead while nodes carry the replicas of a lost one. Only replicas without room count then.
fn open_groups<'a>(draft: &Draft<'a>, database: &Database) -> Vec<&'a Group> {
    let groups = || draft.spec.groups.iter();
    let is_at_rest = database.jobs.is_empty()
        && database.nodes.values().all(|node| node.state == NodeState::Up)
        && draft.instances.replacements().next().is_none()
        && groups().all(|group| is_complete(draft, group));
    if database.is_moving() || !(is_at_rest || database.copies_without_room > 0) {
        return Vec::new();
    }
    groups().filter(|group| is_complete(draft, group) && may_grow(draft, database, group)).collect()
}

/// A need that a PVC has recorded.
struct Shortage<'a> {
    instance: Instance<'a>,
    need: Need,
    since: Ms,
}

/// Records on the PVCs since when the instances of the `open` groups are short of room. Returns the recorded needs.
fn record_needs<'a>(draft: &mut Draft<'a>, database: &Database, open: &[&Group]) -> Vec<Shortage<'a>> {
    let fill_rate = need::fill_rate(database);
    let mut shortages = Vec::new();
    for instance in draft.all() {
        let Some(claim) = instance.claim.filter(|claim| claim.stays()) else { continue };
        let is_open = open.iter().any(|group| group.name == instance.group);
        let reading = if is_open { need::read(draft, database, &instance, fill_rate) } else { Reading::Room };
        match (reading, claim.short_since) {
            (Reading::Room, Some(_)) => drop(draft.note(&instance, Note::Short(false))),
            (Reading::Short(_), None) => drop(draft.note(&instance, Note::Short(true))),
            (Reading::Short(need), Some(since)) => shortages.push(Shortage { instance, need, since }),
            (Reading::Room | Reading::Unknown, _) => {}
        }
    }
    shortages
}

/// Adds an instance to the smallest groups once a need for room has lasted.
pub fn advance(draft: &mut Draft) {
    keep_record(draft);
    let Some(database) = draft.observed.database.as_ref().filter(|it| it.has_leader) else { return };
    let open = open_groups(draft, database);
    let shortages = record_needs(draft, database, &open);

    let has_grown = recorded(draft.observed).is_some();
    let delay_of = |shortage: &Shortage| shortage.need.delay(delay(draft.spec), has_grown);
    let first = shortages.iter().min_by_key(|it| it.since.saturating_add_unsigned(delay_of(it).0));
    let (Some(first), Some(fewest)) = (first, open.iter().map(|group| group.nodes).min()) else { return };

    let wait = delay_of(first);
    let why = first.need.describe(first.instance.name);
    if !draft.has_elapsed(first.since, wait) {
        let message = format!("{why}: instances are added if that lasts for {wait}");
        return draft.defer("", Reason::Headroom, message);
    }
    if let Some(awaited) = awaited(draft, database) {
        return draft.defer("", Reason::Headroom, format!("{why}: instances are added once {awaited}"));
    }

    let scaled = Scaled { nodes: fewest + 1, why };
    let message = describe(&scaled);
    if draft.note(&first.instance, Note::Scale(Some(scaled))) {
        draft.event_on_success("", false, "ScalingOut", message);
        // The next step needs a new measurement.
        for shortage in &shortages {
            draft.note(&shortage.instance, Note::Short(false));
        }
    }
}

fn delay(spec: &ClusterSpec) -> Span {
    spec.scale_out_delay.unwrap_or(DELAY)
}

fn describe(Scaled { nodes, why }: &Scaled) -> String {
    format!("the size of a group was set to {nodes}, because {why}")
}

/// Copies the recorded number to every PVC, so that it outlives each of them. Lowers it to the highest `maxNodes`, or
/// raising that again would add instances without a need.
fn keep_record(draft: &mut Draft) {
    let ceiling = draft.spec.groups.iter().filter_map(maximum).max();
    let wanted =
        recorded(draft.observed).zip(ceiling).map(|(scaled, ceiling)| match scaled.nodes <= ceiling {
            true => scaled.clone(),
            false => Scaled { nodes: ceiling, why: "maxNodes was lowered".into() },
        });
    for instance in draft.select(|it| it.claim.is_some_and(|claim| claim.stays() && claim.scaled != wanted)) {
        draft.note(&instance, Note::Scale(wanted.clone()));
    }
}

/// Describes another change that is under way. The text completes the sentence "instances are added once".
fn awaited(draft: &Draft, database: &Database) -> Option<String> {
    if database.is_restoring(draft.spec) {
        return Some("the restore has ended".into());
    }
    // Nodes that are away are the cause of replicas without room.
    if database.copies_without_room > 0 {
        return None;
    }

    for instance in draft.instances.all.values().filter(|instance| instance.role == Role::Member) {
        if !instance.is_up() || draft.evidence.contains_key(instance.name) {
            return Some(format!("{} is back", instance.name));
        }
        // The change may give the nodes more room.
        if rollout::is_outdated(draft.observed, instance) && !draft.spec.rollout.paused {
            return Some("the rollout has ended".into());
        }
    }
    None
}

/// Returns the state of scaling out, or `None` if no group has `maxNodes`.
pub fn summary(draft: &Draft) -> Option<Summary> {
    if !draft.spec.scales() {
        return None;
    }

    let limited = |reason, message| Some(Summary { is_limited: true, reason, message });
    let observed = draft.observed;
    // A higher maximum would not help a replacement either.
    let is_stranded = |instance: &&Instance| {
        instance.awaits_machine || instance.role == Role::Replacement && instance.is_unschedulable()
    };
    if let Some(new) = draft.instances.all.values().find(is_stranded) {
        return limited("NoMachine", format!("no machine has room for {}: add one to its zone", new.name));
    }

    let fill_rate = observed.database.as_ref().map_or(0.0, need::fill_rate);
    let at_limit = |instance: &Instance| {
        let database = observed.database.as_ref()?;
        let group = draft.spec.group(instance.group).filter(|group| !may_grow(draft, database, group))?;
        let Reading::Short(need) = need::read(draft, database, instance, fill_rate) else { return None };
        // The figures of a step that is under way will fall.
        let is_final =
            database.jobs.is_empty() && is_complete(draft, group) || database.copies_without_room > 0;
        let limit = match maximum(group) {
            Some(max) if group.nodes < max => {
                "would have no shard for another instance: give the nodes more room"
            }
            _ => "has reached its maximum: raise maxNodes, or give the nodes more room",
        };
        is_final.then(|| format!("{}, and group {} {limit}", need.describe(instance.name), group.name))
    };
    if let Some(message) = draft.instances.all.values().find_map(at_limit) {
        return limited("MaximumReached", message);
    }

    let explosion = observed.database.as_ref().map_or(Explosion::None, |database| database.explosion);
    let (reason, message) = match (explosion, recorded(observed)) {
        (Explosion::Named, _) => (
            "Explosion",
            "no instance is added for the series of an exploding metric; `sarsen status` names it".into(),
        ),
        (Explosion::Unknown, _) => (
            "NoAnswer",
            "no instance is added for series while a node at its series limit does not answer".into(),
        ),
        (Explosion::None, Some(scaled)) => ("ScaledOut", describe(scaled)),
        (Explosion::None, None) => ("None", "no instance was added".into()),
    };
    Some(Summary { is_limited: false, reason, message })
}
