//! Gates: preconditions for actions that are hard to undo.

use super::action::Reason;
use super::instances::{Instance, Instances, Role};
use super::observed::{
    Claim, Copy, CopyState, Database, Health, Impairment, Leaving, Node, NodeState, Observed, Verdict,
};
use operator_resources::{ClusterSpec, FailureMode, Topology};
use std::collections::BTreeSet;

/// The result of a precondition check. The error holds the reason to wait and a message for the user.
pub type Gate = Result<(), (Reason, String)>;

/// Checks that the database responds and has a leader, and that this operator holds its lease.
pub fn database(observed: &Observed) -> Result<&Database, (Reason, String)> {
    let Some(database) = &observed.database else {
        return Err((Reason::DatabaseSilent, "no database node is reachable".into()));
    };
    if !database.has_leader {
        let message = "the database's control plane has no leader: most of its voters are unavailable; bring back one of them, or see `kubectl sarsen accept-loss`";
        return Err((Reason::DatabaseSilent, message.into()));
    }
    if !database.holds_lease {
        return Err((Reason::Lease, "the operator does not hold the database's lease yet".into()));
    }
    Ok(database)
}

/// Checks that every shard with a replica on the nodes in `without` keeps a majority of live, complete replicas on
/// other nodes.
pub fn quorum(database: &Database, without: &BTreeSet<&str>) -> Gate {
    let is_lost = |copy: &Copy| without.contains(copy.node.as_str());
    let live = |copies: &[Copy]| database.live(copies).filter(|copy| !is_lost(copy)).count();
    let (total, majority) = (database.shards.len(), database.factor / 2 + 1);
    let affected = database.shards.iter().filter(|copies| copies.iter().any(is_lost));
    let short = affected.filter(|copies| live(copies) < majority).count();
    if short == 0 {
        return Ok(());
    }
    let message = format!("{short} of {total} shards would have fewer than {majority} live copies");
    Err((
        Reason::QuorumLost,
        format!("{message}; bring back one of the unavailable nodes, or see `kubectl sarsen accept-loss`"),
    ))
}

/// Like [`quorum`] for a change to `next` that can wait. No majority is lost, because `next` keeps running meanwhile.
pub fn quorum_for_change(database: &Database, without: &BTreeSet<&str>, next: &Instance) -> Gate {
    let message = || format!("{} is needed for a majority until the other copies are back", next.name);
    quorum(database, without).map_err(|_| (Reason::Busy, message()))
}

/// Like [`quorum`] for a restart of `next`, but nodes that are more impaired than it do not count either.
pub fn unimpaired_quorum(database: &Database, without: &BTreeSet<&str>, next: &Instance) -> Gate {
    let counts = |copy: &&Copy| {
        !without.contains(&*copy.node) && database.nodes[&copy.node].impairment <= next.impairment()
    };
    let mut affected =
        database.shards.iter().filter(|copies| copies.iter().any(|copy| Some(&*copy.node) == next.node_id()));
    if affected.all(|copies| database.live(copies).filter(counts).count() > database.factor / 2) {
        return Ok(());
    }
    let cause = match &database.verdict {
        Verdict::Safe => "another node has a problem",
        Verdict::Degraded(summary) | Verdict::Unavailable(summary) => summary,
    };
    Err((Reason::Impaired, format!("{} is needed for a majority: {cause}", next.name)))
}

/// Checks that all nodes other than `without` are reachable, ignoring standby and lost nodes.
pub fn others_up(database: &Database, without: &BTreeSet<&str>) -> Gate {
    let away = |(id, node): &(&String, &Node)| {
        !without.contains(id.as_str())
            && node.health != Health::Up
            && !matches!(node.state, NodeState::Standby | NodeState::Lost)
    };
    match database.nodes.iter().find(away) {
        None => Ok(()),
        Some((_, node)) => Err((
            Reason::Busy,
            format!("{} is unreachable; waiting until it returns or is replaced", node.instance),
        )),
    }
}

/// Checks that no shard with a replica on `node` is moving.
pub fn settled(database: &Database, node: &str) -> Gate {
    let moving = database.shards.iter().filter(|copies| {
        copies.iter().any(|copy| copy.node == node)
            && copies.iter().any(|copy| copy.state != CopyState::Available)
    });
    match moving.count() {
        0 => Ok(()),
        n => Err((Reason::Busy, format!("waiting for {n} shards of the instance to finish moving"))),
    }
}

/// Checks that other nodes have the data of a removed node's PVC. The removal alone proves nothing, because a silent
/// node is removed before its replicas are rebuilt.
pub fn rebuilt(database: &Database, claim: &Claim) -> Gate {
    let is_abandoned = claim.leaving == Some(Leaving::Abandoned);
    if database.has_gaps && !is_abandoned {
        let message = "the claim is kept, because it may have the samples of a gap; see `sarsen status`";
        return Err((Reason::Busy, message.into()));
    }
    let is_short = |copies: &&Vec<Copy>| {
        if is_abandoned {
            // The next replacement may need this volume, so wait only for the moves off this node.
            return copies.iter().any(|copy| claim.node_id.as_ref() == Some(&copy.node));
        }
        let is_intact = |copy: &&Copy| database.nodes[&copy.node].impairment == Impairment::None;
        database.live(copies).filter(is_intact).count() < database.factor
    };
    match database.shards.iter().filter(is_short).count() {
        0 => Ok(()),
        n => Err((
            Reason::Busy,
            format!("the claim is kept until {n} shards have all their copies on healthy nodes"),
        )),
    }
}

