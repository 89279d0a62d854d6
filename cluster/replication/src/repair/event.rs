//! The options, events and effects of [`super::Repair`].

use super::work::{Done, RepairWork};
use crate::bootstrap::Period;
use cluster_core::machine;
use cluster_core::placement::NodeId;
use model::{Shard, TimeRange};

/// Scheduling and rate limits for repair.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Interval between comparisons of a shard's recent windows with each peer.
    pub recent_interval_ms: u64,
    /// Maximum age of a window that counts as recent.
    pub recent_ms: i64,
    /// Interval between comparisons of the older windows.
    pub old_interval_ms: u64,
    /// Minimum age of the rows to compare. Younger rows may still be in flight to the replicas. Ranges end at
    /// multiples of it.
    pub settle_ms: i64,
    /// Time after which a request is repeated, to learn whether the peer still works on it.
    pub timeout_ms: u32,
    /// Maximum number of concurrent pulls. Each has one request in flight.
    pub pulls_max: usize,
    /// Maximum number of queued reports of differences.
    pub suspects_max: usize,
    /// Rate limit for fetching rows, in bytes per second. The cluster's limit for copies replaces it if that is higher.
    pub bytes_per_s: u64,
    /// Retention if the namespace sets none; 0 means forever. Data that is about to expire is not compared.
    pub retention_ms: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            recent_interval_ms: 600_000,
            recent_ms: 48 * 3_600_000,
            old_interval_ms: 24 * 3_600_000,
            settle_ms: 60_000,
            timeout_ms: 30_000,
            pulls_max: 4,
            suspects_max: 1024,
            bytes_per_s: 16 << 20,
            retention_ms: 0,
        }
    }
}

/// An input to [`Repair`], which needs several ticks per second.
pub type Event = machine::Event<Done, Notice>;

/// An action for the caller. Peers handle requests with [`super::Server`]; local work is done by [`super::perform`].
pub type Effect = machine::Effect<RepairWork, Report>;

/// A message from repair to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The moving shards whose local copy is complete, each with its move's epoch
    /// ([`cluster_core::placement::Placement::changed`]).
    Copied(Vec<(Shard, u64)>),
    /// Asks bootstrap for the files of a period. The pull waits for [`Notice::Fetched`].
    Fetch(Period),
}

/// A notification from another component.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Bootstrap has finished copying a shard's files ([`crate::bootstrap::Report::Filled`]), so repair may start to
    /// fetch the rest. This may arrive before or after the view that contains the move.
    Filled {
        shard: Shard,
        /// The epoch at which the move began.
        since: u64,
    },
    /// Bootstrap has finished a [`Report::Fetch`], which has brought this many samples.
    Fetched { token: u64, samples: u64 },
    /// Replicas were observed to differ.
    Suspect {
        shard: Shard,
        range: TimeRange,
        /// The peer whose copy differs, if known.
        peer: Option<NodeId>,
    },
}

/// Repair status, and counters since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of time ranges whose digests were compared.
    pub compared: u64,
    /// Number of windows found to differ.
    pub divergent: u64,
    /// Number of recent windows that differed in their last comparison, over all shards and peers.
    pub divergent_now: u64,
    /// Number of rows fetched. All of a series' rows in a window are fetched if any of them differ.
    pub rows: u64,
    /// Size of the fetched rows in bytes.
    pub bytes: u64,
    /// Number of fetched rows that were missing locally and were appended, and of the samples in fetched files.
    pub appended: u64,
    /// Number of failed pulls, excluding those rejected because the placements differed.
    pub failed: u64,
    /// Number of responses rejected as malformed or not matching the request.
    pub refused: u64,
    /// Number of pulls in which a peer's rows did not match its digests.
    pub mismatches: u64,
    /// Number of damaged ranges not yet repaired.
    pub damages: u64,
    /// Number of damaged ranges repaired.
    pub repaired: u64,
    /// Number of moving shards that this node is copying.
    pub copying: u64,
    /// Number of those copies that are complete.
    pub copied: u64,
    /// Whether repair is fetching a missing period, or rows that this node has missed in an absence or lost to damage.
    pub is_catching_up: bool,
    /// Number of pulls in progress.
    pub running: u64,
    /// Number of (shard, peer) pairs whose scheduled comparison is due.
    pub waiting: u64,
    /// Estimated time to finish the due comparisons, based on the average duration of a pull.
    pub eta_ms: u64,
}
