//! Keeps the machine of a local volume for its instance, also while no pod runs there.
//!
//! The operator annotates such a machine against autoscalers until its PVC is [released](release). New instances are
//! kept off it by the order in which pods are created, and not by an affinity: Karpenter adds no machine for a pod
//! that excludes machines by name, and the Cluster Autoscaler copies a machine's labels into its model of a new one.

use super::action::{Note, Reason};
use super::draft::Draft;
use super::evidence::{holders, pinned, volume};
use super::instances::{Instance, Role};
use super::observed::{Claim, Contents, Leaving, Machine};
use super::{collect, gates, removal, replace, restart, storage, template};
use operator_resources::Group;

/// The label of a machine that Karpenter has created.
const KARPENTER: &str = "karpenter.sh/nodepool";

/// Records on each PVC whether autoscalers may remove its machine.
pub fn release(draft: &mut Draft) {
    for instance in draft.all() {
        let Some(claim) = instance.claim.filter(|claim| !claim.deleting) else { continue };
        let is_rebuilt = || {
            let mut database = draft.observed.database.iter();
            collect::may_be_deleted(draft, &instance) && database.any(|it| gates::rebuilt(it, claim).is_ok())
        };
        let has_left = claim.retired.is_some() && instance.node.is_none() && (claim.released || is_rebuilt());
        let is_released = has_left || !draft.spec.disruption_budget.enabled;
        if claim.released != is_released && !holders(draft.observed, &instance).is_empty() {
            draft.note(&instance, Note::Release(is_released));
        }
    }
}

/// Returns the machine to which the instance's pod has to return, if it is away from it and could run there.
fn awaited<'a>(draft: &Draft<'a>, instance: &Instance) -> Option<(&'a String, &'a Machine)> {
    instance.claim.filter(|claim| claim.is_used() && claim.retired.is_none() && !claim.deleting)?;
    let is_needed = !matches!(instance.role, Role::Leaving(Leaving::Abandoned) | Role::Retired)
        && !draft.evidence.contains_key(instance.name);
    if !is_needed || instance.pod.is_some_and(|pod| pod.machine.is_some()) {
        return None;
    }
    let template = template::next(draft, instance);
    let fits = |machine: &Machine| {
        machine.ready && restart::unfit(draft.spec, instance, &template, machine).is_none()
    };
    holders(draft.observed, instance).into_iter().find(|(_, machine)| fits(machine))
}

fn is_occupied(draft: &Draft, machine: &str) -> bool {
    draft.observed.pods.values().any(|pod| pod.machine.as_deref() == Some(machine))
}

fn is_in(group: &Group, machine: &Machine) -> bool {
    group.topology.iter().all(|topology| machine.has(&topology.key, &topology.values))
}

/// Checks that a new pod of the instance cannot take the machine that another instance returns to.
pub fn gate(draft: &Draft, instance: &Instance) -> gates::Gate {
    if pinned(draft.observed, instance) == Some(true) {
        return Ok(());
    }
    let at_risk = |other: &Instance| {
        let (name, machine) = awaited(draft, other)?;
        // A pod that does not fit its free machine may never return.
        let is_stuck = other.is_unschedulable() && !is_occupied(draft, name);
        (!is_stuck && draft.spec.group(instance.group).is_none_or(|group| is_in(group, machine)))
            .then(|| format!("its pod is created once {} is back on machine {name}", other.name))
    };
    draft.instances.all.values().find_map(at_risk).map_or(Ok(()), |message| Err((Reason::Busy, message)))
}

/// Returns the instance whose machine `new` has taken, if `new` has no shards yet.
pub fn displaced<'a>(draft: &Draft<'a>, new: &Instance) -> Option<&'a str> {
    let is_empty = draft.is_founded && !replace::may_hold_data(draft, new);
    let machine = new.pod?.machine.as_ref().filter(|_| is_empty)?;
    let needs_it = |other: &&Instance| awaited(draft, other).is_some_and(|(name, _)| name == machine);
    draft.instances.all.values().find(needs_it).map(|other| other.name)
}

