//! Detects lost instances. The evidence ranges from an explicit request to a likely failure, and each kind has its own
//! grace period.
//!
//! A pod waiting for CPU or memory, a cordoned machine, a crash loop and a failed image pull are *not* evidence,
//! because rebuilding the data elsewhere would not fix them. [`trouble`] describes such problems to the user.

use super::instances::{Instance, Instances, Role};
use super::observed::{
    Claim, ClaimPhase, Contents, Host, Machine, Membership, Ms, Observed, Pod, TroubleKind, Volume,
};
use super::{problems, refill, removal, restore};
use operator_resources::{FailurePolicy, Span, names};

/// Time after the start of a container in which its node is not suspected for a sickness. Its peers may still get its
/// former address from DNS.
const WARM_UP: Ms = 90_000;

/// Evidence that an instance is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub kind: Kind,
    pub message: String,
    pub remedy: Remedy,
}

/// The response to evidence whose grace period has elapsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Replace the instance, because its data was lost with the machine or the volume.
    Replace,
    /// Copy the data to the same volume again, because that is empty.
    Refill,
    /// Force-delete the pod, so that it restarts on another machine. Only the machine is lost, not the volume.
    Free,
}

/// Kinds of evidence, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The user requested the replacement.
    Requested,
    /// The machine has the out-of-service taint.
    OutOfService,
    /// The PVC or its volume is missing, or the volume is empty, failing or holds another node's data.
    VolumeLost,
    /// The machine's Node object was deleted, or a different machine now has its name.
    MachineGone,
    /// The pod is unschedulable because its volume is tied to a machine that does not exist, or that another instance
    /// has taken.
    VolumeUnreachable,
    /// The machine is not ready, and the other database nodes cannot reach the instance.
    MachineSilent,
    /// The machine is marked for removal, and the instance is down, so it cannot hand over its data.
    MachineLeaving,
    /// The instance runs, but the database finds it sick.
    Sick,
}

impl Kind {
    /// Returns the name used in PVC annotations, the status and Events.
    pub fn word(self) -> &'static str {
        match self {
            Kind::Requested => "Requested",
            Kind::OutOfService => "OutOfService",
            Kind::VolumeLost => "VolumeLost",
            Kind::MachineGone => "NodeGone",
            Kind::VolumeUnreachable => "VolumeUnreachable",
            Kind::MachineSilent => "NodeNotReady",
            Kind::MachineLeaving => "NodeLeaving",
            Kind::Sick => "NodeSick",
        }
    }

    /// Returns how long the evidence must persist before the operator acts.
    pub fn grace(self, policy: &FailurePolicy) -> Span {
        match self {
            Kind::Requested | Kind::OutOfService => Span(0),
            Kind::VolumeLost | Kind::MachineGone => policy.node_gone_grace,
            Kind::VolumeUnreachable | Kind::MachineLeaving => policy.pending_volume_grace,
            Kind::MachineSilent | Kind::Sick => policy.node_not_ready_grace,
        }
    }
}

/// Returns the strongest evidence that the instance is lost, if any.
pub fn evidence(observed: &Observed, instances: &Instances, instance: &Instance) -> Option<Evidence> {
    let sickness = || {
        let pod = instance.pod.filter(|pod| !pod.deleting)?;
        pod.started.filter(|started| observed.now - started >= WARM_UP)?;
        let message = format!("its node {}", instance.sickness()?);
        Some(Evidence { kind: Kind::Sick, message, remedy: Remedy::Replace })
    };
    of_platform(observed, instances, instance).or_else(sickness)
}

