//! Loads the pages of a stub's object.
//!
//! ```text
//! page ─▶ in memory? ─▶ in the cache on disk? ─▶ request, and verify ─▶ both caches
//! ```
//!
//! A query [plans](super::Plan) its requests. A scan has no plan, and doubles the size of each request instead.

use super::{Fault, OBJECT_START, Remote};
use crate::format::{FOOTER_LEN, Footer, PAGE, Section, page_checksum};
use crate::samples::LoadedPages;
use crate::{Reader, Result};
use bytes::Bytes;
use std::ops::Range;

/// Maximum number of unwanted bytes between two ranges that are read by one request.
pub(super) const GAP_BYTES_MAX: usize = 1 << 20;
/// Maximum number of bytes that a scan reads ahead. Its cursor holds them.
const AHEAD_BYTES_MAX: usize = 2 << 20;

impl Reader {
    pub(crate) fn remote(&self) -> &Remote {
        self.footer.remote.as_ref().expect("BUG: the block is no stub")
    }

    /// Returns verified pages of the object that contain `wanted`, and their offset. Offsets count from [`OBJECT_START`].
    pub(crate) fn load_object(&self, wanted: &Range<usize>, before: &LoadedPages) -> Result<(usize, Bytes)> {
        let remote = self.remote();
        let pages = remote.pages(wanted.start - OBJECT_START..wanted.end - OBJECT_START);
        if let Some(bytes) = self.cached_pages(pages.clone())? {
            return Ok((OBJECT_START + pages.start, bytes));
        }

        let is_scan = (before.at..before.at + before.bytes.len() + GAP_BYTES_MAX).contains(&wanted.start);
        let ahead = if is_scan { AHEAD_BYTES_MAX.min(2 * before.bytes.len()) } else { 0 };
        let asked = remote.pages(pages.start..pages.end + ahead);
        let bytes = self.files.bucket.read_one(remote.cold.object, asked.start as u64..asked.end as u64)?;

        let mut intact = 0;
        for page in bytes.chunks(PAGE) {
            match self.accept_page(asked.start + intact, page) {
                Ok(()) => intact += page.len(),
                Err(error) if intact < pages.len() => return Err(error),
                Err(_) => break,
            }
        }
        Ok((OBJECT_START + asked.start, bytes.slice(..intact)))
    }

    /// Verifies a page that the bucket has sent, and caches it.
    pub(super) fn accept_page(&self, at: usize, page: &[u8]) -> Result<()> {
        let bucket = &self.files.bucket;
        let object = self.remote().cold.object;
        if !self.is_object_page(at, page)? {
            return Err(bucket.fail(object, at as u64, Fault::Corrupt(at as u64)));
        }

        bucket.succeed(object, at as u64);
        bucket.cache.put(self.files.vfs(), &object, at, page);
        self.files.keep(self.pages, self.cache_key(at), &Bytes::copy_from_slice(page));
        Ok(())
    }

    /// Returns whether a cache probably has the page at offset `at`.
    pub(super) fn has_cached_page(&self, at: usize) -> bool {
        self.files.bucket.cache.has(&self.remote().cold.object, at)
            || self.files.cached(self.pages, &self.cache_key(at)).is_some()
    }

    /// Checks with one request that the object of this stub exists and has its footer.
    pub fn check_object(&self) -> Result<()> {
        let Remote { cold, block_id, .. } = self.remote();
        let at = cold.object.bytes.saturating_sub(FOOTER_LEN as u64);
        let end = self.files.bucket.read_one(cold.object, at..cold.object.bytes)?;

        let footer = Footer::decode_end(&end, cold.object.bytes as usize);
        if !footer.is_ok_and(|footer| footer.header.id == *block_id) {
            return Err(self.files.bucket.fail(cold.object, at, Fault::Corrupt(at)));
        }
        self.files.bucket.succeed(cold.object, at);
        Ok(())
    }

    /// Like [`Reader::check_object`], and also reads one page: the one that has failed, or else the one that `choice`
    /// selects.
    pub fn probe_object(&self, choice: u64) -> Result<()> {
        self.check_object()?;

        let remote = self.remote();
        let failed_at = self.files.bucket.failed_at(&remote.cold.object);
        let at = failed_at.filter(|at| *at < remote.body_len).unwrap_or(choice % remote.body_len) as usize;
        let page = remote.pages(at..at + 1);
        let bytes = self.files.bucket.read_one(remote.cold.object, page.start as u64..page.end as u64)?;
        self.accept_page(page.start, &bytes)?;
        failed_at.inspect(|at| self.files.bucket.succeed(remote.cold.object, *at));
        Ok(())
    }

    /// Returns `pages` if the caches have all of them.
    fn cached_pages(&self, pages: Range<usize>) -> Result<Option<Bytes>> {
        if pages.len() <= PAGE {
            return self.cached_page(pages.start);
        }

        let mut all = Vec::new();
        for at in pages.step_by(PAGE) {
            let Some(page) = self.cached_page(at)? else { return Ok(None) };
            all.extend_from_slice(&page);
        }
        Ok(Some(all.into()))
    }

    fn cached_page(&self, at: usize) -> Result<Option<Bytes>> {
        let key = self.cache_key(at);
        if let Some(page) = self.files.cached(self.pages, &key) {
            return Ok(Some(page));
        }

        match self.files.bucket.cache.get(&self.remote().cold.object, at, key.len()).map(Bytes::from) {
            Some(page) if self.is_object_page(at, &page)? => {
                self.files.keep(self.pages, key, &page);
                Ok(Some(page))
            }
            _ => Ok(None),
        }
    }

    /// Returns the range under which memory caches the page at offset `at`.
    fn cache_key(&self, at: usize) -> Range<usize> {
        OBJECT_START + at..OBJECT_START + self.remote().pages(at..at + 1).end
    }

    fn is_object_page(&self, at: usize, page: &[u8]) -> Result<bool> {
        let entry = at / PAGE * 4;
        let computed = page_checksum(page, self.remote().block_id, at as u64).to_le_bytes();
        Ok(self.part(&mut LoadedPages::default(), Section::Values, entry..entry + 4)? == computed)
    }
}