/// Removes new instances from the machines that others need. Their pods were pending when those machines became free.
pub fn give_back(draft: &mut Draft) {
    for new in draft.select(|instance| matches!(instance.role, Role::Member | Role::Replacement)) {
        if let Some(other) = displaced(draft, &new) {
            replace::abandon(draft, &new, &format!("{other} needs the machine"));
        }
    }
}

/// The state of the protection against autoscalers.
pub enum Protection {
    /// No volume is local, or the user has turned the protection off.
    Unneeded,
    Complete,
    /// This machine lacks the annotations.
    Missing(String),
    /// Karpenter would not wait for the pod on this machine.
    Tolerated(String),
}

pub fn protection(draft: &Draft) -> Protection {
    let has_data = |instance: &Instance| {
        instance.claim.is_some_and(|claim| matches!(claim.contents, Contents::Of(_)) && !claim.released)
    };
    let machines =
        Vec::from_iter(draft.select(has_data).iter().flat_map(|instance| holders(draft.observed, instance)));
    let is_tolerated = removal::is_tolerated(&draft.spec.pod_template.tolerations);
    let tolerated =
        machines.iter().find(|(_, machine)| is_tolerated && machine.labels.contains_key(KARPENTER));
    match (machines.iter().find(|(_, machine)| !machine.is_protected), tolerated) {
        _ if machines.is_empty() || !draft.spec.disruption_budget.enabled => Protection::Unneeded,
        (Some((name, _)), _) => Protection::Missing((*name).clone()),
        (None, Some((name, _))) => Protection::Tolerated((*name).clone()),
        (None, None) => Protection::Complete,
    }
}

/// Returns whether no autoscaler would add a machine for a replacement of the instance. The Cluster Autoscaler cannot
/// know that a new machine would have a static volume, or free space in a driver that publishes it. Karpenter adds one.
fn needs_spare(draft: &Draft, instance: &Instance) -> bool {
    let class = instance.claim.and_then(|claim| storage::class(draft.observed, claim));
    let is_unforeseen = class.is_some_and(|class| class.is_static)
        || volume(draft.observed, instance).is_some_and(|volume| volume.is_scheduled_by_capacity);
    is_unforeseen
        && holders(draft.observed, instance)
            .iter()
            .any(|(_, machine)| !machine.labels.contains_key(KARPENTER))
}

/// Returns the groups that depend on a spare machine, each with whether it has one.
pub fn spares<'a>(draft: &Draft<'a>) -> Vec<(&'a str, bool)> {
    let has_spare = |group: &Group, member: &Instance| {
        let all = draft.instances.all.values();
        let used =
            Vec::from_iter(all.flat_map(|instance| holders(draft.observed, instance)).map(|(name, _)| name));
        let template = draft.spec.template(&group.name);
        let is_static =
            |claim: &&Claim| storage::class(draft.observed, claim).is_some_and(|class| class.is_static);
        let static_class = member.claim.filter(is_static).and_then(|claim| claim.class.as_ref());
        draft.observed.machines.iter().flat_map(|machines| machines.iter()).any(|(name, machine)| {
            let mut volumes = draft.observed.volumes.iter().flat_map(|volumes| volumes.values());
            let has_volume = static_class.is_none()
                || volumes
                    .any(|it| it.free_in.as_ref() == static_class && it.affinity.allows((name, machine)));
            let is_free = has_volume && !used.contains(&name) && !is_occupied(draft, name);
            is_free && machine.ready && restart::unfit(draft.spec, member, &template, machine).is_none()
        })
    };
    let of_group = |group: &'a Group| {
        let member = draft.instances.members(&group.name).find(|member| needs_spare(draft, member))?;
        Some((group.name.as_str(), has_spare(group, member)))
    };
    draft.spec.groups.iter().filter_map(of_group).collect()
}
