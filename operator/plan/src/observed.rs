//! The observed state of one cluster, which is the planner's only input.
//!
//! All types are plain values, so tests can construct them. The planner does not know whether they came from caches.
//! Before a destructive action, the controller reads the state again without caches and recomputes the plan.

use super::action::Subject;
use super::affinity::Affinity;
use super::budget::Budget;
use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use operator_resources::{ClusterSpec, ClusterStatus, Cold, Lose, Template};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Milliseconds since the Unix epoch.
pub type Ms = i64;

/// A snapshot of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub now: Ms,
    /// `metadata.name` of the `SarsenCluster`.
    pub name: String,
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// Whether the `SarsenCluster` has a deletion timestamp.
    pub deleting: bool,
    /// Whether the `SarsenCluster` has the operator's finalizer.
    pub has_finalizer: bool,
    /// Whether the `SarsenCluster` has the pause annotation.
    pub paused: bool,
    /// `None` if the spec cannot be parsed.
    pub spec: Option<ClusterSpec>,
    /// The most recently written status.
    pub status: ClusterStatus,
    pub wanted: Desired,
    /// PVCs by instance name.
    pub claims: BTreeMap<String, Claim>,
    /// Pods by instance name.
    pub pods: BTreeMap<String, Pod>,
    /// The pods that check a new template, by instance name.
    pub checks: BTreeMap<String, Pod>,
    /// Machines by name. `None` if the operator may not read them.
    pub machines: Option<Arc<BTreeMap<String, Machine>>>,
    /// The PersistentVolumes of the cluster's PVCs and the free ones, by name. `None` if the operator may not read them.
    pub volumes: Option<BTreeMap<String, Volume>>,
    /// Storage classes by name. `None` if the operator may not read them.
    pub classes: Option<Arc<BTreeMap<String, Class>>>,
    /// Whether the Secret with the generated join token exists, or the spec names another.
    pub has_token: bool,
    /// The state reported by the database. `None` if no node responds or the database does not exist yet.
    pub database: Option<Database>,
    /// Recently rejected actions.
    pub refusals: BTreeMap<Subject, Refusal>,
}

impl Observed {
    /// Returns the distinct templates that the PVCs record, and from which pods may be recreated.
    pub fn templates(&self) -> Vec<&Template> {
        let mut templates = Vec::new();
        let claims = self.claims.values().filter(|claim| claim.retired.is_none());
        for template in claims.filter_map(|claim| claim.template.as_ref()) {
            if !templates.contains(&template) {
                templates.push(template);
            }
        }
        templates
    }
}

/// The retry state of an action that the API server or the database rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Generation of the spec at the time of the rejection. A new generation is retried immediately.
    pub generation: i64,
    /// Description of the action and of the error.
    pub message: String,
    /// Earliest time for the retry.
    pub again: Ms,
    /// Whether the error looks permanent and should be reported to the user.
    pub is_permanent: bool,
}

/// The desired state derived from the spec, and how the shared objects differ from it.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    pub budget: Budget,
    /// Hash of the desired pod spec, by group.
    pub hashes: BTreeMap<String, String>,
    /// Shared objects that are missing or out of date.
    pub stale: Vec<Shared>,
    /// Shared objects that are no longer needed.
    pub surplus: Vec<Shared>,
    /// Validation errors found while observing: invalid settings, unusable Secrets and name conflicts.
    pub problems: Vec<String>,
    /// Objects that running pods would need in order to start again, and that are missing or invalid.
    pub missing: Vec<Missing>,
    /// Pods, PVCs and Secrets that lack some of the operator's labels or annotations.
    pub unmarked: Vec<Shared>,
    /// The annotation with the join token's hash, by the name of each unmarked pod that lacks it.
    pub token_hashes: BTreeMap<String, String>,
}

/// A missing or invalid object without which a pod cannot start, such as a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// Names the object and the fix.
    pub message: String,
    /// Whether the current spec needs the object too, and not only an earlier template.
    pub is_in_spec: bool,
}

