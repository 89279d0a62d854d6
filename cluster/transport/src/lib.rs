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
//! * The frames of a lane arrive in order or not at all. After a lost connection, the pending requests of the write
//!   lane and the unanswered streamed requests are sent once more. All other pending requests fail.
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

pub use cluster_core::peer::{Bounds, Error, Event, Flow, Kind, PeerAddress, Queues, Refusal, Run, Snapshot};
pub use counters::Counters;
pub use handshake::{Identity, Token};
pub use join::{JoinIdentity, Waiting, join};
pub use net::{Listener, Stream};
pub use peers::{Chunks, Transport};
pub use server::{Emitter, Reply, Stopped};

use bytes::Bytes;
use cluster_core::placement::NodeId;
use std::net::IpAddr;
use std::time::Duration;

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

    fn of(kind: Kind) -> Lane {
        match kind {
            Kind::Raft | Kind::Control => Lane::Control,
            Kind::Write | Kind::Describe => Lane::Write,
            Kind::Read | Kind::Repair | Kind::Rules => Lane::Bulk,
            Kind::Bootstrap => Lane::Files,
        }
    }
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
