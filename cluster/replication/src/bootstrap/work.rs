//! The storage operations of bootstrap, both for local imports and for requests from peers. All of them block.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::message::{self, BlockQuery, BlockRequest, PAGE_BLOCKS, Reply};
use bytes::Bytes;
use cluster_core::view::View;
use cluster_core::wire::Malformed;
use model::{Digest, Error, Import, Replica, SealedBlock, SealedBlocks, Shard, TimeRange};

/// A storage operation on the local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapWork {
    /// Reads the ids of the local blocks and the digests of `windows`.
    Survey { shard: Shard, windows: Vec<TimeRange> },
    /// Begins or resumes the import of a block.
    Begin {
        shard: Shard,
        block: SealedBlock,
        /// The block's tail as received, not yet verified.
        tail: Bytes,
        /// Number of the latest series deletion in this node's view when the tail arrived.
        deleted: i64,
    },
    /// Verifies and writes a piece of a block that is being imported.
    Write {
        shard: Shard,
        id: u128,
        /// Offset in bytes.
        at: u64,
        /// The bytes as received, not yet verified.
        piece: Bytes,
    },
    /// Makes a completely imported block visible.
    Finish { shard: Shard, id: u128 },
    /// Removes unfinished imports.
    Abandon {
        shards: Vec<Shard>,
        /// If set, only the import of this block is removed.
        only: Option<u128>,
    },
}

/// The result of a [`BootstrapWork`] operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// The result of [`BootstrapWork::Survey`].
    Surveyed {
        /// Ids of the local blocks, in ascending order.
        ids: Vec<u128>,
        /// One digest per window, in the order requested.
        digests: Vec<Digest>,
    },
    /// The result of [`BootstrapWork::Begin`].
    Begun(Import),
    /// Success of [`BootstrapWork::Write`], [`BootstrapWork::Finish`] or [`BootstrapWork::Abandon`].
    Finished,
    /// The data from the peer failed verification. Nothing was changed.
    Refused(String),
    /// The operation failed locally.
    Failed(String),
}

/// Executes a storage operation on `replica`.
pub fn perform(replica: &dyn Replica, local: BootstrapWork) -> Done {
    match try_perform(replica, local) {
        Ok(done) => done,
        Err(error @ Error::Corrupt { .. }) => Done::Refused(error.to_string()),
        Err(error) => Done::Failed(error.to_string()),
    }
}

fn try_perform(replica: &dyn Replica, local: BootstrapWork) -> Result<Done, Error> {
    let sealed = files(replica)?;
    match local {
        BootstrapWork::Survey { shard, windows } => {
            let mut ids: Vec<u128> = sealed.list(shard)?.iter().map(|block| block.id).collect();
            ids.sort_unstable();
            let digests = windows.into_iter().map(|window| replica.digest(shard, window));
            return Ok(Done::Surveyed { ids, digests: digests.collect::<Result<_, _>>()? });
        }
        BootstrapWork::Begin { shard, block, tail, deleted } => {
            return Ok(Done::Begun(sealed.begin_import(shard, &block, &tail, deleted)?));
        }
        BootstrapWork::Write { shard, id, at, piece } => sealed.import(shard, id, at, &piece)?,
        BootstrapWork::Finish { shard, id } => sealed.finish_import(shard, id)?,
        BootstrapWork::Abandon { shards, only } => {
            shards.into_iter().try_for_each(|shard| sealed.abandon_imports(shard, only))?;
        }
    }
    Ok(Done::Finished)
}

fn files(replica: &dyn Replica) -> Result<&dyn SealedBlocks, Error> {
    replica.sealed().ok_or_else(|| Error::ReadOnly { reason: "this replica has no files".to_owned() })
}

/// Handles a bootstrap request from a peer that the transport has authenticated. Checks the epoch and that this node
/// holds a readable replica of the shard. Returns an error only if the request is malformed.
pub fn serve(view: &View, replica: &dyn Replica, request: &[u8]) -> Result<Vec<u8>, Malformed> {
    let BlockRequest { epoch, shard, ask } = BlockRequest::decode(request)?;
    let known = view.epoch();
    let refusal = if epoch < known {
        Reply::Stale { epoch: known }
    } else if epoch > known {
        Reply::Behind { epoch: known }
    } else if !view.readable_at(view.me).contains(shard) {
        Reply::NotHeld { shard }
    } else {
        return Ok(match look(replica, shard, ask) {
            Ok(reply) => reply,
            Err(Error::Corrupt { .. }) => Reply::Damaged.encode(),
            Err(error) => Reply::Failed { why: error.to_string() }.encode(),
        });
    };
    Ok(refusal.encode())
}

fn look(replica: &dyn Replica, shard: Shard, ask: BlockQuery) -> Result<Vec<u8>, Error> {
    let sealed = files(replica)?;
    match ask {
        BlockQuery::Blocks { after } => {
            let mut blocks = sealed.list(shard)?;
            blocks.retain(|block| after.is_none_or(|after| block.id > after));
            blocks.sort_unstable_by_key(|block| block.id);
            let more = blocks.len() > PAGE_BLOCKS;
            blocks.truncate(PAGE_BLOCKS);
            Ok(Reply::Blocks { blocks, more }.encode())
        }
        BlockQuery::Piece { id, at, len } => {
            let piece = message::piece(len, |into| sealed.read(shard, id, at, into))?;
            Ok(piece.unwrap_or_else(|| Reply::Gone.encode()))
        }
    }
}
