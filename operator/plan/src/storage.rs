//! Grows volumes: in place if the storage class allows expansion, otherwise by replacing instances one at a time.
//!
//! A size or class that no volume could be found for can be taken back: the PVCs that still wait for one are dropped.

use super::action::{Action, Reason};
use super::draft::Draft;
use super::gates;
use super::instances::{Instance, Instances, Role};
use super::observed::{Claim, ClaimPhase, Class, Node, Observed};
use super::quantity::bytes;
use operator_resources::ClusterSpec;

/// The replacement reason for an instance whose volume is too small.
pub const GROWTH: &str = "StorageGrowth";

/// Returns the PVC's storage class, or `None` if it has no class or the class is unknown.
pub fn class(observed: &Observed, claim: &Claim) -> Option<Class> {
    let classes = observed.classes.as_ref()?;
    match &claim.class {
        Some(name) => classes.get(name).copied(),
        None => classes.values().find(|class| class.is_default).copied(),
    }
}

/// Returns whether the node has used four fifths of the space that it may use. A volume that is a folder of a larger
/// file system never has: other data counts as used there, and a larger claim would give no more space.
fn is_filling_up(claim: &Claim, node: &Node) -> bool {
    // Unlike the free space, the used space is still right if it was reported before an expansion.
    has_own_file_system(claim, node)
        && node.bytes_used > claim.capacity.saturating_sub(node.bytes_reserved) / 5 * 4
}

pub fn has_own_file_system(claim: &Claim, node: &Node) -> bool {
    node.bytes_total <= claim.capacity.saturating_add(claim.capacity / 4)
}

/// Returns whether the instance's volume will grow before it is full.
pub fn can_grow(draft: &Draft, instance: &Instance) -> bool {
    let storage = draft.spec.storage_of(instance.group);
    let largest = bytes(&storage.size).max(storage.max_size.as_ref().and_then(bytes)).unwrap_or(0);
    let volume = instance.claim.zip(instance.node);
    volume.is_some_and(|(claim, (_, node))| claim.capacity < largest && has_own_file_system(claim, node))
}

/// Returns the wanted size of a group's volumes in bytes: `storage.size`, or more if they grow up to `storage.maxSize`.
pub fn volume_size(observed: &Observed, spec: &ClusterSpec, group: &str) -> u64 {
    let storage = spec.storage_of(group);
    let needed = |(name, claim): (&String, &Claim)| {
        let mut nodes = observed.database.iter().flat_map(|database| database.nodes.values());
        let is_full = nodes.any(|node| node.instance == *name && is_filling_up(claim, node));
        claim.requested.max(if is_full { (claim.capacity / 2 * 3).next_multiple_of(1 << 30) } else { 0 })
    };
    let claims = observed.claims.iter().filter(|(_, claim)| claim.group == group && claim.stays());
    let grown = storage.max_size.as_ref().and_then(|max| bytes(max).min(claims.map(needed).max()));
    bytes(&storage.size).max(grown).unwrap_or(0)
}

/// Returns whether the instance's volume is smaller than wanted, and no larger one has been requested.
pub fn is_small(draft: &Draft, instance: &Instance) -> bool {
    let wanted = volume_size(draft.observed, draft.spec, instance.group);
    instance.claim.is_some_and(|claim| claim.requested.max(claim.capacity) < wanted)
}

/// Returns the lowest size in bytes that the spec may give the group, or 0 if none of its volumes is in use. That is the
/// size of the smallest volume, so a growth that has reached only some volumes can be taken back.
pub fn size_min(spec: &ClusterSpec, instances: &Instances, group: &str) -> u64 {
    let smallest = |group: &str| {
        let there = instances.all.values().filter(|it| it.group == group && it.role != Role::Retired);
        let used = there.filter_map(|instance| instance.claim).filter(|claim| claim.is_used());
        used.map(|it| if it.capacity == 0 { it.requested } else { it.requested.min(it.capacity) }).min()
    };
    let Some(own) = smallest(group) else { return 0 };
    if spec.group(group).is_some_and(|group| group.storage.is_some()) {
        return own;
    }
    // These groups share one size.
    let sharing = spec.groups.iter().filter(|other| other.storage.is_none());
    sharing.filter_map(|other| smallest(&other.name)).fold(own, u64::min)
}

/// Returns whether the PVC is unbound and unused, and requests another size or class than the spec. Such a request
/// cannot be changed.
fn is_superseded(draft: &Draft, claim: &Claim) -> bool {
    let storage = draft.spec.storage_of(&claim.group);
    let has_other_class = match (&storage.storage_class_name, &claim.class, &draft.observed.classes) {
        (Some(wanted), class, _) => class.as_ref() != Some(wanted),
        (None, Some(class), Some(classes)) => !classes.contains_key(class),
        (None, ..) => false,
    };
    let is_waiting = claim.phase == ClaimPhase::Pending && !claim.is_used();
    is_waiting
        && (has_other_class || volume_size(draft.observed, draft.spec, &claim.group) != claim.requested)
}

/// Expands PVCs that are too small, or replaces their instances.
pub fn advance(draft: &mut Draft) {
    for instance in draft.select(|instance| matches!(instance.role, Role::Member | Role::Replacement)) {
        let Some(claim) = instance.claim else { continue };
        if instance.node.is_none() && is_superseded(draft, claim) {
            super::replace::abandon(draft, &instance, "its claim is unbound, and spec.storage has changed");
            continue;
        }
        let wanted = volume_size(draft.observed, draft.spec, instance.group);
        // Kubernetes allows lowering a request that it could not fulfil, if it stays above the actual size.
        let is_excessive = (1..wanted).contains(&claim.capacity) && wanted < claim.requested;
        if !is_small(draft, &instance) && !is_excessive {
            continue;
        }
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
    let gate = gates::database(draft.observed).and_then(|database| {
        gates::settled(database, id).and(gates::quorum_for_change(database, &[id].into(), old))
    });
    if draft.may(old.name, [gate]) {
        super::replace::make(draft, old, GROWTH);
    }
}
