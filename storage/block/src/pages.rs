//! Reads, verifies and caches the pages of a block file.
//!
//! ```text
//! byte range ─▶ in the last pages used? ─▶ in the cache? ─▶ read pages, verify checksums ─▶ cache
//! ```
//!
//! A small index is cached as one entry, because a lookup needs most of it. Otherwise, sections that must be contiguous
//! are cached whole, and all others page by page.
//!
//! Invariants:
//! * Checksums are verified on the same copy of the bytes that is used afterwards.
//! * The checksums are loaded when the block is opened and stay in memory, so any later change to the file is detected
//!   as corruption.

use super::Reader;
use super::cold::OBJECT_START;
use super::files::{Files, filled};
use super::format::{FOOTER_LEN_MAX, Footer, PAGE, Section, is_page_intact};
use super::samples::{Access, LoadedPages};
use crate::{Error, Result};
use bytes::Bytes;
use disk::File;
use planted::plant;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// Maximum size in bytes of an index that is read and cached as one entry.
const INDEX_BYTES_MAX: usize = 8 * PAGE;

/// The end of a block file, which holds the data needed to verify the pages.
pub(super) struct Tail {
    pub footer: Footer,
    /// The bytes between the pages and the footer: page checksums, then window digests.
    pub checksums: Box<[u8]>,
    /// File size in bytes.
    pub len: usize,
}

impl Tail {
    /// Reads and verifies the tail. Missing data is reported as corruption, like a checksum failure.
    pub fn read(files: &Files, path: &Path) -> Result<Tail> {
        let corrupt = |(offset, what)| Error::Corrupt { path: path.into(), offset, what };
        let file = files.open_uncached(path)?;
        let read = |at: usize, len: usize| {
            let mut bytes = vec![0; len];
            match file.read_exact_at(&mut bytes, at as u64)? {
                true => Ok(bytes),
                false => Err(corrupt((at as u64, ENDS_EARLY.into()))),
            }
        };
        let len = file.len()? as usize;
        let end = len.min(FOOTER_LEN_MAX);
        let footer = Footer::decode_end(&read(len - end, end)?, len).map_err(corrupt)?;
        let body = footer.body_len();
        let checksums = read(body, len - footer.len() - body)?;
        if crc32fast::hash(&checksums) != footer.checksums {
            return Err(corrupt((body as u64, "checksum mismatch in the table of page checksums".into())));
        }
        Ok(Tail { footer, checksums: checksums.into(), len })
    }
}

const ENDS_EARLY: &str = "unexpected end of file";

