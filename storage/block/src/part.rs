//! A partial block file that is being imported from another node.
//!
//! ```text
//! <name>.part     pages, received or missing │ tail, written first
//! <name>.block    the same file, once all pages are received and fsynced
//! ```
//!
//! The tail holds every page's checksum, so each page is verified before it is written. After a crash, the checksums
//! show which pages survived. If the tail itself was lost, the import starts over.
//!
//! Invariants:
//! * A file with the final name is a complete, durable block whose pages were all verified.
//! * After a failed write or fsync the part is abandoned, because its state on disk is unknown.

use super::files::Files;
use super::format::{Footer, PAGE, is_page_intact};
use super::reader::Reader;
use super::{Header, Meta};
use crate::{Error, Result};
use disk::{File, OpenMode, Vfs, if_exists};
use model::{SealedBlock, SeriesKey};
use parking_lot::Mutex;
use planted::plant;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Number of bytes written to a block file between fsyncs. Bounds both the work of one fsync and the import progress
/// lost in a crash.
pub(super) const SYNC_BYTES: u64 = 32 << 20;
/// Read size in bytes for scanning an existing part file.
const READ: usize = 32 * PAGE;

/// A block file that is partly copied from another node. Its pages may be written from any thread.
pub struct Part {
    path: PathBuf,
    footer: Footer,
    /// The page checksums and window digests from the end of the file.
    checksums: Vec<u8>,
    file: Box<dyn File>,
    /// Whether each page is present in the file.
    held: Mutex<Vec<bool>>,
    unsynced: AtomicU64,
    failed: AtomicBool,
}

impl Part {
    /// Creates a part file in `dir`, or resumes an existing one with the same tail.
    pub fn open(
        vfs: &dyn Vfs,
        dir: &Path,
        shard: model::Shard,
        block: &SealedBlock,
        tail: &[u8],
    ) -> Result<Part> {
        let footer = check(dir, shard, block, tail)?;
        let path = dir.join(footer.header.part_name());
        let checksums = tail.get(..tail.len() - footer.len()).unwrap_or(&[]).to_vec();
        let pages = footer.body_len().div_ceil(PAGE);
        let part = |file| Part {
            checksums: checksums.clone(),
            footer: footer.clone(),
            held: Mutex::new(vec![false; pages]),
            unsynced: AtomicU64::new(0),
            failed: AtomicBool::new(false),
            path: path.clone(),
            file,
        };
        if let Some(file) = if_exists(vfs.open(&path, OpenMode::Write))? {
            let mut found = vec![0; tail.len()];
            let whole = file.len()? == block.bytes && file.read_exact_at(&mut found, block.tail_at())?;
            if whole && found == tail {
                let part = part(file);
                part.scan()?;
                return Ok(part);
            }
            drop(file);
            vfs.remove(&path)?;
        }
        let file = vfs.open(&path, OpenMode::Create)?;
        // Preallocate, so that a lack of disk space is detected before any page is fetched.
        let begun = file.allocate(block.bytes).and_then(|()| {
            file.write_all_at(tail, block.tail_at())?;
            if block.bytes < SYNC_BYTES {
                // Skip the fsync for a small block: copying it again after a crash is cheaper.
                return Ok(());
            }
            file.sync_data()?;
            vfs.sync_dir(dir)
        });
        if let Err(e) = begun {
            drop(file);
            // Report the original error, not a cleanup failure.
            let _ = vfs.remove(&path);
            return Err(e.into());
        }
        Ok(part(file))
    }

    fn corrupt(&self, offset: u64, what: impl Into<String>) -> Error {
        Error::Corrupt { path: self.path.clone(), offset, what: what.into() }
    }

    fn body(&self) -> usize {
        self.footer.body_len()
    }

    fn is_intact(&self, page: usize, content: &[u8]) -> bool {
        is_page_intact(&self.checksums, content, self.footer.header.id, page * PAGE)
    }

    /// Scans the file and marks the pages with valid checksums as present.
    fn scan(&self) -> Result<()> {
        let mut buffer = vec![0; READ];
        let mut held = self.held.lock();
        let mut at = 0;
        while at < self.body() {
            let piece = &mut buffer[..READ.min(self.body() - at)];
            if !self.file.read_exact_at(piece, at as u64)? {
                break;
            }
            for (number, content) in piece.chunks(PAGE).enumerate() {
                let page = at / PAGE + number;
                held[page] = self.is_intact(page, content);
            }
            at += piece.len();
        }
        Ok(())
    }

    /// Returns the page-aligned byte ranges that are still missing.
    pub fn missing(&self) -> Vec<Range<u64>> {
        let held = self.held.lock();
        let mut missing: Vec<Range<u64>> = Vec::new();
        for page in (0..held.len()).filter(|&page| !held[page]) {
            let (from, to) = ((page * PAGE) as u64, ((page + 1) * PAGE).min(self.body()) as u64);
            match missing.last_mut().filter(|last| last.end == from) {
                Some(last) => last.end = to,
                None => missing.push(from..to),
            }
        }
        missing
    }

