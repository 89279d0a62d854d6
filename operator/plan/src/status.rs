//! Computes the status and conditions of a `SarsenCluster`.

use super::Plan;
use super::action::{Action, Deferral, Reason};
use super::draft::Draft;
use super::drill;
use super::evidence::{Kind, Remedy, is_gone_for_good, trouble};
use super::instances::{Instance, Role, group_of};
use super::machines::{self, Protection};
use super::observed::{ColdTier, Database, Ms, NodeState, Observed, Restore, Verdict};
use super::quantity::format_bytes;
use super::{autoscale, backup, cold, factor, refill, restart, rollout, storage};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use operator_resources::names::serial_of;
use operator_resources::{ClusterStatus, GroupStatus, ReplacementStatus, Waiting};
use std::collections::BTreeSet;

/// Message of the `MachinesVisible` condition when the operator may not read Node objects.
const FORBIDDEN_MESSAGE: &str = "the operator has no permission to read Nodes and PersistentVolumes, so instances on lost machines must be replaced manually; apply the ClusterRole from `sarsen-operator manifests --cluster-scoped`";

const UNPROTECTED_MESSAGE: &str = "has a local volume, and an autoscaler may remove it while its pod is away; let the operator annotate Nodes by applying the ClusterRole from `sarsen-operator manifests --cluster-scoped`";

const TOLERATED_MESSAGE: &str = "would be deleted before its data is copied, because Karpenter does not wait for a pod that tolerates karpenter.sh/disrupted; give each of podTemplate.tolerations a key";

const SPARE_MESSAGE: &str = "no machine is free to replace a lost one, and the Cluster Autoscaler adds none for this storage class; add a spare with room for a volume, and annotate it with cluster-autoscaler.kubernetes.io/scale-down-disabled=true";

const SKIPPED_MESSAGE: &str = "spec.restoreFrom was skipped, because the database already has data: add the backup with `sarsen backup restore`, or remove the field";

/// Returns the status of a cluster whose spec cannot be parsed.
pub fn unreadable(observed: &Observed) -> ClusterStatus {
    let mut status = observed.status.clone();
    let why = observed.wanted.problems.join("; ");
    status.observed_generation = observed.generation;
    (status.phase, status.message) = ("Invalid".into(), why.clone());
    let condition = condition(observed, "SpecValid", Some(false), "SpecInvalid", &why);
    status.conditions.retain(|old| old.type_ != "SpecValid");
    status.conditions.push(condition);
    status
}

/// Status message of a ready cluster.
const READY_MESSAGE: &str = "every instance is ready, and every shard has its copies";
/// The reasons of conditions that also give an Event when they appear, each with whether that is a warning.
const ANNOUNCED: [(&str, bool); 9] = [
    ("MaximumReached", true),
    ("NoMachine", true),
    ("ReadOnly", true),
    ("RestoreSkipped", true),
    ("BackupFailed", true),
    ("ColdObjectLost", true),
    ("ColdTierFailed", true),
    ("ToleratesRemoval", true),
    ("NoSpare", false),
];
const CREATING: &str = "the database is being created";
/// The step of a replacement whose pod has no machine yet.
const PLACING: &str = "Placing";
const UNREACHABLE: &str = "no database node is reachable";

/// Computes the status and turns the draft into a plan.
pub fn finish(mut draft: Draft) -> Plan {
    if !draft.observed.deleting {
        report_pods(&mut draft);
    }
    draft.plan.deferrals.sort();
    draft.plan.deferrals.dedup();
    let status = status(&draft);
    // Publish the Events that a user waits for after `kubectl apply`.
    let last = &draft.observed.status;
    if last.cluster_id != status.cluster_id {
        draft.event("", false, "Created", format!("the database was created with id {}", status.cluster_id));
    }
    if is_ready(&status) && !is_ready(last) {
        draft.event("", false, "Ready", READY_MESSAGE.into());
    }
    for (reason, is_warning) in ANNOUNCED {
        let is_new = last.conditions.iter().all(|it| it.reason != reason);
        if let Some(condition) = status.conditions.iter().find(|it| is_new && it.reason == reason) {
            draft.event("", is_warning, reason, condition.message.clone());
        }
    }
    let health = drill::health(&draft, &status);
    Plan { status, health, ..draft.plan }
}

