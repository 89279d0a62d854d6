//! The parts of a plan: actions, deferrals and Events.

use super::observed::{Leaving, Scaled, Schedule, Shared};
use operator_resources::{Cold, RestoreFrom, Template};
use std::fmt;

/// One step of a plan. Actions are idempotent. They carry the observed epoch, or the `uid` of the PVC or pod, as a
/// precondition, so an action based on stale state has no effect. `why` is a reason for logs.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Adds the operator's finalizer to the `SarsenCluster`.
    AddFinalizer,
    /// Removes the operator's finalizer from the `SarsenCluster`.
    RemoveFinalizer,
    /// Creates the Secret with the join token.
    CreateToken,
    /// Creates or updates an object that all instances share.
    Apply(Shared),
    /// Deletes a shared object that is no longer needed.
    DeleteShared(Shared),
    /// Creates the PVC of a new instance. `replaces` holds the name of the instance that it replaces, and the reason.
    CreateClaim { instance: String, group: String, replaces: Option<(String, String)> },
    /// Updates the annotations of an instance's PVC.
    Note { instance: String, uid: String, note: Note },
    /// Raises the storage request of a PVC to [`crate::volume_size`].
    ExpandClaim { instance: String, uid: String },
    /// Deletes a PVC if it still has the resource `version`. A later annotation may be a reason to keep it.
    DeleteClaim { instance: String, uid: String, version: String, why: String },
    /// Creates the pod for an existing PVC. With a `founder`, the pod moves a restored volume to a separate cluster.
    CreatePod { instance: String, group: String, template: Box<Template>, founder: Option<String> },
    /// Creates a short-lived pod that checks the spec's image, configuration and Secrets, on `machine` if one is given.
    CreateCheck { instance: String, group: String, machine: Option<String> },
    /// Deletes an instance's check pod.
    DeleteCheck { instance: String, uid: String },
    /// Sets the operator's missing labels and annotations on a pod, PVC or Secret.
    Mark(Shared),
    /// Deletes an instance's pod, and keeps its PVC.
    DeletePod { instance: String, uid: String, end: Deletion, why: String },
    /// Makes the `SarsenCluster` the owner of an orphaned pod.
    Adopt { instance: String, uid: String },
    /// Sets the pod's readiness gate, which reports whether the instance has its shard replicas.
    SetGate { instance: String, uid: String, open: bool },
    /// Sends a request to the database's admin API.
    Admin(Request),
}

/// How a pod is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Graceful deletion.
    Graceful,
    /// Graceful deletion for a rollout. The pod is kept if the API server rejects a dry run of the updated pod.
    /// Otherwise the PVC first records the spec hash, so that the next pod is created from the spec.
    Rollout,
    /// Force deletion, without waiting for the unreachable kubelet.
    Force,
    /// Deletion with a one-second grace period, to simulate a machine failure. The Pod object remains until its
    /// processes have exited, so the instance never runs twice.
    Immediate,
    /// Removal of a pod that has already terminated.
    Finished,
}

/// The key under which rejected actions are tracked. A retry has the same subject as the original action.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Name or ID of the affected instance, group, node, job or object.
    pub about: String,
    /// The value of [`Action::kind`].
    pub kind: &'static str,
}

/// A change to the annotations of a PVC.
#[derive(Clone, Debug, PartialEq)]
pub enum Note {
    /// Records the kind of evidence that the instance is lost, and starts its grace period.
    Suspect(String),
    /// Removes the recorded evidence.
    Clear,
    /// Marks the instance for removal.
    Leave(Leaving),
    /// Records that the instance has permanently left the placement.
    Retire,
    /// Ends a replacement by removing its annotations from the new instance.
    Settle,
    /// Chooses the instance as the creator of the database.
    Create,
    /// Records the instance's node ID, cluster ID and machine.
    Identity(Box<Identity>),
    /// Records the template with which the pod works, and ends its update.
    Template(Box<Template>),
    /// Ends an update that has failed, so that the pod returns to the recorded template.
    Revert,
    /// Keeps the pod deleted for a while, so that the instance's replacement can use the machine.
    Vacate,
    /// Begins to refill the volume, whose data belonged to the node with this ID.
    Refill(String),
    /// Ends the refill.
    EndRefill,
    /// Removes the user's request for a refill.
    DropRefillRequest,
    /// Lets autoscalers remove the volume's machine, or with `false` protects it again.
    Release(bool),
    /// Records the namespace that a restored volume came from.
    Origin(String),
    /// Chooses a restored volume as the founder of a separate cluster.
    Found,
    /// Records the number of instances that the groups have grown to, or removes that record.
    Scale(Option<Scaled>),
    /// Records that the node is short of room from now on, or with `false` that it is not.
    Short(bool),
}

