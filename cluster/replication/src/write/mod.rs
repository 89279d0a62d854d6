//! The replicated write path.
//!
//! ```text
//!            ┌ local replica ── durable ─────────────┐
//!  batch ─► Coordinator                              ├─► Verdict
//!            └ frame ──► Receiver ─► replica ─ reply ┘
//!                        unknown series number ─► rows are resent by id
//!                        unknown series id     ─► rows are resent with labels
//! ```
//!
//! A [`ClientWrite`] replicates one batch in pieces, with a new [`Coordinator`] for each attempt at a piece. One
//! [`Receiver`] handles the frames of all senders. None of these types does I/O: the node moves bytes between them.
//!
//! A frame contains the rows ([`crate::rows`]) of all shards that its receiver holds. It refers to a series by a short
//! *series number*, which the sender's [`Dictionary`] assigns and the receiver's [`Mirror`] remembers.
//!
//! Invariants:
//!
//! * A replica acknowledges a shard once every row sent to it is durable. The request acknowledges a shard once a
//!   quorum of its replicas has. Hints never count toward the quorum.
//! * A series number never changes its meaning within (session, shard, generation). A receiver that cannot resolve a
//!   number asks for the id.
//! * A replica creates a series only under an id that it computed from the labels itself.

mod bounds;
mod client;
mod coordinator;
mod describe;
mod dictionary;
mod event;
mod exemplars;
mod frame;
mod pieces;
mod receiver;
mod request;
#[cfg(test)]
mod tests;

pub use bounds::Bounds;
pub use client::ClientWrite;
pub use coordinator::{Coordinator, Missed, Outgoing, Verdict};
pub use describe::{DescribeMessage, MetadataCache, decode_metadata, encode_metadata, in_frames};
pub use dictionary::{Dictionary, Mirror, Session};
pub use event::{AppendSummary, AttemptId, Effect, Event, WriteOptions};
pub use exemplars::{by_node, encode_exemplars};
pub use frame::{Header, Refused, Reply};
pub use pieces::{BatchPiece, FrameLimits, encode_sections, pieces};
pub use receiver::{Received, Receiver};
