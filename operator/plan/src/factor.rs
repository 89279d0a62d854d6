//! Changes the replication factor in place.
//!
//! Only an edit of the spec changes it. A factor that was set with the command line stays until then, as it did before
//! the field could be edited.

use super::action::{Action, Reason, Request};
use super::draft::Draft;
use super::gates::{self, Gate};
use super::instances::Instance;
use super::observed::{Database, Observed};
use operator_resources::ClusterSpec;
use std::collections::BTreeSet;

/// Returns the last value of the spec that the database has taken, which the status records.
pub fn applied(observed: &Observed, spec: &ClusterSpec) -> Option<u8> {
    let actual = observed.database.as_ref().and_then(|database| u8::try_from(database.factor).ok());
    let is_of_earlier_release =
        observed.status.replication_factor.is_none() && !observed.status.cluster_id.is_empty();
    if is_of_earlier_release || actual == Some(spec.replication_factor) {
        return Some(spec.replication_factor);
    }
    observed.status.replication_factor.or(actual)
}

/// Returns whether the database has yet to take the spec's factor.
pub fn is_pending(draft: &Draft) -> bool {
    applied(draft.observed, draft.spec).is_some_and(|factor| factor != draft.spec.replication_factor)
}

/// Returns whether a change of the factor is pending, or its copies are still being made or dropped.
pub fn is_changing(draft: &Draft) -> bool {
    let mut jobs = draft.observed.database.iter().flat_map(|database| &database.jobs);
    is_pending(draft) || jobs.any(|job| job.kind == "replication-factor")
}

/// Asks the database for the spec's factor.
pub fn advance(draft: &mut Draft) {
    let factor = draft.spec.replication_factor;
    let Some(database) = draft.observed.database.as_ref().filter(|it| it.factor != usize::from(factor))
    else {
        return;
    };
    let actual = database.factor;
    if !is_pending(draft) {
        let message = format!(
            "the replication factor was changed to {actual} outside the spec, and stays until spec.replicationFactor is edited"
        );
        return draft.defer("", Reason::Paused, message);
    }
    let gates = [gates::database(draft.observed).map(drop), has_nodes(draft, database)];
    if draft.may("", gates)
        && !draft.is_disruptive()
        && draft.act(Action::Admin(Request::ReplicationFactor { factor, epoch: database.epoch }))
    {
        let message = format!("changing the replication factor from {actual} to {factor}");
        draft.event_on_success("", false, "ReplicationFactorChanged", message);
    }
}

/// Checks that the groups that stay can hold the copies.
fn has_nodes(draft: &Draft, database: &Database) -> Gate {
    let factor = usize::from(draft.spec.replication_factor);
    let (staying, leaving): (Vec<&Instance>, Vec<&Instance>) = (draft.instances.all.values())
        .partition(|instance| draft.spec.group(instance.group).is_some_and(|group| group.nodes > 0));
    let serving = staying.iter().filter(|instance| instance.is_placed() && instance.is_up());
    let groups = BTreeSet::from_iter(serving.map(|instance| instance.group)).len();
    if groups < factor {
        let message =
            format!("the replication factor changes once {factor} groups have a node, and {groups} do");
        return Err((Reason::Starting, message));
    }
    gates::others_up(database, &leaving.into_iter().filter_map(Instance::node_id).collect())
}