/// Identifiers to record on an instance's PVC. A field that is `None` keeps its recorded value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// ID of the database node.
    pub node_id: Option<String>,
    pub cluster_id: Option<String>,
    /// The machine that runs the pod.
    pub host: Option<super::observed::Host>,
    /// Namespace of the database.
    pub home: Option<String>,
}

/// A request to the database's admin API. Nodes are given by ID. The database rejects a request whose `epoch` is not
/// the current placement epoch. `lost` means that the departing node is permanently unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Creates the cluster on an instance that is waiting to join.
    Create { instance: String },
    /// Assigns a node its share of the shards.
    Add { node: String },
    /// Moves the shards of `old` to `new` and removes `old`.
    Replace { old: String, new: String, lost: bool, epoch: u64 },
    /// Removes a node permanently.
    Remove { node: String, lost: bool, epoch: u64 },
    /// Cancels a job, so that the node it was draining accepts replicas again.
    Cancel { job: u64 },
    /// Rebuilds the replicas of an unreachable node on other nodes. The node may rejoin later.
    Heal { node: String, epoch: u64 },
    /// Changes the number of replicas of each shard.
    ReplicationFactor { factor: u8, epoch: u64 },
    /// Fills the empty database from a backup.
    Restore(RestoreFrom),
    /// Sets or ends the schedule of backups.
    Schedule(Option<Schedule>),
    /// Turns the cold tier on, or changes its setting.
    Cold(Cold),
    /// Sets the meaning of the tenant header.
    Tenancy(String),
}

impl Action {
    /// Returns whether the action can remove something that is still needed. A plan normally has at most one
    /// destructive action; the documentation of `plan` lists the exceptions.
    pub fn is_destructive(&self) -> bool {
        match self {
            Action::DeletePod { end, .. } => *end != Deletion::Finished,
            Action::DeleteClaim { .. } | Action::DeleteShared(_) | Action::RemoveFinalizer => true,
            Action::Admin(request) => !matches!(
                request,
                Request::Add { .. }
                    | Request::Cancel { .. }
                    | Request::Restore(_)
                    | Request::Schedule(_)
                    | Request::Cold(_)
                    | Request::Tenancy(_)
            ),
            _ => false,
        }
    }

    /// Returns whether the action must be planned from a fresh read, because the caches may be stale.
    ///
    /// Besides destructive actions, this covers decisions that must not be made twice: the name of a new instance, the
    /// creator or founder of a database, and the join token.
    pub fn needs_fresh_read(&self) -> bool {
        let decides = |note: &Note| {
            matches!(note, Note::Create | Note::Found | Note::Leave(_) | Note::EndRefill | Note::Scale(_))
        };
        match self {
            Action::CreateClaim { .. } | Action::CreateToken | Action::Admin(_) => true,
            Action::Note { note, .. } => decides(note),
            _ => self.is_destructive(),
        }
    }

    /// Returns whether the cluster works without the action, so that a rejection is only logged.
    pub fn is_optional(&self) -> bool {
        match self {
            Action::CreateCheck { .. } => true,
            // The Role of an earlier release does not allow it.
            Action::Mark(object) => object.kind == "Secret",
            _ => false,
        }
    }

    /// Returns the key for tracking rejections. New instances share one key per group, because each attempt may use a
    /// different instance name.
    pub fn subject(&self) -> Subject {
        let about = match self {
            Action::AddFinalizer | Action::RemoveFinalizer | Action::CreateToken => "",
            Action::Admin(Request::ReplicationFactor { .. }) => "",
            Action::Admin(
                Request::Restore(_) | Request::Schedule(_) | Request::Cold(_) | Request::Tenancy(_),
            ) => "",
            // Objects of several kinds have the cluster's name.
            Action::Apply(object) | Action::DeleteShared(object) | Action::Mark(object) => {
                &format!("{}/{}", object.kind, object.name)
            }
            Action::CreateClaim { group, .. } => group,
            Action::Note { instance, .. }
            | Action::ExpandClaim { instance, .. }
            | Action::DeleteClaim { instance, .. }
            | Action::CreatePod { instance, .. }
            | Action::DeletePod { instance, .. }
            | Action::CreateCheck { instance, .. }
            | Action::DeleteCheck { instance, .. }
            | Action::SetGate { instance, .. }
            | Action::Adopt { instance, .. }
            | Action::Admin(Request::Create { instance }) => instance,
            Action::Admin(
                Request::Add { node }
                | Request::Replace { old: node, .. }
                | Request::Remove { node, .. }
                | Request::Heal { node, .. },
            ) => node,
            Action::Admin(Request::Cancel { job }) => {
                return Subject { about: job.to_string(), kind: self.kind() };
            }
        };
        Subject { about: about.into(), kind: self.kind() }
    }

