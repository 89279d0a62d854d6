//! Removes departing instances from the database, then deletes their pods and, last, their PVCs.

use super::action::{Action, Deletion, Note, Reason, Request};
use super::creation;
use super::draft::Draft;
use super::evidence::pinned;
use super::gates;
use super::instances::{Instance, Role};
use super::observed::{Claim, Contents, Health, Leaving};
use operator_resources::DeletePolicy;
use std::collections::BTreeSet;

/// Plans the next removal step for every leaving or retired instance.
pub fn advance(draft: &mut Draft) {
    for instance in draft.all() {
        match instance.role {
            Role::Leaving(why) => leave(draft, &instance, why),
            Role::Retired => retire(draft, &instance),
            // No other step would remove the node from the placement.
            Role::Member if is_deleted_empty(draft, &instance) => leave(draft, &instance, Leaving::Abandoned),
            Role::Member | Role::Replacement => {}
        }
    }
}

/// Returns whether the user deleted the instance's PVC before it held data. Such an instance leaves without a note.
pub fn is_deleted_empty(draft: &Draft, instance: &Instance) -> bool {
    instance.claim.is_none() && (draft.is_discardable || !instance.is_placed())
}

fn leave(draft: &mut Draft, instance: &Instance, why: Leaving) {
    let observed = draft.observed;
    if draft.is_discardable {
        let it = "no client has written to it yet";
        let goes = why == Leaving::Abandoned && pod_is_gone(draft, instance, it);
        if goes && creation::is_over(draft) && may_be_deleted(draft, instance) {
            delete_claim(draft, instance, it);
        }
        return;
    }
    let Some(database) = &observed.database else { return };
    let Some((id, node)) = instance.node else {
        match why {
            Leaving::Abandoned => discard(draft, instance, "it never held data"),
            // The node never joined, or left the database before the operator could record that on its PVC.
            Leaving::ScaleIn => depart(draft, instance),
        }
        return;
    };
    let is_under_way =
        database.jobs.iter().any(|job| job.kind == "remove" && job.leaving.as_deref() == Some(id));
    let silent = node.health == Health::Down;
    if draft.is_disruptive() || node.health == Health::Suspect || (is_under_way && !silent) {
        return;
    }
    // The node may return soon with its replicas. If it does not, it is treated like any other lost node.
    if silent
        && instance.is_placed()
        && why == Leaving::ScaleIn
        && super::replace::lost(draft, instance).is_none()
    {
        let message = format!("{} is unreachable; it will be drained when it returns", instance.name);
        return draft.defer(instance.name, Reason::Starting, message);
    }
    // Removing a node while another is down would leave even fewer nodes to vote and hold replicas. The exception is a
    // node that can neither return nor be replaced while this standby occupies its machine.
    let lacks_machine =
        |new: &Instance| new.group == instance.group && new.pod.is_none_or(|pod| pod.machine.is_none());
    let unreplaced = draft.instances.replacements().filter(|(new, _)| lacks_machine(new));
    let blocked = unreplaced
        .filter_map(|(_, old)| draft.instances.get(old))
        .chain(draft.instances.displaced_by(instance));
    let without =
        blocked.filter(|_| !instance.is_placed()).filter_map(Instance::node_id).chain([id]).collect();
    let quorum = if silent {
        gates::quorum(database, &BTreeSet::from([id]))
    } else {
        gates::others_up(database, &without)
    };
    let gates = [gates::database(observed).map(drop), quorum];
    if draft.may(instance.name, gates) {
        draft.act(Action::Admin(Request::Remove { node: id.into(), lost: silent, epoch: database.epoch }));
    }
}

