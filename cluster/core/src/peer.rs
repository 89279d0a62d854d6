//! The types that a node and its transport share. They involve no I/O, so the simulator uses them without a transport.

use crate::placement::NodeId;
use std::net::IpAddr;
use std::time::Duration;

/// Maximum size of a frame body.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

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
    /// Questions about the state of rules.
    Rules = 7,
}

impl Kind {
    /// All variants, in discriminant order.
    pub const ALL: [Kind; 8] = [
        Kind::Raft,
        Kind::Control,
        Kind::Write,
        Kind::Describe,
        Kind::Read,
        Kind::Repair,
        Kind::Bootstrap,
        Kind::Rules,
    ];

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
            Kind::Rules => "rules",
        }
    }

    /// Whether the response is streamed in chunks.
    pub fn is_streamed(self) -> bool {
        matches!(self, Kind::Read | Kind::Repair | Kind::Bootstrap)
    }
}

/// Identifies one run of a node, from process start to exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Number of starts from this data directory, including the current start.
    pub starts: u64,
    /// Random id of the process. It distinguishes two processes that run on copies of the same data directory.
    pub boot: u128,
}

/// Identifies a process to its peers, also before it belongs to a cluster.
#[derive(Clone, Copy, Debug)]
pub struct ProcessId {
    /// The node's current or intended id.
    pub node: NodeId,
    pub run: Run,
}

/// Limits and timeouts of the transport.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum size of a frame body.
    pub frame_bytes_max: usize,
    /// Maximum number of queued frames, and of pending requests, per peer and lane.
    pub queue_frames_max: usize,
    /// Maximum bytes queued per peer and lane, and of the hints that wait for the disk.
    pub queue_bytes_max: usize,
    /// Maximum number of requests served concurrently per peer and lane. Further requests wait at the sender.
    pub served_frames_max: usize,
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
    pub fn open_timeout(&self) -> Duration {
        3 * self.connect_timeout
    }
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            frame_bytes_max: FRAME_BYTES_MAX,
            queue_frames_max: 4096,
            queue_bytes_max: 64 << 20,
            served_frames_max: 1024,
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
    /// Whether the peer is a voter of the control plane.
    pub is_voter: bool,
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

/// The reason why a connection or stream was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Refusal {
    /// The caller did not send a recognizable handshake.
    Garbage,
    /// The protocol versions are incompatible.
    Version,
    /// The token is missing or wrong.
    Token,
    /// The caller belongs to another cluster.
    Cluster,
    /// The node at this address is not the node that the caller wants.
    Node,
    /// The caller's start count is lower than the known count, so its data directory is stale.
    Stale,
    /// Another process uses a copy of the caller's data directory.
    Copied,
    /// The caller was permanently removed from the cluster.
    Removed,
    /// A frame is invalid or too long.
    Malformed,
    /// The connection limit is reached.
    Connections,
    /// The called node belongs to no cluster yet.
    Waiting,
    /// The certificate is from an untrusted authority, or for the wrong name.
    Certificate,
    /// The certificate has expired or is not valid yet.
    Expired,
    /// The connection is unencrypted, but TLS is required.
    Unencrypted,
    /// The caller is a new process of a node whose previous process may still be running. Retryable.
    Contested,
}

impl Refusal {
    /// All variants, in discriminant order.
    pub const ALL: [Refusal; 15] = [
        Refusal::Garbage,
        Refusal::Version,
        Refusal::Token,
        Refusal::Cluster,
        Refusal::Node,
        Refusal::Stale,
        Refusal::Copied,
        Refusal::Removed,
        Refusal::Malformed,
        Refusal::Connections,
        Refusal::Waiting,
        Refusal::Certificate,
        Refusal::Expired,
        Refusal::Unencrypted,
        Refusal::Contested,
    ];

    /// Returns the name used in metrics and response headers.
    pub fn as_str(self) -> &'static str {
        match self {
            Refusal::Garbage => "garbage",
            Refusal::Version => "version",
            Refusal::Token => "token",
            Refusal::Cluster => "cluster",
            Refusal::Node => "node",
            Refusal::Stale => "stale",
            Refusal::Copied => "copied",
            Refusal::Removed => "removed",
            Refusal::Malformed => "malformed",
            Refusal::Connections => "connections",
            Refusal::Waiting => "waiting",
            Refusal::Certificate => "certificate",
            Refusal::Expired => "expired",
            Refusal::Unencrypted => "unencrypted",
            Refusal::Contested => "contested",
        }
    }
}

/// A number of frames and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    pub frames: u64,
    /// Total size, including gRPC's five-byte prefix for each frame.
    pub bytes: u64,
}

/// Traffic counters since startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Requests and responses sent, in the order of [`Kind::ALL`].
    pub sent: [Flow; Kind::ALL.len()],
    /// Requests and responses received, in the order of [`Kind::ALL`].
    pub received: [Flow; Kind::ALL.len()],
    /// Number of refusals, in the order of [`Refusal::ALL`].
    pub refused: [u64; Refusal::ALL.len()],
    /// Bytes written to sockets, including HTTP/2 overhead and pings.
    pub socket_sent: u64,
    pub socket_received: u64,
    /// Number of outgoing connection attempts.
    pub connects: u64,
    /// Number of incoming connections that are currently open.
    pub connections: u64,
}

/// Queue depths for one peer, summed over all lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queues {
    /// Number of frames waiting to be sent.
    pub frames: usize,
    /// Total size of the frames waiting to be sent.
    pub bytes: usize,
    /// Number of requests waiting for a response.
    pub waiting: usize,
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
    #[error("node {0} is overloaded")]
    PeerBusy(NodeId),
    /// The body exceeds the maximum frame size. Nothing was sent.
    #[error("a message of {got} bytes exceeds the frame limit of {max}")]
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