/// Reports the pods that fail, and those that could not start again.
fn report_pods(draft: &mut Draft) {
    for (about, message) in restart::obstacles(draft.observed, &draft.instances) {
        // A rollout may have found the same obstacle.
        if !draft.plan.deferrals.iter().any(|deferral| deferral.message == message) {
            draft.defer(about, Reason::RestartBlocked, message);
        }
    }
    let is_failing = |instance: &Instance| {
        let is_needed = instance.role != Role::Retired && !draft.evidence.contains_key(instance.name);
        is_needed && instance.pod.is_some_and(|pod| pod.trouble.is_some() && !pod.deleting)
    };
    for instance in draft.select(is_failing) {
        draft.defer(
            instance.name,
            Reason::PodFailing,
            trouble(draft.observed, &instance).unwrap_or_default(),
        );
    }
}

/// Returns whether the `Ready` condition is true.
pub fn is_ready(status: &ClusterStatus) -> bool {
    status.conditions.iter().any(|known| known.type_ == "Ready" && known.status == "True")
}

/// Shard counts: fully replicated (`whole`), with a live majority (`readable`), and in total.
struct Shards {
    whole: usize,
    readable: usize,
    total: usize,
}

impl Shards {
    fn unavailable(&self) -> String {
        format!("{} of {} shards lack a majority of their copies", self.total - self.readable, self.total)
    }
}

fn shards(database: &Database) -> Shards {
    let at_least = |n: usize| database.shards.iter().filter(|it| database.live(it).count() >= n).count();
    Shards {
        whole: at_least(database.factor),
        readable: at_least(database.factor / 2 + 1),
        total: database.shards.len(),
    }
}

fn status(draft: &Draft) -> ClusterStatus {
    let observed = draft.observed;
    let groups: Vec<GroupStatus> =
        draft.spec.groups.iter().map(|group| of_group(draft, &group.name, group.nodes)).collect();
    let (ready, desired) =
        groups.iter().fold((0, 0), |(ready, desired), group| (ready + group.ready, desired + group.desired));
    let replacements: Vec<ReplacementStatus> = replacements(draft);
    let counts = observed.database.as_ref().map(shards);
    let nodes = observed.database.iter().flat_map(|database| database.nodes.values());
    let versions: BTreeSet<&str> = nodes.map(|node| &*node.version).filter(|it| !it.is_empty()).collect();
    let last = &observed.status;
    let known = |now: Option<String>, last: &str| now.unwrap_or_else(|| last.to_owned());
    let database = observed.database.as_ref();
    let mut status = ClusterStatus {
        observed_generation: observed.generation,
        ready: format!("{ready}/{desired}"),
        shards: counts.as_ref().map(|it| format!("{}/{}", it.whole, it.total)).unwrap_or_default(),
        // A suspect instance is not being replaced yet.
        replacing: match replacements.iter().filter(|replacement| !replacement.new.is_empty()).count() {
            0 => String::new(),
            n => n.to_string(),
        },
        version: known((!versions.is_empty()).then(|| Vec::from_iter(versions).join(", ")), &last.version),
        cluster_id: known(database.map(|database| database.cluster_id.clone()), &last.cluster_id),
        placement_epoch: database.map_or(last.placement_epoch, |database| database.epoch),
        replication_factor: factor::applied(observed, draft.spec),
        last_backup_time: match draft.spec.backup {
            Some(_) => known(
                database.map(|it| it.backups.last.map(rfc3339).unwrap_or_default()),
                &last.last_backup_time,
            ),
            None => String::new(),
        },
        groups,
        replacements,
        waiting: draft.plan.deferrals.iter().map(waiting).collect(),
        ..ClusterStatus::default()
    };
    let builder = StatusBuilder { draft, status: &status, counts: counts.as_ref() };
    let conditions = builder.conditions();
    (status.phase, status.message) = builder.phase();
    status.conditions = conditions;
    status
}