/// Returns the strongest evidence from the instance's Kubernetes objects.
fn of_platform(observed: &Observed, instances: &Instances, instance: &Instance) -> Option<Evidence> {
    let found = |kind, message: String| Some(Evidence { kind, message, remedy: Remedy::Replace });
    let claim = instance.claim;
    if claim.is_some_and(|claim| claim.replace) {
        return found(Kind::Requested, "its replacement was requested".into());
    }
    // A restored PVC may take long to bind, and its annotations describe the original.
    let is_unbound = claim.is_some_and(|claim| claim.phase == ClaimPhase::Pending && !claim.deleting);
    if is_unbound || restore::is_copy(observed, instance) {
        return None;
    }
    if is_vacated(instances, instance) {
        let advice = refill::advice(observed, instance.name);
        return found(
            Kind::VolumeLost,
            format!("its volume is lost, and its pod has left the machine; {advice}"),
        );
    }
    if objects_lost(observed, instance).is_none()
        && let Some(evidence) = refill::evidence(observed, instances, instance)
    {
        return Some(evidence);
    }
    if pinned(observed, instance) == Some(false) {
        // A network volume can follow the pod to another machine, so losing the machine loses only the pod.
        return match volume_lost(observed, instance) {
            Some(message) => found(Kind::VolumeLost, message),
            None => pod_lost(observed, instances, instance),
        };
    }
    let name = instances.machine(instance);
    let object = instances.machine_object(instance);
    if object.is_some_and(|machine| machine.out_of_service) {
        let machine = name.unwrap_or_default();
        return found(Kind::OutOfService, format!("machine {machine} has the out-of-service taint"));
    }
    if let Some(message) = volume_lost(observed, instance) {
        return found(Kind::VolumeLost, message);
    }
    if let Some(message) = taken(observed, instances, instance) {
        return found(Kind::VolumeUnreachable, message);
    }
    if has_moved(observed, instance, name) {
        return None;
    }
    if let (Some(machines), Some(host)) = (&observed.machines, last_host(instance, name)) {
        match machines.get(&host.name) {
            None => return found(Kind::MachineGone, format!("machine {} is gone", host.name)),
            Some(machine) if is_another(&host, machine) => {
                let message =
                    format!("machine {} was replaced by another machine with the same name", host.name);
                return found(Kind::MachineGone, message);
            }
            Some(_) => {}
        }
    }
    if let Some(message) = unreachable(observed, instance) {
        return found(Kind::VolumeUnreachable, message);
    }
    if is_silent(object?, instance) {
        return found(Kind::MachineSilent, silent(name.unwrap_or_default()));
    }
    if instance.is_placed() && instance.is_down() && removal::is_marked(observed, instances, instance) {
        return found(
            Kind::MachineLeaving,
            format!("machine {} is marked for removal, and the instance is down", name?),
        );
    }
    None
}

/// Returns whether a recorded suspicion has no evidence now only because a status request went unanswered.
pub fn is_unanswered(observed: &Observed, instances: &Instances, instance: &Instance, why: &str) -> bool {
    let pod = instance.pod.filter(|pod| pod.machine.is_some());
    if why == Kind::VolumeLost.word() {
        pod.is_some_and(|pod| !pod.containers_ready)
    } else if why == Kind::Sick.word() {
        observed.database.is_none()
    } else if why == Kind::MachineSilent.word() {
        let needs_machine = pod.is_some() || pinned(observed, instance) != Some(false);
        !instance.is_up() && needs_machine && instances.machine_is_away(instance)
    } else {
        why == Kind::MachineLeaving.word()
            && !instance.is_up()
            && removal::is_marked(observed, instances, instance)
    }
}

/// Returns whether a PVC records that its volume is destroyed, and not merely unreachable, or the user has given it up.
///
/// A node that reports errors or unexpected files on its volume is replaced, but the volume may still hold its samples.
pub fn is_gone_for_good(claim: &Claim, pod: Option<&Pod>) -> bool {
    let trouble = pod.and_then(|pod| pod.trouble.as_ref()).map(|trouble| trouble.kind);
    let is_mounted = matches!(
        trouble,
        Some(TroubleKind::Wiped | TroubleKind::EmptyDisk | TroubleKind::Foreign | TroubleKind::DiskFailed)
    );
    let kinds = [Kind::OutOfService, Kind::VolumeLost, Kind::MachineGone, Kind::VolumeUnreachable];
    let is_lost =
        claim.suspect.as_ref().is_some_and(|suspect| kinds.map(Kind::word).contains(&&*suspect.why));
    claim.replace || (is_lost && !is_mounted)
}

