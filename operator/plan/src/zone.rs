//! Handles the outage of a whole group. No instance is replaced, because a new pod could not run in that zone. After a
//! grace period, the database rebuilds the group's replicas in the other groups. It moves them back automatically when
//! the group returns.

use super::action::{Action, Reason, Request};
use super::draft::Draft;
use super::gates::{self, Gate};
use super::instances::{Instance, Role};
use super::observed::NodeState;
use operator_resources::Grace;
use std::collections::BTreeSet;

/// Asks the database to rebuild the replicas of a group that has been unavailable for longer than the grace period.
pub fn heal(draft: &mut Draft) {
    if let Err((reason, message)) = try_heal(draft) {
        draft.defer("", reason, message);
    }
}

fn try_heal(draft: &mut Draft) -> Gate {
    let (observed, spec) = (draft.observed, draft.spec);
    let groups = spec.groups.iter().map(|group| group.name.as_str());
    let away: Vec<&str> = groups.filter(|group| gates::zone_is_away(observed, spec, group)).collect();
    let Some(group) = away.first() else { return Ok(()) };
    let silent = draft.select(|instance| {
        let is_placed = instance.node.is_some_and(|(_, node)| node.state == NodeState::Up);
        instance.group == *group && instance.role != Role::Retired && instance.is_down() && is_placed
    });
    if silent.is_empty() || draft.is_disruptive() {
        return Ok(());
    }
    let wait = |message: String| Err((Reason::ZoneAway, message));
    let Grace::After(grace) = spec.failure_policy.zone_loss_grace else {
        return wait(format!("group {group} is unavailable, and failurePolicy.zoneLossGrace is Never"));
    };
    // The grace period starts at the latest recorded failure in the group. Keep waiting if an instance's failure is not
    // recorded yet.
    let since: Option<Vec<_>> = silent.iter().map(|it| Some(it.claim?.suspect.as_ref()?.since)).collect();
    let Some(since) = since.and_then(|since| since.into_iter().max()) else { return Ok(()) };
    if !draft.has_elapsed(since, grace) {
        let next = "its copies will be rebuilt in the other groups";
        return wait(format!("group {group} is unavailable; {next} if that lasts for {grace}"));
    }
    let database = gates::database(observed)?;
    if away.len() > 1 {
        return wait("several groups are unavailable; check the network and bring them back".into());
    }
    let nodes: BTreeSet<&str> = silent.iter().filter_map(Instance::node_id).collect();
    gates::quorum(database, &nodes)?;
    let mut is_begun = false;
    for node in nodes {
        is_begun |= draft.act(Action::Admin(Request::Heal { node: node.into(), epoch: database.epoch }));
    }
    if is_begun {
        let message = format!(
            "group {group} has been unavailable for {grace}: rebuilding its copies in the other groups"
        );
        draft.event_on_success("", true, "ZoneLost", message);
    }
    Ok(())
}
