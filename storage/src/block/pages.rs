//! From the file of a block to checked bytes.
//!
//! ```text
//! part of a section ─▶ near the last one? ─▶ in the cache? ─▶ read pages, compare their checksums ─▶ cache
//! ```
//!
//! What is cached together: the whole index of a block if that is small, since a lookup needs most of it; else a section whose
//! readers need it in one piece; else single pages.
//!
//! Invariants:
//! * Checksums are compared on the copy that is used afterwards, never on something that may change behind it.
//! * The checksums themselves stay in memory from the opening on. Whatever happens to the file later, a byte that was not the
//!   block's when it was opened is damage.

use super::files::{Files, filled};
use super::format::{FOOTER_LEN, Footer, PAGE, Section, page_checksum};
use super::reading::Near;
use super::{Meta, Reader};
use crate::faults::{Mistake, planted};
use crate::{Error, Result};
use bytes::Bytes;
use disk::File;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// An index up to this size is read as a whole.
const INDEX_BYTES_MAX: usize = 8 * PAGE;

/// The end of a file: what says how the rest is checked.
pub(super) struct Tail {
    pub footer: Footer,
    /// What is between the pages and the footer.
    pub checksums: Box<[u8]>,
    /// Length of the file.
    pub len: usize,
}

impl Tail {
    /// Reads it. What the disk does not give is as damaged as what fails its checksum.
    pub fn read(files: &Files, path: &Path) -> Result<Tail> {
        let corrupt = |(offset, what)| Error::Corrupt { path: path.into(), offset, what };
        let file = match files.open_anew(path) {
            Err(e) if e.is_loss() => return Err(corrupt((0, unreadable(&e)))),
            file => file?,
        };
        let read = |at: usize, len: usize| {
            let mut bytes = vec![0; len];
            match file.read_exact_at(&mut bytes, at as u64) {
                Ok(true) => Ok(bytes),
                Ok(false) => Err(corrupt((at as u64, ENDS_EARLY.into()))),
                Err(e) if e.is_loss() => Err(corrupt((at as u64, unreadable(&e)))),
                Err(e) => Err(e.into()),
            }
        };
        let len = file.len()? as usize;
        let end = len.min(FOOTER_LEN);
        let footer = Footer::decode_end(&read(len - end, end)?, len).map_err(corrupt)?;
        let body = footer.body_len();
        let checksums = read(body, len - footer.len() - body)?;
        if crc32fast::hash(&checksums) != footer.checksums {
            return Err(corrupt((body as u64, "the checksums fail their checksum".into())));
        }
        Ok(Tail { footer, checksums: checksums.into(), len })
    }

    pub fn meta(&self, path: &Path) -> Meta {
        self.footer.meta(path, self.len)
    }
}

/// Tries a failed read once more: a disk, a cable or memory may err once. What fails twice is damage.
pub(super) fn surely<T>(mut read: impl FnMut() -> Result<T>) -> Result<T> {
    read().or_else(|_| read())
}

const ENDS_EARLY: &str = "the file ends before this place";

fn unreadable(e: &disk::Error) -> String {
    format!("it cannot be read: {e}")
}