fn waiting(deferral: &Deferral) -> Waiting {
    let Deferral { instance, reason, message } = deferral;
    Waiting { about: instance.clone(), reason: reason.word().into(), message: message.clone() }
}

fn of_group(draft: &Draft, name: &str, desired: u32) -> GroupStatus {
    let observed = draft.observed;
    let members: Vec<&Instance> = draft.instances.members(name).collect();
    let count = |is: &dyn Fn(&Instance) -> bool| members.iter().filter(|member| is(member)).count() as u32;
    let initializing = |member: &&Instance| {
        let database = observed.database.as_ref()?;
        Some(database.initializing(member.node?.0))
    };
    let said = observed.status.last_serial(name);
    // Include instances that this plan creates: once a group has a serial number, its topology is immutable.
    let serials = draft.instances.all.keys().copied().chain(draft.made());
    let serials = serials.filter(|instance| group_of(&observed.name, instance) == name);
    GroupStatus {
        name: name.into(),
        desired,
        instances: members.len() as u32,
        leaving: draft.select(|instance| instance.group == name && goes(instance)).len() as u32,
        ready: count(&|member| member.pod.is_some_and(|pod| pod.ready.is_some() && !pod.deleting)),
        updated: count(&|member| member.pod.is_some() && !rollout::is_outdated(draft.observed, member)),
        initializing_shards: members.iter().filter_map(initializing).sum::<usize>() as u32,
        last_serial: serials.filter_map(serial_of).max().unwrap_or(0).max(said),
        size_min: format_bytes(storage::size_min(draft.spec, &draft.instances, name)),
    }
}

/// Returns whether the instance is marked for removal and still has a pod or a database node.
fn goes(instance: &Instance) -> bool {
    matches!(instance.role, Role::Leaving(_)) && (instance.pod.is_some() || instance.node.is_some())
}

/// Returns the number of bytes that an instance has received, and the total that it has to receive.
fn copied(observed: &Observed, instance: &Instance) -> (u64, u64) {
    let Some((id, node)) = instance.node else { return (0, 0) };
    let mut jobs = observed.database.iter().flat_map(|database| &database.jobs);
    let planned = jobs.find(|job| job.coming.as_deref() == Some(id)).map_or(0, |job| job.bytes);
    let total = planned.max(node.bytes_left);
    (total - node.bytes_left, total)
}

/// Describes a replacement or a refill.
pub fn describe_replacement(one: &ReplacementStatus) -> String {
    match one.old == one.new {
        true => format!("{} is being refilled", one.old),
        false => format!("{} is replacing {}", one.new, one.old),
    }
}

/// Returns the status of a replacement or refill that has begun.
fn begun(draft: &Draft, old: &str, new: &Instance, reason: &str, step: &str, since: Ms) -> ReplacementStatus {
    let (bytes_done, bytes_total) = copied(draft.observed, new);
    let why = draft.plan.deferrals.iter().find(|it| it.instance == old || it.instance == new.name);
    ReplacementStatus {
        old: old.into(),
        new: new.name.into(),
        reason: reason.into(),
        step: step.into(),
        started_at: rfc3339(since),
        bytes_done,
        bytes_total,
        eta_seconds: new.node.and_then(|(_, node)| node.eta_s),
        message: why.map(|why| why.message.clone()).unwrap_or_default(),
    }
}

