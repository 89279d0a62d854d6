//! Replaces a lost instance. The new instance is created before the old instance is removed.
//!
//! ```text
//! evidence ─► grace period ─► gates ─► new PVC and pod, on standby ─► gates ─► commit ─► old instance is cleaned up
//!                                        │ old instance returns                  │
//!                                        └─► new instance is abandoned           └─► data is copied ─► complete
//! ```
//!
//! A replacement can be cancelled until it is committed to the placement. Its progress is stored in the placement and
//! on the PVCs, so any operator process can resume it. A lost new instance is handled like any other lost instance.

use super::action::{Action, Deletion, Note, Reason, Request};
use super::draft::Draft;
use super::evidence::{Kind, Remedy, is_unanswered, pinned, trouble};
use super::gates;
use super::instances::{Instance, Role};
use super::observed::{Health, Leaving, NodeState, TroubleKind};
use super::{machines, removal, storage};
use operator_resources::{Group, Span};
use std::collections::BTreeSet;

/// Time for which a lost instance's pod stays deleted while its replacement has no machine.
const VACANCY: Span = Span::minutes(1);
/// Interval at which that pod is deleted again. In between it looks for its disk, which may have come back.
const VACANCY_INTERVAL: Span = Span::minutes(5);

/// Records new evidence of loss on PVCs, which starts the grace period, and clears evidence that no longer applies.
pub fn suspect(draft: &mut Draft) {
    for instance in draft.all() {
        let Some(claim) = instance.claim else { continue };
        match (draft.evidence.get(instance.name).cloned(), &claim.suspect) {
            (Some(found), noted) if noted.as_ref().is_none_or(|noted| noted.why != found.kind.word()) => {
                let grace = found.kind.grace(&draft.spec.failure_policy);
                let what = match found.remedy {
                    Remedy::Replace => "it will be replaced",
                    Remedy::Refill => "its volume will be refilled",
                    Remedy::Free => "its pod will be force-deleted",
                };
                let message =
                    format!("{}: {}; {what} if this lasts for {grace}", instance.name, found.message);
                if draft.note(&instance, Note::Suspect(found.kind.word().into())) {
                    draft.event_on_success(instance.name, true, "InstanceSuspect", message);
                }
            }
            (None, Some(noted)) if is_unanswered(draft.observed, &draft.instances, &instance, &noted.why) => {
            }
            (None, Some(_)) if instance.role != Role::Retired => {
                let message = match has_left(draft, &instance) {
                    true => format!("{} has left the machine, and its volume follows", instance.name),
                    false if instance.is_up() => format!("{} is back", instance.name),
                    false => format!("{} is not up yet, but shows no sign of a loss now", instance.name),
                };
                if draft.note(&instance, Note::Clear) {
                    draft.event_on_success(instance.name, false, "InstanceBack", message);
                }
            }
            _ => {}
        }
    }
}

/// Returns whether the instance has a network volume and its pod has left the last recorded machine.
fn has_left(draft: &Draft, instance: &Instance) -> bool {
    let before = instance.claim.and_then(|claim| claim.host.as_ref()).map(|host| host.name.as_str());
    let now = instance.pod.and_then(|pod| pod.machine.as_deref());
    pinned(draft.observed, instance) == Some(false) && before != now
}

/// Returns the kind of evidence that the instance's data is lost, once its grace period has elapsed.
pub fn lost(draft: &mut Draft, instance: &Instance) -> Option<Kind> {
    due(draft, instance, Remedy::Replace)
}

/// Returns the kind of evidence that calls for `remedy`, once its grace period has elapsed. Records a deferral during
/// the grace period.
pub fn due(draft: &mut Draft, instance: &Instance, remedy: Remedy) -> Option<Kind> {
    let kind = draft.evidence.get(instance.name).filter(|found| found.remedy == remedy)?.kind;
    let Some(claim) = instance.claim else {
        // Without a PVC there is nowhere to record a grace period, and no data that could come back.
        return Some(kind);
    };
    let suspect = claim.suspect.as_ref().filter(|suspect| suspect.why == kind.word());
    let grace = kind.grace(&draft.spec.failure_policy);
    let Some(suspect) = suspect else { return (grace.0 == 0).then_some(kind) };
    if draft.has_elapsed(suspect.since, grace) {
        return Some(kind);
    }
    let message = match remedy {
        Remedy::Replace | Remedy::Refill => {
            format!("{} counts as lost only after a grace period of {grace}", instance.name)
        }
        Remedy::Free => format!("pod {} is force-deleted after a grace period of {grace}", instance.name),
    };
    draft.defer(instance.name, Reason::Grace, message);
    None
}

