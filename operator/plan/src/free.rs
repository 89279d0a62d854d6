//! Force-deletes a pod whose machine is lost but whose network volume is intact.
//!
//! Kubernetes leaves a pod on an unreachable machine in *Terminating* until a user confirms that the machine is off.
//! Once the Pod object is deleted, the operator recreates it for the same PVC, the scheduler picks another machine, and
//! the volume is attached there. The instance keeps its identity: the placement does not change, and only missed writes
//! are copied.
//!
//! **The placement needs no fence.** The machine may only be partitioned, with the old process still running. But the
//! volume is attached to one machine at a time. Kubernetes detaches it before starting the new pod: immediately if the
//! old machine has unmounted it or is marked out of service, otherwise by force after six minutes. After that the old
//! process cannot fsync, so it cannot acknowledge writes. When the partition heals, the other nodes reject the old
//! process because they have seen a later start of the same node. A volume that both machines could write to is left to
//! the user.
//!
//! The gates for a replacement apply here too: if the real fault is the network, the old process may be needed once the
//! network recovers.

use super::action::{Deletion, Reason};
use super::draft::Draft;
use super::evidence::{Remedy, pinned, volume};
use super::gates::{self, Gate};
use super::instances::{Instance, Role};
use super::observed::Leaving;
use super::replace;

/// Force-deletes the next pod whose machine has been lost for longer than the grace period.
pub fn advance(draft: &mut Draft) {
    for instance in draft.all() {
        let must_run = match instance.role {
            Role::Member | Role::Replacement => true,
            // A scaled-in instance must run until it is drained.
            Role::Leaving(why) => why == Leaving::ScaleIn && instance.node.is_some(),
            Role::Retired => false,
        };
        if must_run {
            free(draft, &instance);
            waits_for_its_volume(draft, &instance);
        }
    }
}

fn free(draft: &mut Draft, instance: &Instance) {
    if replace::due(draft, instance, Remedy::Free).is_none() {
        return;
    }
    let (observed, spec) = (draft.observed, draft.spec);
    let (Some(_), Some(machine)) = (instance.pod, draft.instances.machine(instance)) else { return };
    if !volume(observed, instance).is_some_and(|volume| volume.exclusive) {
        let message = format!(
            "a process on machine {machine} could still write to the volume of {}: shut the machine down permanently, and {}",
            instance.name,
            manual_override(instance)
        );
        draft.defer(instance.name, Reason::NetworkVolume, message);
        return;
    }
    if draft.is_disruptive() {
        return;
    }
    let mut gates = vec![gates::mode(spec, false)];
    // An instance without data needs no safety checks, and must not delay the creation of the database.
    if replace::may_hold_data(draft, instance) {
        gates.extend([
            gates::database(observed).map(drop),
            gates::zone(observed, spec, instance.group),
            gates::infrastructure(spec, &draft.instances, false),
            gates::concurrency(spec, observed.database.as_ref(), &draft.instances, instance),
            replace::keeps_quorum(draft, instance),
        ]);
    }
    if !draft.may(instance.name, gates.into_iter().map(|gate| with_override(gate, instance, machine))) {
        return;
    }
    let why = format!("machine {machine} is unreachable, and the volume can move to another machine");
    let message = format!("force-deleting pod {}: {why}", instance.name);
    if draft.delete_pod(instance, Deletion::Force, &why) {
        draft.event_on_success(instance.name, false, "PodFreed", message);
    }
}

/// Adds advice to the message of a failed precondition: the user can force-delete the pod. It does not suggest a
/// replacement, which would needlessly copy all the data.
fn with_override(gate: Gate, instance: &Instance, machine: &str) -> Gate {
    let advice = format!("if machine {machine} is permanently down, {}", manual_override(instance));
    gate.map_err(|(reason, message)| match reason {
        Reason::Manual => (reason, format!("failurePolicy.mode is Manual: {advice}")),
        Reason::QuorumLost | Reason::TooManyAway => {
            (reason, format!("{message}; its volume is intact: {advice}"))
        }
        _ => (reason, message),
    })
}

fn manual_override(instance: &Instance) -> String {
    format!("delete its pod: kubectl delete pod {} --grace-period=0 --force", instance.name)
}

/// Reports a deferral for a pod that has left an unavailable machine and is waiting for its volume to be detached.
fn waits_for_its_volume(draft: &mut Draft, instance: &Instance) {
    let (Some(claim), Some(pod)) = (instance.claim, instance.pod) else { return };
    let (Some(host), Some(machine)) = (&claim.host, &pod.machine) else { return };
    let starts = !pod.containers_ready && !pod.deleting && pod.trouble.is_none() && instance.is_down();
    let left = host.name != *machine
        && draft.observed.machines.as_ref().is_some_and(|machines| {
            machines.get(&host.name).is_none_or(|machine| !machine.ready)
                && machines.get(machine).is_some_and(|machine| machine.ready)
        });
    if starts && left && pinned(draft.observed, instance) == Some(false) {
        let message = format!(
            "{} starts on machine {machine} once Kubernetes detaches its volume from machine {}, which takes up to six minutes; if {} is permanently down, skip the wait with the taint node.kubernetes.io/out-of-service",
            instance.name, host.name, host.name
        );
        draft.defer(instance.name, Reason::NetworkVolume, message);
    }
}
