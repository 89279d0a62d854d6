//! Rolling updates. Outdated pods are recreated one at a time and group by group, with the first pod as a canary.
//!
//! The PVC is kept, so a pod restarts with its data. A working pod is deleted only after [`check`] and [`restart`] have
//! found nothing that would keep it from returning. A pod that is already failing is updated first, so that a corrected
//! spec can fix a bad rollout.

use super::action::{Deletion, Note, Reason};
use super::draft::Draft;
use super::evidence::{Kind, trouble};
use super::instances::{Instance, Role};
use super::observed::{Impairment, Node, Observed, TroubleKind};
use super::template::{is_on_trial, working};
use super::{check, drill, gates, removal, restart, restore};
use operator_resources::Span;

/// Age after which a pod that is not ready counts as failing, even if it reports no problem.
const STARTUP: Span = Span::minutes(5);

/// Deletes the next outdated pod, if that is safe, and reports a rollout that fails.
pub fn advance(draft: &mut Draft) {
    let failure = draft.all().iter().find_map(|instance| failure(draft, instance));
    if let Some(failure) = &failure {
        draft.defer("", Reason::RolloutStuck, stopped(failure));
    }
    let mut outdated = draft.select(|instance| is_due(draft, instance));
    // A pod without a machine proves nothing about the change, so it goes last.
    let is_scheduled = |instance: &Instance| !instance.awaits_machine;
    if outdated.iter().any(is_scheduled) {
        outdated.retain(is_scheduled);
    }
    outdated.sort_by_key(|instance| draft.spec.groups.iter().position(|group| group.name == instance.group));
    if draft.spec.rollout.paused && !outdated.is_empty() {
        draft.defer("", Reason::Paused, "rollout.paused is true: pods are not updated");
    }
    if draft.is_disruptive() {
        return;
    }
    if is_halted(draft) {
        return revert(draft);
    }
    if !update_failing(draft, &outdated, failure.is_some()) && failure.is_none() {
        update_serving(draft, &outdated);
    }
}

/// Returns whether the spec must not reach any more pods, because it is invalid or the rollout is paused.
pub fn is_halted(draft: &Draft) -> bool {
    draft.spec.rollout.paused || !draft.problems.is_empty()
}

/// Returns whether the instance's pod is outdated and worth updating. A lost instance is not. An instance that is being
/// replaced or removed is updated only if it fails, because the database may need its vote until then.
pub fn is_due(draft: &Draft, instance: &Instance) -> bool {
    let is_replaced = draft.instances.successor(instance.name).is_some();
    let is_needed = match instance.role {
        Role::Member => !is_replaced || !instance.is_up(),
        Role::Replacement => !instance.is_up(),
        Role::Leaving(_) => instance.node.is_some() && !instance.is_up() && !draft.is_discardable,
        Role::Retired => false,
    };
    is_needed
        && is_outdated(draft.observed, instance)
        && !is_lost(draft, instance)
        && !restore::is_copy(draft.observed, instance)
}

/// Returns whether the instance is lost, so that updating it is pointless. An instance that the user asked to replace is
/// not lost if only its template fails, because its replacement may need it for a majority.
fn is_lost(draft: &Draft, instance: &Instance) -> bool {
    let trouble = instance.pod.and_then(|pod| pod.trouble.as_ref()).map(|trouble| trouble.kind);
    let fails = matches!(trouble, Some(TroubleKind::Image | TroubleKind::Start | TroubleKind::Crash));
    draft.evidence.get(instance.name).is_some_and(|evidence| {
        evidence.kind != Kind::Requested || !fails || draft.instances.machine_is_away(instance)
    })
}

/// Returns whether the instance's pod exists but does not serve, and deleting it risks nothing.
fn is_idle(draft: &Draft, instance: &Instance) -> bool {
    instance.pod.is_some_and(|pod| !pod.containers_ready && !pod.deleting)
        && !instance.is_up()
        && !removal::holds_machine(draft, instance)
}

/// Returns whether the instance's pod has the spec's template on trial, and is not ready.
fn is_unproven(draft: &Draft, instance: &Instance) -> bool {
    let is_needed = matches!(instance.role, Role::Member | Role::Replacement);
    is_needed
        && is_on_trial(instance)
        && !is_outdated(draft.observed, instance)
        && instance.pod.is_some_and(|pod| !pod.containers_ready)
        && !is_lost(draft, instance)
        && !instance.awaits_machine
}