/// Cleans up an instance that has permanently left the placement.
fn retire(draft: &mut Draft, instance: &Instance) {
    if instance.node.is_some() {
        // A standby that answers would be drained first, and would look like a member meanwhile.
        if pod_is_gone(draft, instance, "its node was removed") && instance.is_down() {
            leave(draft, instance, Leaving::Abandoned);
        }
        return;
    }
    let claim = instance.claim;
    if let Some(Claim { leaving: Some(why), .. }) = claim {
        match why {
            Leaving::Abandoned => {
                discard(draft, instance, "it was removed from the placement and never held data")
            }
            Leaving::ScaleIn => depart(draft, instance),
        }
        return;
    }
    if claim.is_some_and(|claim| claim.retired.is_none()) {
        draft.note(instance, Note::Retire);
    }
    if !pod_is_gone(draft, instance, "it was replaced") {
        return;
    }
    let Some(claim) = claim else { return };
    let Some(since) = claim.retired else { return };
    // Keep the PVC until the replacement completes. If the replacement is lost, this disk may help a manual recovery.
    if draft.instances.successor(instance.name).is_some() || !may_be_deleted(draft, instance) {
        return;
    }
    if !may_come_back(draft, instance)
        || draft.has_elapsed(since, draft.spec.failure_policy.retain_lost_volumes)
    {
        delete_claim(draft, instance, "its replacement has all the data");
    }
}

/// Cleans up a scaled-in instance after it has left the placement.
fn depart(draft: &mut Draft, instance: &Instance) {
    let Some(claim) = instance.claim else {
        pod_is_gone(draft, instance, "its group was scaled in");
        return;
    };
    if claim.retired.is_none() {
        draft.note(instance, Note::Retire);
    }
    let gone = pod_is_gone(draft, instance, "its group was scaled in");
    if gone && may_be_deleted(draft, instance) && policy(draft, instance) == DeletePolicy::Delete {
        delete_claim(draft, instance, "its group was scaled in, and storage.deletePolicy is Delete");
    }
}

fn discard(draft: &mut Draft, instance: &Instance, why: &str) {
    // An abandoned instance may still have held client data, so `may_be_deleted` is checked here too.
    if pod_is_gone(draft, instance, why) && may_be_deleted(draft, instance) {
        delete_claim(draft, instance, why);
    }
}

/// Returns whether the PVC is safe to delete: either the database reports the instance as permanently removed, or the
/// operator created the PVC and no client was ever allowed to write to it.
pub fn may_be_deleted(draft: &Draft, instance: &Instance) -> bool {
    let has_nothing = instance.claim.is_some_and(|claim| claim.contents == Contents::Nothing);
    match &draft.observed.database {
        Some(database) => has_nothing || (instance.node.is_none() && database.gone.contains(instance.name)),
        // The node may have received replicas before its PVC was annotated.
        None => has_nothing && draft.is_discardable,
    }
}

/// Returns whether the instance has no pod. If it has a pod, plans the pod's deletion.
fn pod_is_gone(draft: &mut Draft, instance: &Instance, why: &str) -> bool {
    let Some(pod) = instance.pod else { return true };
    // An unavailable machine's kubelet would never confirm termination. Force deletion is safe because the node is
    // fenced: the other nodes reject its requests.
    let force = draft.instances.machine_is_away(instance);
    if !draft.is_disruptive() && (!pod.deleting || force) {
        draft.delete_pod(instance, if force { Deletion::Force } else { Deletion::Graceful }, why);
    }
    false
}

/// Deletes a PVC that [may be deleted](may_be_deleted), once any data on it has been rebuilt elsewhere.
fn delete_claim(draft: &mut Draft, instance: &Instance, why: &str) {
    let used = instance.claim.filter(|claim| claim.contents != Contents::Nothing && !claim.deleting);
    let rebuilt =
        draft.observed.database.as_ref().zip(used).map(|(database, claim)| gates::rebuilt(database, claim));
    if draft.may(instance.name, rebuilt) && !draft.is_disruptive() {
        draft.delete_claim(instance, why);
    }
}

/// Returns whether the volume may still be readable. This is false only for a local volume whose machine is known to be
/// gone.
fn may_come_back(draft: &Draft, instance: &Instance) -> bool {
    let is_pinned = pinned(draft.observed, instance).unwrap_or(true);
    let machines_known = draft.observed.machines.is_some();
    !is_pinned || !machines_known || draft.instances.machine_object(instance).is_some()
}

/// Returns the PVC delete policy of the instance's group.
pub fn policy(draft: &Draft, instance: &Instance) -> DeletePolicy {
    draft.spec.storage_of(instance.group).delete_policy
}
