//! Requests and responses between controllers. The layout is in `docs/format/control-state.md`.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::event::NodeReport;
use super::health::{COPIES_MAX, Copies, HealthEntry, Heard, Heartbeat, HeartbeatDetails};
use cluster_core::jobs::Outlook;
use cluster_core::layout;
use cluster_core::loss::{Recovery, Survey};
use cluster_core::pairs::Progress;
use cluster_core::placement::NodeId;
use cluster_core::state::{CommandRequest, Outcome, Refusal};
use cluster_core::wire::{Malformed, Reader, Rest, Wire, Writer};

const VERSION: u8 = 1;

/// A request to another node's controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Forwards a proposal to the leader. A node joins by proposing its own addition.
    Propose(CommandRequest),
    /// Reports the caller's status to the leader.
    Heartbeat(Heartbeat, HeartbeatDetails),
    /// Asks for the receiver's cluster id.
    Whose,
    /// Asks for the highest feature version that the receiver supports.
    Features,
    /// Offers the caller's encoded [`cluster_core::state::State`] while the caller knows no leader.
    Introduce(Vec<u8>),
    /// Asks for the receiver's node id.
    Identify,
    /// Reports to the leader how far the elected senders have come.
    Progress(Progress),
    /// Asks for the receiver's state, if it has applied more than this log index.
    StateAfter(u64),
    /// Asks for the receiver's knowledge of the cluster, before a loss is accepted.
    Survey,
    /// Restarts the control plane at the receiver, after most voters were lost.
    Recover(Recovery),
}

/// The response to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The proposal was committed and applied.
    Taken {
        /// Log index of the command.
        index: u64,
        result: Result<Outcome, Refusal>,
        /// The encoded [`cluster_core::state::State`], included after a successful join or start registration.
        state: Option<Vec<u8>>,
    },
    /// The receiver is not the leader. Carries the leader's id and address, if known.
    NotLeader(Option<(NodeId, String)>),
    /// The leader cannot take the proposal now. Retryable.
    Busy,
    /// Acknowledges a heartbeat. Carries the health of every node and the progress of all work.
    Health(Vec<(NodeId, HealthEntry)>, Outlook),
    /// Rejects a heartbeat. The sending process must stop.
    Stop(Refusal),
    /// The receiver belongs to a different cluster, with this id.
    Foreign(u128),
    /// The receiver's cluster id.
    Cluster(u128),
    /// The highest feature version that the receiver supports.
    Features(u32),
    /// The receiver's node id.
    Node(NodeId),
    /// The merged progress that all nodes have reported.
    Progress(Progress),
    /// The encoded [`cluster_core::state::State`], if it is newer than the caller's.
    State(Option<Vec<u8>>),
    Survey(Survey),
}

impl Call {
    /// Encodes the call. `cluster` is the caller's cluster id, or 0 if it has none yet.
    pub fn encode(&self, cluster: u128) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.u128(cluster);
        out.put(self);
        out.0
    }

    /// Decodes the output of [`Call::encode`] into the caller's cluster id and the call.
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(bytes: &[u8]) -> Result<(u128, Call), Malformed> {
        let mut reader = Reader::new(bytes, "control plane request");
        reader.version(VERSION)?;
        reader.last()
    }
}

impl Answer {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.put(self);
        out.0
    }

    /// Decodes the output of [`Answer::encode`].
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Answer, Malformed> {
        let mut reader = Reader::new(bytes, "control plane response");
        reader.version(VERSION)?;
        reader.last()
    }
}

layout! {
    enum Call {
        1 => Propose(request),
        2 => Heartbeat(beat, details),
        3 => Whose,
        4 => Features,
        5 => Introduce(state: Rest),
        6 => Identify,
        7 => Progress(progress),
        8 => StateAfter(applied),
        40 => Survey,
        41 => Recover(recovery),
    }
}

layout! {
    enum Answer {
        1 => Taken { index, result, state: Rest },
        2 => NotLeader(leader),
        3 => Busy,
        4 => Health(table, outlook),
        5 => Stop(refusal),
        6 => Foreign(cluster),
        7 => Cluster(cluster),
        8 => Features(version),
        9 => Node(node),
        10 => Progress(progress),
        11 => State(state: Rest),
        40 => Survey(survey),
    }
}

layout! { struct Heartbeat { starts, boot, applied, epoch, leaving, report } }
layout! { struct NodeReport { disk_free, disk_total, series, load_permille, damage, data_bytes, has_data } }
layout! { struct HeartbeatDetails { copies, sees } }
layout! { struct HealthEntry { health, age_ms, beat, heard } }
layout! { struct Heard { by, of } }

impl Wire for Copies {
    fn write_to(&self, out: &mut Writer) {
        out.put(&self.complete);
        out.count(self.progress.len().min(COPIES_MAX));
        self.progress.iter().take(COPIES_MAX).for_each(|copy| out.put(copy));
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let copies = Copies { complete: input.get()?, progress: input.get()? };
        if copies.progress.len() > COPIES_MAX { Err(input.malformed()) } else { Ok(copies) }
    }
}
