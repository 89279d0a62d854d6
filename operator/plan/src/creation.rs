//! Creates the database exactly once.
//!
//! ```text
//! a waiting instance is chosen and its PVC annotated ─► it creates the cluster ─► the others join and receive shards
//! ─► every shard is fully replicated ─► PVCs record the cluster ID ("founded") ─► readiness gates open for clients
//! ```
//!
//! The creator is recorded on its PVC before it receives the create request, so there are never two creators. The
//! cluster ID is recorded on PVCs before the readiness gates open, so **while no PVC has a cluster ID, no client has
//! been allowed to write**.
//!
//! An instance lost before that point may be one of the few voters, or hold the only replica of a shard. Neither can be
//! restored, but no data is lost either. Such an attempt is *void*: the operator deletes its instances and starts over.

use super::action::{Action, Note, Reason, Request};
use super::draft::Draft;
use super::evidence::Kind;
use super::gates;
use super::instances::{Instance, Role};
use super::observed::{Contents, Copy, CopyState, Database, Leaving, Membership};
use super::replace;
use operator_resources::names::claim;
use operator_resources::{Group, names::REPLACE};
use std::collections::BTreeSet;

/// Returns whether a client may have written to the database: once every shard is fully replicated, or if the database
/// reports data. The pods may not be ready yet, but a client that knows a node's address can already write.
pub fn is_founded(draft: &Draft) -> bool {
    let is_noted = |instance: &Instance| match instance.claim.map(|claim| (&claim.contents, &claim.volume)) {
        Some((Contents::Of(_), _)) => true,
        // The operator did not create this PVC. It may hold data restored from a backup.
        Some((Contents::Unknown, Some(_))) => !waits(instance),
        _ => false,
    };
    let is_open = |instance: &Instance| instance.pod.is_some_and(|pod| pod.gate == Some(true));
    let instances = || draft.instances.all.values();
    // A node may keep running on a deleted volume, but its replicas end with its pod.
    let lost_volume = |instance: &&Instance| {
        draft.evidence.get(instance.name).is_some_and(|evidence| evidence.kind == Kind::VolumeLost)
    };
    let doomed = instances().filter(lost_volume).filter_map(Instance::node_id).collect();
    let is_complete = |database: &Database| {
        database.has_leader
            && has_all_copies(database)
            && gates::quorum(database, &doomed).is_ok()
            && has_all_groups(draft)
            && !instances().any(|instance| is_abandoned(instance) && instance.is_placed())
    };
    let database = draft.observed.database.as_ref();
    instances().any(|instance| is_noted(instance) || is_open(instance))
        || database.is_some_and(|database| database.has_data || is_complete(database))
}

/// Returns whether the placement has a group for each copy. Until then clients must not write,
/// because the data would be on too few disks.
pub fn has_all_groups(draft: &Draft) -> bool {
    // Lost instances count too: other nodes have their replicas or will receive them.
    let placed = draft.instances.all.values().filter(|instance| instance.is_placed());
    let groups: BTreeSet<&str> = placed.map(|instance| instance.group).collect();
    let factor = draft.observed.database.as_ref().map(|database| database.factor);
    groups.len() >= factor.unwrap_or(draft.spec.replication_factor.into())
}

fn has_all_copies(database: &Database) -> bool {
    let all = |copies: &Vec<Copy>| {
        let complete = copies.iter().filter(|copy| copy.state != CopyState::Initializing).count();
        complete >= database.factor && database.live(copies).count() > database.factor / 2
    };
    database.shards.iter().all(all)
}

/// Returns whether the creation attempt can be discarded without losing data. This requires that no client could write
/// yet, and that the database either has no leader or depends on a lost or abandoned instance.
pub fn is_discardable(draft: &Draft) -> bool {
    if draft.is_founded {
        return false;
    }
    let Some(database) = draft.observed.database.as_ref().filter(|database| database.has_leader) else {
        return true;
    };
    let is_needed = |instance: &Instance| {
        instance.node_id().is_some_and(|id| gates::quorum(database, &[id].into()).is_err())
    };
    draft.instances.all.values().any(|instance| {
        let is_lost = draft.evidence.contains_key(instance.name) && !instance.is_up();
        // Giving up an instance cannot be undone, because the operator may already be deleting other instances of the
        // same creation attempt.
        (is_lost && is_needed(instance)) || (is_abandoned(instance) && instance.is_placed())
    })
}

