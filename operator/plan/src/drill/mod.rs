//! Drills cause a deliberate failure, so that users can verify recovery before they need it.
//!
//! ```text
//! SarsenDrill ─┐
//! health ──────┴► run ─► marks on PVCs ─► then pods are deleted and kept down ─► normal recovery
//!     ▲                                                                                │
//!     └────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! A run only marks PVCs with annotations. Every cluster plan checks again whether a marked instance's pod may be
//! deleted, so a late or manually added mark cannot cost a shard its majority. When the mark is removed, the pod is
//! recreated with its volume.

mod health;
mod run;
mod schedule;

pub use health::{GroupHealth, HealthSummary};
pub use run::{Input, Step, begin, decide, event_for, has_finalizer, verify};

pub(super) use health::health;

use super::action::{Deletion, Reason};
use super::draft::Draft;
use super::gates::{self, Gate};
use super::instances::{Instance, Role};
use super::{restart, template};
use operator_resources::Lose;
use std::collections::BTreeSet;

/// Returns whether a drill is keeping the instance's pod down.
pub fn is_away(instance: &Instance) -> bool {
    instance.role == Role::Member && instance.claim.is_some_and(|claim| claim.drill.is_some())
}

/// Returns the name of the drill that simulates the loss of the instance's volume, once the pod is deleted.
pub fn loses<'a>(instance: &Instance<'a>) -> Option<&'a str> {
    let marked = instance.claim?.drill.as_ref().filter(|marked| marked.lose == Lose::Node)?;
    instance.pod.is_none_or(|pod| pod.deleting).then_some(marked.by.as_str())
}

/// Deletes the next pod that a drill has marked, if that is safe.
pub fn disrupt(draft: &mut Draft) {
    for instance in draft.all().into_iter().filter(is_away) {
        let Some(marked) = instance.claim.and_then(|claim| claim.drill.as_ref()) else { continue };
        if instance.pod.is_none_or(|pod| pod.deleting) {
            if marked.lose == Lose::Zone {
                let message =
                    format!("drill {} is keeping pod {} down temporarily", marked.by, instance.name);
                draft.defer(instance.name, Reason::Drill, message);
            }
            continue;
        }
        if draft.is_disruptive() || !draft.is_founded {
            continue;
        }
        let gates = [
            others_are_healthy(draft, &instance),
            keeps_quorum(draft, &instance),
            restart::gate(draft, &instance, &template::next(draft, &instance)),
        ];
        if !draft.may(instance.name, gates) {
            continue;
        }
        let why = format!("drill {} simulates its loss", marked.by);
        let message = format!("deleting pod {}: {why}", instance.name);
        if draft.delete_pod(&instance, Deletion::Immediate, &why) {
            draft.event_on_success(instance.name, false, "DrillTakes", message);
        }
    }
}

/// Recreates the pods that a drill deleted. Runs while the cluster is paused, because the user did not ask for those
/// pods to stay down.
pub fn restore(draft: &mut Draft) {
    for instance in draft.all().iter().filter(|instance| is_away(instance) && instance.pod.is_none()) {
        template::create_pod(draft, instance);
    }
}

/// Returns whether both instances are in the same group and marked by the same drill.
fn is_lost_with(one: &Instance, other: &Instance) -> bool {
    let by = |instance: &Instance| Some(instance.claim?.drill.as_ref()?.by.clone());
    is_away(other) && one.group == other.group && by(one) == by(other)
}

fn others_are_healthy(draft: &Draft, instance: &Instance) -> Gate {
    let is_missed = |other: &&Instance| {
        let counts = match other.role {
            Role::Member => true,
            Role::Leaving(_) | Role::Replacement => other.is_placed(),
            Role::Retired => false,
        };
        counts && !other.is_healthy() && !is_lost_with(instance, other)
    };
    match draft.instances.all.values().find(is_missed) {
        None => Ok(()),
        Some(other) => {
            Err((Reason::Busy, format!("{} is not ready, so the drill does not delete any pod", other.name)))
        }
    }
}

/// Checks that every shard keeps a majority without all the instances that the drill takes down.
fn keeps_quorum(draft: &Draft, instance: &Instance) -> Gate {
    let database = gates::database(draft.observed)?;
    let lost = draft.instances.all.values().filter(|other| is_lost_with(instance, other));
    let nodes: BTreeSet<&str> = lost.filter_map(Instance::node_id).collect();
    gates::quorum(database, &nodes)
}
