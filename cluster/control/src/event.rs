//! The controller's options, events and effects.

use super::file::{Directory, NodeFile};
use super::health::HealthEntry;
use crate::raft::Batch;
use cluster_core::jobs::CopyProgress;
use cluster_core::jobs::Outlook;
use cluster_core::loss::Survey;
use cluster_core::placement::NodeId;
use cluster_core::probe::Evidence;
use cluster_core::state::{Command, Outcome, Refusal};
use cluster_core::stop::{Reason, Stop};
use cluster_core::view::View;
use model::Shard;
use std::sync::Arc;

/// Interval between [`Event::Tick`]s.
pub const TICK_MS: u64 = 100;
/// Time without contact after which a node is suspect.
pub const SUSPECT_MS: u64 = 3_000;
/// Time without contact after which a node is down.
pub const DOWN_MS: u64 = 10_000;
/// Interval between pings to a silent peer, in ticks.
pub const ASK_AFTER_TICKS: u64 = 4;
/// Ticks of silence after which the view shows a peer as suspect, so that users see it early and reads avoid the
/// peer. The leader's decisions use [`SUSPECT_MS`] and [`DOWN_MS`] instead.
/// About as long as followers take to detect a failed leader.
pub const SILENT_TICKS: u64 = 15;
/// Interval between a node's heartbeats to the leader.
pub const HEARTBEAT_MS: u64 = 1_000;
/// Timeout for a call to another node.
pub const CALL_TIMEOUT_MS: u64 = 2_000;
/// Timeout for a proposal from this node.
pub const PROPOSE_TIMEOUT_MS: u64 = 10_000;

/// Timeouts and policies of a controller.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Policy for declaring an unreachable node lost, so that its replicas are rebuilt elsewhere.
    pub loss: super::loss::Policy,
    /// Delay before retrying a join, a registration or a proposal.
    pub retry_ms: u64,
    /// Maximum number of pending proposals from this node.
    pub proposals_max: usize,
    /// Number of pending Raft operations, local and forwarded, at which forwarded proposals are rejected as busy.
    pub waiting_max: usize,
    /// Options of the Raft member, whose tick is [`Event::Tick`]. The controller derives the seed from the boot id.
    pub raft: crate::raft::Options,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            loss: super::loss::Policy { grace_ms: 900_000, dead_percent_max: 40 },
            retry_ms: 500,
            proposals_max: 256,
            waiting_max: 1024,
            raft: crate::raft::Options::default(),
        }
    }
}

/// An input to the controller.
#[derive(Clone, Debug)]
pub enum Event {
    /// Sent every [`TICK_MS`].
    Tick,
    /// A Raft message from a peer's [`Effect::Send`].
    Message { from: NodeId, bytes: Vec<u8> },
    /// All batches up to and including this sequence number are durable.
    Persisted(u64),
    /// A call from another node. An [`Effect::Respond`] with the same id may follow immediately, later or never.
    Request {
        /// The caller, or `None` if it presented only the join token.
        from: Option<NodeId>,
        /// Request id, chosen by the receiving node.
        id: u64,
        /// The body of the caller's [`Effect::Call`].
        body: Vec<u8>,
    },
    /// The response to an [`Effect::Call`].
    Reply {
        id: u64,
        /// The body of the peer's [`Effect::Respond`].
        body: Vec<u8>,
    },
    /// An [`Effect::Call`] failed or timed out.
    Failed {
        id: u64,
        /// Human-readable error message.
        why: String,
        /// Whether the called address led to this process, which rejects its own calls.
        is_own_address: bool,
    },
    /// A peer rejected this node permanently, because it knows of a later start or of the node's removal.
    Unwelcome(Stop),
    /// A local caller proposes a command. Completes with [`Effect::Done`].
    Local {
        /// Chosen by the caller, and returned in the [`Effect::Done`].
        token: u64,
        /// The idempotency token, if the caller may repeat the command.
        id: Option<u128>,
        command: Command,
    },
    /// A caller asks this node to create a cluster instead of waiting to join one. Completes with [`Effect::Done`].
    Create {
        /// Chosen by the caller, and returned in the [`Effect::Done`]. Must be unique among pending tokens.
        token: u64,
        /// Random id for the new cluster.
        cluster: u128,
        /// Number of shards, in place of that in [`ClusterParams`](crate::ClusterParams).
        shards: Option<u32>,
    },
    /// A local caller requests a linearizable read. Completes with [`Effect::Done`] once the view is up to date.
    Read {
        /// Returned in the [`Effect::Done`]. Must differ from the tokens of pending [`Event::Local`]s.
        token: u64,
    },
    /// This node's latest status, to be included in heartbeats.
    Report(NodeReport),
    /// The shard copies that this node has completed ([`cluster_replication::repair::Copied`]), to be included in heartbeats.
    Copied(Vec<(Shard, u64)>),
    /// Progress of this node's shard copies ([`cluster_replication::bootstrap::Bootstrap::copies`]), sent to the leader for display.
    Copying(Vec<CopyProgress>),
    /// This node is shutting down. It should transfer leadership, and peers should prefer other replicas.
    Leave,
    /// A response or message has just arrived from a peer.
    Seen(NodeId),
    /// A probe of a node, which may be this one, has completed.
    Probed { node: NodeId, evidence: Evidence, occupancy: Option<model::Occupancy> },
    /// The connection to a peer broke or could not be established.
    Lost(NodeId),
    /// A peer reported a higher start count than the registered one.
    Started {
        node: NodeId,
        starts: u64,
        /// The peer's boot id.
        boot: u128,
    },
}