    /// Returns a stable name for the kind of action, used as a metric label.
    pub fn kind(&self) -> &'static str {
        match self {
            Action::AddFinalizer | Action::RemoveFinalizer => "finalizer",
            Action::CreateToken => "create_secret",
            Action::Apply(_) => "apply",
            Action::DeleteShared(_) => "delete_shared",
            Action::CreateClaim { .. } => "create_claim",
            Action::Note { .. } => "annotate_claim",
            Action::ExpandClaim { .. } => "expand_claim",
            Action::DeleteClaim { .. } => "delete_claim",
            Action::CreatePod { .. } => "create_pod",
            Action::DeletePod { .. } => "delete_pod",
            Action::CreateCheck { .. } => "create_check",
            Action::DeleteCheck { .. } => "delete_check",
            Action::Mark(_) => "mark",
            Action::SetGate { .. } => "set_gate",
            Action::Adopt { .. } => "adopt_pod",
            Action::Admin(Request::Create { .. }) => "database_create",
            Action::Admin(Request::Add { .. }) => "database_add",
            Action::Admin(Request::Replace { .. }) => "database_replace",
            Action::Admin(Request::Remove { .. }) => "database_remove",
            Action::Admin(Request::Cancel { .. }) => "database_cancel",
            Action::Admin(Request::Heal { .. }) => "database_heal",
            Action::Admin(Request::ReplicationFactor { .. }) => "database_replication_factor",
            Action::Admin(Request::Restore(_)) => "database_restore",
            Action::Admin(Request::Schedule(_)) => "database_schedule",
            Action::Admin(Request::Cold(_)) => "database_cold",
            Action::Admin(Request::Tenancy(_)) => "database_tenancy",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::AddFinalizer => f.write_str("add the finalizer"),
            Action::RemoveFinalizer => f.write_str("remove the finalizer"),
            Action::CreateToken => f.write_str("create the join token"),
            Action::Apply(Shared { kind, name }) => write!(f, "apply {kind} {name}"),
            Action::DeleteShared(Shared { kind, name }) => write!(f, "delete unused {kind} {name}"),
            Action::CreateClaim { instance, replaces: None, .. } => write!(f, "create instance {instance}"),
            Action::CreateClaim { instance, replaces: Some((old, why)), .. } => {
                write!(f, "create instance {instance} to replace {old} ({why})")
            }
            // A template may hold confidential variables.
            Action::Note { instance, note: Note::Template(_), .. } => {
                write!(f, "record the working template of {instance}")
            }
            Action::Note { instance, note, .. } => write!(f, "annotate the claim of {instance}: {note:?}"),
            Action::ExpandClaim { instance, .. } => write!(f, "expand the claim of {instance}"),
            Action::DeleteClaim { instance, why, .. } => write!(f, "delete the claim of {instance}: {why}"),
            Action::CreatePod { instance, .. } => write!(f, "create pod {instance}"),
            Action::DeletePod { instance, why, .. } => write!(f, "delete pod {instance}: {why}"),
            Action::CreateCheck { instance, .. } => write!(f, "check the new template for {instance}"),
            Action::DeleteCheck { instance, .. } => write!(f, "delete the check pod of {instance}"),
            Action::Mark(Shared { kind, name }) => {
                write!(f, "set the labels and annotations of {kind} {name}")
            }
            Action::SetGate { instance, open, .. } => write!(f, "set readiness gate of {instance} to {open}"),
            Action::Adopt { instance, .. } => write!(f, "adopt orphaned pod {instance}"),
            Action::Admin(Request::Create { instance }) => write!(f, "create the cluster on {instance}"),
            Action::Admin(Request::Add { node }) => write!(f, "add node {node} to the placement"),
            Action::Admin(Request::Replace { old, new, lost, .. }) => {
                write!(f, "replace {}node {old} with node {new}", if *lost { "lost " } else { "" })
            }
            Action::Admin(Request::Remove { node, .. }) => write!(f, "remove node {node} permanently"),
            Action::Admin(Request::Cancel { job }) => write!(f, "cancel job {job}"),
            Action::Admin(Request::Heal { node, .. }) => write!(f, "rebuild the copies of node {node}"),
            Action::Admin(Request::ReplicationFactor { factor, .. }) => {
                write!(f, "change the replication factor to {factor}")
            }
            Action::Admin(Request::Restore(from)) => write!(f, "restore the database from {}", from.location),
            Action::Admin(Request::Schedule(Some(it))) => write!(f, "schedule backups to {}", it.location),
            Action::Admin(Request::Schedule(None)) => f.write_str("end the schedule of backups"),
            Action::Admin(Request::Cold(it)) => {
                write!(f, "set the cold tier to {} after {}", it.location, it.after)
            }
            Action::Admin(Request::Tenancy(mode)) => write!(f, "set the tenancy to {mode}"),
        }
    }
}

