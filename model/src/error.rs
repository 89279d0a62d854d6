//! Errors of sinks, sources and replicas, classified by how a caller can react.

use crate::{RejectReason, Rejection, Shard, TimeRange};
use resources::memory::{self, Denied};
use std::path::PathBuf;

/// An error of a [`Sink`](crate::Sink) or a [`Source`](crate::Source). One table in `server` maps it to HTTP statuses.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A limit was exceeded. The message names the limit, the requested amount, and the configuration key.
    #[error("{what}: {got} is over the limit of {max} ({})", limit_advice(key))]
    Limit {
        /// Readable name of the counted quantity, such as `series fetched by one query`.
        what: &'static str,
        /// The configuration key that sets the limit, or [`FIXED`].
        key: &'static str,
        max: u64,
        /// The requested amount, or the amount reached when counting stopped.
        got: u64,
    },
    /// The result of [`Durable`](crate::Durable) if too many replicas rejected these series. All other rows are durable.
    #[error("the replicas rejected {} series: {}", .0.len(), .0.first().map_or("", |one| one.reason.as_str()))]
    SeriesRejected(Vec<Rejection>),
    /// A temporary condition, such as overload. The same request can succeed later.
    #[error("{0}; try again in {seconds} s", seconds = .0.retry_after_s())]
    Busy(Busy),
    /// Writes are rejected until an administrator acts (disk full, disk failed). Reads still work.
    #[error("read-only: {reason}")]
    ReadOnly {
        /// The cause and its remedy.
        reason: String,
    },
    /// Too few replicas of some shards are reachable.
    #[error("{}", unavailable(shards, *have, *need, missing))]
    Unavailable {
        /// The affected shards, in ascending order.
        shards: Vec<u16>,
        /// Number of replicas that responded, for the worst affected shard.
        have: u8,
        /// Number of replicas that must respond.
        need: u8,
        /// The replicas that did not respond, with reasons: `127.0.0.1:7421 (timed out)`.
        missing: Vec<String>,
    },
    /// Data on disk failed its checksum or is malformed. Such data is never returned.
    #[error("corrupt data in {path} at byte {offset}: {what}")]
    Corrupt {
        path: PathBuf,
        /// Byte offset in the file.
        offset: u64,
        /// Description of the expected and the actual data.
        what: String,
    },
    /// A file operation failed.
    #[error("{op} {path}: {message}")]
    Io {
        /// The operation: `write`, `fsync`, `open`.
        op: &'static str,
        path: PathBuf,
        /// The operating system's message.
        message: String,
    },
    /// Values that are in a bucket cannot be read. No replica is damaged.
    #[error("{what}; see `sarsen cold status`")]
    Cold {
        /// The affected shard, or `None` if the whole bucket is unavailable.
        shard: Option<Shard>,
        /// A range that contains the affected samples of the series that was read.
        range: TimeRange,
        what: String,
    },
    /// The request was canceled by a client disconnect, a deadline or a shutdown.
    #[error("canceled")]
    Canceled,
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Error {
        match denied {
            Denied::Limit { what, max, got } => Error::Limit { what, key: memory::KEY, max, got },
            Denied::Busy => Error::Busy(Busy::Memory),
            Denied::Canceled => Error::Canceled,
        }
    }
}

/// Placeholder key for a limit that is not configurable.
pub const FIXED: &str = "(fixed)";

/// The key of the limit of the bytes that a query fetches from a bucket.
pub const COLD_BYTES_KEY: &str = "limits.query_cold_bytes_max";

/// Returns the advice shown in a limit error for this configuration key.
pub fn limit_advice(key: &str) -> String {
    match key {
        FIXED => "the limit is fixed".to_owned(),
        key => format!("raise `{key}` to allow more"),
    }
}

/// Maximum number of shards or nodes listed in a message. The rest are only counted.
const NAMED_MAX: usize = 8;