    /// Verifies and writes whole pages at offset `at`.
    pub fn write(&self, at: u64, piece: &[u8]) -> Result<()> {
        let body = self.body() as u64;
        let end = at.checked_add(piece.len() as u64).filter(|&end| end <= body);
        let is_whole = |place: u64| place.is_multiple_of(PAGE as u64) || place == body;
        if !end.is_some_and(is_whole) || !is_whole(at) || piece.is_empty() {
            return Err(self
                .corrupt(at, format!("received {} bytes that are not aligned to whole pages", piece.len())));
        }
        let first = at as usize / PAGE;
        for (number, content) in piece.chunks(PAGE).enumerate() {
            plant!(TrustSender, break);
            if !self.is_intact(first + number, content) {
                let place = ((first + number) * PAGE) as u64;
                return Err(self.corrupt(place, "the received page fails its checksum"));
            }
        }
        self.observe(self.file.write_all_at(piece, at))?;
        self.held.lock()[first..first + piece.len().div_ceil(PAGE)].fill(true);
        let unsynced = self.unsynced.fetch_add(piece.len() as u64, Relaxed) + piece.len() as u64;
        if unsynced >= SYNC_BYTES && self.unsynced.compare_exchange(unsynced, 0, Relaxed, Relaxed).is_ok() {
            self.observe(self.file.sync_data())?;
        }
        Ok(())
    }

    fn observe<T>(&self, outcome: std::result::Result<T, disk::Error>) -> Result<T> {
        if outcome.is_err() {
            self.failed.store(true, Relaxed);
        }
        Ok(outcome?)
    }

    /// Returns whether a write or fsync has failed. If so, the import must not be completed.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Relaxed)
    }

    pub fn file_name(&self) -> String {
        self.footer.header.file_name()
    }

    /// Checks that all pages are present and all series belong to the shard, then durably renames the file.
    pub fn finish(&self, files: &Arc<Files>, dir: &Path, key: SeriesKey, shards: u32) -> Result<Meta> {
        if let Some(missing) = self.missing().first() {
            return Err(self.corrupt(missing.start, "the page was not received"));
        }
        // All writes are done. Series ids are recomputed from the labels, so the sender cannot forge them.
        let (vfs, reader) = (files.vfs(), Reader::open_as(files, &self.path)?);
        let (mut cursor, mut labels) = (reader.cursor(), Vec::new());
        for series in 0..reader.series_count() {
            plant!(TrustSender, break);
            labels.clear();
            cursor.bytes(series, &mut labels)?;
            if key.id(&labels).shard(shards) != self.footer.header.shard {
                return Err(self.corrupt(0, format!("series {series} belongs to another shard")));
            }
        }
        let meta = reader.meta().clone();
        // The contents must be durable before the rename, and the rename before the block is used.
        let path = dir.join(self.file_name());
        plant!(ShowUnsynced, {
            vfs.rename(&self.path, &path).and_then(|()| vfs.sync_dir(dir))?;
            return Ok(Meta { path, ..meta });
        });
        self.observe(self.file.sync_data())?;
        vfs.rename(&self.path, &path)?;
        vfs.sync_dir(dir)?;
        Ok(Meta { path, ..meta })
    }

    /// Deletes the part file.
    pub fn discard(&self, vfs: &dyn Vfs) -> Result<()> {
        Ok(if_exists(vfs.remove(&self.path)).map(drop)?)
    }
}

/// Checks that `tail` is intact and belongs to `block` and `shard`, and returns its footer.
fn check(dir: &Path, shard: model::Shard, block: &SealedBlock, tail: &[u8]) -> Result<Footer> {
    let path = || dir.join(format!("{:032x}", block.id));
    let corrupt = |(offset, what): (u64, String)| Error::Corrupt { path: path(), offset, what };
    let wrong = |what: &str| corrupt((block.tail_at(), format!("the received block footer {what}")));
    let len = usize::try_from(block.bytes).map_err(|_| wrong("describes a file that is too large"))?;
    let footer = Footer::decode_end(tail, len).map_err(corrupt)?;
    let checksums = tail.len().checked_sub(footer.len()).and_then(|len| tail.get(..len));
    if footer.body_len() + tail.len() != len
        || checksums.is_none_or(|c| crc32fast::hash(c) != footer.checksums)
    {
        return Err(wrong("does not match its checksums"));
    }
    let Header { shard: of, id, range, .. } = footer.header;
    if of != shard {
        return Err(wrong(&format!("belongs to shard {}", of.0)));
    }
    if (id, footer.seal(), range) != (block.id, block.seal, block.range) {
        return Err(wrong("belongs to another block"));
    }
    Ok(footer)
}