/// Advances the replacements in progress and starts new replacements.
pub fn advance(draft: &mut Draft) {
    let under_way: Vec<(Instance, &str)> =
        draft.instances.replacements().map(|(new, old)| (new.clone(), old)).collect();
    for (new, old) in under_way {
        match (new.role, draft.instances.get(old).cloned()) {
            (Role::Replacement, Some(old)) => before_commit(draft, &new, &old),
            _ => after_commit(draft, &new, old),
        }
    }
    for instance in draft.select(|it| it.role == Role::Member && draft.evidence.contains_key(it.name)) {
        begin(draft, &instance);
        make_way(draft, &instance);
    }
}

/// Deletes the pod of an instance whose data is no longer on its machine, if that machine holds the volume of another
/// instance. The database may need the other instance before it can replace this one.
fn make_way(draft: &mut Draft, old: &Instance) {
    if old.pod.is_none_or(|pod| pod.deleting) {
        return;
    }
    let has = |kind| old.trouble_kind() == Some(kind);
    let lacks_volume = draft.evidence[old.name].kind == Kind::MachineGone || has(TroubleKind::VolumeMissing);
    // A PVC that is being deleted would disappear with the pod, and a mounted volume may still hold samples.
    let is_kept = old.claim.is_some_and(|claim| !claim.deleting);
    let lacks_data = lacks_volume
        || (is_kept
            && [TroubleKind::Wiped, TroubleKind::EmptyDisk, TroubleKind::Foreign].into_iter().any(has));
    let is_dead = lacks_data && old.is_down() && !draft.instances.machine_is_away(old);
    let displaced = draft.instances.displaced_by(old).filter(|it| !draft.evidence.contains_key(it.name));
    if let Some(other) = displaced.filter(|_| is_dead && !draft.is_disruptive()) {
        draft.delete_pod(old, Deletion::Graceful, &format!("{} needs the machine", other.name));
    }
}

fn begin(draft: &mut Draft, old: &Instance) {
    // The instance already has a replacement. Skip it, unless the attempt to create the database is being discarded.
    if draft.instances.successor(old.name).is_some() && !draft.is_discardable {
        return;
    }
    let Some(kind) = lost(draft, old) else { return };
    if !may_hold_data(draft, old) {
        abandon(draft, old, "it was lost before it held data");
        return;
    }
    let requested = kind == Kind::Requested;
    if may_replace(draft, old, gates::mode(draft.spec, requested), requested) {
        make(draft, old, kind.word());
    }
}

/// Checks the preconditions for replacing an instance. `mode` is the result of the `failurePolicy.mode` check, which is
/// reported first. `requested` is true if the user asked for the replacement.
pub fn may_replace(draft: &mut Draft, old: &Instance, mode: gates::Gate, requested: bool) -> bool {
    let (observed, spec) = (draft.observed, draft.spec);
    let advice = "or annotate the claims of the lost instances with sarsen.dev/replace=true";
    let infrastructure = match draft.evidence.get(old.name).map(|evidence| evidence.kind) {
        Some(Kind::Sick) => gates::few_are_sick(spec, &draft.instances),
        _ => gates::infrastructure(spec, &draft.instances, requested),
    };
    let gates = [
        mode,
        gates::database(observed).map(drop),
        gates::zone_for_replacement(observed, spec, &draft.instances, old.group),
        infrastructure.map_err(|(reason, message)| (reason, format!("{message}, {advice}"))),
        gates::concurrency(spec, observed.database.as_ref(), &draft.instances, old),
        keeps_quorum(draft, old),
    ];
    draft.may(old.name, gates)
}

/// Plans a new instance to replace `old`.
pub fn make(draft: &mut Draft, old: &Instance, why: &str) {
    let instance = super::scale::next_name(draft, old.group);
    let message = format!("creating {instance} to replace {} ({why})", old.name);
    let replaces = Some((old.name.into(), why.into()));
    if draft.act(Action::CreateClaim { instance, group: old.group.into(), replaces }) {
        draft.event_on_success(
            old.name,
            ![storage::GROWTH, removal::REMOVAL].contains(&why),
            "ReplacementStarted",
            message,
        );
    }
}

/// Returns whether the instance is assigned shards and may hold data. Assumes that it does if the database is
/// unreachable, unless the attempt to create the database is being discarded.
pub fn may_hold_data(draft: &Draft, instance: &Instance) -> bool {
    !draft.is_discardable && (draft.observed.database.is_none() || instance.is_placed())
}

/// Marks an instance that holds no client data for deletion.
pub fn abandon(draft: &mut Draft, instance: &Instance, why: &str) {
    if draft.note(instance, Note::Leave(Leaving::Abandoned)) {
        draft.event_on_success(
            instance.name,
            false,
            "InstanceAbandoned",
            format!("removing {}: {why}", instance.name),
        );
    }
}