/// Identifies an object, usually one that all instances share, such as a Service or a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shared {
    pub kind: String,
    pub name: String,
}

/// A PVC with its parsed annotations. Each PVC defines one instance.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claim {
    pub uid: String,
    pub group: String,
    pub phase: ClaimPhase,
    /// Name of the bound PersistentVolume.
    pub volume: Option<String>,
    /// Name of the storage class.
    pub class: Option<String>,
    /// `metadata.resourceVersion`.
    pub version: String,
    /// Requested size in bytes.
    pub requested: u64,
    /// Actual size in bytes.
    pub capacity: u64,
    /// Whether the PVC has a deletion timestamp.
    pub deleting: bool,
    pub replaces: Option<Replaces>,
    pub suspect: Option<Suspect>,
    /// The reason for removal, if the instance is marked for removal.
    pub leaving: Option<Leaving>,
    /// Time at which the instance was recorded as permanently removed from the placement.
    pub retired: Option<Ms>,
    /// ID of the database node.
    pub node_id: Option<String>,
    pub contents: Contents,
    /// Whether the instance was chosen to create the database.
    pub creates: bool,
    /// Whether the user has requested a replacement.
    pub replace: bool,
    /// Whether the user has requested a refill of the empty volume.
    pub requests_refill: bool,
    /// The value of that request, if it is neither `true` nor `false`.
    pub invalid_refill: Option<String>,
    pub refill: Option<Refill>,
    pub drill: Option<DrillMark>,
    /// The machine that last ran the pod.
    pub host: Option<Host>,
    /// The last template with which the pod worked.
    pub template: Option<Template>,
    /// The spec hash for which a rollout deleted the pod, until the updated pod has worked.
    pub updating: Option<String>,
    /// Time at which the pod was last deleted, so that the instance's replacement can use the machine.
    pub vacated: Option<Ms>,
    /// Whether autoscalers may remove the volume's machine.
    pub released: bool,
    /// Namespace of the database that the volume belongs to.
    pub home: Option<String>,
    /// Namespace in which this restored volume was chosen to found a separate cluster.
    pub founds: Option<String>,
    pub scaled: Option<Scaled>,
    /// Time since which the node has been short of room.
    pub short_since: Option<Ms>,
}

/// The annotations on the PVCs of a cluster that has scaled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scaled {
    /// Number of instances of each group, within its `nodes` and `maxNodes`.
    pub nodes: u32,
    /// The figure behind the last step.
    pub why: String,
}

impl Claim {
    /// Returns whether the instance is neither leaving nor retired.
    pub fn stays(&self) -> bool {
        self.leaving.is_none() && self.retired.is_none()
    }

    /// Returns whether the volume is being refilled, and no new node is recorded for it yet.
    pub fn awaits_node(&self) -> bool {
        self.refill.as_ref().is_some_and(|refill| self.node_id.as_ref().is_none_or(|id| *id == refill.node))
    }

    /// Returns whether the volume may hold client data or the identity of a node.
    pub fn is_used(&self) -> bool {
        self.contents != Contents::Nothing || self.node_id.is_some()
    }
}

/// The contents of a PVC's volume, according to its annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Contents {
    /// The operator did not create the PVC, so it may hold any data.
    #[default]
    Unknown,
    /// The operator created the PVC, and no client has been allowed to write to it.
    Nothing,
    /// Data of the database with this cluster ID.
    Of(String),
}

/// The `status.phase` of a PVC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClaimPhase {
    #[default]
    Pending,
    Bound,
    Lost,
}

/// The identity of a machine, recorded while a pod ran on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    pub name: String,
    /// UID of the Node object. Empty if the operator may not read Node objects.
    pub uid: String,
    /// The machine ID. May be empty.
    pub machine: String,
}

/// The annotations on the PVC of an instance that replaces another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replaces {
    /// Name of the instance being replaced.
    pub old: String,
    pub why: String,
    /// Start time of the replacement.
    pub since: Ms,
}