/// Returns a message if the spec's template fails for the instance.
fn failure(draft: &mut Draft, instance: &Instance) -> Option<String> {
    if instance.refuses_writes() && is_on_trial(instance) && !is_outdated(draft.observed, instance) {
        return Some(format!(
            "{} refuses writes: its volume is full, or limits.disk_free_min is too high",
            instance.name
        ));
    }
    match is_unproven(draft, instance) {
        true => trouble(draft.observed, instance).or_else(|| stuck(draft, instance)),
        false => check::failure(draft, instance),
    }
}

fn stopped(failure: &str) -> String {
    format!("{failure}; the rollout is stopped: correct the spec")
}

/// Returns a pod whose update has failed to the last template that worked.
fn revert(draft: &mut Draft) {
    let has_failed = |instance: &Instance| {
        let is_failing = is_outdated(draft.observed, instance) || trouble(draft.observed, instance).is_some();
        is_on_trial(instance)
            && is_idle(draft, instance)
            && is_failing
            && !is_lost(draft, instance)
            && working(draft.spec, &draft.instances, instance).is_some()
    };
    let Some(instance) = draft.select(has_failed).pop() else { return };
    if replace(draft, &instance, Deletion::Graceful, "it returns to the last template that worked") {
        draft.note(&instance, Note::Revert);
    }
}

/// Updates a pod that is failing. Returns whether there is one to update, now or after its check.
fn update_failing(draft: &mut Draft, outdated: &[Instance], is_stopped: bool) -> bool {
    let is_proving = is_stopped || draft.instances.all.values().any(|other| is_unproven(draft, other));
    for instance in outdated {
        let Some(pod) = instance.pod.filter(|_| is_idle(draft, instance)) else { continue };
        let is_safe = match working(draft.spec, &draft.instances, instance) {
            // The pod may just be slow to start, so it keeps its working template until it clearly fails.
            Some(template) if template != draft.spec.template(instance.group) => {
                let is_failing = is_on_trial(instance)
                    || trouble(draft.observed, instance).is_some()
                    || draft.has_elapsed(pod.created, STARTUP);
                let is_stranded = pod.machine.is_some() && draft.instances.machine_is_away(instance);
                if is_proving || !is_failing || is_stranded {
                    continue;
                }
                check::passes(draft, instance)
            }
            _ => true,
        };
        if is_safe {
            replace(draft, instance, Deletion::Rollout, "it is outdated and failing");
        }
        return true;
    }
    false
}

/// Updates the first serving pod that can return, once the rest of the cluster allows it.
fn update_serving(draft: &mut Draft, outdated: &[Instance]) {
    // The other pods wait for a pod whose earlier update has left it running but not ready.
    let is_unready = |instance: &&Instance| {
        let is_unready = instance.pod.is_some_and(|pod| !pod.containers_ready && !pod.deleting);
        is_unready && instance.is_up() && is_on_trial(instance) && !draft.instances.machine_is_away(instance)
    };
    let healthy = outdated.iter().filter(|instance| instance.is_healthy());
    let mut serving: Vec<&Instance> = outdated.iter().filter(is_unready).chain(healthy).collect();
    // The restart of an impaired node costs least, and the change may be its cure.
    serving.sort_by_key(|instance| (instance.is_healthy(), std::cmp::Reverse(instance.impairment())));
    let can_return = |instance: &&Instance| {
        let gate = restart::gate(draft, instance, &draft.spec.template(instance.group));
        draft.may("", [gate])
    };
    let Some(next) = serving.into_iter().find(can_return) else { return };
    let Some((id, _)) = next.node else { return };
    // The check runs while the previous pod becomes ready.
    let is_checked = check::passes(draft, next);
    if let Some((reason, message)) = waits(draft, next) {
        return draft.defer("", reason, message);
    }
    let gate = gates::database(draft.observed).and_then(|database| {
        gates::settled(database, id)?;
        let without = disturbed(draft, next).chain([id]).collect();
        gates::quorum_for_change(database, &without, next)?;
        gates::unimpaired_quorum(database, &without, next)
    });
    let check = || (Reason::Busy, format!("checking the new template for {}", next.name));
    if draft.may("", [gate, is_checked.then_some(()).ok_or_else(check)]) {
        replace(draft, next, Deletion::Rollout, "the spec has changed");
    }
}

