//! Copies the data off a machine that is marked for removal, because its local disk will be destroyed.
//!
//! The old instance serves until its replacement has all the data. [`crate::budget`] allows no eviction meanwhile.

use super::draft::Draft;
use super::evidence::pinned;
use super::instances::{Instance, Instances, Role};
use super::observed::Observed;
use super::{gates, replace, restart};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use operator_resources::FailureMode;

/// The replacement reason for an instance whose machine is marked.
pub const REMOVAL: &str = "NodeRemoval";

/// The taints of Karpenter and of the Cluster Autoscaler on a machine that they are about to delete.
const TAINTS: [&str; 3] =
    ["karpenter.sh/disrupted", "karpenter.sh/disruption", "ToBeDeletedByClusterAutoscaler"];

/// Returns whether Karpenter would delete a machine without waiting for a pod with these tolerations.
pub fn is_tolerated(tolerations: &[Toleration]) -> bool {
    let taint = Taint { key: TAINTS[0].into(), effect: "NoSchedule".into(), ..Taint::default() };
    tolerations.iter().any(|toleration| restart::tolerates(toleration, &taint))
}

/// Returns whether the instance has a local volume, and would be replaced before its machine is removed.
fn is_protected(observed: &Observed, instance: &Instance) -> bool {
    observed.spec.as_ref().is_some_and(|spec| spec.failure_policy.mode != FailureMode::Off)
        && instance.role != Role::Retired
        && pinned(observed, instance) == Some(true)
}

/// Returns the pods that autoscalers must not evict.
pub fn protected_pods(observed: &Observed) -> Vec<&str> {
    let has_budget = observed.spec.as_ref().is_some_and(|spec| spec.disruption_budget.enabled);
    let all = Instances::of(observed).all.into_values();
    all.filter(|it| has_budget && it.pod.is_some() && is_protected(observed, it)).map(|it| it.name).collect()
}

/// Returns whether every drain of the instance's machine leads to a replacement.
pub fn is_replaced_on_cordon(observed: &Observed, instance: &Instance) -> bool {
    observed.spec.as_ref().is_some_and(|spec| spec.disruption_budget.replace_on_cordon)
        && is_protected(observed, instance)
}

/// Returns whether the instance's volume is about to be destroyed with its machine.
pub fn is_marked(observed: &Observed, instances: &Instances, instance: &Instance) -> bool {
    instances.machine_object(instance).is_some_and(|machine| {
        let is_removed = machine.deleting || machine.taints.iter().any(|taint| TAINTS.contains(&&*taint.key));
        (is_removed && is_protected(observed, instance))
            || (machine.cordoned && is_replaced_on_cordon(observed, instance))
    })
}

/// Returns whether deleting the instance's pod could let a drain finish, and destroy a volume that the user has not given up.
pub fn holds_machine(draft: &Draft, instance: &Instance) -> bool {
    let Draft { observed, instances, .. } = draft;
    let is_cordoned = instances.machine_object(instance).is_some_and(|machine| machine.cordoned);
    instance.pod.is_some_and(|pod| pod.machine.is_some())
        && instance.claim.is_some_and(|claim| !claim.replace)
        && (is_marked(observed, instances, instance)
            || is_cordoned && pinned(observed, instance) == Some(true))
}

/// Starts the replacement of each instance whose machine is marked. Deadlines for drains are short, so all start at once.
pub fn advance(draft: &mut Draft) {
    let is_due = |instance: &Instance| {
        draft.is_founded
            && matches!(instance.role, Role::Member | Role::Replacement)
            && is_marked(draft.observed, &draft.instances, instance)
            && draft.instances.successor(instance.name).is_none()
            && !draft.evidence.contains_key(instance.name)
    };
    for old in draft.select(is_due) {
        if !draft.may(old.name, [gates::database(draft.observed).map(drop)]) {
            continue;
        }
        if !old.is_placed() {
            replace::abandon(draft, &old, "its machine is marked for removal");
        } else if old.role == Role::Member && draft.may(old.name, [gates::mode(draft.spec, false)]) {
            replace::make(draft, &old, REMOVAL);
        }
    }
}
