//! The storage operations of bootstrap, both for local imports and for requests from peers. All of them block.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::message::{self, BlockQuery, BlockRequest, PAGE_BLOCKS, Reply};
use crate::Refusal;
use bytes::Bytes;
use cluster_core::health::Problem;
use cluster_core::placement::{NodeId, ReplicaState};
use cluster_core::view::{Peer, View};
use cluster_core::wire::Malformed;
use model::{Busy, Digest, Error, Import, Replica, SealedBlock, SealedBlocks, Shard, TimeRange};

/// Number of parts of a block's time span that are checked for local samples.
const PARTS: i128 = 16;

/// A storage operation on the local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapWork {
    /// Reads the ids of the local blocks and the digests of `windows`.
    Survey { shard: Shard, windows: Vec<TimeRange> },
    /// Like `Survey` without windows, but also lists those of `offered` that are cheaper to repair by rows.
    Compare { shard: Shard, offered: Vec<SealedBlock> },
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
    /// The import must begin again, for example after a deletion.
    Interrupted,
    /// The disk has no room for the block.
    NoRoom(String),
    /// The operation failed locally.
    Failed(String),
}

/// Executes a storage operation on `replica`.
pub fn perform(replica: &dyn Replica, local: BootstrapWork) -> Done {
    match try_perform(replica, local) {
        Ok(done) => done,
        Err(error @ Error::Corrupt { .. }) => Done::Refused(error.to_string()),
        Err(Error::Busy(Busy::ConcurrentDeletion | Busy::ImportNotStarted)) => Done::Interrupted,
        Err(Error::ReadOnly { reason }) if replica.sealed().is_some() => Done::NoRoom(reason),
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
        BootstrapWork::Compare { shard, offered } => {
            let present = offered.into_iter().filter(|block| !is_worth_copying(replica, shard, block));
            let mut ids = Vec::from_iter(present.chain(sealed.list(shard)?).map(|block| block.id));
            ids.sort_unstable();
            return Ok(Done::Surveyed { ids, digests: Vec::new() });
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

/// Returns whether `replica` is known to have no samples in at least a quarter of the time of `block`. A row costs
/// several times as much as a sample in a file.
fn is_worth_copying(replica: &dyn Replica, shard: Shard, block: &SealedBlock) -> bool {
    let first = i128::from(block.span.min.0);
    let start = |part| (first + (i128::from(block.span.max.0) - first) * part / PARTS) as i64;
    let parts = Vec::from_iter((0..PARTS).map(|part| TimeRange::new(start(part), start(part + 1))));
    let empty =
        replica.known_digests(shard, &parts).into_iter().filter(|one| *one == Some(Digest::default()));
    4 * empty.count() >= parts.len()
}

fn files(replica: &dyn Replica) -> Result<&dyn SealedBlocks, Error> {
    replica.sealed().ok_or_else(|| Error::ReadOnly { reason: "this replica has no files".to_owned() })
}

/// Returns the nodes from which this node can copy `shard`.
pub(super) fn sources(view: &View, shard: Shard) -> Vec<NodeId> {
    sources_for(view, shard, view.me)
}

/// Returns the live nodes besides `to` that hold a readable replica of `shard`. Slow nodes are left out if there are others.
fn sources_for(view: &View, shard: Shard, to: NodeId) -> Vec<NodeId> {
    let replicas = view.placement.replicas(shard).iter().filter(|replica| replica.node != to);
    let holders = replicas.filter(|r| !matches!(r.state, ReplicaState::Initializing { .. })).map(|r| r.node);
    let is_slow = |node: &NodeId| view.nodes.get(node).and_then(Peer::sickness).is_some_and(Problem::delays);
    let (slow, others): (Vec<_>, Vec<_>) = holders.filter(|node| view.is_live(*node)).partition(is_slow);
    if others.is_empty() { slow } else { others }
}

/// Returns whether this node is the one source of `shard` that offers its recent samples as blocks.
fn is_flushing_source(view: &View, shard: Shard, to: NodeId) -> bool {
    let mut sources = sources_for(view, shard, to);
    sources.sort_unstable();
    usize::from(shard.0).checked_rem(sources.len()).and_then(|at| sources.get(at)) == Some(&view.me)
}

/// Handles a bootstrap request from a peer that the transport has authenticated. Checks the epoch and that this node
/// holds a readable replica of the shard. Returns an error only if the request is malformed.
pub fn serve(view: &View, replica: &dyn Replica, from: NodeId, request: &[u8]) -> Result<Vec<u8>, Malformed> {
    let BlockRequest { epoch, shard, ask } = BlockRequest::decode(request)?;
    let known = view.epoch();
    let refusal = if epoch < known {
        Refusal::Stale { epoch: known }
    } else if epoch > known {
        Refusal::Behind { epoch: known }
    } else if !view.is_readable_at(view.me, shard) {
        Refusal::NotHeld { shard }
    } else {
        return Ok(match look(view, replica, from, shard, ask) {
            Ok(reply) => reply,
            Err(Error::Corrupt { .. }) => Reply::Damaged.encode(),
            Err(error) => Reply::Refused(Refusal::Failed { why: error.to_string() }).encode(),
        });
    };
    Ok(Reply::Refused(refusal).encode())
}

fn look(
    view: &View,
    replica: &dyn Replica,
    from: NodeId,
    shard: Shard,
    ask: BlockQuery,
) -> Result<Vec<u8>, Error> {
    let sealed = files(replica)?;
    match ask {
        BlockQuery::Blocks { after } => {
            if after.is_none() && is_flushing_source(view, shard, from) {
                // After a failure the new replica fetches these samples as rows. Maintenance reports the disk's errors.
                let _ = sealed.flush(shard);
            }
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
