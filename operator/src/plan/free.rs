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

use super::action::{Action, End, Reason};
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
            Role::Member | Role::Newcomer => true,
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
    let (Some(pod), Some(machine)) = (instance.pod, draft.instances.machine(instance)) else { return };
    if !volume(observed, instance).is_some_and(|volume| volume.exclusive) {
        let message = format!(
            "nothing keeps what may still run on machine {machine} from writing to the volume of {}: switch the machine off for good, and {}",
            instance.name,
            by_hand(instance)
        );
        draft.defer(instance.name, Reason::NetworkVolume, message);
        return;
    }
    if draft.is_disruptive() {
        return;
    }
    let mut gates = vec![gates::mode(spec, false)];
    // An instance without data needs no safety gates, and must not delay the creation of the database.
    if replace::holds_something(draft, instance) {
        gates.extend([
            gates::database(observed).map(drop),
            gates::zone(observed, spec, instance.group),
            gates::infrastructure(spec, &draft.instances, false),
            gates::alone(spec, observed.database.as_ref(), &draft.instances, instance),
            replace::others_hold(draft, instance),
        ]);
    }
    if !draft.may(instance.name, gates.into_iter().map(|gate| with_the_way_out(gate, instance, machine))) {
        return;
    }
    let why = format!("machine {machine} does not answer, and the volume can be used on another");
    let message = format!("the pod {} is taken off: {why}", instance.name);
    let (name, uid) = (instance.name.to_owned(), pod.uid.clone());
    if draft.act(Action::DeletePod { instance: name, uid, end: End::Force, why }) {
        draft.tell_of_it(instance.name, false, "PodFreed", message);
    }
}

/// Adds the manual override to a failed gate's message. It suggests force-deleting the pod, because a replacement would
/// needlessly copy all the data.
fn with_the_way_out(gate: Gate, instance: &Instance, machine: &str) -> Gate {
    gate.map_err(|(reason, message)| match reason {
        Reason::Manual => {
            let hand = by_hand(instance);
            (reason, format!("failurePolicy.mode is Manual: if machine {machine} is off for good, {hand}"))
        }
        Reason::QuorumLost | Reason::TooManyAway => {
            let hand = by_hand(instance);
            (
                reason,
                format!("{message}; its volume is not lost: if machine {machine} is off for good, {hand}"),
            )
        }
        _ => (reason, message),
    })
}

fn by_hand(instance: &Instance) -> String {
    format!("delete its pod: kubectl delete pod {} --grace-period=0 --force", instance.name)
}

/// Reports a deferral for a pod that has left an unavailable machine and is waiting for its volume to be detached.
fn waits_for_its_volume(draft: &mut Draft, instance: &Instance) {
    let (Some(claim), Some(pod)) = (instance.claim, instance.pod) else { return };
    let (Some(host), Some(machine)) = (&claim.host, &pod.machine) else { return };
    let starts = !pod.containers_ready && !pod.deleting && pod.trouble.is_none() && instance.is_silent();
    let left = host.name != *machine
        && draft.observed.machines.as_ref().is_some_and(|machines| {
            machines.get(&host.name).is_none_or(|machine| !machine.ready)
                && machines.get(machine).is_some_and(|machine| machine.ready)
        });
    if starts && left && pinned(draft.observed, instance) == Some(false) {
        let message = format!(
            "{} starts on machine {machine} when Kubernetes has taken its volume from machine {}: that lasts up to six minutes, and no time if {} is off \
             for good and has the taint node.kubernetes.io/out-of-service",
            instance.name, host.name, host.name
        );
        draft.defer(instance.name, Reason::NetworkVolume, message);
    }
}