fn unavailable(shards: &[u16], have: u8, need: u8, missing: &[String]) -> String {
    let names: Vec<String> = shards.iter().take(NAMED_MAX).map(u16::to_string).collect();
    let more = |count: usize| match count.saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let (noun, verb) = if shards.len() == 1 { ("shard", "has") } else { ("shards", "have") };
    let mut text = format!(
        "{noun} {}{} {verb} {have} of the {need} replicas that are needed",
        names.join(", "),
        more(shards.len())
    );
    if !missing.is_empty() {
        let named: Vec<&str> = missing.iter().take(NAMED_MAX).map(String::as_str).collect();
        text.push_str(&format!("; no answer from {}{}", named.join(", "), more(missing.len())));
    }
    text
}

/// The cause of an [`Error::Busy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Busy {
    #[error(
        "the samples are from the future by this machine's clock, and it is not yet known which clock is wrong"
    )]
    ClockUncertain,
    #[error(
        "the write must wait until a flush or other work has released memory (`limits.memory_bytes_max`)"
    )]
    HeadFull,
    #[error(
        "too many new series per second (`limits.series_created_rate_max`); known series are still accepted"
    )]
    SeriesRate,
    #[error("the disk cannot keep up with the write-ahead log")]
    LogBacklog,
    #[error("the disks did not confirm this write in time (`limits.write_timeout`)")]
    WriteTimeout,
    #[error("series were deleted while the rows were in transit")]
    ConcurrentDeletion,
    #[error("blocks are being written")]
    Maintenance,
    #[error("too many block imports are running")]
    TooManyImports,
    #[error("the import of the block has not started")]
    ImportNotStarted,
    /// The replica rejected rows that repair fetched.
    #[error("{}", .0.as_str())]
    RepairRejected(RejectReason),
    #[error("the commit of repaired rows has not finished")]
    RepairCommitPending,
    #[error("the node is starting or stopping")]
    NotServing,
    #[error("the cluster is changing its placement")]
    PlacementChanging,
    #[error("another replica is starting, or the queue to another replica is full")]
    PeerQueueFull,
    #[error("the control plane has no leader to record the cluster's first write")]
    NoLeaderForFirstWrite,
    #[error("the control plane has no leader to confirm that the cluster is still empty")]
    NoLeaderForFirstRead,
    #[error("the node's memory is in use by other work (`limits.memory_bytes_max`)")]
    Memory,
}

impl Busy {
    /// Returns the suggested delay before a retry, in seconds.
    pub fn retry_after_s(self) -> u32 {
        match self {
            Busy::RepairRejected(_) => 60,
            Busy::ClockUncertain => 15,
            Busy::WriteTimeout => 5,
            _ => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_names_its_key_if_it_has_one() {
        let limit = |key| Error::Limit { what: "bytes", key, max: 1, got: 2 }.to_string();
        assert_eq!(limit("limits.x"), "bytes: 2 is over the limit of 1 (raise `limits.x` to allow more)");
        assert_eq!(limit(FIXED), "bytes: 2 is over the limit of 1 (the limit is fixed)");
    }

    #[test]
    fn denial_keeps_its_message_when_converted() {
        for denied in [Denied::Limit { what: "bytes", max: 1, got: 2 }, Denied::Busy, Denied::Canceled] {
            assert_eq!(Error::from(denied).to_string(), denied.to_string());
        }
    }

    #[test]
    fn what_is_unavailable_is_named_and_long_lists_are_counted() {
        let error = |shards: Vec<u16>, missing: &[&str]| {
            let missing = missing.iter().map(|m| m.to_string()).collect();
            Error::Unavailable { shards, have: 1, need: 2, missing }.to_string()
        };
        assert_eq!(error(vec![3], &[]), "shard 3 has 1 of the 2 replicas that are needed");
        assert_eq!(
            error(vec![3, 9], &["b:7421 (timed out)", "c:7421 (connection refused)"]),
            "shards 3, 9 have 1 of the 2 replicas that are needed; no answer from b:7421 (timed out), \
             c:7421 (connection refused)"
        );
        let many = error((0..64).collect(), &[]);
        assert_eq!(
            many,
            "shards 0, 1, 2, 3, 4, 5, 6, 7 and 56 more have 1 of the 2 replicas that are needed"
        );
    }
}