fn replacements(draft: &Draft) -> Vec<ReplacementStatus> {
    let observed = draft.observed;
    let mut list = Vec::new();
    for (new, old) in draft.instances.replacements() {
        let Some(replaces) = new.replaces() else { continue };
        let node = observed.database.as_ref().zip(new.node_id());
        let step = match (new.role, new.node) {
            (Role::Replacement, None) if new.pod.is_none_or(|pod| pod.machine.is_none()) => PLACING,
            (Role::Replacement, None) => "Starting",
            (Role::Replacement, Some((_, node))) if node.state == NodeState::Standby => "Committing",
            _ if node.is_some_and(|(database, id)| database.initializing(id) > 0) => "Bootstrapping",
            _ => "Verifying",
        };
        list.push(begun(draft, old, new, &replaces.why, step, replaces.since));
    }
    for (instance, refill) in refill::in_progress(&draft.instances) {
        list.push(begun(draft, instance.name, instance, Kind::VolumeLost.word(), "Refilling", refill.since));
    }
    // Also list suspect instances, so that an upcoming replacement does not surprise the user.
    for (name, found) in &draft.evidence {
        if found.remedy == Remedy::Free || list.iter().any(|listed| listed.old == *name) {
            continue;
        }
        let suspect = draft.instances.get(name).and_then(|instance| instance.claim?.suspect.as_ref());
        let why = draft.plan.deferrals.iter().find(|deferral| deferral.instance == *name);
        list.push(ReplacementStatus {
            old: (*name).into(),
            reason: found.kind.word().into(),
            step: "Suspect".into(),
            started_at: rfc3339(suspect.map_or(observed.now, |suspect| suspect.since)),
            message: why.map_or(found.message.clone(), |why| format!("{}; {}", found.message, why.message)),
            ..ReplacementStatus::default()
        });
    }
    list
}

/// The inputs for computing the conditions and the phase.
struct StatusBuilder<'a, 'b> {
    draft: &'b Draft<'a>,
    status: &'b ClusterStatus,
    counts: Option<&'b Shards>,
}

impl StatusBuilder<'_, '_> {
    fn verdict(&self) -> Option<&Verdict> {
        self.draft.observed.database.as_ref().map(|database| &database.verdict)
    }

    fn deferred(&self, reason: Reason) -> Option<&Deferral> {
        self.draft.plan.deferrals.iter().find(|deferral| deferral.reason == reason)
    }

    /// Returns the first replacement or refill that has begun.
    fn replacement(&self) -> Option<&ReplacementStatus> {
        self.status.replacements.iter().find(|one| !one.new.is_empty())
    }

    /// Returns the shard counts if some shards have lost their majority. Those of a new database never had one.
    fn outage(&self) -> Option<&Shards> {
        self.counts.filter(|counts| self.draft.is_founded && counts.readable < counts.total)
    }

    /// Returns a deferral that blocks a replacement, ignoring normal waits such as the grace period.
    fn blocked(&self) -> Option<&Deferral> {
        let quiet = [Reason::Grace, Reason::Starting, Reason::Paused, Reason::RolloutStuck];
        self.draft.plan.deferrals.iter().find(|deferral| {
            let is_at_stake = self.draft.evidence.contains_key(deferral.instance.as_str())
                || [Reason::ZoneAway, Reason::NetworkVolume, Reason::Manual, Reason::NoCapacity]
                    .contains(&deferral.reason);
            is_at_stake && !quiet.contains(&deferral.reason)
        })
    }

    /// Appends the most likely cause of a problem to `message`: a missing object, or a pod that does not run.
    fn with_cause(&self, message: String) -> String {
        let draft = self.draft;
        let deferral = self.deferred(Reason::RestartBlocked).or(self.deferred(Reason::PodFailing));
        let mut needed = draft.instances.all.values().filter(|instance| {
            // A request to replace an instance does not explain why its pod fails.
            let evidence = draft.evidence.get(instance.name);
            matches!(instance.role, Role::Member | Role::Replacement)
                && evidence.is_none_or(|found| found.kind == Kind::Requested)
        });
        let cause = deferral.map(|deferral| deferral.message.clone());
        match cause.or_else(|| needed.find_map(|instance| trouble(draft.observed, instance))) {
            Some(cause) if !message.contains(&cause) => format!("{message}; {cause}"),
            _ => message,
        }
    }

