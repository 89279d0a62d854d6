//! The requests and responses of bootstrap. `docs/format/bootstrap.md` describes their encoding.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::fields::{Refusal, put_range, range};
use bytes::Bytes;
use cluster_core::wire::{Malformed, Reader, Writer};
use model::{Digest, SealedBlock, Shard};

/// Version of the message format.
const VERSION: u8 = 1;
/// Maximum number of blocks in one page of a block list.
pub(super) const PAGE_BLOCKS: usize = 1024;
/// Maximum number of a block's bytes in one response.
pub const PIECE_BYTES_MAX: u64 = 4 << 20;
/// Maximum size of a block.
const BLOCK_BYTES_MAX: u64 = 1 << 40;

/// A bootstrap request to another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRequest {
    /// The sender's placement epoch.
    pub epoch: u64,
    pub shard: Shard,
    pub ask: BlockQuery,
}

/// The operation requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockQuery {
    /// Lists the sealed blocks in id order, one page at a time.
    Blocks {
        /// Only ids greater than this are listed. `None` starts at the beginning.
        after: Option<u128>,
    },
    /// Reads a byte range of a sealed block.
    Piece {
        id: u128,
        /// Offset in bytes.
        at: u64,
        /// Length in bytes.
        len: u64,
    },
}

/// The response to a [`BlockRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The response to [`BlockQuery::Blocks`].
    Blocks {
        /// Sorted by id.
        blocks: Vec<SealedBlock>,
        /// Whether another page follows.
        more: bool,
    },
    /// The response to [`BlockQuery::Piece`], with exactly the requested number of bytes.
    Piece(Bytes),
    /// The block no longer exists.
    Gone,
    /// The block is damaged.
    Damaged,
    Refused(Refusal),
}

fn put_block(out: &mut Writer, block: &SealedBlock) {
    let SealedBlock { id, range, span, samples, bytes, tail_bytes, seal, digest } = *block;
    out.u128(id);
    put_range(out, range);
    put_range(out, span);
    out.varint(samples);
    out.varint(bytes);
    out.varint(tail_bytes);
    out.u64(seal);
    out.u8(u8::from(digest.is_some()));
    if let Some(digest) = digest {
        out.u128(digest.0);
    }
}

fn block(input: &mut Reader<'_>) -> Result<SealedBlock, Malformed> {
    let id = input.u128()?;
    let (window, span) = (range(input)?, range(input)?);
    let (samples, bytes, tail_bytes, seal) =
        (input.varint()?, input.varint()?, input.varint()?, input.u64()?);
    let digest = if input.bool()? { Some(Digest(input.u128()?)) } else { None };
    let fits = tail_bytes > 0
        && tail_bytes < bytes
        && bytes <= BLOCK_BYTES_MAX
        && tail_bytes <= SealedBlock::TAIL_BYTES_MAX;
    if !fits || span.min < window.min || span.max > window.max {
        return Err(input.malformed());
    }
    Ok(SealedBlock { id, range: window, span, samples, bytes, tail_bytes, seal, digest })
}

impl BlockRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.u64(self.epoch);
        out.varint(u64::from(self.shard.0));
        match self.ask {
            BlockQuery::Blocks { after: None } => out.u8(1),
            BlockQuery::Blocks { after: Some(after) } => {
                out.u8(2);
                out.u128(after);
            }
            BlockQuery::Piece { id, at, len } => {
                out.u8(3);
                out.u128(id);
                out.varint(at);
                out.varint(len);
            }
        }
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Result<BlockRequest, Malformed> {
        let mut input = Reader::new(bytes, "block request");
        input.version(VERSION)?;
        let epoch = input.u64()?;
        let shard = input.shard()?;
        let ask = match input.u8()? {
            1 => BlockQuery::Blocks { after: None },
            2 => BlockQuery::Blocks { after: Some(input.u128()?) },
            3 => {
                let (id, at, len) = (input.u128()?, input.varint()?, input.varint()?);
                if len == 0 || len > PIECE_BYTES_MAX {
                    return Err(input.malformed());
                }
                BlockQuery::Piece { id, at, len }
            }
            _ => return Err(input.malformed()),
        };
        input.end()?;
        Ok(BlockRequest { epoch, shard, ask })
    }
}

/// Encodes a [`Reply::Piece`] of `len` bytes, which `read` fills in place. Returns `None` if `read` returns false.
pub(super) fn piece<E>(
    len: u64,
    read: impl FnOnce(&mut [u8]) -> Result<bool, E>,
) -> Result<Option<Vec<u8>>, E> {
    let mut out = vec![0; 2 + len as usize];
    let filled = match out.split_first_chunk_mut::<2>() {
        Some((head, body)) => {
            *head = [VERSION, 2];
            read(body)?
        }
        None => false,
    };
    Ok(filled.then_some(out))
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        match self {
            Reply::Blocks { blocks, more } => {
                out.u8(1);
                out.u8(u8::from(*more));
                out.count(blocks.len());
                blocks.iter().for_each(|block| put_block(&mut out, block));
            }
            Reply::Piece(bytes) => {
                out.u8(2);
                out.0.extend_from_slice(bytes);
            }
            Reply::Gone => out.u8(3),
            Reply::Damaged => out.u8(4),
            Reply::Refused(refusal) => refusal.encode(&mut out),
        }
        out.0
    }

    /// Decodes a response without copying the bytes of a piece.
    pub fn decode(bytes: Bytes) -> Result<Reply, Malformed> {
        let mut input = Reader::new(&bytes, "block response");
        input.version(VERSION)?;
        let reply = match input.u8()? {
            1 => {
                let more = input.bool()?;
                let blocks = input.list(block)?;
                // Every page must advance the cursor, or listing would never end.
                if blocks.len() > PAGE_BLOCKS
                    || !blocks.is_sorted_by(|a, b| a.id < b.id)
                    || more && blocks.is_empty()
                {
                    return Err(input.malformed());
                }
                Reply::Blocks { blocks, more }
            }
            2 => {
                let piece = bytes.slice_ref(input.rest());
                if piece.is_empty() || piece.len() as u64 > PIECE_BYTES_MAX {
                    return Err(input.malformed());
                }
                Reply::Piece(piece)
            }
            3 => Reply::Gone,
            4 => Reply::Damaged,
            code => Reply::Refused(Refusal::decode(code, &mut input)?),
        };
        input.end()?;
        Ok(reply)
    }
}