/// Returns whether the pod that showed the loss of the volume was deleted for the instance's replacement.
fn is_vacated(instances: &Instances, instance: &Instance) -> bool {
    let recorded =
        instance.claim.filter(|claim| claim.vacated.is_some()).and_then(|claim| claim.suspect.as_ref());
    recorded.is_some_and(|suspect| suspect.why == Kind::VolumeLost.word())
        && instances.successor(instance.name).is_some()
        && instance.pod.is_none_or(|pod| pod.deleting || pod.machine.is_none())
}

/// Returns whether the pod is waiting for a local volume that is now on another machine than the `recorded` one.
fn has_moved(observed: &Observed, instance: &Instance, recorded: Option<&str>) -> bool {
    instance.pod.is_none_or(|pod| pod.machine.is_none())
        && holders(observed, instance).iter().any(|(name, _)| Some(name.as_str()) != recorded)
}

/// Returns evidence that a pod with a network volume has lost its machine.
///
/// There is no evidence while the database node responds. Only the pod's *current* machine counts: once the pod has
/// left a lost machine, for whatever reason, no further action is needed.
fn pod_lost(observed: &Observed, instances: &Instances, instance: &Instance) -> Option<Evidence> {
    let name = instance.pod?.machine.as_deref()?;
    if !instance.is_down() {
        return None;
    }
    let found = |kind, message: String| Some(Evidence { kind, message, remedy: Remedy::Free });
    let Some(machine) = instances.machine_object(instance) else {
        observed.machines.as_ref()?;
        return found(Kind::MachineGone, format!("machine {name} is gone"));
    };
    if machine.out_of_service {
        return found(Kind::OutOfService, format!("machine {name} has the out-of-service taint"));
    }
    // A ready machine with this name starts the pod itself, even if it is a different machine.
    if !machine.ready && last_host(instance, Some(name)).is_some_and(|host| is_another(&host, machine)) {
        let message = format!("machine {name} was replaced by another machine with the same name");
        return found(Kind::MachineGone, message);
    }
    is_silent(machine, instance).then(|| silent(name)).and_then(|message| found(Kind::MachineSilent, message))
}

/// Returns whether the machine is not ready and the other database nodes cannot reach the instance.
fn is_silent(machine: &Machine, instance: &Instance) -> bool {
    !machine.ready && instance.is_unheard()
}

fn silent(machine: &str) -> String {
    format!("machine {machine} is not ready, and the other nodes cannot reach the instance")
}