/// Checks that every shard keeps a majority without `old`. A reachable instance always passes, because it is drained
/// before it is removed.
pub fn keeps_quorum(draft: &Draft, old: &Instance) -> gates::Gate {
    let (Some(database), Some((id, _))) = (&draft.observed.database, old.node) else { return Ok(()) };
    if old.is_up() {
        return Ok(());
    }
    gates::quorum(database, &BTreeSet::from([id]))
}

fn before_commit(draft: &mut Draft, new: &Instance, old: &Instance) {
    let is_growth = new.replaces().is_some_and(|replaces| replaces.why == storage::GROWTH);
    let planned = (is_growth && storage::is_small(draft, old))
        || removal::is_marked(draft.observed, &draft.instances, old);
    let evidence = draft.evidence.get(old.name).cloned();
    let is_committed = new.is_placed();
    if new.node.is_some_and(|(_, node)| node.state == NodeState::Draining) {
        abandon(draft, new, "the replacement job was cancelled");
        return;
    }
    if lost(draft, new).is_some() {
        abandon(draft, new, "it was lost before the replacement was committed");
        return;
    }
    if evidence.as_ref().is_some_and(|evidence| evidence.remedy == Remedy::Refill) {
        abandon(draft, new, &format!("{} is refilled where it is", old.name));
        return;
    }
    // Scaling in waits for replacements, and this one may never get a machine.
    let nodes = draft.spec.group(old.group).map_or(0, |group| group.nodes as usize);
    if draft.instances.members(old.group).count() > nodes
        && new.node.is_none()
        && gates::zone_is_away(draft.observed, draft.spec, old.group)
    {
        abandon(draft, new, "its group has no machines, and is scaling in");
        return;
    }
    // The new instance may have taken the machine that the old instance needs in order to come back.
    let is_in_the_way = draft.instances.displaced_by(new).is_some_and(|other| other.name == old.name);
    // A node with a failed disk stays up, and the evidence is absent whenever it does not answer the operator.
    let was_volume = new.replaces().is_some_and(|replaces| replaces.why == Kind::VolumeLost.word());
    let is_back = old.is_up() && (!was_volume || old.pod.is_some_and(|pod| pod.containers_ready));
    if evidence.is_none() && !is_committed && (is_in_the_way || (!planned && is_back)) {
        let why = match (is_in_the_way, is_growth) {
            (true, _) => "needs the machine",
            (false, true) => "is large enough",
            (false, false) if new.replaces().is_some_and(|it| it.why == removal::REMOVAL) => {
                "keeps its machine"
            }
            (false, false) => "is back",
        };
        abandon(draft, new, &format!("{} {why}", old.name));
        return;
    }
    let Some((new_id, _)) = new.node.filter(|_| new.is_up()) else {
        let message = trouble(draft.observed, new).unwrap_or_else(|| match new.node {
            None => format!("{} has not joined the database yet", new.name),
            Some(_) => format!("the other nodes cannot reach {} yet", new.name),
        });
        let unschedulable = new.is_unschedulable();
        draft.defer(old.name, if unschedulable { Reason::NoCapacity } else { Reason::Starting }, message);
        if unschedulable {
            vacate(draft, old);
            rebuild_elsewhere(draft, new, old);
        }
        return;
    };
    let Some((old_id, node)) = old.node.filter(|(_, node)| node.state != NodeState::Standby) else {
        // The old instance never held shards, so drop it. The new instance then becomes an ordinary member.
        abandon(draft, old, "it never held data, and its replacement has joined");
        return;
    };
    let is_down = node.health == Health::Down;
    // A planned replacement drains a reachable instance. An unreachable instance may still return, so wait
    // until it counts as lost.
    let is_due = (planned && !is_down) || lost(draft, old).is_some();
    let is_doomed = !is_committed
        && (removal::is_marked(draft.observed, &draft.instances, new)
            || new.sickness().is_some()
            || machines::displaced(draft, new).is_some());
    // Nothing needs to be done while a reachable old instance is being drained.
    if is_doomed
        || (is_committed && !is_down)
        || !is_due
        || node.health == Health::Suspect
        || draft.is_disruptive()
    {
        return;
    }
    let requested = evidence.is_some_and(|evidence| evidence.kind == Kind::Requested);
    let mode = if planned && !is_down { Ok(()) } else { gates::mode(draft.spec, requested) };
    if !may_replace(draft, old, mode, requested) {
        return;
    }
    let epoch = draft.observed.database.as_ref().map_or(0, |database| database.epoch);
    let request = Request::Replace { old: old_id.into(), new: new_id.into(), lost: is_down, epoch };
    if draft.act(Action::Admin(request)) {
        let message = format!("{} has replaced {} in the placement", new.name, old.name);
        draft.event_on_success(old.name, false, "ReplacementCommitted", message);
    }
}

