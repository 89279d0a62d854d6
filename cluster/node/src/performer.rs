//! The node's interface to its environment: time, tasks, threads and the network. File access is separate.

use super::Port;
use bytes::Bytes;
use cluster_control::Controller;
use cluster_core::peer::{Error, Kind, PeerAddress, ProcessId, Queues, Snapshot};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_replication::read;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A closure that may block.
pub type Work = Box<dyn FnOnce() + Send>;

/// Callback for each chunk of a streamed response, or for the error that ends the stream.
pub type EachChunk = Box<dyn FnMut(Result<Bytes, Error>) -> ControlFlow<()> + Send>;

/// The thread on which blocking work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thread {
    /// Any thread, in any order.
    Any,
    /// The Raft log's thread, in submission order.
    RaftLog,
    /// The hint store's thread, in submission order.
    Hints,
}

/// A request to a peer.
pub struct PeerRequest {
    pub to: NodeId,
    pub kind: Kind,
    pub body: Bytes,
    /// Timeout for the complete response.
    pub timeout_ms: u64,
}

/// A point in the node's execution at which the simulator checks invariants.
pub enum Moment<'a> {
    /// The controller has processed an event.
    Stepped(&'a Controller),
    /// The node is switching to this view.
    Accepted(&'a Arc<View>),
    /// A queue has refused an item.
    Full(Queue),
}

/// A bounded queue of the node.
#[derive(Clone, Copy, Debug)]
pub enum Queue {
    /// Inputs of the control plane.
    Inputs,
    /// Notices for repair.
    Notices,
    /// Hints that wait for the disk.
    Hints,
    /// Answered writes that wait for slow replicas.
    Lingering,
}

/// Executes a node's effects and makes no decisions. Implemented by `cluster::runtime` and by the simulator.
pub trait Performer: Send + Sync {
    /// Returns the time of a monotonic clock.
    fn now_ms(&self) -> u64;

    /// Like [`Performer::now_ms`], with the clock's full precision.
    fn now(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }

    /// Returns a future that completes when [`Performer::now_ms`] reaches `at_ms`.
    fn wake_at(&self, at_ms: u64) -> Pending<()>;

    fn spawn(&self, task: Pending<()>);

    /// Queues blocking work on `thread`.
    fn work(&self, thread: Thread, work: Work);

    /// Blocks the calling work until `future` completes.
    fn complete(&self, future: Pin<&mut dyn Future<Output = ()>>);

    /// Lets other requests of peers begin, if the calling work serves one. It precedes a wait for another system.
    fn step_aside(&self) {}

    /// Returns the executor for one read from peers.
    fn read_executor(&self) -> Box<dyn read::Executor> {
        Box::<read::Blocking>::default()
    }

    /// Returns whether tasks are waiting behind the node's own work, as opposed to a process that is being paused.
    fn is_overloaded(&self) -> bool {
        false
    }

    /// Returns the `host:port` on which this node listens for peers.
    fn address(&self) -> String;

    /// Starts responding to callers that this node has no cluster yet.
    fn wait(&self, me: ProcessId);

    /// Starts passing requests from peers to `port`. The `join` addresses are fallbacks for moved peers.
    fn open(&self, me: ProcessId, cluster: u128, advertised: String, join: Vec<String>, port: Port);

    /// Connects to `peers`, disconnects from all other nodes, and rejects connections from the `removed` nodes.
    fn set_peers(&self, peers: &BTreeMap<NodeId, PeerAddress>, removed: &BTreeSet<NodeId>);

    /// Sends a one-way frame. Delivery is not guaranteed.
    ///
    /// # Errors
    /// Fails if the frame cannot be queued.
    fn send(&self, to: NodeId, kind: Kind, body: Bytes) -> Result<(), Error>;

    /// Sends a request that has a single response.
    fn ask(&self, ask: PeerRequest) -> Pending<Result<Bytes, Error>>;

    /// Sends a request that has a streamed response, and calls `each` for every chunk.
    fn stream(&self, ask: PeerRequest, each: EachChunk) -> Pending<()>;

    /// Sends a control plane request to any node at `address`, identifying this node as a non-member.
    fn ask_address(
        &self,
        address: String,
        me: ProcessId,
        body: Bytes,
        timeout_ms: u64,
    ) -> Pending<Result<Bytes, Error>>;

    fn close(&self) -> Pending<()>;

    /// Returns the traffic counters and the queue depths for each peer.
    fn traffic(&self) -> (Snapshot, BTreeMap<NodeId, Queues>) {
        Default::default()
    }

    /// Hook that lets the simulator check invariants.
    fn observe(&self, _: Moment<'_>) {}
}
