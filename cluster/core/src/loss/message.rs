//! The protobuf messages for accepting a loss. They are listed in `docs/format/control-state.md`.

use crate::layout;
use crate::wire::{Id, Plain};
use prost::Message;

/// Removes nodes permanently, even if that loses acknowledged samples.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Loss {
    #[prost(message, repeated, tag = "1")]
    pub nodes: Vec<Id>,
    /// Current Unix time in milliseconds.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    /// Lower bound of the new placement epoch.
    #[prost(uint64, tag = "3")]
    pub epoch_min: u64,
}

/// The progress of a Raft member.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Position {
    /// The member's current term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Term of the last log entry.
    #[prost(uint64, tag = "2")]
    pub last_term: u64,
    /// Index of the last log entry.
    #[prost(uint64, tag = "3")]
    pub last_index: u64,
    /// Last log index that is known to be committed.
    #[prost(uint64, tag = "4")]
    pub delivered: u64,
}

/// One remaining node's knowledge of the cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Survey {
    /// The encoded state after the node's whole log. The lost nodes may have committed its last entries.
    #[prost(bytes = "vec", tag = "1")]
    pub state: Vec<u8>,
    /// Log index of the last command that the node has applied.
    #[prost(uint64, tag = "2")]
    pub applied: u64,
    #[prost(message, required, tag = "3")]
    pub position: Position,
    /// Highest placement epoch that the node has used.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// Whether the node is the leader.
    #[prost(bool, tag = "5")]
    pub leads: bool,
    /// The Raft member ids of the voters.
    #[prost(uint64, repeated, tag = "6")]
    pub voters: Vec<u64>,
    /// The nodes that have not been silent for long enough to be down.
    #[prost(message, repeated, tag = "7")]
    pub heard: Vec<Id>,
    #[prost(message, repeated, tag = "8")]
    pub compared: Vec<Compared>,
}

/// The result of repair's comparisons of one shard with one peer.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Compared {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(message, required, tag = "2")]
    pub peer: Id,
    /// Timestamp up to which the node has the peer's samples, except those that were written late.
    #[prost(sint64, tag = "3")]
    pub until_ms: i64,
}

/// Tells a node to replace its Raft log with a snapshot in which it is the only voter.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Recovery {
    /// The encoded state, with the [`Loss`] applied. Its applied index is the index of the snapshot.
    #[prost(bytes = "vec", tag = "1")]
    pub state: Vec<u8>,
    /// The term of the snapshot.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The position in the node's [`Survey`]. The node refuses if it has moved since.
    #[prost(message, required, tag = "3")]
    pub expected: Position,
}

layout! {
    Loss as Plain: |loss, out| out.message(loss), |input| input.message();
    Survey as Plain: |survey, out| out.message(survey), |input| input.message();
    Recovery as Plain: |recovery, out| out.message(recovery), |input| input.message();
}