/// Work that the plan postpones, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deferral {
    /// The affected instance, or empty for the whole cluster.
    pub instance: String,
    pub reason: Reason,
    /// Human-readable explanation, with a suggested fix if there is one.
    pub message: String,
}

/// The reason for a [`Deferral`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The grace period for the evidence of loss has not elapsed.
    Grace,
    /// `failurePolicy.mode` is `Manual`, so the user must decide.
    Manual,
    /// `failurePolicy.mode` is `Off`.
    Off,
    /// The database is unreachable or has no leader.
    DatabaseSilent,
    /// This operator does not hold the database's lease.
    Lease,
    /// Another operation must finish first.
    Busy,
    /// A shard would be left without a majority of live replicas.
    QuorumLost,
    /// A restart would make requests fail, because another node has a problem.
    Impaired,
    /// Too many machines are unavailable, or too many nodes are sick.
    TooManyAway,
    /// All machines of a group are unavailable.
    ZoneAway,
    /// The pod of a new instance cannot be scheduled.
    NoCapacity,
    /// Nodes are short of room, and instances will be added.
    Headroom,
    /// A network volume has not yet moved to the new machine, or could be written from both machines.
    NetworkVolume,
    /// An instance has not joined the database yet, or is not responding yet.
    Starting,
    /// An updated pod or its check fails, or did not become ready before the progress deadline.
    RolloutStuck,
    /// A pod could not start again if it were deleted.
    RestartBlocked,
    /// A container cannot start or keeps crashing.
    PodFailing,
    /// A restored volume has not joined its separate cluster yet, or a backup is not fully restored.
    Restoring,
    /// The user has paused the cluster or the rollout.
    Paused,
    SpecInvalid,
    /// A drill is keeping the pod down.
    Drill,
    /// The API server or the database rejected the request.
    Refused,
}

impl Reason {
    /// Returns whether the delay is expected, so that its Event is not a warning.
    pub fn is_usual(self) -> bool {
        matches!(
            self,
            Reason::Grace
                | Reason::Busy
                | Reason::Headroom
                | Reason::Starting
                | Reason::Paused
                | Reason::Off
                | Reason::Manual
                | Reason::Drill
                | Reason::Restoring
        )
    }

    /// Returns the stable name used in conditions, Events and metrics.
    pub fn word(self) -> &'static str {
        match self {
            Reason::Grace => "Grace",
            Reason::Manual => "Manual",
            Reason::Off => "Off",
            Reason::DatabaseSilent => "DatabaseSilent",
            Reason::Lease => "LeaseHeld",
            Reason::Busy => "Busy",
            Reason::QuorumLost => "QuorumLost",
            Reason::Impaired => "Impaired",
            Reason::TooManyAway => "TooManyAway",
            Reason::ZoneAway => "ZoneAway",
            Reason::NoCapacity => "NoCapacity",
            Reason::Headroom => "Headroom",
            Reason::NetworkVolume => "NetworkVolume",
            Reason::Starting => "Starting",
            Reason::RolloutStuck => "RolloutStuck",
            Reason::RestartBlocked => "RestartBlocked",
            Reason::PodFailing => "PodFailing",
            Reason::Restoring => "Restoring",
            Reason::Paused => "Paused",
            Reason::SpecInvalid => "SpecInvalid",
            Reason::Drill => "Drill",
            Reason::Refused => "Refused",
        }
    }
}

/// A Kubernetes Event to publish once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The affected instance, or empty for the whole cluster.
    pub about: String,
    /// Index in the plan of the action that the Event reports. The Event is published only if that action succeeds.
    pub action: Option<usize>,
    pub warning: bool,
    /// Stable, machine-readable reason.
    pub reason: &'static str,
    pub message: String,
}