/// Describes the reason that the instance's pod does not run, if Kubernetes or the node reports one.
pub fn trouble(observed: &Observed, instance: &Instance) -> Option<String> {
    let pod = instance.pod?;
    if let Some(trouble) = &pod.trouble {
        let (name, message) = (instance.name, &trouble.message);
        return Some(match trouble.kind {
            TroubleKind::VolumeMissing => format!("{name}: {}: {message}", TroubleKind::Mount.words()),
            kind @ TroubleKind::Copied => format!(
                "{name}: {}: {message}; if the claims were restored from another namespace, annotate each with {}=ORIGINAL_NAMESPACE",
                kind.words(),
                names::HOME
            ),
            // The node's own advice is for clusters without the operator.
            kind @ TroubleKind::Wiped => {
                format!("{name}: {}: {}", kind.words(), refill::advice(observed, name))
            }
            kind @ TroubleKind::EmptyDisk => format!("{name}: {}", kind.words()),
            kind => format!("{name}: {}: {message}", kind.words()),
        });
    }
    let message = pod.unschedulable.as_ref()?;
    let name = instance.name;
    let replace = format!("kubectl annotate pvc {} {}=true", names::claim(name), names::REPLACE);
    if let Some(machine) = cordoned(observed, instance) {
        return Some(format!(
            "{name} waits for machine {machine}, which holds its volume and is cordoned: kubectl uncordon {machine}, or, if it does not come back, {replace}"
        ));
    }
    // An operator that may not read volumes cannot tell whether the pod needs its last machine.
    let last = instance.claim.and_then(|claim| claim.host.as_ref()).filter(|_| observed.volumes.is_none());
    let occupant = last.and_then(|host| {
        let (other, _) = observed.pods.iter().find(|(_, pod)| pod.machine.as_ref() == Some(&host.name))?;
        // Without a leader nothing is replaced, and the instance may be the missing voter.
        let advice = if observed.database.as_ref().is_some_and(|database| !database.has_leader) {
            format!("if that one has lost its data: kubectl delete pod {other}")
        } else {
            format!("if its volume is local: {replace}")
        };
        Some(format!("; {other} now runs on its machine {}, so {advice}", host.name))
    });
    // The machine is unknown if the pod was deleted before it first ran.
    let is_unused = |claim: &&Claim| {
        claim.volume.is_some() && claim.host.is_none() && claim.contents == Contents::Nothing
    };
    let unused = instance.claim.filter(is_unused).filter(|_| observed.volumes.is_none());
    let unused = unused.map(|_| format!("; it has no data yet, so if its volume is local: {replace}"));
    let is_new = instance.claim.is_some_and(|claim| claim.volume.is_none());
    let shortage =
        problems::shortage(observed, instance.group).filter(|_| is_new).map(|it| format!("; {it}"));
    Some(format!(
        "{name} cannot be scheduled: {message}{}",
        occupant.or(unused).or(shortage).unwrap_or_default()
    ))
}

/// Returns the instance's last machine. Uses the identity recorded on the PVC, unless the pod is now on a machine with
/// a different `name`.
fn last_host(instance: &Instance, name: Option<&str>) -> Option<Host> {
    let noted = instance.claim.and_then(|claim| claim.host.clone());
    match (noted, name) {
        (Some(host), Some(name)) if host.name == name => Some(host),
        (_, Some(name)) => Some(Host { name: name.into(), ..Host::default() }),
        (noted, None) => noted,
    }
}

/// Returns whether `machine` differs from the recorded `host`. A machine that re-registers with a new Node object is
/// the same machine, but a reinstalled machine is not. Compares Node UIDs if a machine ID is missing.
fn is_another(host: &Host, machine: &Machine) -> bool {
    let differ = |a: &str, b: &str| !a.is_empty() && !b.is_empty() && a != b;
    if host.machine.is_empty() || machine.machine.is_empty() {
        differ(&host.uid, &machine.uid)
    } else {
        host.machine != machine.machine
    }
}

/// Returns whether the instance's volume is local to specific machines, or `None` if that is unknown.
pub fn pinned(observed: &Observed, instance: &Instance) -> Option<bool> {
    Some(volume(observed, instance)?.affinity.is_local(observed.machines.as_ref()?))
}

/// Returns the machines that hold the instance's volume. A network volume has none.
pub fn holders<'a>(observed: &'a Observed, instance: &Instance) -> Vec<(&'a String, &'a Machine)> {
    let known = volume(observed, instance).zip(observed.machines.as_ref());
    known.map_or(Vec::new(), |(volume, machines)| volume.affinity.holders(machines).collect())
}

/// Returns the instance's PersistentVolume, if known.
pub fn volume<'a>(observed: &'a Observed, instance: &Instance) -> Option<&'a Volume> {
    observed.volumes.as_ref()?.get(instance.claim?.volume.as_ref()?)
}

fn volume_lost(observed: &Observed, instance: &Instance) -> Option<String> {
    objects_lost(observed, instance).or_else(|| contents_lost(observed, instance))
}