/// Returns whether the instance's pod was rendered from an outdated spec.
pub fn is_outdated(observed: &Observed, instance: &Instance) -> bool {
    let wanted = observed.wanted.hashes.get(instance.group);
    instance.pod.is_some_and(|pod| wanted.is_some_and(|wanted| *wanted != pod.hash))
}

/// Returns the reason to wait before updating another pod, if any.
fn waits(draft: &mut Draft, next: &Instance) -> Option<(Reason, String)> {
    let rollout = &draft.spec.rollout;
    let (min_ready, max) =
        (Span::seconds(u64::from(rollout.min_ready_seconds)), rollout.max_unavailable_in_group as usize);
    // An instance that may be lost does not count as unavailable here. The quorum gate checks each shard without it.
    // The loss in a drill counts, because the operator has caused it and a second disruption would end the drill.
    let counts = |instance: &Instance| {
        let holds = match instance.role {
            Role::Member => !instance.awaits_machine,
            Role::Leaving(_) => instance.node.is_some(),
            Role::Replacement | Role::Retired => false,
        };
        let may_be_lost = draft.evidence.contains_key(instance.name) && drill::loses(instance).is_none();
        holds && instance.name != next.name && !may_be_lost
    };
    let (well, away): (Vec<Instance>, Vec<Instance>) =
        draft.select(counts).into_iter().partition(Instance::is_healthy);
    for instance in &away {
        if let Some(stuck) = stuck(draft, instance) {
            return Some((Reason::RolloutStuck, stopped(&stuck)));
        }
    }
    // An impaired node may never catch up, and the change may be its cure.
    let is_catching_up =
        |node: &Node| node.is_catching_up && node.impairment == Impairment::None && node.sickness.is_none();
    if let Some(behind) =
        well.iter().find(|instance| instance.node.is_some_and(|(_, node)| is_catching_up(node)))
    {
        return Some((Reason::Busy, format!("{} is catching up on samples that it missed", behind.name)));
    }
    // The canary goes alone.
    let max = if well.iter().any(|instance| !is_outdated(draft.observed, instance)) { max } else { 1 };
    let elsewhere = away.iter().find(|instance| instance.group != next.group);
    if let Some(first) = elsewhere.or(away.first().filter(|_| away.len() >= max)) {
        return Some((Reason::Busy, format!("{} is not ready yet", first.name)));
    }
    let observed = draft.observed;
    for instance in well.iter().filter(|instance| !is_outdated(observed, instance)) {
        let since = instance.pod.and_then(|pod| pod.ready).unwrap_or(draft.observed.now);
        if !draft.has_elapsed(since, min_ready) {
            let message = format!("{} has not been ready for rollout.minReadySeconds yet", instance.name);
            return Some((Reason::Busy, message));
        }
    }
    None
}

/// Returns a message if the instance's updated pod has not become ready within the progress deadline.
fn stuck(draft: &mut Draft, instance: &Instance) -> Option<String> {
    let pod = instance.pod?;
    let deadline = draft.spec.rollout.progress_deadline;
    if is_outdated(draft.observed, instance)
        || pod.ready.is_some()
        || !draft.has_elapsed(pod.created, deadline)
    {
        return None;
    }
    Some(trouble(draft.observed, instance).unwrap_or_else(|| format!("{} is not ready", instance.name)))
}

/// Returns the node IDs of the unready or unreachable instances, other than `next`.
fn disturbed<'a>(draft: &Draft<'a>, next: &Instance) -> impl Iterator<Item = &'a str> {
    let others = draft.select(|instance| instance.name != next.name && !instance.is_healthy());
    others.into_iter().filter_map(|instance| instance.node_id())
}

/// Deletes the instance's pod so that it is recreated. Returns whether the deletion was planned.
fn replace(draft: &mut Draft, instance: &Instance, end: Deletion, why: &str) -> bool {
    let why = match instance.pod.map(|pod| pod.changes.as_str()) {
        Some(changes) if !changes.is_empty() && end == Deletion::Rollout => format!("{why}: {changes}"),
        _ => why.to_owned(),
    };
    let is_planned = draft.delete_pod(instance, end, &why);
    if is_planned {
        draft.event_on_success(
            instance.name,
            false,
            "PodChanged",
            format!("recreating pod {}: {why}", instance.name),
        );
    }
    is_planned
}
