//! The write interface.

use crate::{Batch, Error, Exemplar, Metadata, SeriesKey};
use std::pin::Pin;
use std::sync::Arc;

/// Resolves when appended rows are durable as promised: fsynced on a majority of replicas, or on the only node.
/// After an error the outcome is *unknown*: the rows may or may not be stored, and retrying is safe.
pub type Durable = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// Combines the [`Durable`] results of two parts of one batch. A failure takes precedence over rejected series, so that
/// the client resends the whole write.
pub fn combine_durable(first: Result<(), Error>, second: Result<(), Error>) -> Result<(), Error> {
    match (first, second) {
        (Err(Error::SeriesRejected(first)), Err(Error::SeriesRejected(second))) => {
            Err(Error::SeriesRejected([first, second].concat()))
        }
        (Ok(()), second) | (Err(Error::SeriesRejected(_)), second @ Err(_)) => second,
        (first, _) => first,
    }
}

/// Accepts batches of samples.
///
/// Labels are validated only for series that the sink does not know. A writer first appends all series with
/// `checked = false`, and the sink returns the unknown ones in [`Appended::unknown`]. The writer validates their
/// labels, canonicalises them if needed (which changes the id), and appends those series again with `checked = true`.
/// It passes [`Appended::is_admitted`] on to that second append, and to [`Sink::describe`].
pub trait Sink: Send + Sync {
    /// Returns the key that hashes label bytes to series ids.
    fn key(&self) -> SeriesKey;

    /// Appends the series of `batch` that `options` selects.
    ///
    /// Rows are visible to reads on return, and may be acknowledged once [`Appended::durable`] resolves. A duplicate
    /// timestamp is not an error, even with a different value: the conflict rule decides. A sink that forwards rows
    /// holds on to the batch until [`Appended::durable`] resolves.
    fn append(&self, batch: &Arc<Batch>, options: AppendOptions<'_>) -> Result<Appended, Error>;

    /// Stores the metadata of metric families. The last write wins. See [`AppendOptions::is_admitted`].
    fn describe(&self, metadata: &[Metadata], is_admitted: bool) -> Result<(), Error>;

    /// Stores exemplars as far as space allows, and returns how many of them are now stored. The default stores none.
    fn append_exemplars(&self, _exemplars: &[Exemplar]) -> Result<u64, Error> {
        Ok(0)
    }
}

/// The parameters of [`Sink::append`]. The default is the first append of a client's write, with all series.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendOptions<'a> {
    /// Indices of the series to append, or `None` for all series.
    pub only: Option<&'a [u32]>,
    pub origin: AppendOrigin,
    /// Whether an earlier append of the same write returned [`Appended::is_admitted`].
    ///
    /// A full log buffer then does not refuse the rows, because the earlier rows would fill it again in every retry.
    pub is_admitted: bool,
}

impl AppendOptions<'_> {
    /// Returns the options for all series of a batch from [`AppendOrigin::Replica`].
    pub fn replicated(deleted: i64) -> Self {
        AppendOptions { origin: AppendOrigin::Replica { deleted }, ..AppendOptions::default() }
    }

    /// Returns the options for all series of a batch from [`AppendOrigin::Repair`].
    pub fn repaired(deleted: i64) -> Self {
        AppendOptions { origin: AppendOrigin::Repair { deleted }, ..AppendOptions::default() }
    }
}

/// The source of appended rows, which determines how they are validated. A sink that is not a
/// [`Replica`](crate::Replica) takes only the rows of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client. Timestamps are checked against the clock, and rejected rows are reported.
    #[default]
    Client,
    /// A node that has already accepted the rows. No row is rejected for its timestamp, because the reply acknowledges
    /// all of them. The labels of new series are untrusted and are hashed again.
    Replica {
        /// Number of the last deletion that the node had applied. The append fails with [`Error::Busy`] if this replica
        /// has applied a later deletion, which might cover the rows.
        deleted: i64,
    },
    /// Like [`AppendOrigin::Replica`], for rows that fill a gap. Their series take no place under the series limit.
    Repair { deleted: i64 },
}

impl AppendOrigin {
    /// Returns the number of the last deletion that was applied at the origin, unless that is a client.
    pub fn deleted(self) -> Option<i64> {
        match self {
            AppendOrigin::Client => None,
            AppendOrigin::Replica { deleted } | AppendOrigin::Repair { deleted } => Some(deleted),
        }
    }
}

/// The result of [`Sink::append`].
pub struct Appended {
    /// Resolves when the rows may be acknowledged.
    pub durable: Durable,
    pub written: Written,
    /// Indices into [`Batch::series`] of the series that the sink does not know and whose labels were not `checked`.
    pub unknown: Vec<u32>,
    /// Permanently rejected rows.
    pub rejected: Vec<Rejection>,
    /// Whether this node's log has taken rows of the write. An append can succeed without that: all its series may be
    /// unknown, or only other nodes may have taken the rows. The rest of such a write is still subject to the limit of
    /// the log's buffer, which bounds the memory while the disk stalls.
    pub is_admitted: bool,
}

/// Numbers of accepted samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    pub floats: u64,
    pub histograms: u64,
}

/// Permanently rejected rows of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct Rejection {
    /// Index into [`Batch::series`].
    pub series: u32,
    /// Timestamp of the first rejected row, in milliseconds.
    pub timestamp: i64,
    /// Number of rejected rows.
    pub rows: u32,
    pub reason: RejectReason,
}

/// The reason why rows are permanently rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RejectReason {
    /// Older than the retention.
    TooOld,
    /// Further in the future than is allowed.
    TooFarInFuture,
    /// The node or tenant has reached its series limit.
    SeriesLimit,
    /// Another series has the same 128-bit id.
    IdCollision,
}

impl RejectReason {
    /// Returns the text for metrics and messages. The first two use Prometheus's wording.
    pub fn as_str(self) -> &'static str {
        match self {
            RejectReason::TooOld => "out of bounds: timestamp is older than the retention",
            RejectReason::TooFarInFuture => "out of bounds: timestamp is too far in the future",
            RejectReason::SeriesLimit => "too many series (raise `limits.series_max` to allow more)",
            RejectReason::IdCollision => {
                "series id collision: a series with different labels has the same id"
            }
        }
    }
}
