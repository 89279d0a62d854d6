//! Computes the cluster's PodDisruptionBudget.
//!
//! Kubernetes counts ready pods and knows nothing about shards. While the database is safe, any one pod may be evicted.
//! Otherwise no ready pod may, because that could cost a shard its majority. The same holds while an evicted pod could
//! not return. An eviction may be followed by the deletion of the machine, so a local volume protects an unready pod too.

use super::evidence::pinned;
use super::instances::{Instance, Instances};
use super::observed::{Contents, Database, Observed, Verdict};
use super::{gates, removal, restart};

/// The desired settings of the PodDisruptionBudget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// Minimum number of ready pods.
    pub ready: u32,
    /// Whether unready pods are also protected from eviction, because they may hold needed replicas.
    pub guards_unready: bool,
}

/// Returns the budget for the current state of the cluster.
pub fn budget(observed: &Observed) -> Budget {
    let instances = Instances::of(observed);
    let any = |is: &dyn Fn(&Instance) -> bool| instances.all.values().any(is);
    let database = observed.database.as_ref();
    let unscheduled = instances.all.values().filter(|it| it.awaits_machine).count();
    let staying = (observed.claims.values().filter(|claim| claim.stays()).count() - unscheduled) as u32;
    // No client can have written data before a PVC records the cluster ID.
    if !observed.claims.values().any(|claim| matches!(claim.contents, Contents::Of(_))) {
        return Budget { ready: staying.saturating_sub(1), guards_unready: false };
    }
    let is_doomed = |instance: &Instance| {
        // A PVC that is being deleted disappears with its pod.
        instance.claim.is_some_and(|claim| claim.deleting && claim.stays())
            || removal::is_marked(observed, &instances, instance)
            // A drain evicts before the operator has seen its cordon.
            || removal::is_replaced_on_cordon(observed, instance)
    };
    let can_return = !any(&is_doomed) && restart::obstacles(observed, &instances).is_empty();
    let may_be_local =
        any(&|it| it.claim.is_some_and(|claim| claim.is_used()) && pinned(observed, it) != Some(false));
    let ready = observed.pods.values().filter(|pod| pod.ready.is_some()).count() as u32;
    if can_return && database.is_some_and(is_safe) {
        return Budget { ready: staying.max(ready).saturating_sub(1), guards_unready: may_be_local };
    }
    let any_unready = |is: fn(&Database, &str) -> bool| {
        any(&|it| {
            it.pod.is_some_and(|pod| pod.ready.is_none())
                && database.zip(it.node_id()).is_some_and(|(database, id)| is(database, id))
        })
    };
    let total = staying.max((observed.pods.len() - unscheduled) as u32);
    // The only unready pod uses up the one eviction, so it does not block the drain of its own machine.
    let is_used_up = can_return && may_be_local && ready + 1 == total && any_unready(is_dispensable);
    let is_serving = any_unready(|database, id| database.is_up(id) && database.copies(id).next().is_some());
    Budget { ready: total - u32::from(is_used_up), guards_unready: may_be_local || is_serving }
}

/// Returns whether the database judges itself safe, and no replica is moving.
fn is_safe(database: &Database) -> bool {
    database.verdict == Verdict::Safe && !database.is_moving()
}

/// Returns whether the node is down, and all reads and writes work without it.
fn is_dispensable(database: &Database, id: &str) -> bool {
    !database.is_up(id)
        && database.has_leader
        && !matches!(database.verdict, Verdict::Unavailable(_))
        && gates::quorum(database, &[id].into()).is_ok()
}