/// The recipient of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A node in the view.
    Node(NodeId),
    /// Any node that listens at `host:port`. The call does not identify the caller as a member.
    Address(String),
}

/// An action that the node must perform. Effects must be performed in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Write the batch to the Raft log, after all earlier batches, then send [`Event::Persisted`].
    Persist(Batch),
    /// Send a Raft message. It may be lost, but must not be delayed for long by other traffic.
    Send {
        /// A node in the view.
        to: NodeId,
        /// Payload for the peer's [`Event::Message`].
        bytes: Vec<u8>,
    },
    /// Send a request to another node. Completes with an [`Event::Reply`] or [`Event::Failed`] that has the same id.
    Call {
        to: Target,
        id: u64,
        /// Payload for the peer's [`Event::Request`].
        body: Vec<u8>,
        timeout_ms: u64,
    },
    /// Respond to the [`Event::Request`] with the same id.
    Respond {
        id: u64,
        /// Payload for the caller's [`Event::Reply`].
        body: Vec<u8>,
    },
    /// Add the results of repair to the survey, and respond with [`super::Answer::Survey`] as for [`Effect::Respond`].
    Survey { id: u64, survey: Survey },
    /// The node has joined a cluster. Write this identity to the data directory durably, before any later effect.
    Joined(Directory),
    /// Write the node file durably ([`NodeFile::write`]), before any later effect.
    Remember(NodeFile),
    /// Install a new view of the cluster.
    View(Arc<View>),
    /// The reason for not declaring an overdue node lost has changed. `None` if there is no longer such a node.
    Held(Option<super::loss::Brake>),
    /// The health of all nodes, for display.
    Health(Arc<Vec<(NodeId, HealthEntry)>>),
    /// The leader's progress estimates, for display.
    Outlook(Arc<Outlook>),
    /// The result of an [`Event::Local`], [`Event::Create`] or [`Event::Read`].
    Done { token: u64, result: Result<Outcome, ControlError> },
    /// A message that explains why startup is waiting. Consecutive duplicates are suppressed.
    Progress(String),
    /// A peer's message was rejected and had no effect. For logging and metrics.
    Refused {
        /// The peer, if it identified itself.
        from: Option<NodeId>,
        why: String,
    },
    /// The node must stop. This is the last effect.
    Fatal(Stop),
}

/// The error from a proposal or read on the control plane.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The command was rejected.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No leader confirmed the operation in time.
    #[error(
        "no leader of the control plane answered in time ({0}); try again when a majority of the voters is up"
    )]
    NoLeader(String),
    /// Too few voters are reachable to elect a leader.
    #[error(
        "nothing can be changed: {} of the {voters} voters of the control plane do not answer ({}), and a majority \
         needs {need} more. Restart that many with their data directories. If they are permanently lost, \
         `sarsen cluster accept-loss` shows which samples may be lost with them, and continues without them",
        away.len(), away.join(", ")
    )]
    NoMajority {
        /// Addresses of the unreachable voters.
        away: Vec<String>,
        /// Total number of voters.
        voters: usize,
        /// Number of unreachable voters that must return to form a majority.
        need: usize,
    },
    /// Too many operations are pending. Retryable.
    #[error("the control plane is busy; try again")]
    Busy,
}

impl From<ControlError> for Stop {
    fn from(error: ControlError) -> Stop {
        match error {
            ControlError::Refused(refusal) => refusal.into(),
            ControlError::NoLeader(_) | ControlError::NoMajority { .. } | ControlError::Busy => {
                Stop::new(Reason::Other, error.to_string())
            }
        }
    }
}

/// The progress of a shard copy, as last reported to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    /// The destination node.
    pub node: NodeId,
    /// Bytes of blocks received so far.
    pub bytes_done: u64,
    /// Total bytes of blocks to receive, or `None` until the destination knows.
    pub bytes_total: Option<u64>,
}

/// A node's resource usage and status, for the leader and for display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Free disk space in bytes, including the space that moves have preallocated. It is 0 while the node is read-only.
    pub disk_free: u64,
    /// Disk size in bytes.
    pub disk_total: u64,
    /// Number of active series.
    pub series: u64,
    /// CPU utilization, in thousandths.
    pub load_permille: u32,
    /// Number of damaged data ranges that have not been repaired.
    pub damage: u32,
    /// Size of the blocks and the log on disk.
    pub data_bytes: u64,
    /// Whether the storage engine has ever held a sample.
    pub has_data: bool,
}

impl NodeReport {
    /// Returns whether the node rejects writes. This is encoded as zero free space, which all versions can report.
    pub fn is_read_only(&self) -> bool {
        self.disk_total > 0 && self.disk_free == 0
    }
}