/// The annotations on the PVC of an instance whose emptied volume is filled again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refill {
    /// ID of the node whose data is lost.
    pub node: String,
    /// Start time of the refill.
    pub since: Ms,
}

/// The annotations on the PVC of an instance that may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// Start time of the grace period.
    pub since: Ms,
    /// The kind of evidence.
    pub why: String,
}

/// The annotations on the PVC of an instance that a drill has marked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillMark {
    /// Name of the drill.
    pub by: String,
    /// The kind of loss that the drill simulates.
    pub lose: Lose,
}

/// The reason for removing an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaving {
    /// The group is scaling in. The delete policy decides whether the PVC is kept.
    ScaleIn,
    /// The instance is not needed and never held client data. Its PVC is deleted.
    Abandoned,
}

impl Leaving {
    /// Returns the annotation value.
    pub fn word(self) -> &'static str {
        match self {
            Leaving::ScaleIn => "scale-in",
            Leaving::Abandoned => "abandoned",
        }
    }
}

/// The fields of a pod that the planner uses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pod {
    pub uid: String,
    pub group: String,
    /// Hash of the spec that the pod was rendered from.
    pub hash: String,
    pub created: Ms,
    /// Name of the machine that the pod is scheduled on.
    pub machine: Option<String>,
    /// The scheduler's message, if the pod is unschedulable.
    pub unschedulable: Option<String>,
    pub ip: Option<String>,
    /// Start time of the database's container. `None` if it is not running.
    pub started: Option<Ms>,
    pub containers_ready: bool,
    /// Time at which the pod became ready. `None` if it is not ready.
    pub ready: Option<Ms>,
    /// Value of the readiness gate, if it is set.
    pub gate: Option<bool>,
    /// Whether the pod has a deletion timestamp.
    pub deleting: bool,
    /// Whether the pod has no controlling owner, because an earlier `SarsenCluster` was deleted without its pods.
    pub orphaned: bool,
    /// The reason for termination, if the pod is in a terminal phase and will never restart.
    pub ended: Option<String>,
    /// Description of how the pod differs from the desired spec. Empty if it is up to date.
    pub changes: String,
    pub trouble: Option<Trouble>,
    /// The node's own membership status. Set only while the database is unreachable or has no leader.
    pub answer: Option<Membership>,
    /// The founder of the separate cluster, if the pod was created to start a restored volume.
    pub founder: Option<String>,
    /// The namespace that the pod was created for, if it was restored into another.
    pub origin: Option<String>,
}

/// The reason that a pod's container cannot start or keeps failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub kind: TroubleKind,
    /// The message from Kubernetes or from the database process.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TroubleKind {
    /// The volume is empty, although the cluster knows this node. Its disk may only be unmounted.
    Wiped,
    /// Like [`TroubleKind::Wiped`], but the volume is a whole file system, so its disk is mounted.
    EmptyDisk,
    /// The volume holds data of another cluster or node, or an outdated copy of this node's data.
    Foreign,
    DiskFailed,
    /// The cluster has permanently removed this node.
    Removed,
    /// The image cannot be pulled.
    Image,
    /// The volume's directory or device does not exist on the machine.
    VolumeMissing,
    /// A volume cannot be mounted for another reason.
    Mount,
    /// The kubelet cannot create or start the container, for example because a Secret is missing.
    Start,
    /// Another process runs as this node.
    Copied,
    /// Any other failure.
    Crash,
}

impl TroubleKind {
    /// Returns a description for messages.
    pub fn words(self) -> &'static str {
        match self {
            TroubleKind::Wiped => "its volume is empty",
            TroubleKind::EmptyDisk => "its disk is mounted and empty",
            TroubleKind::Foreign => "its volume holds another node's data",
            TroubleKind::DiskFailed => "its disk has failed",
            TroubleKind::Removed => "it was permanently removed from the database",
            TroubleKind::Image => "its image cannot be pulled",
            TroubleKind::VolumeMissing => "its volume is not on the machine",
            TroubleKind::Mount => "its volumes cannot be mounted",
            TroubleKind::Start => "its container cannot start",
            TroubleKind::Copied => "its volume is a copy of a running node",
            TroubleKind::Crash => "its container keeps crashing",
        }
    }
}

