//! Grows volumes: in place if the storage class allows expansion, otherwise by replacing instances one at a time.

use super::action::{Action, Reason};
use super::draft::Draft;
use super::gates;
use super::instances::{Instance, Role};
use super::observed::{Claim, ClaimPhase, Class, Observed};
use super::quantity::bytes;
use crate::api::ClusterSpec;

/// The replacement reason for an instance whose volume is too small.
pub const GROWTH: &str = "StorageGrowth";

/// Returns the PVC's storage class, or `None` if it has no class or the class is unknown.
fn class(observed: &Observed, claim: &Claim) -> Option<Class> {
    let classes = observed.classes.as_ref()?;
    match &claim.class {
        Some(name) => classes.get(name).copied(),
        None => classes.values().find(|class| class.is_default).copied(),
    }
}

/// Returns whether the instance's PVC requests less storage than the spec.
pub fn is_small(spec: &ClusterSpec, instance: &Instance) -> bool {
    let wanted = bytes(&spec.storage_of(instance.group).size);
    instance.claim.is_some_and(|claim| wanted.is_some_and(|wanted| claim.requested < wanted))
}

/// Expands PVCs that are too small, or replaces their instances.
pub fn advance(draft: &mut Draft) {
    let stays = |instance: &Instance| matches!(instance.role, Role::Member | Role::Replacement);
    for instance in draft.select(|instance| stays(instance) && is_small(draft.spec, instance)) {
        let Some(claim) = instance.claim else { continue };
        // If the class is unknown, try to expand and let the API server decide.
        let expands = class(draft.observed, claim).is_none_or(|class| class.expands);
        if expands && claim.phase == ClaimPhase::Bound {
            draft.act(Action::ExpandClaim { instance: instance.name.into(), uid: claim.uid.clone() });
        } else if !expands && instance.role == Role::Member {
            replace(draft, &instance);
        }
    }
}

fn replace(draft: &mut Draft, old: &Instance) {
    if draft.instances.replacements().next().is_some()
        || draft.is_disruptive()
        || draft.made().next().is_some()
    {
        return;
    }
    if !draft.evidence.is_empty() {
        draft.defer(
            old.name,
            Reason::Busy,
            "an instance may be lost; volumes are enlarged after it returns or is replaced",
        );
        return;
    }
    let Some((id, _)) = old.node else { return };
    let gate = gates::database(draft.observed)
        .and_then(|database| gates::settled(database, id).and(gates::quorum(database, &[id].into())));
    if draft.may(old.name, [gate]) {
        super::replace::make(draft, old, GROWTH);
    }
}