    /// Returns whether every member has an up-to-date pod.
    fn all_updated(&self) -> bool {
        self.status.groups.iter().all(|group| group.updated == group.instances)
    }

    /// Returns whether every group has the desired number of instances, all ready.
    fn all_there(&self) -> bool {
        let is_there = |group: &GroupStatus| group.instances == group.desired && group.ready >= group.desired;
        self.status.groups.iter().all(is_there)
    }

    fn conditions(&self) -> Vec<Condition> {
        let Draft { observed, spec, instances, evidence, problems, .. } = self.draft;
        let yes = |kind, reason: &str, message: &str| condition(observed, kind, Some(true), reason, message);
        let no = |kind, reason: &str, message: &str| condition(observed, kind, Some(false), reason, message);
        let unknown = |kind, reason: &str| condition(observed, kind, None, reason, UNREACHABLE);
        let mut list = vec![match problems.first() {
            None => yes("SpecValid", "Valid", "the spec is valid"),
            Some(_) => no("SpecValid", "SpecInvalid", &problems.join("; ")),
        }];
        list.push(match self.counts {
            None => unknown("Available", "DatabaseSilent"),
            Some(counts) if counts.readable == counts.total && counts.total > 0 => match self.verdict() {
                Some(Verdict::Unavailable(summary)) => no("Available", "Impaired", summary),
                _ => yes("Available", "Majority", "every shard has a majority of its copies"),
            },
            Some(_) if !self.draft.is_founded => no("Available", "Creating", CREATING),
            Some(counts) => {
                let message = format!(
                    "{}: bring back one of the unavailable nodes, or see `kubectl sarsen accept-loss`",
                    counts.unavailable()
                );
                no("Available", "QuorumLost", &message)
            }
        });
        list.push(match self.deferred(Reason::QuorumLost) {
            Some(deferral) => yes("QuorumLost", "QuorumLost", &deferral.message),
            None if self.outage().is_some() => {
                yes("QuorumLost", "QuorumLost", "shards lack a majority of their copies")
            }
            None => no("QuorumLost", "Majority", "no work is blocked by a missing majority"),
        });
        list.push(match (evidence.values().next(), self.counts.map(|counts| counts.total - counts.whole)) {
            (Some(found), _) => yes("Degraded", found.kind.word(), &found.message),
            (None, None) => unknown("Degraded", "DatabaseSilent"),
            (None, Some(_)) if !self.draft.is_founded => no("Degraded", "Creating", CREATING),
            (None, Some(0)) => match self.verdict() {
                Some(Verdict::Degraded(summary) | Verdict::Unavailable(summary)) => {
                    yes("Degraded", "Impaired", summary)
                }
                _ => no("Degraded", "Whole", "every shard has its copies"),
            },
            (None, Some(n)) => yes("Degraded", "CopiesMissing", &format!("{n} shards are under-replicated")),
        });
        let progress = self.progress();
        list.push(match &progress {
            Some(("Replacing", message)) => yes("ReplacementInProgress", "Replacing", message),
            _ => no("ReplacementInProgress", "None", "nothing is being replaced"),
        });
        list.push(match self.blocked() {
            Some(deferral) => {
                let message = format!("{}: {}", deferral.instance, deferral.message);
                yes("ReplacementBlocked", deferral.reason.word(), message.trim_start_matches(": "))
            }
            None => no("ReplacementBlocked", "None", "no replacement is blocked"),
        });
        let refused = self.deferred(Reason::Refused);
        list.push(match refused {
            Some(deferral) => yes("RequestRefused", "Refused", &deferral.message),
            None => no("RequestRefused", "None", "no request was rejected"),
        });
        list.push(match observed.machines {
            Some(_) => yes("MachinesVisible", "Allowed", "the operator can read Nodes and PersistentVolumes"),
            None => no("MachinesVisible", "Forbidden", FORBIDDEN_MESSAGE),
        });
        list.extend(match machines::protection(self.draft) {
            Protection::Unneeded => None,
            Protection::Complete => {
                Some(yes("MachinesProtected", "Annotated", "autoscalers keep the machines of local volumes"))
            }
            Protection::Missing(name) => Some(no(
                "MachinesProtected",
                "NotAnnotated",
                &format!("machine {name} {UNPROTECTED_MESSAGE}"),
            )),
            Protection::Tolerated(name) => Some(no(
                "MachinesProtected",
                "ToleratesRemoval",
                &format!("machine {name} {TOLERATED_MESSAGE}"),
            )),
        });
        let spares = machines::spares(self.draft);
        let lacking =
            Vec::from_iter(spares.iter().filter(|(_, has_spare)| !has_spare).map(|(group, _)| *group));
        list.extend((!spares.is_empty()).then(|| match lacking.join(", ") {
            groups if groups.is_empty() => {
                no("SpareNeeded", "None", "each group that needs a spare machine has one")
            }
            groups => yes("SpareNeeded", "NoSpare", &format!("group {groups}: {SPARE_MESSAGE}")),
        }));
        list.push(match self.deferred(Reason::RolloutStuck) {
            Some(deferral) => yes("RolloutPaused", "RolloutStuck", &deferral.message),
            None if spec.rollout.paused => yes("RolloutPaused", "Paused", "rollout.paused is true"),
            None => no("RolloutPaused", "None", "rollouts are enabled"),
        });
        let small = instances.all.values().find(|instance| {
            let wanted = storage::volume_size(observed, spec, instance.group);
            instance.role == Role::Member
                && instance.claim.is_some_and(|it| (1..wanted).contains(&it.capacity))
        });
        list.push(match small.map(|it| format!("the volume of {} is smaller than storage.size", it.name)) {
            Some(message) => yes("StorageResizing", "Resizing", &message),
            None => no("StorageResizing", "None", "all volumes have the requested size"),
        });
        list.extend(autoscale::summary(self.draft).map(|summary| {
            condition(observed, "ScalingLimited", Some(summary.is_limited), summary.reason, &summary.message)
        }));
        list.push(match &progress {
            Some((reason, message)) => yes("Progressing", reason, message),
            None => no("Progressing", "Settled", "no changes are pending"),
        });
        list.push(match observed.paused || spec.paused {
            true => yes("Paused", "Paused", "reconciliation is paused"),
            false => no("Paused", "None", "reconciliation is active"),
        });
        let read_only =
            Vec::from_iter(instances.all.values().filter(|it| it.refuses_writes()).map(|it| it.name));
        list.push(match read_only.join(", ") {
            names if names.is_empty() => no("WritesRefused", "None", "no node refuses writes"),
            names => yes(
                "WritesRefused",
                "ReadOnly",
                &format!("{names}: if the volume is full, raise storage.size or storage.maxSize"),
            ),
        });
        let database = observed.database.as_ref();
        if spec.restore_from.is_some() {
            list.push(match database.map(|it| (&it.backups.restore, it.has_data)) {
                None => unknown("Restored", "DatabaseSilent"),
                Some((Some(Restore::Done), _)) => yes("Restored", "Restored", "the restore is complete"),
                Some((None, true)) => no("Restored", "RestoreSkipped", SKIPPED_MESSAGE),
                Some(_) => no("Restored", "Restoring", "the restore is not complete"),
            });
        }
        if spec.backup.is_some() || database.is_some_and(|it| it.backups.schedule.is_some()) {
            list.push(match database.map(|database| backup::failure(self.draft, database)) {
                None => unknown("BackupFailing", "DatabaseSilent"),
                Some(Some(why)) => yes("BackupFailing", "BackupFailed", &why),
                Some(None) => no("BackupFailing", "None", "no backup has failed since the last good one"),
            });
        }
        if spec.cold.is_some() || database.is_some_and(|it| it.cold != ColdTier::default()) {
            list.push(match (database.map(|it| &it.cold), cold::refusal(self.draft)) {
                (None, _) => unknown("ColdTierFailing", "DatabaseSilent"),
                (Some(ColdTier { loss: Some(why), .. }), _) => yes("ColdTierFailing", "ColdObjectLost", why),
                (_, Some(why)) => yes("ColdTierFailing", "Refused", why),
                (Some(ColdTier { failure: Some(why), .. }), _) => {
                    yes("ColdTierFailing", "ColdTierFailed", why)
                }
                (Some(tier), _) if spec.cold.is_some() && tier.setting != spec.cold => {
                    no("ColdTierFailing", "Pending", "spec.cold is not applied yet")
                }
                _ => no("ColdTierFailing", "None", "no node reports a problem with the cold tier"),
            });
        }
        let whole = self.verdict() == Some(&Verdict::Safe)
            && self.counts.is_some_and(|counts| counts.total > 0 && counts.whole == counts.total);
        let as_specified = self.all_there()
            && self.all_updated()
            && refused.is_none()
            && self.deferred(Reason::RestartBlocked).is_none();
        let (phase, message) = self.phase();
        list.push(match as_specified && whole && progress.is_none() {
            true => yes("Ready", "Ready", READY_MESSAGE),
            false => no("Ready", &phase, &message),
        });
        list
    }

