//! What a cluster needs of one node's engine besides [`Sink`] and [`Source`].

use crate::{
    Appended, Batch, Deletion, Digest, Error, SealedBlocks, SeriesId, Shard, Sink, Source, TimeRange,
};
use std::sync::Arc;

/// One node's copies of shards. Blocking, like [`Source`].
pub trait Replica: Sink + Source {
    /// The number of shards.
    fn shards(&self) -> u32;

    /// [`Sink::append`] for rows that another node has let in: they are not measured by this node's clock, and all are kept. `deleted` is the last
    /// deletion that had been made where they come from; [`Error::Busy`] if this replica has made a later one, which may be meant for them.
    fn append_replicated(
        &self,
        batch: &Arc<Batch>,
        only: Option<&[u32]>,
        deleted: i64,
    ) -> Result<Appended, Error>;

    /// The last deletion that it has made, durably.
    fn deleted(&self) -> i64;

    /// Makes those of these deletions that it has not made yet, and knows from then on of all up to number `upto`. It waits for the disk, and rows
    /// wait for it.
    fn delete(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<(), Error>;

    /// Makes everything appended so far durable. (The owner's commit loop does it by itself; a simulation has none.)
    fn commit(&self) -> Result<(), Error>;

    /// Of everything that there is of `shard` in `range`, whether or not this node's clock calls it past the retention.
    fn digest(&self, shard: Shard, range: TimeRange) -> Result<Digest, Error>;

    /// Digests that are known without a look at samples, of pieces of `range` that the replica chooses: disjoint, in the order of time, finer
    /// the newer they are. They may reach beyond `range`; what lies in none of them is not known.
    fn summary(&self, shard: Shard, range: TimeRange) -> Vec<(TimeRange, Digest)>;

    /// [`Replica::digest`] of each of these ranges, where it is known without a look at samples. All as of one moment.
    fn known_digests(&self, shard: Shard, ranges: &[TimeRange]) -> Vec<Option<Digest>>;

    /// The same as [`Replica::digest`] by series, sorted by id, without series that have nothing there. Their sum is that digest.
    fn series_digests(&self, shard: Shard, range: TimeRange) -> Result<Vec<(SeriesId, Digest)>, Error>;

    /// Appends to `into` what is there of those of `series` (sorted by id) that have samples in `range`, with their labels and
    /// `checked`, in the order of ids, until `into` has about `bytes_max` bytes. Gives the first id that is still to be exported.
    fn export(
        &self,
        shard: Shard,
        range: TimeRange,
        series: &[SeriesId],
        bytes_max: usize,
        into: &mut Batch,
    ) -> Result<Option<SeriesId>, Error>;

    /// Appends the canonical labels of a series to `into`; whether it is known in memory.
    fn labels_of(&self, id: SeriesId, into: &mut Vec<u8>) -> bool;

    /// Places where samples may be missing because bytes were damaged. Reads leave the damaged bytes out.
    fn damage(&self) -> Vec<Damage>;

    /// Whether it takes no writes at the moment: its disk is nearly full, or has failed.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Everything that was damaged there has been brought from other copies, and is durable: `damage` forgets it.
    fn mended(&self, number: u64) -> Result<(), Error>;

    /// Takes everything that is there of a shard out of sight: of it, nothing is read any more. It does not wait for the disk, which gets rid of it
    /// later; so a restart may bring back some of it. [`Error::Busy`]: not now. The caller makes sure that no data of the shard is still wanted, and
    /// that no wanted data arrives meanwhile.
    fn forget(&self, shard: Shard) -> Result<Forgotten, Error>;

    /// Its sealed blocks as files. `None`: it has no files.
    fn sealed(&self) -> Option<&dyn SealedBlocks>;
}

/// What [`Replica::forget`] found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// Series in memory.
    pub series: u64,
    /// Blocks.
    pub blocks: u64,
}

/// A place where samples may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// For [`Replica::mended`]. The same after a restart.
    pub number: u64,
    /// The shard.
    pub shard: Shard,
    /// The time.
    pub range: TimeRange,
    /// File, offset, what was expected and what was found.
    pub what: String,
}
