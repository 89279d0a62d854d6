//! Starts volumes that were restored from another namespace as a separate cluster, called a fork.
//!
//! ```text
//! PVC names another namespace ─► one PVC is marked as the founder ─► pods start with `--fork` and join the founder
//! ─► each node that is up has its PVC moved to this namespace ─► a rollout gives it an ordinary pod
//! ```
//!
//! A copy has the identity of the original's node, so it never starts without `--fork`. Its annotations describe the
//! original's machines, so it is replaced only on request.

use super::action::{Deletion, Note, Reason};
use super::draft::Draft;
use super::instances::{Instance, Role};
use super::observed::{Claim, Contents, Observed};

/// Returns the spec hash of a pod that forks its volume. It differs from `hash`, so that a rollout replaces the pod.
pub fn fork_hash(hash: &str) -> String {
    format!("{hash}-fork")
}

/// Returns whether the instance's volume holds data of a database in another namespace.
pub fn is_copy(observed: &Observed, instance: &Instance) -> bool {
    home(instance).is_some_and(|home| home != observed.namespace)
}

/// Returns the namespace of the database that the instance's volume belongs to.
fn home<'a>(instance: &Instance<'a>) -> Option<&'a str> {
    instance.claim?.home.as_deref().filter(|_| instance.role != Role::Retired)
}

/// Returns whether the instance is a member whose volume holds a node of a database.
fn has_data(instance: &Instance) -> bool {
    let has_data = |claim: &Claim| matches!(claim.contents, Contents::Of(_)) && !claim.deleting;
    instance.role == Role::Member && instance.claim.is_some_and(has_data)
}

/// Returns the instances that a copy may join: the chosen founder, and the members that are already part of the fork.
fn founders<'a>(draft: &Draft<'a>) -> impl Iterator<Item = &'a str> {
    let here = Some(draft.observed.namespace.as_str());
    let is_founder = move |instance: &&Instance| {
        let is_chosen = instance.claim.is_some_and(|claim| claim.founds.as_deref() == here);
        has_data(instance) && (is_chosen || home(instance) == here)
    };
    draft.instances.all.values().filter(is_founder).map(|instance| instance.name)
}

/// Returns the instance that a new pod of a copy joins, or `None` if it is not chosen yet.
pub fn founder<'a>(draft: &Draft<'a>) -> Option<&'a str> {
    founders(draft).next()
}

/// Chooses the founder, and deletes the pods that would not start a copy as part of the fork.
pub fn advance(draft: &mut Draft) {
    let observed = draft.observed;
    for instance in draft.all() {
        let Some(origin) = instance.pod.filter(|pod| !pod.deleting).and_then(|pod| pod.origin.as_ref())
        else {
            continue;
        };
        // An earlier release did not record the namespace, so only the restored pod shows that the volume is a copy.
        if instance.claim.is_some_and(|claim| claim.home.is_none()) {
            draft.note(&instance, Note::Origin(origin.clone()));
        } else if !draft.is_disruptive() {
            draft.delete_pod(&instance, Deletion::Immediate, &format!("it belongs to namespace {origin}"));
        }
    }
    let copies = draft.select(|instance| is_copy(observed, instance));
    if founder(draft).is_none() {
        let is_doubtful =
            |it: &&Instance| it.claim.is_some_and(|it| it.suspect.is_some() || it.replaces.is_some());
        if let Some(chosen) = copies.iter().filter(|copy| has_data(copy)).min_by_key(is_doubtful)
            && draft.note(chosen, Note::Found)
        {
            let origin = home(chosen).unwrap_or_default();
            let message =
                format!("the claims were restored from namespace {origin}: starting a separate cluster");
            draft.event_on_success("", false, "Forking", message);
        }
    }
    for copy in &copies {
        let origin = home(copy).unwrap_or_default();
        let message =
            format!("{} was restored from namespace {origin}, and joins a separate cluster", copy.name);
        draft.defer(copy.name, Reason::Restoring, message);
        let Some(pod) = copy.pod.filter(|pod| !pod.deleting && !copy.is_up()) else { continue };
        let hash = observed.wanted.hashes.get(copy.group).map(|hash| fork_hash(hash));
        let has_founder = founders(draft).any(|founder| pod.founder.as_deref() == Some(founder));
        let is_current = has_founder && Some(&pod.hash) == hash.as_ref();
        if !is_current && !draft.is_disruptive() {
            draft.delete_pod(copy, Deletion::Graceful, "it must join the separate cluster");
        }
    }
}
