//! Transfer of sealed blocks as files, which fills a new replica by copying bytes instead of rows.

use crate::{Digest, Error, Shard, TimeRange};
use std::ops::Range;

/// Page size of a block in bytes. A transferred piece starts at a page boundary, and ends at one or at the tail.
pub const BLOCK_PAGE: u64 = 32 << 10;

/// A sealed block: an immutable file of one shard's samples.
///
/// ```text
/// pages │ pages │ …                         │ tail
///                                            page checksums and block metadata
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedBlock {
    /// Unique id of the block. Copies of the file have the same id.
    pub id: u128,
    /// The time window that the block covers.
    pub range: TimeRange,
    /// The range from the first to the last sample.
    pub span: TimeRange,
    /// Number of samples.
    pub samples: u64,
    /// Length of the file.
    pub bytes: u64,
    /// Length of the tail, which is needed to verify the rest of the file.
    pub tail_bytes: u64,
    /// Checksums of the tail. Blocks with equal id, length and seal are byte-identical.
    pub seal: u64,
    /// Digest of all samples. `None` for older files, which do not store it.
    pub digest: Option<Digest>,
}

impl SealedBlock {
    /// Maximum length of a tail that is copied. It has the checksums of a block of 1 TiB.
    pub const TAIL_BYTES_MAX: u64 = 160 << 20;

    /// Returns the byte offset of the tail.
    pub fn tail_at(&self) -> u64 {
        self.bytes.saturating_sub(self.tail_bytes)
    }
}

/// The state of a block import after [`SealedBlocks::begin_import`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Import {
    /// The replica already has the block.
    Here,
    /// The byte ranges still needed, as whole pages in ascending order. If empty, the import can be finished.
    Missing(Vec<Range<u64>>),
}

/// Exports and imports a replica's sealed blocks as files. Methods block, but never wait for another node.
///
/// An imported block becomes visible only when it is complete and every page is verified.
pub trait SealedBlocks: Send + Sync {
    /// Writes the shard's samples in memory to blocks, unless the disk lacks room or is busy with other maintenance.
    fn flush(&self, shard: Shard) -> Result<(), Error>;

    /// Returns the shard's blocks that are currently visible to reads, except those known to be damaged.
    fn list(&self, shard: Shard) -> Result<Vec<SealedBlock>, Error>;

    /// Fills `into` from disk with the block's bytes at offset `at`, verifying whole pages and the tail. Returns
    /// `false` if the block does not exist or is too short.
    fn read(&self, shard: Shard, id: u128, at: u64, into: &mut [u8]) -> Result<bool, Error>;

    /// Starts importing a block, or resumes after a restart by verifying the pages already on disk. Returns
    /// [`Error::Corrupt`] if `tail` is invalid or belongs to another block or shard. For `deleted`, see
    /// [`crate::AppendOrigin::Replica`].
    fn begin_import(
        &self,
        shard: Shard,
        block: &SealedBlock,
        tail: &[u8],
        deleted: i64,
    ) -> Result<Import, Error>;

    /// Writes a piece of a block that is being imported. Pieces may arrive in any order and more than once. A piece
    /// that fails verification returns [`Error::Corrupt`] and changes nothing.
    fn import(&self, shard: Shard, id: u128, at: u64, piece: &[u8]) -> Result<(), Error>;

    /// Makes a completely received block durable, and then visible.
    fn finish_import(&self, shard: Shard, id: u128) -> Result<(), Error>;

    /// Durably records the finished imports, so that a start notices if one of their files is missing.
    fn record_imports(&self) -> Result<(), Error>;

    /// Discards the unfinished import `only`, or all unfinished imports of the shard, including those of earlier runs.
    fn abandon_imports(&self, shard: Shard, only: Option<u128>) -> Result<(), Error>;
}
