//! The pages of a catalog. Each ends with its checksum, so that no table of checksums has to stay in memory.
//!
//! All offsets in a catalog refer to its *content*, which is the file without the checksums.

use super::Catalog;
use crate::Result;
use crate::format::page_checksum;
use crate::output::{Synced, Temporary};
use crate::part::SYNC_BYTES;
use bytes::Bytes;
use model::Input;
use std::ops::Range;

/// Page size in bytes.
pub(super) const PAGE: usize = 4 << 10;
/// Bytes of content in a page.
const CONTENT: usize = PAGE - 4;
/// Number of pages in one write, and in one read that bypasses the cache.
const BATCH_PAGES: usize = 32;
/// Upper bound of an offset or a length. Sums of a few cannot overflow.
const OFFSET_MAX: usize = 1 << 48;

/// Returns the length of the content of a file with `file_len` bytes.
pub(super) fn content_len(file_len: usize) -> usize {
    file_len.saturating_sub(4 * file_len.div_ceil(PAGE))
}

#[inline]
pub(super) fn take_offset(input: &mut Input<'_>) -> Option<usize> {
    input.count(OFFSET_MAX)
}

/// Reads an offset and a length.
#[inline]
pub(super) fn take_range(input: &mut Input<'_>) -> Option<Range<usize>> {
    let start = take_offset(input)?;
    Some(start..start + take_offset(input)?)
}

/// Writes the content of a catalog sequentially.
pub(super) struct Writer<'a> {
    id: u128,
    file: Temporary<'a>,
    /// Unwritten content, starting at a page boundary.
    buffer: Vec<u8>,
    written_pages: usize,
}

impl<'a> Writer<'a> {
    pub fn new(file: Temporary<'a>, id: u128) -> Writer<'a> {
        Writer { id, file, buffer: Vec::new(), written_pages: 0 }
    }

    /// Returns the length of the content so far.
    pub fn len(&self) -> usize {
        self.written_pages * CONTENT + self.buffer.len()
    }

    /// Appends `bytes`, and returns their location.
    pub fn put(&mut self, bytes: &[u8]) -> Result<Range<usize>> {
        let start = self.len();
        for piece in bytes.chunks(BATCH_PAGES * CONTENT) {
            self.buffer.extend_from_slice(piece);
            if self.buffer.len() >= BATCH_PAGES * CONTENT {
                self.write(BATCH_PAGES * CONTENT)?;
            }
        }
        Ok(start..self.len())
    }

    fn write(&mut self, len: usize) -> Result<()> {
        let mut pages = Vec::with_capacity(BATCH_PAGES * PAGE);
        for content in self.buffer[..len].chunks(CONTENT) {
            pages.extend_from_slice(content);
            pages.extend(page_checksum(content, self.id, (self.written_pages * PAGE) as u64).to_le_bytes());
            self.written_pages += 1;
        }
        self.buffer.drain(..len);

        let file = self.file.append(&pages)?;
        // A large backlog of dirty pages would delay the fsyncs of the log.
        if (self.written_pages * PAGE).is_multiple_of(SYNC_BYTES as usize) {
            file.sync_data()?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<Synced<'a>> {
        self.write(self.buffer.len())?;
        self.file.sync()
    }
}

/// Reads verified content, and keeps the pages that it has used last.
pub(super) struct Stream<'a> {
    catalog: &'a Catalog,
    is_cached: bool,
    /// Offset of `bytes` in the content.
    at: usize,
    bytes: Bytes,
}

impl<'a> Stream<'a> {
    pub fn new(catalog: &'a Catalog) -> Stream<'a> {
        Stream { catalog, is_cached: true, at: 0, bytes: Bytes::new() }
    }

    /// Creates a stream for one sequential pass, which reads ahead and bypasses the cache.
    pub fn uncached(catalog: &'a Catalog) -> Stream<'a> {
        Stream { is_cached: false, ..Stream::new(catalog) }
    }

    #[inline]
    pub fn get(&mut self, range: Range<usize>) -> Result<&[u8]> {
        if range.start < self.at || range.end > self.at + self.bytes.len() || range.start > range.end {
            self.load(&range)?;
        }
        Ok(&self.bytes[range.start - self.at..range.end - self.at])
    }

    /// Like [`Stream::get`], for bytes that outlive the next call.
    pub fn shared(&mut self, range: Range<usize>) -> Result<Bytes> {
        self.get(range.clone())?;
        Ok(self.bytes.slice(range.start - self.at..range.end - self.at))
    }

    fn load(&mut self, range: &Range<usize>) -> Result<()> {
        let catalog = self.catalog;
        if range.start > range.end || range.end > content_len(catalog.bytes as usize) {
            return Err(catalog.malformed("an offset outside the file"));
        }

        let first = range.start / CONTENT;
        let end = range.end.div_ceil(CONTENT);
        self.bytes = match end - first {
            _ if !self.is_cached => catalog.read_pages(first..end.max(first + BATCH_PAGES))?,
            1 => catalog.page(first)?,
            _ => (first..end).map(|page| catalog.page(page)).collect::<Result<Vec<_>>>()?.concat().into(),
        };
        self.at = first * CONTENT;
        Ok(())
    }
}

impl Catalog {
    /// Returns the content of a page, from the cache if possible.
    fn page(&self, page: usize) -> Result<Bytes> {
        let pages = page..page + 1;
        if let Some(content) = self.files.cached(self.number, &pages) {
            return Ok(content);
        }
        let content = self.read_pages(pages.clone())?;
        self.files.keep(self.number, pages, &content);
        Ok(content)
    }

    /// Reads and verifies those of `pages` that exist, and returns their content.
    fn read_pages(&self, pages: Range<usize>) -> Result<Bytes> {
        let start = pages.start * PAGE;
        let mut bytes = vec![0; (pages.end * PAGE).min(self.bytes as usize).saturating_sub(start)];
        let file = self.files.open(self.number, &self.path).map_err(|error| self.fail(error))?;
        if !file.read_exact_at(&mut bytes, start as u64).map_err(|error| self.fail(error))? {
            return Err(self.malformed("beyond the end of the file"));
        }

        let mut len = 0;
        for at in (0..bytes.len()).step_by(PAGE) {
            let page = &bytes[at..bytes.len().min(at + PAGE)];
            let is_intact = |(content, checksum): &(&[u8], &[u8; 4])| {
                page_checksum(content, self.id, (start + at) as u64).to_le_bytes() == **checksum
            };
            let (content, _) =
                page.split_last_chunk().filter(is_intact).ok_or_else(|| self.malformed("a damaged page"))?;

            let content = at..at + content.len();
            if at > 0 {
                bytes.copy_within(content.clone(), len);
            }
            len += content.len();
        }
        bytes.truncate(len);
        Ok(bytes.into())
    }
}