/// Parses an RFC 3339 timestamp.
pub fn instant(text: &str) -> Option<Ms> {
    text.parse::<jiff::Timestamp>().ok().map(|time| time.as_millisecond())
}

/// A node's own report of its cluster membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The node is waiting to join a cluster.
    Waiting,
    /// The node belongs to the cluster with this ID.
    Joined(String),
}

/// The fields of a Kubernetes Node that the planner uses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Machine {
    pub uid: String,
    /// `status.nodeInfo.machineID`
    pub machine: String,
    pub labels: BTreeMap<String, String>,
    /// Whether the Node's `Ready` condition is true.
    pub ready: bool,
    /// Whether the Node has the out-of-service taint.
    pub out_of_service: bool,
    pub cordoned: bool,
    /// Whether the Node has a deletion timestamp.
    pub deleting: bool,
    /// The taints that keep new pods off the machine.
    pub taints: Vec<Taint>,
    /// Allocatable amount by resource name. Empty if unknown.
    pub allocatable: BTreeMap<String, Quantity>,
    /// Whether the Node has the annotations that keep autoscalers from removing it.
    pub is_protected: bool,
    /// The PVCs for which operators have protected the machine, by namespace.
    pub held_claims: BTreeMap<String, BTreeSet<String>>,
}

impl Machine {
    /// Returns whether the machine's `label` has one of `values`.
    pub fn has<'a>(&self, label: &str, values: impl IntoIterator<Item = &'a String>) -> bool {
        self.labels.get(label).is_some_and(|value| values.into_iter().any(|wanted| wanted == value))
    }
}

/// The fields of a PersistentVolume that the planner uses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Volume {
    /// Whether the phase is `Failed`.
    pub failed: bool,
    pub affinity: Affinity,
    /// Whether the volume can be attached to only one machine at a time.
    pub exclusive: bool,
    /// Whether the driver publishes its free space, so that a pod fits only the machines that have reported some.
    pub is_scheduled_by_capacity: bool,
    /// The storage class, if the volume is free for a new claim.
    pub free_in: Option<String>,
}

/// The fields of a StorageClass that the planner uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Class {
    /// Whether the class allows volume expansion.
    pub expands: bool,
    pub is_default: bool,
    /// Whether the class has no provisioner, so that its volumes exist before their claims.
    pub is_static: bool,
}

/// The cluster state reported by the database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Database {
    pub cluster_id: String,
    /// The placement epoch.
    pub epoch: u64,
    /// Whether the database's control plane has a leader and can commit changes.
    pub has_leader: bool,
    /// Whether a write may have been acknowledged. The nodes commit this flag before they acknowledge the first write.
    pub has_data: bool,
    /// Whether damaged disks may have lost samples, and no administrator has accepted that.
    pub has_gaps: bool,
    /// The replication factor.
    pub factor: usize,
    /// Nodes by ID.
    pub nodes: BTreeMap<String, Node>,
    /// Names of the instances whose nodes were permanently removed.
    pub gone: BTreeSet<String>,
    /// The replicas of each shard.
    pub shards: Vec<Vec<Copy>>,
    /// Active jobs.
    pub jobs: Vec<Job>,
    /// Whether this operator holds the lease that entitles it to heal the database.
    pub holds_lease: bool,
    pub backups: Backups,
    pub cold: ColdTier,
    pub verdict: Verdict,
    /// Read only if the spec sets it.
    pub tenancy: Option<String>,
    /// Number of replicas that are due, and that no node has room for.
    pub copies_without_room: u64,
    /// The throttle of moves in bytes per second, if one is set.
    pub throttle: Option<u64>,
    /// Read only if a group has `maxNodes`.
    pub explosion: Explosion,
}

/// The report of the nodes at their series limit on a cardinality explosion. Later variants take precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Explosion {
    #[default]
    None,
    /// A node does not answer, so an explosion cannot be ruled out.
    Unknown,
    Named,
}

