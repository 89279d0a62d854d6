//! Catalogs: derived files that list each series of several blocks once, and that are read in small pages.
//!
//! ```text
//! catalogs/<shard>-<id>.catalog
//!
//! sector checksums of each block | part | part | … | summary
//! part := rows | directory | fingerprints | dictionary
//! ```
//!
//! `docs/format/catalog.md` specifies the format. A *row* has the labels of a series and its offsets in each block. The
//! `dictionary` is a tree from each label to its rows. A catalog has several *parts* only if one would not have fitted
//! into the memory of its builder.
//!
//! Invariants:
//! * A catalog holds nothing that its blocks do not. After any failure it counts as damaged, and the blocks answer.
//! * It ignores deletions, which the readers of its blocks apply.
//! * Only its summary stays in memory.

mod build;
mod dictionary;
mod group;
mod pages;
mod postings;
mod presence;
mod rows;
mod sectors;
#[cfg(test)]
mod tests;

pub use build::{Build, Source};
pub use dictionary::Next;
pub use group::{Group, Matches, Place};
pub use presence::Presence;
pub(crate) use sectors::{SECTOR, Sectors};

use crate::files::Files;
use crate::{Error, Reader, Result};
use model::{Input, Shard, TimeRange, varint};
use pages::Stream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Maximum number of blocks in a catalog. A row has one bit for each.
pub const BLOCKS_MAX: usize = 64;

/// The last bytes of the content: the format version, and the magic bytes.
const END: &[u8; 12] = b"\x01\0\0\0SARSENCT";
const SUFFIX: &str = ".catalog";

/// An open catalog.
pub struct Catalog {
    path: PathBuf,
    id: u128,
    bytes: u64,
    files: Arc<Files>,
    /// Cache key in `files`.
    number: u64,
    summary: Summary,
    is_damaged: AtomicBool,
}

/// The contents of a catalog.
#[derive(Debug, PartialEq, Eq)]
struct Summary {
    /// Range from the first to the last sample of all blocks.
    span: TimeRange,
    /// The blocks, ordered by their first sample.
    blocks: Vec<Member>,
    parts: Vec<Part>,
}

/// A block of a catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Member {
    id: u128,
    seal: u64,
    /// Location of the block's sector checksums. Empty if it has none.
    sectors: Range<usize>,
}

/// Consecutive rows with their own dictionary.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    row_count: u32,
    rows_at: usize,
    directory_at: usize,
    fingerprints_at: usize,
    root: dictionary::Root,
}

impl Catalog {
    /// Returns the name of a catalog's file.
    fn file_name(shard: Shard, id: u128) -> String {
        format!("{}-{id:032x}{SUFFIX}", shard.0)
    }

    /// Returns the shard and the id in a file name.
    pub fn parse_file_name(name: &str) -> Option<(Shard, u128)> {
        let (shard, id) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        Some((Shard(shard.parse().ok()?), u128::from_str_radix(id, 16).ok()?))
    }

    /// Opens the catalog with this id, and reads its summary.
    pub fn open(files: &Arc<Files>, path: &Path, id: u128) -> Result<Catalog> {
        let mut catalog = Catalog {
            path: path.into(),
            id,
            bytes: files.open_uncached(path)?.len()?,
            files: files.clone(),
            number: files.number(),
            summary: Summary { span: TimeRange::ALL, blocks: Vec::new(), parts: Vec::new() },
            is_damaged: AtomicBool::new(false),
        };
        catalog.summary = catalog.read_summary()?;
        files.close(catalog.number);
        Ok(catalog)
    }

    fn read_summary(&self) -> Result<Summary> {
        let malformed = || self.malformed("the summary");
        let mut stream = Stream::uncached(self);
        let len = pages::content_len(self.bytes as usize);
        let end = len.checked_sub(4 + END.len()).ok_or_else(malformed)?;

        let mut input = Input(stream.get(end..len)?);
        let summary_len = input.array().map(u32::from_le_bytes).filter(|_| input.0 == END);
        let start = summary_len.and_then(|len| end.checked_sub(len as usize)).ok_or_else(malformed)?;
        Summary::decode(stream.get(start..end)?).ok_or_else(malformed)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns an id that is unique among the engine's catalogs and block readers.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the range from the first to the last sample of its blocks.
    pub fn span(&self) -> TimeRange {
        self.summary.span
    }

    pub fn block_ids(&self) -> Vec<u128> {
        self.summary.blocks.iter().map(|block| block.id).collect()
    }

    /// Returns the number of distinct series.
    pub fn series_count(&self) -> u64 {
        self.summary.parts.iter().map(|part| u64::from(part.row_count)).sum()
    }

    /// Returns whether a read has failed. The catalog is then no longer used.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Relaxed)
    }

    /// Marks the catalog as damaged, and returns `error`.
    #[cold]
    fn fail(&self, error: impl Into<Error>) -> Error {
        self.is_damaged.store(true, Relaxed);
        error.into()
    }

    #[cold]
    fn malformed(&self, what: &str) -> Error {
        self.fail(Error::Corrupt { path: self.path.clone(), offset: 0, what: format!("cannot read {what}") })
    }
}

impl Drop for Catalog {
    fn drop(&mut self) {
        self.files.close(self.number);
    }
}

impl Member {
    fn is(&self, block: &Reader) -> bool {
        self.id == block.meta().id && self.seal == block.seal()
    }
}

impl Summary {
    /// Returns the end of a catalog's content.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend(self.span.min.0.to_le_bytes());
        out.extend(self.span.max.0.to_le_bytes());

        varint::put(&mut out, self.blocks.len() as u64);
        for Member { id, seal, sectors } in &self.blocks {
            out.extend(id.to_le_bytes());
            out.extend(seal.to_le_bytes());
            varint::put(&mut out, sectors.start as u64);
            varint::put(&mut out, sectors.len() as u64);
        }

        varint::put(&mut out, self.parts.len() as u64);
        for Part { row_count, rows_at, directory_at, fingerprints_at, root } in &self.parts {
            for number in [*row_count as usize, *rows_at, *directory_at, *fingerprints_at, root.node.len()] {
                varint::put(&mut out, number as u64);
            }
            out.extend_from_slice(&root.node);
            out.push(root.height);
        }

        out.extend((out.len() as u32).to_le_bytes());
        out.extend(END);
        out
    }

    fn decode(bytes: &[u8]) -> Option<Summary> {
        let mut input = Input(bytes);
        let span = TimeRange::new(input.word()? as i64, input.word()? as i64);

        let mut blocks = Vec::new();
        for _ in 0..input.count(BLOCKS_MAX)? {
            let id = u128::from_le_bytes(input.array()?);
            blocks.push(Member { id, seal: input.word()?, sectors: pages::take_range(&mut input)? });
        }

        let mut parts = Vec::new();
        for _ in 0..input.varint()? {
            parts.push(Part {
                row_count: input.count(rows::PART_ROWS_MAX)? as u32,
                rows_at: pages::take_offset(&mut input)?,
                directory_at: pages::take_offset(&mut input)?,
                fingerprints_at: pages::take_offset(&mut input)?,
                root: dictionary::Root { node: input.bytes()?.into(), height: input.byte()? },
            });
        }
        (input.0.is_empty() && !blocks.is_empty()).then_some(Summary { span, blocks, parts })
    }
}