    /// Returns the reason and message of the `Progressing` condition, or `None` if no change is in progress.
    fn progress(&self) -> Option<(&'static str, String)> {
        let draft = self.draft;
        if let Some(deferral) = self.deferred(Reason::Restoring) {
            return Some(("Restoring", self.with_cause(deferral.message.clone())));
        }
        if let Some(one) = self.replacement() {
            return Some(("Replacing", describe_replacement(one)));
        }
        if let Some(leaving) =
            draft.instances.all.values().find(|i| matches!(i.role, Role::Leaving(_)) && i.node.is_some())
        {
            return Some(("Scaling", self.with_cause(format!("{} is leaving", leaving.name))));
        }
        if factor::is_changing(draft) {
            let message = format!("the replication factor is changing to {}", draft.spec.replication_factor);
            return Some(("Scaling", self.with_cause(message)));
        }
        if !self.all_updated() {
            let left: u32 = self.status.groups.iter().map(|it| it.instances.saturating_sub(it.updated)).sum();
            return Some(("Updating", self.with_cause(format!("{left} pods are outdated"))));
        }
        if !self.all_there() {
            let mut members = draft.instances.all.values().filter(|it| it.role == Role::Member);
            let trouble = members.find_map(|instance| trouble(draft.observed, instance));
            let is_complete = self.status.groups.iter().all(|group| group.instances == group.desired);
            let has_not_joined = |it: &Instance| it.role == Role::Member && it.node.is_none();
            let is_growing =
                draft.observed.status.phase == "Scaling" || draft.instances.all.values().any(has_not_joined);
            let reason = match &draft.observed.database {
                None => "Creating",
                Some(_) if !draft.is_founded => "Creating",
                // The instance count is correct, but some instances are not ready.
                Some(_) if is_complete && !is_growing => "Recovering",
                Some(_) => "Scaling",
            };
            let message = trouble.unwrap_or_else(|| format!("{} instances are ready", self.status.ready));
            return Some((reason, message));
        }
        let disruptive =
            |action: &&Action| matches!(action, Action::CreateClaim { .. } | Action::ExpandClaim { .. });
        draft.plan.actions.iter().find(disruptive).map(|action| ("Scaling", action.to_string()))
    }