/// Rebuilds the replicas of a lost instance on the other nodes, because `new` gets no machine. This is only for groups
/// that scale out, which may have used up their spare machines.
fn rebuild_elsewhere(draft: &mut Draft, new: &Instance, old: &Instance) {
    let (Some(database), Some((id, node)), Some(replaces)) =
        (&draft.observed.database, old.node, new.replaces())
    else {
        return;
    };
    let holders =
        database.nodes.iter().filter(|(id, node)| node.state == NodeState::Up && database.is_up(id));
    let would_help = draft.spec.group(old.group).is_some_and(Group::scales)
        && node.state == NodeState::Up
        && old.is_down()
        && holders.count() >= database.factor;
    // An autoscaler needs some minutes to add a machine.
    let grace = draft.spec.failure_policy.pending_volume_grace;
    if !would_help || !draft.has_elapsed(replaces.since, grace) || draft.is_disruptive() {
        return;
    }

    let Some(kind) = lost(draft, old) else { return };
    let requested = kind == Kind::Requested;
    let request = Request::Heal { node: id.into(), epoch: database.epoch };
    if may_replace(draft, old, gates::mode(draft.spec, requested), requested)
        && draft.act(Action::Admin(request))
    {
        let message =
            format!("no machine has room to replace {}: rebuilding its copies on the other nodes", old.name);
        draft.event_on_success(old.name, true, "RebuildingElsewhere", message);
    }
}

/// Deletes the pod of a lost instance whose machine works. Only one pod runs on a machine, so the dead pod may be all
/// that keeps its replacement from being scheduled.
fn vacate(draft: &mut Draft, old: &Instance) {
    let is_dead = old.pod.is_some_and(|pod| pod.trouble.is_some() && !pod.deleting);
    // A PVC that is being deleted would disappear with the pod.
    let is_doomed = old.claim.is_some_and(|claim| claim.deleting);
    if !is_dead || is_doomed || draft.instances.machine_is_away(old) || !is_dispensable(draft, old) {
        return;
    }
    if lost(draft, old).is_none() || draft.is_disruptive() {
        return;
    }
    let last = old.claim.and_then(|claim| claim.vacated);
    if last.is_none_or(|since| draft.has_elapsed(since, VACANCY_INTERVAL)) {
        draft.note(old, Note::Vacate);
    } else if stays_vacated(draft, old)
        && draft.delete_pod(old, Deletion::Graceful, "its replacement needs the machine")
    {
        let message =
            format!("deleting the pod of lost instance {}: its replacement needs the machine", old.name);
        draft.event_on_success(old.name, false, "MachineVacated", message);
    }
}

/// Returns whether the instance's pod stays deleted. It is recreated if the database may need it after all, or if its
/// replacement has not taken the machine in time.
pub fn stays_vacated(draft: &mut Draft, old: &Instance) -> bool {
    let claim = old.claim.filter(|claim| !claim.requests_refill);
    let Some(since) = claim.and_then(|claim| claim.vacated) else { return false };
    let Some(new) = draft.instances.successor(old.name) else { return false };
    let is_taken = new.pod.is_some_and(|pod| pod.machine.is_some())
        && draft.instances.machine(new) == draft.instances.machine(old);
    draft.evidence.contains_key(old.name)
        && is_dispensable(draft, old)
        && (is_taken || !draft.has_elapsed(since, VACANCY))
}

/// Returns whether the instance is down, and the database works without it.
fn is_dispensable(draft: &Draft, old: &Instance) -> bool {
    old.is_down() && gates::database(draft.observed).is_ok() && keeps_quorum(draft, old).is_ok()
}

fn after_commit(draft: &mut Draft, new: &Instance, old: &str) {
    let Some(database) = &draft.observed.database else { return };
    let Some((id, node)) = new.node else {
        // The old instance was removed some other way, so the new instance becomes an ordinary member.
        draft.note(new, Note::Settle);
        return;
    };
    let is_filled = node.state == NodeState::Up && database.is_filled(id);
    if !is_filled || !new.is_healthy() || draft.evidence.contains_key(new.name) {
        return;
    }
    let seconds = new.replaces().map_or(0, |replaces| (draft.observed.now - replaces.since) / 1000);
    if draft.note(new, Note::Settle) {
        let message = format!("{} has all the data of {old}; the replacement took {seconds} s", new.name);
        draft.event_on_success(old, false, "ReplacementCompleted", message);
    }
}
