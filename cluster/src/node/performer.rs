//! Everything that a node needs from outside besides files.

use super::Port;
use crate::control::Controller;
use crate::placement::NodeId;
use crate::transport::{Error, Identity, Kind, PeerAddress, Queues, Snapshot, Stranger};
use crate::view::View;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;

/// A result that comes later.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Work that may block.
pub type Work = Box<dyn FnOnce() + Send>;

/// Takes the chunks of an answer, or the error that ends it.
pub type EachChunk = Box<dyn FnMut(Result<Bytes, Error>) -> ControlFlow<()> + Send>;

/// Where work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thread {
    /// Anywhere, in any order.
    Any,
    /// On the thread of the Raft log, in order.
    RaftLog,
    /// On the thread of the hints, in order.
    Hints,
}

/// A question to a peer.
pub struct Ask {
    /// The peer.
    pub to: NodeId,
    /// What the question is about.
    pub kind: Kind,
    /// The question.
    pub body: Bytes,
    /// How long the whole answer may take.
    pub timeout_ms: u64,
}

/// A moment that the simulator checks.
pub enum Moment<'a> {
    /// The controller has taken a step.
    Stepped(&'a Controller),
    /// The node works under this view from now on.
    Accepted(&'a Arc<View>),
}

/// Performs a node's effects and decides nothing. There are two: [`crate::runtime`] and the simulator.
pub trait Performer: Send + Sync {
    /// A clock that only goes forward.
    fn now_ms(&self) -> u64;

    /// Resolves when that clock shows `at_ms`.
    fn wake_at(&self, at_ms: u64) -> Pending<()>;

    /// Runs a task beside the others.
    fn spawn(&self, task: Pending<()>);

    /// Runs work that may block.
    fn work(&self, thread: Thread, work: Work);

    /// `host:port` where this node listens for others.
    fn address(&self) -> String;

    /// Tells callers that this node has no cluster yet.
    fn wait(&self, stranger: Stranger);

    /// Passes the calls of peers to `port` from now on. Peers that do not answer are looked for at `join`.
    fn open(&self, identity: Identity, join: Vec<String>, port: Port);

    /// Keeps connections to these peers only, and refuses the removed ones.
    fn set_peers(&self, peers: &BTreeMap<NodeId, PeerAddress>, removed: &BTreeSet<NodeId>);

    /// Sends a frame that needs no answer and may get lost.
    ///
    /// # Errors
    /// When it is known at once that the frame does not go out.
    fn send(&self, to: NodeId, kind: Kind, body: Bytes) -> Result<(), Error>;

    /// Asks a peer for an answer in one piece.
    fn ask(&self, ask: Ask) -> Pending<Result<Bytes, Error>>;

    /// Asks a peer for an answer in chunks.
    fn stream(&self, ask: Ask, each: EachChunk) -> Pending<()>;

    /// Asks the control plane of any node at an address, as a stranger.
    fn ask_address(
        &self,
        address: String,
        me: Stranger,
        body: Bytes,
        timeout_ms: u64,
    ) -> Pending<Result<Bytes, Error>>;

    /// Ends all connections.
    fn close(&self) -> Pending<()>;

    /// What was sent and received, and what waits for each peer.
    fn traffic(&self) -> (Snapshot, BTreeMap<NodeId, Queues>) {
        Default::default()
    }

    /// Shows a moment to the simulator.
    fn observe(&self, _: Moment<'_>) {}
}
