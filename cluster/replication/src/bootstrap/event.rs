//! The options, events and effects of [`super::Bootstrap`].

use super::work::{BootstrapWork, Done};
use cluster_core::machine;
use model::{Shard, TimeRange};

/// Limits and timeouts of bootstrap.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// This node's rate limit; 0 means no limit. [`cluster_core::view::View::move_bytes_per_second`] replaces it.
    pub bytes_per_s: u64,
    /// Size of each requested piece of a block. Rounded to whole pages, and at most [`super::PIECE_BYTES_MAX`].
    pub piece_bytes: u64,
    /// Maximum number of concurrent requests to one peer.
    pub peer_max: usize,
    /// Maximum total number of pending requests to peers and writes to disk.
    pub under_way_max: usize,
    /// Maximum number of concurrent block imports.
    pub imports_max: usize,
    /// Timeout for a request to a peer.
    pub timeout_ms: u32,
    /// Delay before deleting a shard that this node has given up.
    pub forget_after_ms: u64,
    /// The same while the node is short of disk space. Both must exceed the duration of queries in progress.
    pub forget_soon_ms: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            bytes_per_s: 256 << 20,
            piece_bytes: (1 << 20) - (32 << 10),
            peer_max: 8,
            under_way_max: 16,
            imports_max: 32,
            timeout_ms: 15_000,
            forget_after_ms: 600_000,
            forget_soon_ms: 60_000,
        }
    }
}

/// An input to bootstrap. The latest view determines which shards it copies.
pub type Event = machine::Event<Done, Notice>;

/// An output of bootstrap. Peers handle its requests with [`super::serve`]; [`super::perform`] runs its storage work.
pub type Effect = machine::Effect<BootstrapWork, Report>;

/// A notification from another component.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Reports client latency, to which the rate adapts. At most one report per second takes effect.
    Latency {
        latency_us: u64,
        /// Baseline client latency, without block transfers.
        usual_us: u64,
    },
    /// Asks for the blocks that a complete replica mostly lacks. It is always answered with [`Report::Fetched`].
    Fetch(Period),
}

/// A time range in which this node's replica has no samples for a while, unlike a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub shard: Shard,
    pub range: TimeRange,
    /// Whether a peer should first write the samples in its memory to files.
    pub needs_flush: bool,
    /// Identifies the answer.
    pub token: u64,
}

/// A message from bootstrap to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The block transfer for a shard has ended, so its repair passes may start ([`crate::repair::Notice::Filled`]).
    Filled(Filled),
    /// The block transfer for a [`Period`] has ended, and has brought this many samples.
    Fetched { token: u64, samples: u64 },
    /// Asks the node to call [`model::Replica::forget`] on each shard for which [`super::is_given_up`] still holds. The
    /// node must not accept a view between that check and the call, and does not report the result. Each shard is
    /// paired with its [`cluster_core::placement::Placement::changed`] epoch.
    Forget(Vec<(Shard, u64)>),
}

/// The result of the block transfer for one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    pub shard: Shard,
    /// Epoch at which the move began ([`cluster_core::placement::Placement::changed`]).
    pub since: u64,
    /// Number of blocks imported.
    pub blocks: u64,
    /// Number of bytes imported.
    pub bytes: u64,
    /// Number of time windows that no peer could supply. 0 if everything that was offered is here.
    pub missed: u64,
    /// The reason why the transfer ended early, such as a local error or no reachable replica.
    pub failure: Option<String>,
}

/// Overall bootstrap progress since bootstrap was last idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of shards not started yet.
    pub waiting: u64,
    /// Number of shards in progress.
    pub running: u64,
    /// Number of shards finished.
    pub filled: u64,
    /// Total bytes received and still expected. Excludes shards whose blocks have not been listed yet.
    pub bytes_total: u64,
    pub bytes_done: u64,
    /// Disk space that moves have preallocated for bytes that are still expected.
    pub bytes_preallocated: u64,
    /// Number of blocks imported.
    pub blocks: u64,
    /// Recent transfer rate.
    pub bytes_per_s: u64,
    /// Estimated time remaining at the recent rate. `None` if the transfer is stalled.
    pub eta_ms: Option<u64>,
    /// Number of responses rejected as malformed or inconsistent with the peer's listing.
    pub refused: u64,
    /// Number of failed requests.
    pub failed: u64,
}
