//! Copies an instance's data again to its own volume, after that has come back empty. No other machine or volume is
//! needed, and the instance keeps its name.
//!
//! ```text
//! evidence ─► grace period ─► gates ─► PVC records the node ─► node is removed ─► pod joins as a new node ─► complete
//! ```
//!
//! A disk that is not mounted looks empty too. A refill would give up its data, and fill the machine's own disk. The
//! node therefore reports whether its volume is a whole file system, and otherwise the user decides.

use super::action::{Action, Deletion, Note, Reason, Request};
use super::draft::Draft;
use super::evidence::{Evidence, Kind, Remedy};
use super::instances::{Instance, Instances, Role};
use super::observed::{Contents, Observed, Refill, TroubleKind};
use super::{gates, removal, replace};
use operator_resources::{Span, names};

/// Time after which an instance whose pod has not joined again is given up.
const JOIN_TIMEOUT: Span = Span::minutes(15);

/// Returns the evidence that calls for a refill, if any. The PVC and its volume must exist.
pub fn evidence(observed: &Observed, instances: &Instances, instance: &Instance) -> Option<Evidence> {
    let claim = instance.claim.filter(|claim| matches!(claim.contents, Contents::Of(_)))?;
    let trouble = instance.trouble_kind()?;
    let kind = match trouble {
        TroubleKind::Wiped | TroubleKind::EmptyDisk if claim.requests_refill => Kind::Requested,
        TroubleKind::EmptyDisk => Kind::VolumeLost,
        _ => return None,
    };
    // A replacement that has a volume continues, because a static volume cannot be claimed twice.
    let has_volume = |new: &Instance| new.claim.is_some_and(|claim| claim.volume.is_some());
    let is_in_place = instance.role == Role::Member
        && !instances.successor(instance.name).is_some_and(has_volume)
        && !instances.machine_is_away(instance)
        && !removal::is_marked(observed, instances, instance);
    let is_removed = claim.awaits_node() && instance.node.is_none();
    (is_in_place || is_removed).then(|| Evidence {
        kind,
        message: trouble.words().into(),
        remedy: Remedy::Refill,
    })
}

/// Returns the advice for an instance whose disk is either empty or not mounted.
pub fn advice(observed: &Observed, instance: &str) -> String {
    format!(
        "if its disk is not mounted, mount it; if the disk is there and empty, copy the data to it again: \
         kubectl -n {} annotate pvc {} {}=true",
        observed.namespace,
        names::claim(instance),
        names::REFILL
    )
}

/// Returns the instances that are being refilled.
pub fn in_progress<'a, 'b>(
    instances: &'b Instances<'a>,
) -> impl Iterator<Item = (&'b Instance<'a>, &'a Refill)> {
    let members = instances.all.values().filter(|instance| instance.role == Role::Member);
    members.filter_map(|instance| Some((instance, instance.claim?.refill.as_ref()?)))
}

/// Plans the next step of each refill.
pub fn advance(draft: &mut Draft) {
    for instance in draft.all() {
        let Some(claim) = instance.claim else { continue };
        // A request must not wait for a later day, on which the disk may only be unmounted.
        if claim.requests_refill && instance.is_up() {
            draft.note(&instance, Note::DropRefillRequest);
        }
        if let Some(value) = &claim.invalid_refill
            && draft.note(&instance, Note::DropRefillRequest)
        {
            let message = format!(
                "removed {}={value} from the PVC of {}: the value must be true",
                names::REFILL,
                instance.name
            );
            draft.event_on_success(instance.name, true, "RefillIgnored", message);
        }
        if let Some(id) = instance.node_id() {
            remove_node(draft, &instance, id);
        }
        if let Some(refill) = &claim.refill {
            follow(draft, &instance, refill);
        }
    }
}

/// Removes the node whose data is lost, so that a new one can join at its address.
fn remove_node(draft: &mut Draft, instance: &Instance, id: &str) {
    let Some(kind) = replace::due(draft, instance, Remedy::Refill) else { return };
    // A container that is running again may have found its data.
    let is_stopped = instance.is_down() && instance.pod.is_some_and(|pod| pod.started.is_none());
    let requested = kind == Kind::Requested;
    if !replace::may_replace(draft, instance, gates::mode(draft.spec, requested), requested) || !is_stopped {
        return;
    }

    let recorded = instance.claim.and_then(|claim| claim.refill.as_ref());
    if recorded.is_none_or(|refill| refill.node != id) {
        if draft.note(instance, Note::Refill(id.into())) {
            let message = format!("copying the data of {} to its empty volume again", instance.name);
            draft.event_on_success(instance.name, true, "RefillStarted", message);
        }
    } else if let Some(database) = draft.observed.database.as_ref().filter(|_| !draft.is_disruptive()) {
        draft.act(Action::Admin(Request::Remove { node: id.into(), lost: true, epoch: database.epoch }));
    }
}

/// Advances a refill that has begun, or calls it off. The new node gets its shards like any other member.
fn follow(draft: &mut Draft, instance: &Instance, refill: &Refill) {
    let Some(database) = &draft.observed.database else { return };
    let is_lost =
        draft.evidence.get(instance.name).is_some_and(|evidence| evidence.remedy == Remedy::Replace);
    match instance.node_id() {
        None if instance.role == Role::Member => await_node(draft, instance, refill),
        Some(id) if id == refill.node && instance.is_up() => {
            draft.note(instance, Note::EndRefill);
        }
        Some(_) if is_lost && instance.is_placed() => {
            draft.note(instance, Note::EndRefill);
        }
        Some(id) if instance.is_healthy() && instance.is_placed() && database.is_filled(id) => {
            let seconds = (draft.observed.now - refill.since) / 1000;
            if draft.note(instance, Note::EndRefill) {
                let message =
                    format!("{} has all its data again; the refill took {seconds} s", instance.name);
                draft.event_on_success(instance.name, false, "RefillCompleted", message);
            }
        }
        _ => {}
    }
}

fn await_node(draft: &mut Draft, instance: &Instance, refill: &Refill) {
    if draft.has_elapsed(refill.since, JOIN_TIMEOUT) {
        // The instance then counts as removed, and its group gets a new one.
        draft.note(instance, Note::EndRefill);
        return;
    }

    // The kubelet would wait for up to five minutes before it starts the container again.
    let is_backing_off =
        instance.pod.is_some_and(|pod| pod.created <= refill.since && pod.started.is_none() && !pod.deleting);
    if is_backing_off && !draft.is_disruptive() {
        draft.delete_pod(instance, Deletion::Graceful, "it joins the database again");
    }
    draft.defer(
        instance.name,
        Reason::Starting,
        format!("{} has not joined the database again yet", instance.name),
    );
}
