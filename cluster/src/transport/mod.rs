//! The transport between nodes: frames with opaque bodies over one gRPC service. `docs/format/transport.md` describes
//! the wire format.
//!
//! ```text
//!   four outgoing connections (lanes) to each peer, to avoid head-of-line blocking:
//!     control  one stream of frames: Raft messages, heartbeats, proposals
//!     write    one stream of frames: rows, metadata
//!     bulk     one stream per request, with chunked responses: reads and repair
//!     files    one stream per request, with chunked responses: blocks
//!
//!   call ─► queue (bounded) ─► stream ─► peer: handler ─► reply ─► stream ─► caller, by id
//! ```
//!
//! The transport does not interpret frame bodies. Connections use [`tls`]. Every stream begins with a [`handshake`]
//! that names the cluster and both nodes. Invariants:
//!
//! * The frames of a lane arrive in order or not at all. A lost connection fails all pending requests.
//! * Sending never blocks. A full queue gives [`Error::Busy`] and a disconnected peer [`Error::Unreachable`], both
//!   immediately.
//! * Pings detect an unresponsive peer within seconds, and every request ends by its deadline.
//! * Sizes from a peer are checked before memory is allocated. Invalid input ends its stream, never the node.
//!
//! Lock order: the peer table, then a link's state. Neither lock is held across an `await`.

mod channel;
mod codec;
mod counters;
pub mod frame;
pub mod handshake;
mod join;
mod link;
mod net;
mod peers;
mod server;
#[cfg(test)]
mod tests;
pub mod tls;

pub use counters::{Counters, Flow, Snapshot};
pub use handshake::{Identity, Refusal, Run, Token};
pub use join::{Stranger, Waiting, join};
pub use net::{Listener, Stream};
pub use peers::{Chunks, Queues, Transport};
pub use server::{Emitter, Reply, Stopped};

use crate::placement::NodeId;
use bytes::Bytes;
use std::net::IpAddr;
use std::time::Duration;

/// The type of a frame's body. It determines the lane and the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// One-way Raft messages.
    Raft = 0,
    /// Control plane requests, such as heartbeats and proposals.
    Control = 1,
    /// Replicated rows.
    Write = 2,
    /// Metric metadata, exemplars and probes.
    Describe = 3,
    /// Series selections and lookups. The response is streamed.
    Read = 4,
    /// Digests and row exports for repair. The response is streamed.
    Repair = 5,
    /// Block file transfers. The response is streamed.
    Bootstrap = 6,
}

impl Kind {
    /// All variants, in discriminant order.
    pub const ALL: [Kind; 7] =
        [Kind::Raft, Kind::Control, Kind::Write, Kind::Describe, Kind::Read, Kind::Repair, Kind::Bootstrap];

    /// Returns the name used in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Raft => "raft",
            Kind::Control => "control",
            Kind::Write => "write",
            Kind::Describe => "describe",
            Kind::Read => "read",
            Kind::Repair => "repair",
            Kind::Bootstrap => "bootstrap",
        }
    }

    /// Whether the response is streamed in chunks.
    pub fn is_streamed(self) -> bool {
        matches!(self.lane(), Lane::Bulk | Lane::Files)
    }

    fn lane(self) -> Lane {
        match self {
            Kind::Raft | Kind::Control => Lane::Control,
            Kind::Write | Kind::Describe => Lane::Write,
            Kind::Read | Kind::Repair => Lane::Bulk,
            Kind::Bootstrap => Lane::Files,
        }
    }
}

/// One of the separate connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    Control,
    Write,
    Bulk,
    Files,
}

impl Lane {
    const ALL: [Lane; 4] = [Lane::Control, Lane::Write, Lane::Bulk, Lane::Files];
}

/// Limits and timeouts of the transport.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum size of a frame body.
    pub frame_bytes_max: usize,
    /// Maximum number of queued frames, and of pending requests, per peer and lane.
    pub queue_frames_max: usize,
    /// Maximum bytes queued per peer and lane.
    pub queue_bytes_max: usize,
    /// Maximum number of requests served concurrently per peer and lane. Further requests wait at the sender.
    pub served_frames_max: usize,
    /// Maximum number of concurrent streams per connection.
    pub streams_max: u32,
    /// Maximum number of incoming connections from all peers together.
    pub connections_max: usize,
    /// Timeout for each round trip of a new connection.
    pub connect_timeout: Duration,
    /// Interval between keep-alive pings.
    pub ping_interval: Duration,
    /// Timeout for a ping, after which the connection is closed.
    pub ping_timeout: Duration,
    /// Initial and maximum delay between connection attempts.
    pub backoff: (Duration, Duration),
}