    /// Returns `status.phase` and `status.message`.
    fn phase(&self) -> (String, String) {
        let draft = self.draft;
        let observed = draft.observed;
        let say = |word: &str, message: String| (word.to_owned(), message);
        if observed.deleting {
            return say("Deleting", "the cluster is being deleted".into());
        }
        if observed.paused || draft.spec.paused {
            return say("Paused", "reconciliation is paused".into());
        }
        let is_unavailable = self.counts.is_none_or(|counts| counts.readable < counts.total);
        if let Some((word @ "Restoring", message)) = self.progress().filter(|_| is_unavailable) {
            return say(word, message);
        }
        if let Some(counts) = self.outage() {
            return say("Unavailable", self.with_cause(counts.unavailable()));
        }
        if let Some(Verdict::Unavailable(summary)) = self.verdict().filter(|_| draft.is_founded) {
            return say("Unavailable", self.with_cause(summary.clone()));
        }
        if observed.database.is_none() && draft.is_founded && !observed.status.cluster_id.is_empty() {
            let mut used =
                observed.claims.iter().filter(|(_, claim)| claim.is_used() && claim.stays()).peekable();
            if used.peek().is_some()
                && used.all(|(name, claim)| is_gone_for_good(claim, observed.pods.get(name)))
            {
                let fix =
                    format!("start again from a backup with `kubectl sarsen restore {}`", observed.name);
                return say("Unavailable", self.with_cause(format!("all volumes are lost: {fix}")));
            }
            return say("Unavailable", self.with_cause(UNREACHABLE.into()));
        }
        if let Some(problem) = draft.problems.first() {
            return say("Invalid", self.with_cause(problem.clone()));
        }
        if let Some(one) = self.replacement() {
            let mut message = format!("{}: {}", describe_replacement(one), one.step);
            if one.bytes_total > 0 {
                message += &format!(", {} of {} bytes", one.bytes_done, one.bytes_total);
            }
            // While a replacement has no room, the old instance may be the faster way.
            if let Some(found) = draft.evidence.get(one.old.as_str()).filter(|_| one.step == PLACING) {
                message += &format!("; {}: {}", one.old, found.message);
            }
            return say("Replacing", self.with_cause(message));
        }
        if let Some(deferral) =
            self.blocked().or(self.deferred(Reason::Refused)).or(self.deferred(Reason::RestartBlocked))
        {
            return say(
                "Blocked",
                self.with_cause(format!("{}: {}", deferral.reason.word(), deferral.message)),
            );
        }
        if let Some(found) = draft.evidence.values().next() {
            return say("Degraded", found.message.clone());
        }
        if let Some(deferral) = self.deferred(Reason::RolloutStuck) {
            return say("RolloutStuck", deferral.message.clone());
        }
        if let Some((word, message)) = self.progress() {
            return say(word, message);
        }
        match self.counts.map(|counts| counts.total - counts.whole) {
            Some(0) => match self.verdict() {
                Some(Verdict::Degraded(summary)) => say("Degraded", summary.clone()),
                _ => say("Ready", READY_MESSAGE.into()),
            },
            Some(n) => say("Degraded", format!("{n} shards are under-replicated")),
            None => say("Creating", CREATING.into()),
        }
    }
}

fn condition(observed: &Observed, kind: &str, is: Option<bool>, reason: &str, message: &str) -> Condition {
    condition_of(&observed.status.conditions, (observed.now, observed.generation), kind, is, reason, message)
}

/// Builds a condition. Keeps the transition time from `last` if the condition's status is unchanged. `now` is in
/// milliseconds since the Unix epoch.
pub fn condition_of(
    last: &[Condition],
    (now, generation): (i64, i64),
    kind: &str,
    is: Option<bool>,
    reason: &str,
    message: &str,
) -> Condition {
    let status = match is {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    };
    let last = last.iter().find(|last| last.type_ == kind && last.status == status);
    let since = last.map_or_else(|| Time(instant(now)), |last| last.last_transition_time.clone());
    Condition {
        type_: kind.into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        last_transition_time: since,
        observed_generation: Some(generation),
    }
}

/// Converts milliseconds to a timestamp in whole seconds, the precision that Kubernetes stores.
fn instant(ms: i64) -> Timestamp {
    Timestamp::from_second(ms.div_euclid(1000)).unwrap_or_default()
}

/// Formats a time as RFC 3339, in whole seconds.
pub fn rfc3339(ms: i64) -> String {
    instant(ms).to_string()
}
