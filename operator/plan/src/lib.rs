//! The planner: a pure function from the observed state to actions. It makes all decisions about a cluster.
//!
//! ```text
//! Observed ─► instances ─► evidence ─► create, replace, refill, free, collect, scale, roll out ─► actions, status, deferrals
//! ```
//!
//! The planner is stateless. Decisions are persisted in PVC annotations or in the database's placement before they are
//! acted on, and so are the start times of grace periods. Any operator process can therefore plan from any state, any
//! number of times.
//!
//! # Terms
//!
//! * An *instance* is a PVC (*claim*), its pod and its database node.
//! * A *machine* is a Kubernetes Node. A *node* is a member of the database.
//! * A *copy* is a replica of a shard.
//!
//! # Invariants
//!
//! * A plan has at most one destructive action, except when it heals a whole zone or deletes the cluster.
//! * A PVC is deleted only if a fresh read shows that the database has permanently removed its instance, or if it never
//!   held client data. A machine failure never causes the deletion of a PVC whose volume can move to another machine.
//! * A volume is refilled only if its disk is known to be mounted and empty, or if the user says so.
//! * A machine stays protected from autoscalers until its local volume's data is elsewhere.
//! * No group is disrupted while an instance in another group is not ready.
//! * A working pod is deleted only if it can start again. Only a rollout gives a pod a template that has not worked yet.
//! * Actions carry the UID or epoch that they were planned from.
//!
//! These invariants apply only once clients may write. Before that there is no data to lose, and a failed attempt to
//! create the database starts over (see `creation`).

mod action;
mod affinity;
mod autoscale;
mod backup;
mod budget;
mod check;
mod cold;
mod collect;
mod creation;
mod deletion;
mod draft;
pub mod drill;
mod evidence;
mod factor;
mod free;
mod gates;
mod instances;
mod machines;
mod observed;
mod problems;
mod quantity;
mod refill;
mod removal;
mod replace;
mod restart;
mod restore;
mod rollout;
mod scale;
mod status;
mod storage;
mod template;
mod zone;

#[cfg(test)]
mod tests;

pub use action::{Action, Deferral, Deletion, Event, Identity, Note, Reason, Request, Subject};
pub use affinity::{Affinity, Term};
pub use autoscale::{scaled_spec, shards};
pub use budget::{Budget, budget};
pub use evidence::is_gone_for_good;
pub use instances::group_of;
pub use instances::{Instance, Instances, Role};
pub use observed::*;
pub use quantity::{bytes, format_bytes, thousandths};
pub use removal::protected_pods;
pub use restore::fork_hash;
pub use status::{condition_of, describe_replacement};
pub use storage::volume_size;

use draft::Draft;
use operator_resources::ClusterStatus;
use operator_resources::names::serial_of;
use std::collections::BTreeSet;

/// The actions to execute for a cluster, and the status and Events to report.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Actions in execution order.
    pub actions: Vec<Action>,
    pub deferrals: Vec<Deferral>,
    /// Events to publish.
    pub events: Vec<Event>,
    /// The new status of the `SarsenCluster`.
    pub status: ClusterStatus,
    /// Latest time for the next reconcile, even if no watched object changes.
    pub again: Option<Ms>,
    /// Kinds and targets of the actions that were omitted because they are backing off after a rejection.
    pub held: BTreeSet<Subject>,
    /// Health summary for the drill controller. `None` if no node responds.
    pub health: Option<drill::HealthSummary>,
}

impl Plan {
    /// Returns whether the plan must be recomputed from a fresh read before it is executed.
    pub fn needs_fresh_read(&self) -> bool {
        self.actions.iter().any(Action::needs_fresh_read)
    }

    /// Releases the serial numbers of planned instances that were not created, so that a retry reuses their names.
    /// `done` holds the indices of the actions that succeeded.
    pub fn release_unused_names(&mut self, done: &BTreeSet<usize>) {
        for (place, action) in self.actions.iter().enumerate().rev() {
            let Action::CreateClaim { instance, group, .. } = action else { continue };
            let reported = self.status.groups.iter_mut().find(|reported| reported.name == *group);
            if let (Some(reported), Some(serial), false) =
                (reported, serial_of(instance), done.contains(&place))
            {
                reported.last_serial = reported.last_serial.min(serial - 1);
            }
        }
    }
}

/// Computes the plan for a cluster.
pub fn plan(observed: &Observed) -> Plan {
    let Some(spec) = &observed.spec else {
        return Plan { status: status::unreadable(observed), ..Plan::default() };
    };
    let spec = &scaled_spec(observed, spec);
    let mut draft = Draft::new(observed, spec);
    if observed.deleting {
        deletion::advance(&mut draft);
    } else if observed.paused || spec.paused {
        draft.defer("", Reason::Paused, "the cluster is paused: the operator makes no changes");
        drill::restore(&mut draft);
    } else {
        advance(&mut draft);
    }
    status::finish(draft)
}