impl Reader {
    /// Returns a verified byte range of a section.
    #[inline]
    pub(super) fn part<'a>(
        &self,
        loaded: &'a mut LoadedPages,
        section: Section,
        part: Range<usize>,
    ) -> Result<&'a [u8]> {
        self.part_within(loaded, section, self.footer().section(section), part)
    }

    /// Like [`Reader::part`], for the samples in the section `values` or `extras`. A stub reads them from its object.
    #[inline]
    pub(super) fn sample_part<'a>(
        &self,
        loaded: &'a mut LoadedPages,
        section: Section,
        part: Range<usize>,
    ) -> Result<&'a [u8]> {
        self.part_within(loaded, section, self.footer().sample_section(section), part)
    }

    #[inline]
    fn part_within<'a>(
        &self,
        loaded: &'a mut LoadedPages,
        section: Section,
        all: Range<usize>,
        part: Range<usize>,
    ) -> Result<&'a [u8]> {
        if part.start > part.end || part.end > all.len() {
            return Err(self.malformed(section, part.start, "an offset outside the section"));
        }
        let wanted = all.start + part.start..all.start + part.end;
        if wanted.start < loaded.at || wanted.end > loaded.at + loaded.bytes.len() {
            if wanted.is_empty() {
                return Ok(&[]);
            }
            (loaded.at, loaded.bytes) = self.load(section, &wanted, loaded)?;
        }
        Ok(loaded.bytes.get(wanted.start - loaded.at..wanted.end - loaded.at).unwrap_or(&[]))
    }

    /// Returns a whole section, verified.
    #[inline]
    pub(super) fn whole<'a>(&self, loaded: &'a mut LoadedPages, section: Section) -> Result<&'a [u8]> {
        self.part(loaded, section, 0..self.footer().section(section).len())
    }

    /// Loads and verifies bytes that contain the file range `wanted`, and returns them with their offset.
    #[cold]
    fn load(&self, section: Section, wanted: &Range<usize>, before: &LoadedPages) -> Result<(usize, Bytes)> {
        if wanted.start >= OBJECT_START {
            return self.load_object(wanted, before);
        }

        let access = &before.access;
        let body = self.footer().body_len();
        let pages = |range: &Range<usize>| {
            range.start - range.start % PAGE..range.end.next_multiple_of(PAGE).min(body)
        };
        let exact = pages(wanted);
        if let Access::Sectors(sectors) = access {
            let cached = self.files.cached(self.pages, &exact).map(|bytes| (exact.start, bytes));
            if let Some(loaded) = cached.or_else(|| sectors.read(self, wanted)) {
                return Ok(loaded);
            }
        }

        let keeps = !matches!(access, Access::Uncached);
        let index = pages(&(self.footer().section(Section::Symbols).start..body));
        let together = match section {
            Section::Values | Section::Times | Section::Extras => None,
            _ if index.len() <= INDEX_BYTES_MAX => Some(index),
            Section::Series | Section::Postings => None,
            _ => Some(pages(&self.footer().section(section))),
        };
        if let Some(together) = together {
            match self.checked(together.clone(), keeps) {
                Ok(bytes) => return Ok((together.start, bytes)),
                Err(e) if together == exact => return Err(e),
                // The failure may be outside the wanted pages, so try those alone.
                Err(_) => {}
            }
        }
        if exact.len() <= PAGE {
            return Ok((exact.start, self.checked(exact, keeps)?));
        }
        let mut bytes = Vec::with_capacity(exact.len());
        for start in exact.clone().step_by(PAGE) {
            bytes.extend_from_slice(&self.checked(start..(start + PAGE).min(body), keeps)?);
        }
        Ok((exact.start, bytes.into()))
    }

    /// Returns verified whole pages from the cache or the file. `keeps` is whether the cache takes those that were read.
    pub(super) fn checked(&self, pages: Range<usize>, keeps: bool) -> Result<Bytes> {
        if let Some(bytes) = self.files.cached(self.pages, &pages) {
            return Ok(bytes);
        }
        self.check_known(&pages)?;
        let bytes = self.attempt(pages.clone(), || {
            let file = self.file()?;
            plant!(
                BelieveTheDisk,
                return filled(pages.len(), |into| self.read_at(&*file, pages.start, into))
            );
            let read = filled(pages.len(), |into| self.read_pages(&*file, pages.start, into));
            // The next read opens the file again.
            read.inspect_err(|_| self.files.close(self.pages))
        })?;
        if keeps {
            self.files.keep(self.pages, pages, &bytes);
        }
        Ok(bytes)
    }

    /// Fills `into` with the pages at offset `start` and verifies their checksums.
    pub(super) fn read_pages(&self, file: &dyn File, start: usize, into: &mut [u8]) -> Result<()> {
        self.read_at(file, start, into)?;
        into.chunks(PAGE).enumerate().try_for_each(|(n, page)| self.check(start + n * PAGE, page))
    }

    /// Fills `into` from offset `at`, without verification.
    pub(super) fn read_at(&self, file: &dyn File, at: usize, into: &mut [u8]) -> Result<()> {
        match file.read_exact_at(into, at as u64)? {
            true => Ok(()),
            false => Err(self.defect(at, ENDS_EARLY)),
        }
    }

    /// Verifies the checksum of the page at offset `start`.
    pub(super) fn check(&self, start: usize, page: &[u8]) -> Result<()> {
        if !is_page_intact(&self.checksums, page, self.meta().id, start) {
            return Err(self.defect(start, "the page fails its checksum"));
        }
        Ok(())
    }

    /// Converts an error of opening the file. A missing file is a defect, unless it was deleted intentionally.
    fn open_error(&self, error: disk::Error) -> Error {
        match error.is_not_found() && self.detached.get().is_none() {
            true => self.defect(0, "the file is missing"),
            false => error.into(),
        }
    }

    pub(super) fn file(&self) -> Result<Arc<dyn File>> {
        if let Some(Some(file)) = self.detached.get() {
            return Ok(file.clone());
        }
        match self.files.open(self.pages, &self.meta().path) {
            Ok(file) => Ok(file),
            Err(e) => match self.detached.get() {
                // Another thread deleted the file in the meantime, but kept a handle open for running queries.
                Some(Some(file)) => Ok(file.clone()),
                _ => Err(self.open_error(e)),
            },
        }
    }

    /// Reopens the file by its path, bypassing cached handles.
    pub(super) fn reopen_file(&self) -> Result<Box<dyn File>> {
        self.files.open_uncached(&self.meta().path).map_err(|e| self.open_error(e))
    }

    /// Keeps the file open for queries that still use this reader. Call it after the block was removed from the shard's
    /// list, and before the file is deleted or renamed.
    pub fn detach(self: &Arc<Reader>) {
        self.detached.get_or_init(|| {
            // The block is no longer listed, so no new query can start using it.
            let is_used = Arc::strong_count(self) > 1;
            is_used.then(|| self.files.open(self.pages, &self.meta().path).ok()).flatten()
        });
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.files.close(self.pages);
    }
}
