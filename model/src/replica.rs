//! The operations that a cluster needs from one node's engine, in addition to [`Sink`] and [`Source`].

use crate::{
    Batch, Deletion, Digest, Error, Ledger, Matcher, SealedBlocks, SeriesId, Shard, Sink, Source, TimeRange,
};
use std::sync::Arc;

/// One node's replicas of shards. Methods block, like those of [`Source`].
///
/// No method has a default, so that a wrapper cannot forget to pass one on.
pub trait Replica: Sink + Source {
    /// Returns the number of shards.
    fn shards(&self) -> u32;

    /// Returns the ledger in which work on this replica counts its memory.
    fn ledger(&self) -> Ledger;

    /// Returns the number of the last deletion that was durably applied.
    fn deleted(&self) -> i64;

    /// Applies the `deletions` that are not applied yet, and marks all deletions up to number `upto` as applied. Waits
    /// for the disk, and blocks appends meanwhile.
    fn delete(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<(), Error>;

    /// Makes all appended rows durable. Normally the commit loop does this, but a simulation has none.
    fn commit(&self) -> Result<(), Error>;

    /// Returns the digest of all samples of `shard` in `range`, including those that are expired by this node's clock.
    fn digest(&self, shard: Shard, range: TimeRange) -> Result<Digest, Error>;

    /// Returns digests that are available without reading samples, for subranges that the replica chooses. These are
    /// disjoint, in time order, and finer for newer data. They may extend beyond `range` and need not cover it.
    ///
    /// A digest may also include rows that repeated a timestamp. Equal digests prove equal samples, but not the reverse.
    fn summary(&self, shard: Shard, range: TimeRange) -> Vec<(TimeRange, Digest)>;

    /// Returns [`Replica::digest`] for each range for which it is available without reading samples. All results come
    /// from one consistent snapshot.
    fn known_digests(&self, shard: Shard, ranges: &[TimeRange]) -> Vec<Option<Digest>>;

    /// Returns the latest appends to a shard, which other replicas may not have received yet.
    fn arrivals(&self, shard: Shard) -> Vec<Arrival>;

    /// Returns the matching series of which another replica may lack rows in `range`, without reading samples. That
    /// replica has the lower 64 bits `digest` for the range, and the digests `arrivals` of its [`Replica::arrivals`].
    /// Returns `None` if the replicas differ by more than their latest appends.
    fn reconcile(
        &self,
        shard: Shard,
        range: TimeRange,
        digest: u64,
        arrivals: &[u64],
        matchers: &[Matcher],
    ) -> Option<Vec<SeriesId>>;

    /// Returns a digest of the samples of the whole `days`, if this replica's summaries of them are up to date and were
    /// made under the downsampling settings with the hash `settings`.
    fn summarized(&self, shard: Shard, days: TimeRange, settings: u64) -> Result<Option<Digest>, Error>;

    /// Returns the part of `range` that reads do not hide as expired.
    fn visible(&self, range: TimeRange) -> TimeRange;

    /// Returns per-series digests that sum to [`Replica::digest`], sorted by id. Omits series without samples in
    /// `range`.
    fn series_digests(&self, shard: Shard, range: TimeRange) -> Result<Vec<(SeriesId, Digest)>, Error>;

    /// Returns the digest of the cold blocks in `range` if it is known, and otherwise that of no samples.
    fn cold_digest(&self, _shard: Shard, _range: TimeRange) -> Digest {
        Digest::default()
    }

    /// Like [`Replica::series_digests`], for a comparison with a replica whose [`Replica::cold_digest`] is `cold`. If the
    /// own one is equal, the series that have only cold samples are summed under [`SeriesId::OMITTED`], and are not read.
    fn series_digests_beside(
        &self,
        shard: Shard,
        range: TimeRange,
        _cold: Digest,
    ) -> Result<Vec<(SeriesId, Digest)>, Error> {
        self.series_digests(shard, range)
    }

    /// Appends the samples in `range` of `series`, which must be sorted by id, to `into`, with their labels marked as
    /// `checked`. Skips series without such samples, and stops when `into` has about `bytes_max` bytes. Returns the
    /// first id that remains to be exported.
    fn export(
        &self,
        shard: Shard,
        range: TimeRange,
        series: &[SeriesId],
        bytes_max: usize,
        into: &mut Batch,
    ) -> Result<Option<SeriesId>, Error>;

    /// Appends the canonical labels of a series to `into`. Returns `false` if the series is not in memory.
    fn labels_of(&self, id: SeriesId, into: &mut Vec<u8>) -> bool;

    /// Returns the ranges for which this replica may lack samples, or cannot read them at present.
    fn damage(&self) -> Vec<Damage>;

    /// Reads the quarantined file of the damage record `number` again, and stores the samples that have become readable.
    /// Clears the record if all lost samples are verified to be back, from whatever source.
    fn recover(&self, number: u64) -> Result<Recovery, Error>;

    /// Returns the bad pages of the large blocks that are still in use, because restoring those saves their salvage.
    fn bad_pages(&self) -> Vec<BlockPage>;

    /// Returns this page of each local file that may be a copy of its block, even a damaged one, without verification.
    fn read_page(&self, page: &BlockPage) -> Vec<Vec<u8>>;

    /// Writes `bytes` into the quarantined file of the damage record `number`, if they have the checksum of `page`.
    /// Returns whether they do. With [`Damage::PENDING`], it is a page from [`Replica::bad_pages`].
    fn restore_page(&self, number: u64, page: &BlockPage, bytes: &[u8]) -> Result<bool, Error>;

    /// Returns whether the replica currently rejects writes because its disk is nearly full or has failed.
    fn is_read_only(&self) -> bool;

    /// Returns the log position of the oldest record that waits for a commit. Never waits for the disk.
    fn oldest_uncommitted(&self) -> Option<u64>;

    /// Returns whether the replica currently rejects all new series, or those of a fast growing metric.
    fn is_at_series_limit(&self) -> bool;

    /// Returns the limit and the number of the active series. Never waits for the disk.
    fn occupancy(&self) -> Occupancy;

    /// Sets the node's part in a shard, which is [`Holding::Held`] at first. Never waits for the disk.
    fn set_holding(&self, shard: Shard, holding: Holding);

    /// Clears the damage record `number`, and deletes its quarantined file. Call this once its range has been durably
    /// refetched from enough undamaged replicas, or an administrator has accepted the loss.
    fn mark_repaired(&self, number: u64) -> Result<(), Error>;

    /// Drops all data of a shard, which immediately becomes invisible to reads. It is removed from disk later, so a
    /// restart may bring some of it back. [`Error::Busy`] means that the call should be retried.
    ///
    /// The caller must ensure that none of the shard's data is still needed, and that no needed data arrives meanwhile.
    fn forget(&self, shard: Shard) -> Result<Forgotten, Error>;

    /// Returns file-level access to the sealed blocks, or `None` if the replica has no files.
    fn sealed(&self) -> Option<&dyn SealedBlocks>;
}

/// The rows that one append added to one minute of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The first timestamp of the minute.
    pub minute: i64,
    /// The lower 64 bits of the rows' digest.
    pub digest: u64,
}

