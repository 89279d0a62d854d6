//! What goes into a controller and what comes out.

use super::file::{Directory, NodeFile};
use super::health::Sighting;
use crate::bootstrap::CopyProgress;
use crate::jobs::Outlook;
use crate::placement::NodeId;
use crate::raft::Batch;
use crate::state::{Command, Fault, Outcome, Refusal};
use crate::stop::{Reason, Stop};
use crate::view::View;
use model::Shard;
use std::sync::Arc;

/// How a controller behaves.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Without a sign of life for so long, a node is suspect.
    pub suspect_ms: u64,
    /// And after so long it is down.
    pub down_ms: u64,
    /// Of a node that was silent for so many ticks it is asked whether it is there.
    pub ask_after_ticks: u64,
    /// After so many it is shown as suspect. People and reads learn of it so early; what is decided about a node follows from the times above.
    pub silent_ticks: u64,
    /// When a node that does not answer is lost, so that its copies are made elsewhere.
    pub loss: super::loss::Policy,
    /// Between two heartbeats of a node.
    pub heartbeat_ms: u64,
    /// Between two tries to join, or to register or propose where there was no leader.
    pub retry_ms: u64,
    /// What a call to another node may take.
    pub call_timeout_ms: u64,
    /// After which a proposal of this node fails.
    pub propose_timeout_ms: u64,
    /// Of the Raft member. A tick is an [`Event::Tick`]. The seed is set by the controller, from the boot id.
    pub raft: crate::raft::Options,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            suspect_ms: 3_000,
            down_ms: 10_000,
            ask_after_ticks: 4,
            // As long as it takes until followers miss a leader.
            silent_ticks: 15,
            loss: super::loss::Policy { grace_ms: 900_000, dead_percent_max: 40 },
            heartbeat_ms: 1_000,
            retry_ms: 500,
            call_timeout_ms: 2_000,
            propose_timeout_ms: 10_000,
            raft: crate::raft::Options::default(),
        }
    }
}

/// What happened.
#[derive(Clone, Debug)]
pub enum Event {
    /// 100 ms have gone by.
    Tick,
    /// A Raft message, see [`Effect::Send`].
    Message {
        /// The sender.
        from: NodeId,
        /// As it was sent.
        bytes: Vec<u8>,
    },
    /// The batch with this sequence, and all before, are on disk.
    Persisted(u64),
    /// Another node calls. Answered by [`Effect::Respond`] with the same number, now or later, or never.
    Request {
        /// The caller. `None` if it has only the token, as a joining node does.
        from: Option<NodeId>,
        /// Chosen by the node.
        id: u64,
        /// As in [`Effect::Call`].
        body: Vec<u8>,
    },
    /// An answer to a call.
    Reply {
        /// The call's number.
        id: u64,
        /// As in [`Effect::Respond`].
        body: Vec<u8>,
    },
    /// A call came to nothing.
    Failed {
        /// The call's number.
        id: u64,
        /// Why, for people.
        why: String,
    },
    /// A peer refused this node for good: it knows of a later start of it, or that it was removed.
    Unwelcome(Stop),
    /// A caller on this node wants a change. Answered by [`Effect::Done`].
    Local {
        /// Chosen by the node.
        token: u64,
        /// What.
        command: Command,
    },
    /// A caller wants this node, which waits for a cluster to join, to make one instead. Answered by [`Effect::Done`].
    Create {
        /// Chosen by the node, not in use otherwise.
        token: u64,
        /// 128 random bits: the cluster, if it is made.
        cluster: u128,
    },
    /// A caller on this node wants to read what was agreed on before now. Answered by [`Effect::Done`]; the view is up to date then.
    Read {
        /// Chosen by the node, not in use for a [`Event::Local`].
        token: u64,
    },
    /// How this node is; the last one is told to the leader.
    Report(NodeReport),
    /// The copies of shards that move here which are complete: [`crate::repair::Copied`]. Told to the leader.
    Copied(Vec<(Shard, u64)>),
    /// How far each copy is that this node makes: [`crate::bootstrap::Bootstrap::copies`]. Told to the leader, for people.
    Copying(Vec<CopyProgress>),
    /// This node is about to stop. Another node shall lead, and other nodes shall be asked first.
    Leave,
    /// A peer answered, or sent something, just now.
    Seen(NodeId),
    /// The connection to a peer broke or could not be made.
    Lost(NodeId),
    /// A peer said that it was started more often than is agreed on.
    Started {
        /// The peer.
        node: NodeId,
        /// How often.
        starts: u64,
        /// The process.
        boot: u128,
    },
}

