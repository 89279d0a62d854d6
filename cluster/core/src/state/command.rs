//! Commands that change the state, and their results.

use super::Profile;
use crate::Feature;
use crate::details::DetailsPatch;
use crate::jobs;
use crate::placement::{Change, NodeId, NodeState, Placement};
use crate::view::{Namespace, NamespacePatch};

/// A command with an idempotency token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRequest {
    /// Chosen by the proposer and reused for retries.
    pub token: u128,
    pub command: Command,
}

/// A change to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Adds a node, or re-adds one that lost only its Raft log. Returns [`Outcome::Member`].
    AddNode {
        id: NodeId,
        /// Id of the node's data directory.
        disk: u128,
        /// Id of the Raft log that the node has created or will create. Never zero.
        incarnation: u64,
        /// Id of the cluster that the data directory belongs to, or 0 if none.
        cluster: u128,
        profile: Profile,
    },
    /// Records that a node has started, and updates its profile.
    RegisterStart {
        node: NodeId,
        /// Id of the node's data directory.
        disk: u128,
        profile: Profile,
    },
    /// Records a start that a node announced to peers but did not register, perhaps because it exited first. Has no
    /// effect if that start or a later one is already registered.
    NoteStart {
        node: NodeId,
        /// Start count of the node's data directory.
        starts: u64,
        /// Random id of the node's process.
        boot: u128,
    },
    /// Changes a node's state. `Gone` is irreversible.
    SetNodeState { id: NodeId, state: NodeState },
    /// Removes nodes although shards lose their majority. Returns [`Outcome::Epoch`]. Older binaries stop at this command.
    AcceptLoss { loss: crate::loss::Loss },
    /// Creates or updates a namespace.
    ApplyNamespace { name: String, namespace: Namespace },
    /// Changes only the given settings. The leader logs it as [`Command::ApplyNamespace`], which all releases know.
    PatchNamespace { name: String, patch: NamespacePatch },
    /// Changes a namespace's further settings, or elects replicas. Older binaries stop at this command.
    PatchDetails { patch: DetailsPatch },
    /// Creates a namespace with the settings of `default` and the patch. Does not change one that holds series.
    CreateNamespace { patch: DetailsPatch },
    /// Applies all changes or none. Older binaries stop at this command.
    ApplyNamespaces { changes: Vec<crate::namespaces::NamespaceChange> },
    /// Removes a namespace, and deletes its series.
    DeleteNamespace { name: String },
    /// Applies a patch or an encoded deletion, unless the namespace has lost its [fingerprint](crate::view::View::fingerprint).
    IfUnchanged {
        namespace: String,
        fingerprint: u64,
        patch: Option<DetailsPatch>,
        deletion: Option<Vec<u8>>,
    },
    /// Counts running time towards the removal of expired samples.
    AdvanceExpiry { step: crate::expiry::Step },
    /// Replaces the placement without moving data. Returns [`Outcome::Epoch`].
    AdoptPlacement {
        /// Epoch from which the new placement was computed.
        from_epoch: u64,
        placement: Placement,
    },
    /// Starts, advances or cancels shard moves atomically, in one new epoch. Returns [`Outcome::Epoch`].
    MoveShards {
        /// Epoch from which the changes were computed.
        from_epoch: u64,
        /// Applied in order.
        changes: Vec<Change>,
    },
    /// Records that the cluster may hold data from now on.
    NoteData,
    SetReplicationFactor {
        /// The new number of replicas per shard, at least 1.
        factor: u8,
    },
    /// Stops or resumes automatically declaring unreachable nodes lost.
    PauseAutopilot { paused: bool },
    /// Acquires or renews the lease under which an external operator, such as the Kubernetes one, heals the cluster
    /// instead of the autopilot.
    HoldLease {
        holder: String,
        /// Lease duration in milliseconds. 0 releases the lease.
        ttl_ms: u64,
    },
    /// Ends a lease that was not renewed in time.
    EndLease {
        /// Renewal counter as seen by the leader. The command has no effect if the lease was renewed since.
        renewals: u64,
    },
    /// Limits the rate at which each node fetches blocks for new replicas.
    ThrottleMoves {
        /// 0 restores each node's configured limit.
        bytes_per_second: u64,
    },
    /// Raises the feature version once all nodes support it. Irreversible.
    RaiseFeatures { version: u32 },
    /// Starts a job and applies its initial effect, unless it conflicts with another job. Returns [`Outcome::Record`].
    /// A repeated request for an active or completed job returns that job's record.
    StartJob {
        kind: jobs::Kind,
        /// Marks the outgoing node `Gone` immediately. For a heal job, marks the node `Lost`.
        lost: bool,
        /// Placement epoch that the request is conditional on, if any.
        epoch: Option<u64>,
        /// Current Unix time in milliseconds.
        at_ms: u64,
        /// The requester, for display.
        by: String,
        /// Number of replicas to create, as computed by the proposer.
        copies: u64,
        /// Total size of those replicas, in bytes.
        bytes: u64,
    },
    /// Pauses, resumes or ends a job. Returns [`Outcome::Record`].
    ChangeJob {
        id: u64,
        /// Expected current revision of the job.
        revision: u64,
        step: jobs::Step,
        /// Current Unix time in milliseconds.
        at_ms: u64,
    },
    /// Creates or replaces a record. Returns [`Outcome::Record`].
    Put {
        table: Table,
        /// Record id, or 0 to create a record.
        id: u64,
        /// Expected current revision, or 0 for a new record.
        revision: u64,
        /// Opaque payload.
        bytes: Vec<u8>,
    },
    /// Deletes samples and starts a new epoch. Returns [`Outcome::Record`]. Older binaries stop at this command.
    DeleteSeries {
        /// An encoded [`model::Deletion`], without its number.
        deletion: Vec<u8>,
    },
    /// Changes the groups of one rule file. Older binaries stop at this command.
    PatchRules { patch: crate::rules::RulesPatch },
    /// Starts or advances a backup job, or sets the schedule. A start returns [`Outcome::Record`].
    ChangeBackups { change: crate::backups::Change },
    /// Adds the gaps that are new, and then starts a new epoch. Older binaries stop at this command and the next two.
    RecordGaps { gaps: Vec<crate::gaps::Gap> },
    /// Removes gaps whose damage is gone.
    WithdrawGaps { ids: Vec<u64> },
    /// Accepts the gaps with ids up to `through`.
    AcceptGaps { through: u64 },
    /// Changes the settings or the catalogue of the cold tier. Older binaries stop at this command.
    ChangeCold { change: crate::cold::Change },
    /// Removes a record.
    Delete {
        table: Table,
        id: u64,
        /// Expected current revision.
        revision: u64,
    },
}