/// Checks that `failurePolicy.mode` allows the action. `requested` is true if the user asked for the replacement.
pub fn mode(spec: &ClusterSpec, requested: bool) -> Gate {
    match spec.failure_policy.mode {
        FailureMode::Off => Err((Reason::Off, "failurePolicy.mode is Off".into())),
        FailureMode::Manual if !requested => Err((
            Reason::Manual,
            "failurePolicy.mode is Manual: to replace the instance, annotate its claim with sarsen.dev/replace=true".into(),
        )),
        _ => Ok(()),
    }
}

/// Checks that no lost instance is being rebuilt in another group, and that this group is below its limit of concurrent
/// replacements.
///
/// Only replacements that are still copying data for an unreachable instance count. Counting others could block
/// recovery: an uncommitted replacement may wait for a long time, a complete replacement may be the instance that is
/// now lost, and a live instance that is being drained may be waiting for the lost instance.
pub fn concurrency(
    spec: &ClusterSpec,
    database: Option<&Database>,
    instances: &Instances,
    instance: &Instance,
) -> Gate {
    let lacks = |new: &Instance| match (new.node, database) {
        (Some((id, node)), Some(database)) => {
            node.state != NodeState::Standby && database.initializing(id) > 0
        }
        _ => false,
    };
    let answers = |old: &str| instances.get(old).is_some_and(|old| old.is_up());
    // A replacement that is itself being replaced never completes. Its successor counts instead.
    let goes_on = |new: &Instance| instances.successor(new.name).is_some_and(Instance::is_placed);
    let others: Vec<&Instance> = instances
        .replacements()
        .filter(|(new, old)| {
            lacks(new) && !goes_on(new) && !answers(old) && *old != instance.name && new.name != instance.name
        })
        .map(|(new, _)| new)
        .collect();
    if let Some(other) = others.iter().find(|other| other.group != instance.group) {
        let message = format!(
            "waiting for replacement instance {} in group {} to receive its data",
            other.name, other.group
        );
        return Err((Reason::Busy, message));
    }
    let max = spec.failure_policy.max_concurrent_replacements as usize;
    if others.len() >= max {
        let message = format!("the group has reached failurePolicy.maxConcurrentReplacements ({max})");
        return Err((Reason::Busy, message));
    }
    Ok(())
}

/// Checks that not too many machines are unavailable, which would suggest a network failure. A replacement that the
/// user `requested` skips this check.
pub fn infrastructure(spec: &ClusterSpec, instances: &Instances, requested: bool) -> Gate {
    if requested {
        return Ok(());
    }
    let (mut machines, mut away) = (BTreeSet::new(), BTreeSet::new());
    let there =
        instances.all.values().filter(|instance| !matches!(instance.role, Role::Retired | Role::Leaving(_)));
    for instance in there {
        let Some(machine) = instances.machine(instance) else { continue };
        machines.insert(machine);
        // An instance that the user asked to replace is a known loss, so it does not suggest a network failure.
        let is_declared_lost = instance.claim.is_some_and(|claim| claim.replace);
        if instances.machine_is_away(instance) && !instance.is_up() && !is_declared_lost {
            away.insert(machine);
        }
    }
    let percent = spec.failure_policy.max_affected_nodes_percent as usize;
    let may = (machines.len() * percent / 100).max(1);
    if away.len() <= may {
        return Ok(());
    }
    Err((
        Reason::TooManyAway,
        format!(
            "{} of {} machines are unavailable, more than failurePolicy.maxAffectedNodesPercent ({percent} %), which suggests a network failure; bring them back",
            away.len(),
            machines.len()
        ),
    ))
}

/// Checks that not too many instances are sick or down, which would suggest a shared cause.
pub fn few_are_sick(spec: &ClusterSpec, instances: &Instances) -> Gate {
    let placed = || instances.all.values().filter(|it| it.is_placed());
    let sick = placed().filter(|it| it.sickness().is_some() || !it.is_up()).count();
    let total = placed().count();
    let percent = spec.failure_policy.max_affected_nodes_percent as usize;
    if sick <= (total * percent / 100).max(1) {
        return Ok(());
    }
    let message = format!(
        "{sick} of {total} nodes are sick or down, more than failurePolicy.maxAffectedNodesPercent ({percent} %), which suggests a shared cause; fix that"
    );
    Err((Reason::TooManyAway, message))
}

/// Checks that at least one machine of the group is available.
pub fn zone(observed: &Observed, spec: &ClusterSpec, group: &str) -> Gate {
    if !zone_is_away(observed, spec, group) {
        return Ok(());
    }
    let next = "its copies will be rebuilt in the other groups after failurePolicy.zoneLossGrace";
    Err((Reason::ZoneAway, format!("all machines of group {group} are unavailable; {next}")))
}

/// Like [`zone`], but passes if the group has no machines at all and still needs a replacement. An autoscaler may add
/// one for the pending pod.
pub fn zone_for_replacement(
    observed: &Observed,
    spec: &ClusterSpec,
    instances: &Instances,
    group: &str,
) -> Gate {
    let awaits_machine = spec.group(group).is_some_and(|it| {
        super::problems::of_group(observed, it)
            .is_some_and(|machines| machines.iter().all(|it| it.out_of_service))
            && instances.members(group).count() <= it.nodes as usize
    });
    if awaits_machine { Ok(()) } else { zone(observed, spec, group) }
}

/// Returns whether all machines in the group's topology are unavailable. Returns false if that is unknown.
pub fn zone_is_away(observed: &Observed, spec: &ClusterSpec, group: &str) -> bool {
    let Some(machines) = &observed.machines else { return false };
    let topology =
        spec.groups.iter().find(|found| found.name == group).and_then(|group| group.topology.as_ref());
    let Some(Topology { key, values }) = topology else { return false };
    !machines.values().any(|machine| machine.ready && !machine.out_of_service && machine.has(key, values))
}
