//! Scaling: keeps the desired number of instances, and manages their pods, database membership and readiness gates.

use super::action::{Action, Deletion, Note, Reason, Request};
use super::creation;
use super::draft::Draft;
use super::instances::{Instance, Role, group_of};
use super::observed::{Contents, CopyState, Health, Leaving, NodeState};
use super::{collect, drill, factor, gates, machines, replace, restore, template};
use operator_resources::Span;
use operator_resources::names::{self, serial_of};
use std::collections::BTreeSet;

/// Minimum age of a terminated pod before it is recreated. A pod that terminated early is likely to do so again.
const AGE_MIN: Span = Span::seconds(10);
/// Time for which DNS may deny the name of a new pod. CoreDNS caches a miss for 30 s.
const DNS_MISS_MAX: Span = Span::minutes(1);

/// Returns an unused instance name for `group`. Its serial number is higher than any in the PVCs, the placement
/// (including removed nodes) and the status.
pub fn next_name(draft: &Draft, group: &str) -> String {
    let observed = draft.observed;
    let gone = observed.database.iter().flat_map(|database| &database.gone).map(String::as_str);
    let known = draft.instances.all.keys().copied().chain(gone).chain(draft.made());
    let said = observed.status.last_serial(group);
    let last =
        known.filter(|name| group_of(&observed.name, name) == group).filter_map(serial_of).max().unwrap_or(0);
    names::instance(&observed.name, group, last.max(said) + 1)
}

/// Creates instances in groups that have too few.
pub fn grow(draft: &mut Draft) {
    // Until a restored database answers, it is unknown which instances it has.
    let is_restored = |instance: &Instance| {
        restore::is_copy(draft.observed, instance) || instance.pod.is_some_and(|pod| pod.origin.is_some())
    };
    let is_restoring = draft.observed.database.is_none() && draft.instances.all.values().any(is_restored);
    if is_restoring || creation::is_ending(draft) {
        return;
    }
    let spec = draft.spec;
    for group in &spec.groups {
        // The replacement of an instance that is leaving becomes a member once that has left.
        let succeeds_leaver = |(new, old): &(&Instance, &str)| {
            let is_leaving = draft.instances.get(old).is_some_and(|old| matches!(old.role, Role::Leaving(_)));
            new.group == group.name && new.role == Role::Replacement && is_leaving
        };
        let there = draft.instances.members(&group.name).count()
            + draft.instances.replacements().filter(succeeds_leaver).count();
        // An instance created just before may not be visible yet, but its name is reserved. At worst, one extra
        // instance is created and later removed.
        for _ in there..group.nodes as usize {
            let instance = next_name(draft, &group.name);
            draft.act(Action::CreateClaim { instance, group: group.name.clone(), replaces: None });
        }
    }
}

/// Removes instances from groups that have too many: one at a time, and not during a replacement.
pub fn shrink(draft: &mut Draft) {
    let spec = draft.spec;
    let wanted = |name: &str| {
        spec.groups.iter().find(|group| group.name == name).map_or(0, |group| group.nodes as usize)
    };
    let groups: BTreeSet<&str> = draft.instances.all.values().map(|instance| instance.group).collect();
    for group in groups {
        let staying = draft.instances.members(group).filter(|it| !collect::is_deleted_empty(draft, it));
        let members: Vec<Instance> = staying.cloned().collect();
        if members.len() <= wanted(group) {
            continue;
        }
        let Some(database) = &draft.observed.database else { continue };
        if !draft.is_founded {
            let message = "scale-in waits until the new database is fully replicated, because it could remove a needed voter";
            draft.defer(group, Reason::Starting, message);
            continue;
        }
        if database.factor > usize::from(spec.replication_factor) && factor::is_pending(draft) {
            draft.defer(group, Reason::Busy, "waiting for the replication factor to change");
            continue;
        }
        let leaves =
            |instance: &Instance| matches!(instance.role, Role::Leaving(_)) && instance.node.is_some();
        if let Some(other) = draft.instances.all.values().find(|instance| leaves(instance)) {
            let message = format!("waiting for {} to leave", other.name);
            draft.defer(group, Reason::Busy, message);
            continue;
        }
        if draft.instances.replacements().next().is_some() || draft.plan.actions.iter().any(is_step) {
            draft.defer(group, Reason::Busy, "waiting for a replacement to finish");
            continue;
        }
        // Prefer an unhealthy instance, then the instance with the fewest replicas, then the newest.
        let holds = |instance: &Instance| instance.node.map_or(0, |(id, _)| database.copies(id).count());
        let victim = members.iter().min_by_key(|instance| {
            (instance.is_healthy(), holds(instance), std::cmp::Reverse(serial_of(instance.name)))
        });
        if let Some(victim) = victim
            && draft.note(victim, Note::Leave(Leaving::ScaleIn))
        {
            let nodes = wanted(group);
            let message = format!("removing {} to scale group {group} in to {nodes} nodes", victim.name);
            draft.event_on_success(victim.name, false, "ScalingIn", message);
        }
    }
}

fn is_step(action: &Action) -> bool {
    matches!(
        action,
        Action::CreateClaim { replaces: Some(_), .. } | Action::Note { note: Note::Leave(_), .. }
    )
}