/// Returns a message if the instance's PVC or PersistentVolume is gone, or about to go.
fn objects_lost(observed: &Observed, instance: &Instance) -> Option<String> {
    let Some(claim) = instance.claim else {
        return Some("its claim is gone".into());
    };
    if let Some(drill) = super::drill::loses(instance) {
        return Some(format!("drill {drill} simulates the loss of its volume"));
    }
    if claim.deleting {
        return Some("its claim is being deleted".into());
    }
    if claim.phase == ClaimPhase::Lost {
        return Some("its claim has lost its volume".into());
    }
    if let (Some(volumes), Some(volume)) = (&observed.volumes, &claim.volume) {
        match volumes.get(volume) {
            None => return Some(format!("its volume {volume} is gone")),
            Some(found) if found.failed => return Some(format!("its volume {volume} has failed")),
            Some(_) => {}
        }
    }
    None
}

/// Returns a message if the instance's pod does not find its data on the volume.
fn contents_lost(observed: &Observed, instance: &Instance) -> Option<String> {
    let pod = instance.pod?;
    if instance.claim?.node_id.is_some() && pod.answer == Some(Membership::Waiting) {
        return Some(
            "its volume is empty: the node was a member, but is now waiting to join a cluster".into(),
        );
    }
    let trouble = pod.trouble.as_ref()?;
    let is_lost = match trouble.kind {
        // The node's message has advice for other platforms.
        kind @ TroubleKind::Wiped if instance.role == Role::Member => {
            return Some(format!("{}: {}", kind.words(), refill::advice(observed, instance.name)));
        }
        TroubleKind::Wiped | TroubleKind::EmptyDisk | TroubleKind::Foreign | TroubleKind::DiskFailed => true,
        // A network volume may only be temporarily unreachable.
        TroubleKind::VolumeMissing => pinned(observed, instance) != Some(false),
        TroubleKind::Mount
        | TroubleKind::Removed
        | TroubleKind::Image
        | TroubleKind::Start
        | TroubleKind::Copied
        | TroubleKind::Crash => false,
    };
    is_lost.then(|| format!("{}: {}", trouble.kind.words(), trouble.message))
}

/// Returns the machine that holds the instance's local volume, if that machine is cordoned.
fn cordoned<'a>(observed: &'a Observed, instance: &Instance) -> Option<&'a str> {
    let (name, machine) = *holders(observed, instance).first()?;
    machine.cordoned.then_some(name.as_str())
}

fn unreachable(observed: &Observed, instance: &Instance) -> Option<String> {
    let pod = instance.pod?;
    pod.unschedulable.as_ref()?;
    let affinity = &volume(observed, instance)?.affinity;
    let machines = observed.machines.as_ref()?;
    (affinity.is_local(machines) && affinity.holders(machines).next().is_none())
        .then(|| format!("its volume is on machine {}, which does not exist", affinity.describe(machines)))
}

/// Returns a message if the instance's local volume is on a machine where another instance runs and will stay. Only
/// one pod runs on a machine, so the instance can never return.
fn taken(observed: &Observed, instances: &Instances, instance: &Instance) -> Option<String> {
    instance.pod.filter(|pod| pod.unschedulable.is_some() && pod.machine.is_none())?;
    let (machine, _) = *holders(observed, instance).first()?;
    let runs = |pod: &Pod| pod.machine.as_ref() == Some(machine) && pod.containers_ready && !pod.deleting;
    let occupant = instances.all.values().find(|other| other.pod.is_some_and(runs))?;
    // An occupant without shards gives the machine back.
    let stays = occupant.role == Role::Member
        && (occupant.is_placed() || observed.database.is_none())
        && instances.successor(occupant.name).is_none()
        && evidence(observed, instances, occupant).is_none();
    stays.then(|| format!("its volume is on machine {machine}, where {} runs", occupant.name))
}