impl Bounds {
    /// Returns the timeout for opening a connection, which takes a round trip each for TCP, TLS and the handshake.
    fn open_timeout(&self) -> Duration {
        3 * self.connect_timeout
    }
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            frame_bytes_max: frame::BYTES_MAX,
            queue_frames_max: 4096,
            queue_bytes_max: 64 << 20,
            served_frames_max: 1024,
            streams_max: 256,
            connections_max: 1024,
            connect_timeout: Duration::from_secs(2),
            ping_interval: Duration::from_secs(2),
            ping_timeout: Duration::from_secs(5),
            backoff: (Duration::from_millis(50), Duration::from_secs(2)),
        }
    }
}

/// A peer's address and start count, from the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// `host:port`.
    pub address: String,
    /// The peer's known start count. A peer that reports a lower count runs on a stale copy of its data directory.
    pub starts: u64,
}

/// A notification from the transport about a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The control lane to the peer has connected.
    Seen(NodeId),
    /// The control lane to the peer failed to connect, or lost its connection.
    Lost(NodeId),
    /// The write lane to the peer has connected. Unacknowledged rows and metadata sent earlier may have been lost.
    Connected(NodeId),
    /// The peer reported a start count higher than the count in the replicated state.
    Started(NodeId, Run),
    /// A caller expects a node of another cluster at this address. Emitted for every such request.
    Claimed {
        from: IpAddr,
        /// The caller's cluster id. `None` if the caller did not send it because it distrusts this node's certificate.
        cluster: Option<u128>,
        /// The node id that the caller expects.
        node: NodeId,
    },
    /// The peer is reachable, but the handshake was rejected.
    Refused {
        by: NodeId,
        reason: Refusal,
        /// Human-readable message.
        why: String,
    },
}

/// Handles requests from peers. For each peer and lane, calls are sequential and in sending order. The methods run on
/// runtime threads and must not block.
pub trait Handler: Send + Sync + 'static {
    /// Handles a frame. `reply` is `None` for a one-way frame.
    fn frame(&self, from: NodeId, kind: Kind, body: Bytes, timeout: Duration, reply: Option<Reply>);

    /// Handles a request with a streamed response. `emit` may be moved to another thread.
    fn stream(&self, from: NodeId, kind: Kind, body: Bytes, timeout: Duration, emit: Emitter);

    /// Handles a join request from an authenticated non-member.
    fn join(&self, from: IpAddr, body: Bytes, timeout: Duration, reply: Reply);
}

/// A failed request. The peer may still have executed it, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The send queue is full. Nothing was sent.
    #[error("the queue to node {0} is full")]
    Busy(NodeId),
    /// There is no connection. Nothing was sent.
    #[error("node {node} cannot be reached: {why}")]
    Unreachable {
        node: NodeId,
        /// Error message of the last connection attempt.
        why: String,
    },
    /// The connection was lost before the response arrived.
    #[error("the connection to node {0} was lost before it answered")]
    Lost(NodeId),
    /// The request timed out.
    #[error("node {0} did not answer in time")]
    Deadline(NodeId),
    /// The peer responded with an error.
    #[error("node {node} answered: {why}")]
    Failed {
        node: NodeId,
        /// The peer's error message.
        why: String,
    },
    /// The peer is overloaded.
    #[error("node {0} has too much to do")]
    PeerBusy(NodeId),
    /// The body exceeds the maximum frame size. Nothing was sent.
    #[error("a body of {got} bytes, and a frame has at most {max}")]
    TooLarge { got: usize, max: usize },
    /// A join request was rejected, or the address could not be reached.
    #[error("{address}: {why}")]
    Join {
        address: String,
        /// Error message, from the response if there was one.
        why: String,
        /// The reason, if the handshake was rejected.
        reason: Option<Refusal>,
    },
}