fn advance(draft: &mut Draft) {
    let observed = draft.observed;
    match (deletion::takes_claims(draft.spec), observed.has_finalizer) {
        (true, false) => drop(draft.act(Action::AddFinalizer)),
        (false, true) => drop(draft.act(Action::RemoveFinalizer)),
        _ => {}
    }
    if !observed.has_token && !restart::is_token_used(observed) {
        draft.act(Action::CreateToken);
    }
    let valid = draft.problems.is_empty();
    if !valid {
        draft.defer("", Reason::SpecInvalid, draft.problems.join("; "));
    }
    for stale in &observed.wanted.stale {
        draft.act(Action::Apply(stale.clone()));
    }
    for object in &observed.wanted.unmarked {
        draft.act(Action::Mark(object.clone()));
    }
    for (instance, pod) in observed.pods.iter().filter(|(_, pod)| pod.orphaned && !pod.deleting) {
        draft.act(Action::Adopt { instance: instance.clone(), uid: pod.uid.clone() });
    }
    identity(draft);
    template::record(draft);
    restore::advance(draft);
    replace::suspect(draft);
    scale::clear(draft);
    machines::give_back(draft);
    creation::advance(draft);
    replace::advance(draft);
    refill::advance(draft);
    removal::advance(draft);
    free::advance(draft);
    collect::advance(draft);
    machines::release(draft);
    zone::heal(draft);
    scale::add(draft);
    // An invalid spec is never applied to a working cluster.
    if valid {
        autoscale::advance(draft);
        scale::grow(draft);
        factor::advance(draft);
        scale::shrink(draft);
        storage::advance(draft);
    }
    rollout::advance(draft);
    check::collect(draft);
    drill::disrupt(draft);
    backup::advance(draft);
    tenancy(draft);
    scale::pods(draft);
    scale::gates(draft);
    if let Some(surplus) = observed.wanted.surplus.first().filter(|_| !draft.is_disruptive()) {
        draft.act(Action::DeleteShared(surplus.clone()));
    }
    // Last, because the request lasts until every node has tried the location.
    cold::advance(draft);
}

/// Applies `spec.tenancy`. A restore brings the backup's settings, so this waits for its end.
fn tenancy(draft: &mut Draft) {
    let Some(database) = draft.observed.database.as_ref().filter(|it| it.has_leader) else { return };
    if let (Some(wanted), Some(actual)) = (&draft.spec.tenancy, &database.tenancy)
        && wanted != actual
        && !database.is_restoring(draft.spec)
    {
        draft.act(Action::Admin(Request::Tenancy(wanted.clone())));
    }
}

/// Records each instance's node ID, cluster ID, namespace and machine on its PVC, while they can still be observed. The
/// cluster ID marks the database as founded, so it is not recorded earlier.
fn identity(draft: &mut Draft) {
    let observed = draft.observed;
    let database = observed.database.as_ref().filter(|_| draft.is_founded);
    for instance in draft.all() {
        let Some(claim) = instance.claim else { continue };
        if restore::is_copy(observed, &instance) && !instance.is_up() {
            continue;
        }
        let node_id = instance.node.map(|(id, _)| id.to_owned());
        let cluster_id = database.filter(|_| node_id.is_some()).map(|database| database.cluster_id.clone());
        let runs = instance.pod.filter(|pod| pod.containers_ready);
        let machine = runs.and_then(|pod| pod.machine.as_ref());
        let host = machine.map(|name| {
            let object = observed.machines.as_ref().and_then(|machines| machines.get(name));
            let (uid, machine) =
                object.map(|machine| (machine.uid.clone(), machine.machine.clone())).unwrap_or_default();
            Host { name: name.clone(), uid, machine }
        });
        // Keep the recorded machine if its Node object is gone or replaced. The evidence of loss depends on it.
        let host = host.filter(|host| !host.uid.is_empty() || observed.machines.is_none());
        let host = host.filter(|_| !draft.evidence.contains_key(instance.name));
        // A restored volume belongs to this namespace only once its node has joined the database here.
        let home = instance.is_up().then(|| observed.namespace.clone());
        let is_new = (home.is_some() && claim.home != home)
            || (node_id.is_some() && claim.node_id != node_id)
            || cluster_id.as_ref().is_some_and(|id| claim.contents != Contents::Of(id.clone()))
            || (host.is_some() && claim.host != host);
        if is_new {
            let identity = Identity { node_id, cluster_id, host, home };
            draft.note(&instance, Note::Identity(Box::new(identity)));
        }
    }
}