impl Arrival {
    /// Maximum length of [`Replica::arrivals`].
    pub const LISTED_MAX: usize = 64;
}

/// A node's part in a shard, which decides how the shard's series count towards the node's limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Holding {
    #[default]
    Held,
    /// The shard is being copied to the node. Its series count, but not as growth, because the cluster already has them.
    Arriving,
    /// Other nodes serve the shard. Its series do not count.
    Left,
}

/// A number of active series, and their memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesLoad {
    pub count: u64,
    pub bytes: u64,
}

/// The snapshots in a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotTotals {
    pub count: u64,
    /// Disk space that only the snapshots hold.
    pub bytes: u64,
}

/// The things that take a replica's room, apart from its samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Occupancy {
    pub limit: SeriesLoad,
    /// The shards that have active series.
    pub shards: Vec<(Shard, SeriesLoad)>,
    pub snapshots: SnapshotTotals,
    /// Free disk space while moves have preallocated some. The node's heartbeat then counts that space as free.
    pub disk_free: Option<u64>,
}

/// The amount of data that [`Replica::forget`] dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// Number of in-memory series.
    pub series: u64,
    /// Number of blocks.
    pub blocks: u64,
}

/// A time range of a shard for which a replica may lack samples, or cannot read them at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Identifies the record for [`Replica::mark_repaired`], or is [`Damage::PENDING`]. Stable across restarts.
    pub number: u64,
    pub shard: Shard,
    pub range: TimeRange,
    /// Description with the file, the offset, and the expected and actual data.
    pub what: String,
}

impl Damage {
    /// The number of all damage that is [pending](Damage::is_pending).
    pub const PENDING: u64 = u64::MAX;

    /// Returns whether a read has failed in a block that is still in use. The replica reads it again or quarantines it.
    /// Until then it has no record, and lacks no sample: a read of the range is either complete or fails.
    pub fn is_pending(&self) -> bool {
        self.number == Damage::PENDING
    }
}

/// The result of [`Replica::recover`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// All samples are back, and the record is cleared.
    Complete,
    /// Samples may still be missing. Has the bad pages of the quarantined file, if they are known.
    Lacks(Vec<BlockPage>),
}

/// A page of a block file. Replicas that write the same samples to a block get the same pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockPage {
    pub shard: Shard,
    /// Time range that the block covers.
    pub range: TimeRange,
    /// Length of the file.
    pub file_bytes: u64,
    /// Offset of the page in bytes.
    pub at: u64,
}