impl Command {
    /// Returns the command without the fields that differ when a client repeats its request.
    pub fn intent(&self) -> Command {
        let mut command = self.clone();
        match &mut command {
            Command::StartJob { kind, at_ms, copies, bytes, .. } => {
                (*at_ms, *copies, *bytes) = (0, 0, 0);
                if let jobs::Kind::ReplicationFactor { from, .. } = kind {
                    *from = 0;
                }
            }
            Command::ChangeJob { revision, at_ms, .. } => (*revision, *at_ms) = (0, 0),
            Command::ChangeBackups { change } => change.keep_intent(),
            Command::ChangeCold { change } => change.keep_intent(),
            _ => {}
        }
        command
    }

    /// Returns the feature that the command needs, and what to call the command in an error.
    pub fn feature(&self) -> Option<(Feature, &'static str)> {
        match self {
            Command::DeleteSeries { .. } => Some((Feature::Deletions, "deleting series")),
            Command::PatchDetails { .. } => Some((Feature::Details, "this setting")),
            Command::CreateNamespace { .. } => Some((Feature::Details, "a second namespace")),
            Command::PatchRules { .. } => Some((Feature::Details, "loading rules")),
            Command::ChangeBackups { .. } => Some((Feature::Details, "backing up and restoring")),
            Command::ApplyNamespaces { .. } => Some((Feature::AtomicChanges, "this change")),
            Command::IfUnchanged { .. } => Some((Feature::Rollups, "a rollup")),
            Command::RecordGaps { .. } => Some((Feature::Gaps, "recording a gap")),
            Command::ChangeCold { .. } => Some((Feature::Cold, "the cold tier")),
            _ => None,
        }
    }
}

/// A table of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Deletions. The record id is the deletion's generation.
    Tombstones,
}
