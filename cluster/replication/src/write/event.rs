//! The options, events and effects of a write.

use super::{Bounds, Dictionary, Missed, Most, Outgoing, Session};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use model::{Appended, Durable, Error, Rejection, Written};
use std::sync::Arc;

/// The parameters of a write, fixed across its attempts.
#[derive(Clone)]
pub struct Terms {
    /// How many replicas must acknowledge the rows. `None` uses the namespace's setting.
    pub consistency: Option<Consistency>,
    /// The range of accepted timestamps.
    pub bounds: Bounds,
    /// This node's series numbers.
    pub dictionary: Arc<Dictionary>,
    /// The session in which the series numbers are valid.
    pub session: Session,
    /// Size limits of a frame.
    pub most: Most,
    /// The deadline for the whole write.
    pub deadline_ms: u64,
}

/// Identifies one attempt to write one piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Try {
    pub(super) piece: usize,
    pub(super) number: u32,
}

/// The part of [`Appended`] that is known before the rows are durable.
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// Number of accepted rows.
    pub written: Written,
    /// Indices of the series that must be resubmitted with validated labels.
    pub unknown: Vec<u32>,
    /// Permanently rejected rows.
    pub rejected: Vec<Rejection>,
}

impl Taken {
    pub fn split(Appended { durable, written, unknown, rejected }: Appended) -> (Taken, Durable) {
        (Taken { written, unknown, rejected }, durable)
    }
}

/// An input to a [`ClientWrite`](super::ClientWrite).
#[derive(Debug)]
pub enum Event {
    /// The result of [`Effect::Append`].
    Appended(Try, Result<Taken, Error>),
    /// The locally appended rows became durable, or failed to.
    Durable(Try, Result<(), Error>),
    /// A peer replied to a frame.
    Reply(Try, NodeId, Bytes),
    /// A peer is unreachable or will not reply.
    Failed {
        of: Try,
        node: NodeId,
        /// Human-readable reason.
        why: String,
        /// Whether the cause is overload of the peer or of this node.
        is_busy: bool,
    },
    /// [`Effect::Note`] failed. Success is reported as [`Event::Changed`].
    NotNoted,
    /// The view changed.
    Changed(Arc<View>),
    /// Writes that were answered but still wait for slow replicas use too much memory. Those replicas get hints
    /// instead.
    Crowded,
    /// The deadline has passed.
    Late,
}

/// An action for the caller. Effects must be performed in order.
#[derive(Debug)]
pub enum Effect {
    /// Call [`ClientWrite::append`](super::ClientWrite::append), then wait until the rows are durable.
    Append(Try),
    /// Send a frame.
    Send(Try, Outgoing),
    /// Record in the control plane that the cluster has data.
    Note,
    /// Respond to the client.
    Answer(Result<(), Error>),
    /// Store missed rows as hints.
    Keep(Vec<Missed>),
}
