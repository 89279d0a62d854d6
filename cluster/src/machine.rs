//! The one shape of everything that decides: an event goes in, effects come out.
//!
//! A machine has no clock, socket or file. [`crate::node`] steps the machines and hands their effects to a performer.

use crate::placement::NodeId;
use crate::view::View;
use bytes::Bytes;
use model::Timestamp;
use std::sync::Arc;

/// The control plane, repair, bootstrap, the delivery of hints, one write or one read.
pub trait Machine {
    /// What can happen to it.
    type Event;
    /// What it can ask for.
    type Effect;

    /// Takes one event, and appends the effects that follow from it, in order.
    fn step(&mut self, now: Now, event: Self::Event, effects: &mut Vec<Self::Effect>);
}

/// The time of a step.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic.
    pub ms: u64,
    /// The wall clock, which may be wrong.
    pub wall: Timestamp,
}

impl Now {
    /// A moment for a machine that decides nothing by the wall clock.
    pub fn at(ms: u64) -> Now {
        Now { ms, wall: Timestamp(0) }
    }
}

/// The events of a machine that works in the background.
#[derive(Clone, Debug)]
pub enum Event<Done, Notice> {
    /// Time has passed.
    Tick,
    /// The node has accepted a view. This is the first event.
    View(Arc<View>),
    /// A peer has answered [`Effect::Ask`].
    Answer {
        /// The question's token.
        token: u64,
        /// The reply's bytes.
        reply: Bytes,
    },
    /// A peer could not be asked, or did not answer in time.
    Failed {
        /// The question's token.
        token: u64,
        /// The reason, for the log.
        why: String,
    },
    /// [`Effect::Work`] is done.
    Done {
        /// The work's token.
        token: u64,
        /// The result.
        done: Done,
    },
    /// News from another part of the node.
    Notice(Notice),
}

/// The effects of a machine that works in the background.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<Local, Report> {
    /// Ask a peer. Ends with [`Event::Answer`] or [`Event::Failed`].
    Ask {
        /// Names the question.
        token: u64,
        /// The peer.
        peer: NodeId,
        /// The question's bytes.
        request: Vec<u8>,
        /// How long to wait.
        timeout_ms: u32,
    },
    /// Work on the storage, on a thread that may block. Ends with [`Event::Done`].
    Work {
        /// Names the work.
        token: u64,
        /// The work.
        local: Local,
    },
    /// News for another part of the node.
    Report(Report),
    /// Write a line to the log.
    Log {
        /// The line's level.
        level: Level,
        /// The line.
        text: String,
    },
}

/// The level of a line in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// It went well.
    Info,
    /// Worth a look.
    Warn,
    /// A human must look.
    Error,
}