/// Deletes terminated pods so that they can be recreated, regardless of other decisions about their instances.
pub fn clear(draft: &mut Draft) {
    for instance in draft.all() {
        let Some(pod) = instance.pod.filter(|pod| !pod.deleting) else { continue };
        let Some(why) = &pod.ended else { continue };
        if draft.has_elapsed(pod.created, AGE_MIN) && draft.delete_pod(&instance, Deletion::Finished, why) {
            let message = format!("Kubernetes terminated pod {}: {why}", instance.name);
            draft.event_on_success(instance.name, true, "PodEnded", message);
        }
    }
}

/// Creates the missing pod of every instance that should be running.
pub fn pods(draft: &mut Draft) {
    for instance in draft.all() {
        let (Some(claim), None) = (instance.claim, instance.pod) else { continue };
        let wanted = match instance.role {
            Role::Member | Role::Replacement => {
                !drill::is_away(&instance) && !replace::stays_vacated(draft, &instance)
            }
            // A leaving instance must run until it is drained.
            Role::Leaving(_) => instance.node.is_some() && !draft.is_discardable,
            Role::Retired => false,
        };
        if wanted && !claim.deleting && draft.may(instance.name, [machines::gate(draft, &instance)]) {
            template::create_pod(draft, &instance);
        }
    }
}

/// Adds standby members to the placement, and cancels drains that are no longer wanted.
pub fn add(draft: &mut Draft) {
    let Some(database) = draft.observed.database.as_ref().filter(|it| it.has_leader) else { return };
    for instance in draft.all() {
        let Some((id, node)) = instance.node else { continue };
        if instance.role != Role::Member
            || node.health != Health::Up
            || draft.evidence.contains_key(instance.name)
            || machines::displaced(draft, &instance).is_some()
        {
            continue;
        }
        let job = database.jobs.iter().find(|job| job.leaving.as_deref() == Some(id));
        let successor = draft.instances.successor(instance.name);
        let stays = successor.is_none();
        let is_replaced = successor.is_some_and(Instance::is_placed);
        let request = match (node.state, job) {
            (NodeState::Draining, Some(job)) if stays => Request::Cancel { job: job.id },
            (NodeState::Draining, None) if stays => Request::Add { node: id.into() },
            (NodeState::Standby, _) if !is_replaced && is_known_to_all(draft, &instance) => {
                Request::Add { node: id.into() }
            }
            _ => continue,
        };
        draft.act(Action::Admin(request));
    }
}

/// Returns whether all nodes reach a new one, or have had the time to. Pods that start together cannot call each other
/// while DNS caches a miss, and the writes through one would fail once the others hold two replicas of a shard.
fn is_known_to_all(draft: &mut Draft, new: &Instance) -> bool {
    let has_data = draft.observed.database.as_ref().is_some_and(|database| database.has_data);
    let is_missed = new.node.and_then(|(_, node)| node.seen_by).is_some_and(|(by, of)| by < of.max(1));
    let started = new.pod.and_then(|pod| pod.started).filter(|_| has_data && is_missed);
    if started.is_none_or(|started| draft.has_elapsed(started, DNS_MISS_MAX)) {
        return true;
    }
    draft.defer(new.name, Reason::Starting, format!("{} gets shards once all nodes can reach it", new.name));
    false
}

/// Sets each pod's readiness gate to whether the instance has its replicas. A member that is already serving stays
/// ready while it receives replicas from another node. One that is sick or that the others cannot reach
/// gets no requests while others can take them.
pub fn gates(draft: &mut Draft) {
    let Some(database) = &draft.observed.database else { return };
    let is_noted =
        |instance: &Instance| instance.claim.is_some_and(|claim| matches!(claim.contents, Contents::Of(_)));
    let complete = creation::has_all_groups(draft) && !super::backup::awaits_restore(draft);
    let has_fit_pod = draft.all().iter().any(|other| other.is_healthy() && other.sickness().is_none());
    let avoids_sick = has_fit_pod && gates::few_are_sick(draft.spec, &draft.instances).is_ok();
    // A node without a leader may be the one that is cut off.
    let avoids_unheard = has_fit_pod && database.has_leader;
    for instance in draft.all() {
        let Some(pod) = instance.pod.filter(|pod| !pod.deleting) else { continue };
        let holds = instance.node.is_some_and(|(id, node)| {
            let serves = database.copies(id).any(|copy| copy.state != CopyState::Initializing);
            matches!(node.state, NodeState::Up | NodeState::Draining)
                && !database.is_being_filled(id)
                && (serves || database.initializing(id) == 0)
        });
        let open = match pod.gate {
            _ if avoids_sick && instance.sickness().is_some() => false,
            // Neither a pod that is cut off from its peers nor one on a dead machine becomes unready by itself.
            _ if avoids_unheard && instance.is_unheard() => false,
            Some(true) => holds,
            // The PVC must record the cluster ID before clients can write.
            _ => holds && complete && is_noted(&instance) && instance.is_up(),
        };
        if pod.gate != Some(open) {
            draft.act(Action::SetGate { instance: instance.name.into(), uid: pod.uid.clone(), open });
        }
    }
}