/// The database's own judgement of its safety, with its explanation.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Verdict {
    #[default]
    Safe,
    Degraded(String),
    /// Some reads or writes fail.
    Unavailable(String),
}

/// A node's part in the [`Verdict`], ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    #[default]
    None,
    /// For example, the node has damaged samples, or stores no new series.
    Partial,
    ReadOnly,
}

/// The state of a database's cold tier.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColdTier {
    /// `None` while the tier is off.
    pub setting: Option<Cold>,
    /// A description of the missing and corrupt objects.
    pub loss: Option<String>,
    /// The reason why a node cannot use a location.
    pub failure: Option<String>,
}

/// The state of a database's backups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backups {
    pub schedule: Option<Schedule>,
    /// Start time of the last good backup.
    pub last: Option<Ms>,
    /// The reason why the latest backup or prune fails.
    pub failure: Option<String>,
    /// The latest restore.
    pub restore: Option<Restore>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub location: String,
    pub interval_s: u64,
    pub keep: Option<u32>,
    pub bytes_per_second: Option<u64>,
    /// Whether the operator has set the schedule.
    pub is_own: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Restore {
    /// A description of the progress.
    Running(String),
    /// The reason why the restore ended early.
    Failed(String),
    Done,
}

/// A member of the database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    /// Instance name, derived from the node's address.
    pub instance: String,
    pub state: NodeState,
    pub health: Health,
    pub impairment: Impairment,
    /// The database's explanation, if it finds the node sick.
    pub sickness: Option<String>,
    /// Whether the node is still receiving samples that it missed.
    pub is_catching_up: bool,
    /// Used space in the volume's file system, or 0 if unknown.
    pub bytes_used: u64,
    /// Size of that file system, or 0 if unknown.
    pub bytes_total: u64,
    /// Free space below which the node refuses writes, or 0 if unknown.
    pub bytes_reserved: u64,
    /// Size of the node's samples, or 0 if unknown.
    pub bytes_data: u64,
    /// Space that only snapshots hold.
    pub bytes_snapshots: u64,
    /// Used share of the disk without its reserve.
    pub disk_share: Option<f64>,
    /// Used share of the series limit.
    pub series_share: Option<f64>,
    /// Whether the node refuses some new series.
    pub is_at_series_limit: bool,
    /// Rate at which clients write through the node.
    pub samples_per_second: u64,
    /// Number of other live nodes that recently heard from this node, and the total number of nodes that could report
    /// on it.
    pub seen_by: Option<(u32, u32)>,
    /// Number of bytes that the node still has to copy.
    pub bytes_left: u64,
    /// Estimated time to finish copying, in seconds.
    pub eta_s: Option<u64>,
    /// Software version.
    pub version: String,
}

/// A node's membership state, as committed by the database's control plane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// Joined, but holds no shards until it is added to the placement.
    #[default]
    Standby,
    /// Holds its share of the shards.
    Up,
    /// Its shards are being moved to other nodes.
    Draining,
    /// Unreachable, and its replicas are being rebuilt on other nodes.
    Lost,
}

/// A node's reachability, as reported by the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    Up,
    /// Unreachable for a short time.
    Suspect,
    #[default]
    Down,
}

/// A replica of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copy {
    /// ID of the node that holds the replica.
    pub node: String,
    pub state: CopyState,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// Still being copied.
    Initializing,
    /// Complete.
    Available,
    /// Complete, and being moved off its node.
    Leaving,
    /// Complete, but the move that created it has not finished.
    Arrived,
}

/// An active job of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Job {
    pub id: u64,
    /// The operation, such as `replace`, `remove` or `add`.
    pub kind: String,
    /// ID of the node being drained.
    pub leaving: Option<String>,
    /// ID of the node that receives shards.
    pub coming: Option<String>,
    /// Total number of bytes to copy.
    pub bytes: u64,
    pub bytes_left: Option<u64>,
    /// Estimated time to completion, in seconds.
    pub eta_s: Option<u64>,
}
