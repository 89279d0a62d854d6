//! Scaling out: raises the number of instances of each group towards `groups[].maxNodes` while nodes are short of room.
//!
//! ```text
//! a node is short of room ─► its PVC records since when ─► spec.scaleOutDelay ─► the PVCs record one instance more
//! ```
//!
//! The recorded number replaces `groups[].nodes` for the rest of the planner ([`scaled_spec`]), which creates the
//! instances as if the user had asked for them. Only a lower `maxNodes` lowers that number.

mod need;

use super::action::{Action, Note, Reason, Request};
use super::draft::Draft;
use super::gates::{self, Gate};
use super::instances::{Instance, Role};
use super::observed::{CopyState, Database, NodeState, Observed, Scaled};
use super::quantity::bytes;
use super::{replace, rollout};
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
    if spec.shards.is_some() || spec.groups.iter().all(|group| group.max_nodes.is_none()) {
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

/// Returns whether the instance is a new one of a group that scales out, and no machine has room for its pod. It holds
/// nothing, so no other work waits for it.
pub fn awaits_machine(observed: &Observed, instance: &Instance) -> bool {
    let group = observed.spec.as_ref().and_then(|spec| spec.group(instance.group));
    group.is_some_and(|group| group.max_nodes.is_some())
        && instance.role == Role::Member
        && instance.node.is_none()
        && instance.claim.is_some_and(|claim| !claim.is_used())
        && instance.pod.is_some_and(|pod| pod.unschedulable.is_some())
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
    let is_moving = database.shards.iter().flatten().any(|copy| copy.state != CopyState::Available);
    let is_at_rest = database.jobs.is_empty()
        && database.nodes.values().all(|node| node.state == NodeState::Up)
        && draft.instances.replacements().next().is_none()
        && groups().all(|group| is_complete(draft, group));
    if is_moving || !(is_at_rest || database.copies_without_room > 0) {
        return Vec::new();
    }
    groups().filter(|group| is_complete(draft, group) && may_grow(draft, database, group)).collect()
}

/// Records the need for room, and adds an instance to the smallest groups once it has lasted.
pub fn advance(draft: &mut Draft) {
    keep_record(draft);
    let Some(database) = draft.observed.database.as_ref().filter(|it| it.has_leader) else { return };
    let open = open_groups(draft, database);

    let mut needs = Vec::new();
    for instance in draft.all() {
        let Some(claim) = instance.claim.filter(|claim| claim.stays()) else { continue };
        let is_open = open.iter().any(|group| group.name == instance.group);
        let reading = if is_open { need::read(draft, database, &instance) } else { Reading::Room };
        match (reading, claim.short_since) {
            (Reading::Room, Some(_)) => drop(draft.note(&instance, Note::Short(false))),
            (Reading::Short(_), None) => drop(draft.note(&instance, Note::Short(true))),
            (Reading::Short(need), Some(since)) => needs.push((since, need, instance)),
            (Reading::Room | Reading::Unknown, _) => {}
        }
    }

    let has_grown = recorded(draft.observed).is_some();
    let delay_of = |need: &Need| need.delay(delay(draft.spec), has_grown);
    let first = needs.iter().min_by_key(|(since, need, _)| since.saturating_add_unsigned(delay_of(need).0));
    let (Some((since, need, instance)), Some(fewest)) = (first, open.iter().map(|it| it.nodes).min()) else {
        return;
    };
    let (wait, why) = (delay_of(need), need.describe(instance.name));
    if !draft.has_elapsed(*since, wait) {
        return draft.defer(
            "",
            Reason::Headroom,
            format!("{why}: instances are added if that lasts for {wait}"),
        );
    }
    if let Err((_, message)) = is_calm(draft, database) {
        return draft.defer("", Reason::Headroom, format!("{why}: instances are added once {message}"));
    }

    let scaled = Scaled { nodes: fewest + 1, why };
    let message = describe(&scaled);
    if draft.note(instance, Note::Scale(Some(scaled))) {
        draft.event_on_success("", false, "ScalingOut", message);
        // The next step needs a new measurement.
        needs.iter().for_each(|(.., instance)| _ = draft.note(instance, Note::Short(false)));
    }
}

fn delay(spec: &ClusterSpec) -> Span {
    spec.scale_out_delay.unwrap_or(DELAY)
}

fn describe(Scaled { nodes, why }: &Scaled) -> String {
    format!("scaled out to {nodes} instances in a group, because {why}")
}

/// Copies the recorded number to every PVC, so that it outlives each of them. Lowers it to the highest `maxNodes`, or
/// raising that again would add instances without a need.
fn keep_record(draft: &mut Draft) {
    let ceiling = draft.spec.groups.iter().filter_map(maximum).max();
    let wanted =
        recorded(draft.observed).zip(ceiling).map(|(scaled, ceiling)| match scaled.nodes <= ceiling {
            true => scaled.clone(),
            false => Scaled { nodes: ceiling, why: "maxNodes was lowered to that".into() },
        });
    for instance in draft.select(|it| it.claim.is_some_and(|claim| claim.stays() && claim.scaled != wanted)) {
        draft.note(&instance, Note::Scale(wanted.clone()));
    }
}

/// Checks that no other change is under way. The error completes the sentence "instances are added once".
fn is_calm(draft: &Draft, database: &Database) -> Gate {
    let wait = |message: String| Err((Reason::Busy, message));
    if database.is_restoring(draft.spec) {
        return wait("the restore has ended".into());
    }
    // Nodes that are away are the cause of replicas without room.
    if database.copies_without_room > 0 {
        return Ok(());
    }

    for instance in draft.instances.all.values().filter(|instance| instance.role == Role::Member) {
        if !instance.is_up() || draft.evidence.contains_key(instance.name) {
            return wait(format!("{} is back", instance.name));
        }
        // The change may give the nodes more room.
        if rollout::is_outdated(draft.observed, instance) && !draft.spec.rollout.paused {
            return wait("the rollout has ended".into());
        }
    }
    Ok(())
}

/// Rebuilds the replicas of a lost instance on the other nodes if its replacement gets no machine. Scaling out may
/// have used up the spare machines.
pub fn heal(draft: &mut Draft) {
    let Ok(database) = gates::database(draft.observed) else { return };
    let is_unplaced = |new: &Instance| {
        let scales = draft.spec.group(new.group).is_some_and(|group| group.max_nodes.is_some());
        scales && new.pod.is_some_and(|pod| pod.unschedulable.is_some())
    };
    let waiting = draft.instances.replacements().filter(|(new, _)| is_unplaced(new));
    let waiting = Vec::from_iter(
        waiting.filter_map(|(new, old)| Some((new.replaces()?.since, draft.instances.get(old)?.clone()))),
    );
    let holders =
        database.nodes.iter().filter(|(id, node)| node.state == NodeState::Up && database.is_up(id));
    if holders.count() < database.factor {
        return;
    }

    for (since, old) in waiting {
        let Some((id, _)) = old.node.filter(|(_, node)| node.state == NodeState::Up && old.is_down()) else {
            continue;
        };
        // An autoscaler needs some minutes to add a machine.
        let is_due = draft.has_elapsed(since, draft.spec.failure_policy.pending_volume_grace)
            && replace::lost(draft, &old).is_some();
        let is_allowed = gates::mode(draft.spec, true).and(replace::keeps_quorum(draft, &old)).is_ok();
        let request = Request::Heal { node: id.into(), epoch: database.epoch };
        if is_due && is_allowed && !draft.is_disruptive() && draft.act(Action::Admin(request)) {
            let message = format!(
                "no machine has room to replace {}: rebuilding its copies on the other nodes",
                old.name
            );
            draft.event_on_success(old.name, true, "RebuildingElsewhere", message);
        }
    }
}

/// Returns the state of scaling out, or `None` if no group has `maxNodes`.
pub fn summary(draft: &Draft) -> Option<Summary> {
    draft.spec.groups.iter().find(|group| group.max_nodes.is_some())?;
    let limited = |reason, message| Some(Summary { is_limited: true, reason, message });
    let observed = draft.observed;
    if let Some(new) = draft.instances.all.values().find(|instance| awaits_machine(observed, instance)) {
        return limited("NoMachine", format!("no machine has room for {}: add one to its zone", new.name));
    }

    let at_limit = |instance: &Instance| {
        let database = observed.database.as_ref()?;
        let group = draft.spec.group(instance.group).filter(|group| !may_grow(draft, database, group))?;
        let Reading::Short(need) = need::read(draft, database, instance) else { return None };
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

    let (reason, message) = match recorded(observed) {
        Some(scaled) => ("ScaledOut", describe(scaled)),
        None => ("None", "no instance was added".into()),
    };
    Some(Summary { is_limited: false, reason, message })
}
