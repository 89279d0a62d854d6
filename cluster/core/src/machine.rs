//! The interface of the cluster's state machines, which take events and return effects.
//!
//! A machine uses no clock, socket or file. [`cluster_node`] steps the machines, and the production runtime or the
//! simulator executes their effects.

use crate::placement::NodeId;
use crate::view::View;
use bytes::Bytes;
use model::Timestamp;
use std::sync::Arc;

/// A state machine without I/O: the control plane, repair, bootstrap, hint delivery, or a single write or read.
pub trait Machine {
    type Event;
    type Effect;

    /// Handles one event and appends the resulting effects, in order.
    fn step(&mut self, now: Now, event: Self::Event, effects: &mut Vec<Self::Effect>);
}

/// The current time, as passed to a step.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time in milliseconds.
    pub ms: u64,
    /// Wall-clock time, which may be wrong.
    pub wall: Timestamp,
}

impl Now {
    /// Returns a time with a zero wall clock, for machines that use only monotonic time.
    pub fn at(ms: u64) -> Now {
        Now { ms, wall: Timestamp(0) }
    }
}

/// An input to a background machine.
#[derive(Clone, Debug)]
pub enum Event<Done, Notice> {
    /// Time has passed.
    Tick,
    /// The node has accepted a new view. A machine's first event is always a view.
    View(Arc<View>),
    /// A peer has responded to an [`Effect::Ask`].
    Answer { token: u64, reply: Bytes },
    /// An [`Effect::Ask`] could not be sent or timed out.
    Failed {
        token: u64,
        /// Error message for the log.
        why: String,
    },
    /// An [`Effect::Work`] has completed.
    Done { token: u64, done: Done },
    /// A notification from another component of the node.
    Notice(Notice),
}

/// An action requested by a background machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<Work, Report> {
    /// Sends a request to a peer. Completes with an [`Event::Answer`] or [`Event::Failed`] that has the same token.
    Ask {
        token: u64,
        peer: NodeId,
        request: Vec<u8>,
        timeout_ms: u32,
    },
    /// Runs a storage operation on a blocking thread. Completes with an [`Event::Done`] that has the same token.
    Work {
        token: u64,
        local: Work,
    },
    /// Notifies another component of the node.
    Report(Report),
    Log {
        level: Level,
        text: String,
    },
}

/// The severity of a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Info,
    Warn,
    /// Requires human attention.
    Error,
}