/// The node to call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A node of the view.
    Node(NodeId),
    /// Any node that listens at `host:port`. The call does not identify the caller as a member.
    Address(String),
}

/// What the node has to do, in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Write this to the Raft log, one batch after the other, and say so with [`Event::Persisted`].
    Persist(Batch),
    /// Send this Raft message; it may get lost, but must not be held up by others for long.
    Send {
        /// A node of the view.
        to: NodeId,
        /// For its [`Event::Message`].
        bytes: Vec<u8>,
    },
    /// Ask another node. Ends with [`Event::Reply`] or [`Event::Failed`].
    Call {
        /// The node to ask.
        to: Target,
        /// The call's number, for the answer.
        id: u64,
        /// For its [`Event::Request`].
        body: Vec<u8>,
        /// After which it failed.
        timeout_ms: u64,
    },
    /// The answer to an [`Event::Request`].
    Respond {
        /// The request's number.
        id: u64,
        /// For its [`Event::Reply`].
        body: Vec<u8>,
    },
    /// This node belongs to this cluster from now on: the data directory gets this identity, durably, before any later effect.
    Joined(Directory),
    /// Write this to the data directory ([`NodeFile::write`]), durably, before any later effect.
    Remember(NodeFile),
    /// The cluster looks like this from now on.
    View(Arc<View>),
    /// Why no node is declared lost although one has been away for too long; none, if none is. Told when it changes.
    Held(Option<super::loss::Brake>),
    /// How the nodes are, as the leader or this node sees it. For people.
    Health(Arc<Vec<(NodeId, Sighting)>>),
    /// How far everything is, as the leader sees it. For people.
    Outlook(Arc<Outlook>),
    /// What came of an [`Event::Local`], [`Event::Create`] or [`Event::Read`].
    Done {
        /// Its token.
        token: u64,
        /// What.
        result: Result<Outcome, ControlError>,
    },
    /// What a start that takes long is waiting for, in words. Said once for each.
    Progress(String),
    /// A peer sent what was not taken; nothing has changed. For the log, and to be counted.
    Refused {
        /// The peer, if it named itself.
        from: Option<NodeId>,
        /// Why.
        why: String,
    },
    /// This node must stop. Why, with the way out. Nothing comes after it.
    Fatal(Stop),
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// It makes no sense.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No leader took it in time. It may or may not be made yet.
    #[error(
        "no leader of the control plane took the change in time (it may still be made): {0}; try again when a majority of the voters is up"
    )]
    NoLeader(String),
    /// No leader can be, since too few voters answer.
    #[error(
        "nothing can be changed: {} of the {voters} nodes that vote in the control plane do not answer ({}), and a majority lacks {need}. \
         Start as many again with their data directories, and everything goes on. If they are lost for ever, so is what only they had \
         acknowledged: what is left can be read with `sarsen tsdb dump --data-dir DIR` from each directory, and brought into a new cluster",
        away.len(), away.join(", ")
    )]
    NoMajority {
        /// Addresses of the voters that do not answer.
        away: Vec<String>,
        /// All voters.
        voters: usize,
        /// So many of those away are needed.
        need: usize,
    },
    /// Too much waits already. A condition that passes.
    #[error("the control plane is busy; try again")]
    Busy,
}

impl From<Refusal> for Stop {
    fn from(Refusal { fault, text }: Refusal) -> Stop {
        match fault {
            Fault::Directory(reason) => Stop::new(reason, text),
            Fault::Invalid | Fault::NotFound | Fault::Conflict | Fault::Limit => Stop::other(text),
        }
    }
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

/// A copy on its way, as the leader knows of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    /// The node that makes the copy.
    pub node: NodeId,
    /// Bytes of blocks that have come.
    pub bytes_done: u64,
    /// Bytes of blocks that there are to be; `None` until that node knows.
    pub bytes_total: Option<u64>,
}

/// How a node is. A few numbers, for the leader and for people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Bytes free on its disk; 0 while it takes no writes, whatever is free.
    pub disk_free: u64,
    /// Bytes of its disk.
    pub disk_total: u64,
    /// Active series.
    pub series: u64,
    /// Busy share of its CPUs, in thousandths.
    pub load_permille: u32,
    /// Damaged places that are not mended.
    pub damage: u32,
    /// Bytes of its data on disk: blocks and log.
    pub data_bytes: u64,
    /// Whether its engine has, or ever had, any sample.
    pub has_data: bool,
}

impl NodeReport {
    /// Whether the node takes no writes. Nodes of every version can say it: there is nothing left on its disk for them.
    pub fn is_read_only(&self) -> bool {
        self.disk_total > 0 && self.disk_free == 0
    }
}