impl Reader {
    /// A part of a section, checked.
    #[inline]
    pub(super) fn part<'a>(
        &self,
        near: &'a mut Near,
        section: Section,
        part: Range<usize>,
    ) -> Result<&'a [u8]> {
        let all = self.footer().section(section);
        if part.start > part.end || part.end > all.len() {
            return Err(self.malformed(section, part.start, "a place outside of its section"));
        }
        let wanted = all.start + part.start..all.start + part.end;
        if wanted.start < near.at || wanted.end > near.at + near.bytes.len() {
            if wanted.is_empty() {
                return Ok(&[]);
            }
            *near = self.load(section, &wanted)?;
        }
        Ok(near.bytes.get(wanted.start - near.at..wanted.end - near.at).unwrap_or(&[]))
    }

    /// The bytes of a whole section, checked.
    #[inline]
    pub(super) fn whole<'a>(&self, near: &'a mut Near, section: Section) -> Result<&'a [u8]> {
        self.part(near, section, 0..self.footer().section(section).len())
    }

    /// Checked bytes around these.
    #[cold]
    fn load(&self, section: Section, wanted: &Range<usize>) -> Result<Near> {
        let body = self.footer().body_len();
        let pages = |range: &Range<usize>| {
            range.start - range.start % PAGE..range.end.next_multiple_of(PAGE).min(body)
        };
        let exact = pages(wanted);
        let index = pages(&(self.footer().section(Section::Symbols).start..body));
        let together = match section {
            Section::Values | Section::Times | Section::Extras => None,
            _ if index.len() <= INDEX_BYTES_MAX => Some(index),
            Section::Series | Section::Postings => None,
            _ => Some(pages(&self.footer().section(section))),
        };
        if let Some(together) = together {
            match self.checked(together.clone()) {
                Ok(bytes) => return Ok(Near { at: together.start, bytes }),
                Err(e) if together == exact => return Err(e),
                // What is damaged may lie in another part of it.
                Err(_) => {}
            }
        }
        if exact.len() <= PAGE {
            return Ok(Near { at: exact.start, bytes: self.checked(exact)? });
        }
        let mut bytes = Vec::with_capacity(exact.len());
        for start in exact.clone().step_by(PAGE) {
            bytes.extend_from_slice(&self.checked(start..(start + PAGE).min(body))?);
        }
        Ok(Near { at: exact.start, bytes: bytes.into() })
    }

    /// Whole pages, from the cache or the file.
    fn checked(&self, pages: Range<usize>) -> Result<Bytes> {
        if let Some(bytes) = self.files.cached(self.pages, &pages) {
            return Ok(bytes);
        }
        if self.damaged().is_some() && self.bad.lock().contains(&pages) {
            return Err(self.corrupt(pages.start, "it was found damaged before"));
        }
        let read = || {
            let file = self.file()?;
            filled(pages.len(), |into| match planted(Mistake::BelieveTheDisk) {
                true => self.read_at(&*file, pages.start, into),
                false => self.read_pages(&*file, pages.start, into),
            })
        };
        match surely(read) {
            Ok(bytes) => {
                self.files.keep(self.pages, pages, &bytes);
                Ok(bytes)
            }
            Err(e) => {
                if matches!(e, Error::Corrupt { .. }) {
                    self.bad.lock().push(pages);
                }
                Err(self.found(e))
            }
        }
    }

    /// What has failed is tried again, once: a file may have been put back, or a disk may have come to itself.
    pub(crate) fn try_again(&self) {
        self.bad.lock().clear();
    }

    /// Fills `into` with the pages from `start` on, and compares their checksums.
    pub(super) fn read_pages(&self, file: &dyn File, start: usize, into: &mut [u8]) -> Result<()> {
        self.read_at(file, start, into)?;
        into.chunks(PAGE).enumerate().try_for_each(|(n, page)| self.check(start + n * PAGE, page))
    }

    /// Fills `into` with what the file has from `at` on.
    pub(super) fn read_at(&self, file: &dyn File, at: usize, into: &mut [u8]) -> Result<()> {
        match file.read_exact_at(into, at as u64) {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.defect(at, ENDS_EARLY)),
            Err(e) => Err(self.failed(at, e)),
        }
    }

    /// Whether this is the page that starts there.
    pub(super) fn check(&self, start: usize, page: &[u8]) -> Result<()> {
        let stored = self.checksums.get(start / PAGE * 4..).and_then(|rest| rest.first_chunk::<4>());
        let sum = page_checksum(page, self.meta().id, start as u64);
        if stored.is_none_or(|stored| u32::from_le_bytes(*stored) != sum) {
            return Err(self.defect(start, "the page fails its checksum"));
        }
        Ok(())
    }

    /// The file did not do what it should: damage, unless the reason lies elsewhere.
    fn failed(&self, at: usize, e: disk::Error) -> Error {
        // A file that was removed on purpose is not missed.
        let is_loss = e.is_loss() && !(e.is_not_found() && self.detached.get().is_some());
        if is_loss { self.defect(at, unreadable(&e)) } else { e.into() }
    }

    fn file(&self) -> Result<Arc<dyn File>> {
        if let Some(Some(file)) = self.detached.get() {
            return Ok(file.clone());
        }
        match self.files.open(self.pages, &self.meta().path) {
            Ok(file) => Ok(file),
            Err(e) => match self.detached.get() {
                // It was removed between the two looks.
                Some(Some(file)) => Ok(file.clone()),
                _ => Err(self.failed(0, e)),
            },
        }
    }

    /// The file as it is found by its name now, past everything that is remembered of it.
    pub(super) fn file_anew(&self) -> Result<Box<dyn File>> {
        self.files.open_anew(&self.meta().path).map_err(|e| self.failed(0, e))
    }

    /// To be called before the file is removed or renamed, and after the block has left the read set: queries that still read
    /// it keep the file open and go on.
    pub fn detach(self: &Arc<Reader>) {
        self.detached.get_or_init(|| {
            // No reader can begin to use it any more.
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
