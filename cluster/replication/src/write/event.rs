//! The options, events and effects of a write.

use super::{Bounds, Dictionary, FrameLimits, Missed, Outgoing, Session};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use model::{Appended, Durable, Error, Rejection, Written};
use std::sync::Arc;

/// The parameters of a write, fixed across its attempts.
#[derive(Clone)]
pub struct WriteOptions {
    /// Whether the write leaves a cluster without data in that state, in which a joining node gets its shards without
    /// their rows.
    pub is_provisional: bool,
    /// See [`model::AppendOptions::is_admitted`]. It applies to the local replica.
    pub is_admitted: bool,
    /// How many replicas must acknowledge the rows. `None` uses the namespace's setting.
    pub consistency: Option<Consistency>,
    /// The range of accepted timestamps.
    pub bounds: Bounds,
    /// This node's series numbers.
    pub dictionary: Arc<Dictionary>,
    /// The session in which the series numbers are valid.
    pub session: Session,
    /// The limit below which all receivers accept series numbers.
    pub numbers_max: u32,
    /// Size limits of a frame.
    pub frame_limits: FrameLimits,
    /// The deadline for the whole write.
    pub deadline_ms: u64,
}

/// Identifies one attempt to write one frame-sized piece of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptId {
    pub(super) piece: usize,
    pub(super) number: u32,
}

/// The part of [`Appended`] that is known before the rows are durable.
#[derive(Clone, Debug, Default)]
pub struct AppendSummary {
    /// Number of accepted rows.
    pub written: Written,
    /// Indices of the series that must be resubmitted with validated labels.
    pub unknown: Vec<u32>,
    /// Permanently rejected rows.
    pub rejected: Vec<Rejection>,
}

impl AppendSummary {
    pub fn split(Appended { durable, written, unknown, rejected, .. }: Appended) -> (AppendSummary, Durable) {
        (AppendSummary { written, unknown, rejected }, durable)
    }
}

/// An input to a [`ClientWrite`](super::ClientWrite).
#[derive(Debug)]
pub enum Event {
    /// The result of [`Effect::Append`].
    Appended(AttemptId, Result<AppendSummary, Error>),
    /// The locally appended rows became durable, or failed to.
    Durable(AttemptId, Result<(), Error>),
    /// A peer replied to a frame.
    Reply(AttemptId, NodeId, Bytes),
    /// A peer is unreachable or will not reply.
    Failed {
        of: AttemptId,
        node: NodeId,
        /// Human-readable reason.
        why: String,
        /// Whether the cause is overload of the peer or of this node.
        is_busy: bool,
    },
    /// [`Effect::ProposeHasData`] failed. Success is reported as [`Event::ViewChanged`].
    ProposalFailed,
    /// The view changed.
    ViewChanged(Arc<View>),
    /// Writes that were answered but still wait for slow replicas use too much memory. Those replicas get hints
    /// instead.
    MemoryPressure,
    /// The deadline has passed.
    Deadline,
}

/// An action for the caller. Effects must be performed in order.
#[derive(Debug)]
pub enum Effect {
    /// Call [`ClientWrite::append`](super::ClientWrite::append), then wait until the rows are durable.
    Append(AttemptId),
    /// Send a frame.
    Send(AttemptId, Outgoing),
    /// Record in the control plane that the cluster has data.
    ProposeHasData,
    /// Respond to the client.
    Answer(Result<(), Error>),
    /// Store missed rows as hints.
    StoreHints(Vec<Missed>),
}
