//! Rolling updates. Outdated pods are recreated one at a time and group by group, with the first pod as a canary.
//!
//! The PVC is kept, so a pod restarts with its data. A pod that is already failing is updated without waiting, so that
//! a corrected spec can fix a bad rollout.

use super::action::{Deletion, Reason};
use super::draft::Draft;
use super::gates;
use super::instances::{Instance, Role};
use super::observed::Observed;
use crate::api::Span;

/// Deletes the next outdated pod, if that is safe.
pub fn advance(draft: &mut Draft) {
    let spec = draft.spec;
    // An instance that is being replaced needs no update.
    let stays = |instance: &Instance| draft.instances.successor(instance.name).is_none();
    let outdated: Vec<Instance> =
        in_order(draft).filter(|instance| is_outdated(draft.observed, instance) && stays(instance)).collect();
    if outdated.is_empty() || draft.is_disruptive() {
        return;
    }
    // Restarting a failing pod does not reduce availability.
    let broken = outdated.iter().find(|instance| {
        instance.pod.is_some_and(|pod| !pod.containers_ready && !pod.deleting)
            && !instance.is_up()
            && !draft.evidence.contains_key(instance.name)
    });
    if spec.rollout.paused {
        draft.defer("", Reason::Paused, "rollout.paused is true: pods are not updated");
        return;
    }
    if let Some(broken) = broken.cloned() {
        replace(draft, &broken, "it is outdated and failing");
        return;
    }
    if let Some((reason, message)) = waits(draft) {
        draft.defer("", reason, message);
        return;
    }
    let next = outdated
        .into_iter()
        .find(|instance| instance.is_healthy() && !draft.evidence.contains_key(instance.name));
    let Some(next) = next else { return };
    let Some((id, _)) = next.node else { return };
    let gate = gates::database(draft.observed).and_then(|database| {
        gates::settled(database, id)?;
        gates::quorum(database, &disturbed(draft, &next).chain([id]).collect())
    });
    if draft.may("", [gate]) {
        replace(draft, &next, "the spec has changed");
    }
}

/// Returns the members, ordered by the position of their group in the spec.
fn in_order<'a>(draft: &Draft<'a>) -> impl Iterator<Item = Instance<'a>> {
    let spec = draft.spec;
    let instances: Vec<Instance> =
        spec.groups.iter().flat_map(|group| draft.instances.members(&group.name)).cloned().collect();
    instances.into_iter()
}

/// Returns whether the instance's pod was rendered from an outdated spec.
pub fn is_outdated(observed: &Observed, instance: &Instance) -> bool {
    let wanted = observed.wanted.hashes.get(instance.group);
    instance.pod.is_some_and(|pod| wanted.is_some_and(|wanted| *wanted != pod.hash))
}

/// Returns the reason to wait before updating another pod, if any.
fn waits(draft: &mut Draft) -> Option<(Reason, String)> {
    let rollout = &draft.spec.rollout;
    let (min_ready, max) =
        (Span::seconds(u64::from(rollout.min_ready_seconds)), rollout.max_unavailable_in_group as usize);
    let next =
        in_order(draft).find(|instance| is_outdated(draft.observed, instance) && instance.is_healthy())?;
    // An instance that may be lost does not block the rollout here. A separate check ensures that every shard keeps a
    // majority without it.
    let counts = |instance: &Instance| {
        let holds = match instance.role {
            Role::Member => true,
            Role::Leaving(_) => instance.node.is_some(),
            Role::Replacement | Role::Retired => false,
        };
        holds && !draft.evidence.contains_key(instance.name)
    };
    let (well, away): (Vec<Instance>, Vec<Instance>) =
        draft.select(counts).into_iter().partition(Instance::is_healthy);
    for instance in &away {
        if let Some(stuck) = stuck(draft, instance) {
            return Some((Reason::RolloutStuck, stuck));
        }
    }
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
    let trouble = super::evidence::trouble(draft.observed, instance)
        .unwrap_or_else(|| format!("{} is not ready", instance.name));
    Some(format!("{trouble}; the rollout is stopped: correct the spec"))
}

/// Returns the node IDs of the unready or unreachable instances, other than `next`.
fn disturbed<'a>(draft: &Draft<'a>, next: &Instance) -> impl Iterator<Item = &'a str> {
    let others = draft.select(|instance| instance.name != next.name && !instance.is_healthy());
    others.into_iter().filter_map(|instance| instance.node_id())
}

fn replace(draft: &mut Draft, instance: &Instance, why: &str) {
    let Some(pod) = instance.pod else { return };
    let why = match pod.changes.as_str() {
        "" => why.to_owned(),
        changes => format!("{why}: {changes}"),
    };
    let message = format!("recreating pod {}: {why}", instance.name);
    if draft.delete_pod(instance, Deletion::Rollout, &why) {
        draft.event_on_success(instance.name, false, "PodChanged", message);
    }
}