/// Returns whether instances of an abandoned attempt to create the database are still running. No instance is created
/// meanwhile, because it would join that attempt's cluster.
pub fn is_ending(draft: &Draft) -> bool {
    draft.is_discardable
        && draft.instances.all.values().any(|instance| is_abandoned(instance) && answers(instance))
}

/// Returns whether the PVCs of an abandoned attempt to create the database may be deleted. Until then they record that
/// the attempt was abandoned, in case an unreachable instance of that attempt comes back.
pub fn is_over(draft: &Draft) -> bool {
    !draft.instances.all.values().any(|instance| {
        let has_volume = instance.claim.is_some_and(|claim| claim.volume.is_some());
        has_volume && !waits(instance) && !is_given_up(instance)
    })
}

fn is_abandoned(instance: &Instance) -> bool {
    // An instance without a PVC counts as abandoned, because its data is gone.
    instance.role == Role::Leaving(Leaving::Abandoned) || instance.claim.is_none()
}

fn is_given_up(instance: &Instance) -> bool {
    is_abandoned(instance) || matches!(instance.role, Role::Leaving(_) | Role::Retired)
}

fn waits(instance: &Instance) -> bool {
    instance.pod.is_some_and(|pod| pod.answer == Some(Membership::Waiting))
}

fn has_joined(instance: &Instance) -> bool {
    instance.pod.is_some_and(|pod| matches!(pod.answer, Some(Membership::Joined(_))))
}

fn answers(instance: &Instance) -> bool {
    has_joined(instance) || instance.is_up()
}

/// Creates the database, or abandons a failed attempt so that creation can start over.
pub fn advance(draft: &mut Draft) {
    if !draft.is_discardable {
        return;
    }
    let instances = || draft.instances.all.values();
    let creates = |instance: &Instance| instance.claim.is_some_and(|claim| claim.creates);
    let was_in_it = |instance: &Instance| {
        creates(instance)
            || instance.node.is_some()
            || instance.claim.is_some_and(|claim| claim.node_id.is_some())
    };
    let lost = instances().find(|instance| is_abandoned(instance) && was_in_it(instance));
    let is_in_it =
        |instance: &&Instance| (has_joined(instance) || instance.node.is_some()) && !is_given_up(instance);
    let members: Vec<Instance> = instances().filter(is_in_it).cloned().collect();
    if let Some(lost) = lost.map(|lost| lost.name) {
        for member in &members {
            let why =
                format!("{lost} was lost before any client could write, so the database is being recreated");
            replace::abandon(draft, member, &why);
        }
    } else if let Some(member) = members.first() {
        report_no_leader(draft, member);
    }
    if !members.is_empty() || is_ending(draft) {
        return;
    }
    let instances = || draft.instances.all.values();
    let can_create = |instance: &&Instance| {
        let stays = !is_given_up(instance) && instance.pod.is_some_and(|pod| !pod.deleting);
        stays && waits(instance) && !draft.evidence.contains_key(instance.name)
    };
    if let Some(chosen) = instances().find(|instance| creates(instance) && !is_given_up(instance)) {
        if can_create(&chosen) {
            let instance = chosen.name.into();
            draft.act(Action::Admin(Request::Create { instance }));
        }
        return;
    }
    // Do not create a second database while an instance of the abandoned first attempt may still come back.
    if instances().any(was_in_it) && !is_over(draft) {
        return;
    }
    let mut groups = draft.spec.groups.iter();
    let first = groups.find_map(|Group { name, .. }| draft.instances.members(name).find(can_create));
    if let Some(first) = first.cloned() {
        draft.note(&first, Note::Create);
    }
}

/// Reports a deferral if a new database has no leader. It may elect a leader soon, but if its voters are lost without
/// any evidence, only the user can tell.
fn report_no_leader(draft: &mut Draft, member: &Instance) {
    if draft.observed.database.as_ref().is_some_and(|database| database.has_leader) {
        return;
    }
    let is_away = |instance: &&Instance| {
        let has_place = instance.node.is_some() || instance.claim.is_some_and(|claim| claim.creates);
        has_place && !answers(instance) && !is_given_up(instance)
    };
    let Some(away) = draft.instances.all.values().find(is_away) else { return };
    let message = format!(
        "{} belongs to a new, empty database that has no leader: bring back {}, or recreate the database: \
         kubectl annotate pvc {} {REPLACE}=true",
        member.name,
        away.name,
        claim(away.name),
    );
    draft.defer("", Reason::DatabaseSilent, message);
}
