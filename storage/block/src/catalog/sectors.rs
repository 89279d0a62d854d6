//! Checksums of the small sectors of a block's samples.
//!
//! A block has one checksum per page, so a query of a few series would read and verify far more than it uses. A catalog
//! therefore has a checksum per sector too, computed from verified pages.

use super::Catalog;
use super::pages::{Stream, Writer};
use crate::format::{PAGE, Section};
use crate::{Reader, Result};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Sector size in bytes.
pub(crate) const SECTOR: usize = 2 << 10;
/// Size in bytes above which whole pages are read. A block whose average series is larger needs no sectors.
const READ_BYTES_MAX: usize = PAGE / 2;

/// The sector checksums of one block.
#[derive(Clone)]
pub(crate) struct Sectors {
    pub(super) catalog: Arc<Catalog>,
    pub(super) checksums: Range<usize>,
}

impl Sectors {
    /// Returns the sectors that contain the file range `wanted`, with their offset, from the cache or the file. Returns
    /// `None` after any failure, which only a read of the block's pages may blame on the block.
    pub fn read(&self, block: &Reader, wanted: &Range<usize>) -> Option<(usize, Bytes)> {
        let sectors = wanted.start / SECTOR..wanted.end.div_ceil(SECTOR);
        let is_usable = wanted.len() <= READ_BYTES_MAX && 4 * sectors.end <= self.checksums.len();
        if !is_usable || self.catalog.is_damaged() || block.problem().is_some() {
            return None;
        }

        let at = sectors.start * SECTOR;
        let place = at..(sectors.end * SECTOR).min(block.footer().body_len());
        if let Some(bytes) = block.files.cached(block.pages, &place) {
            return Some((at, bytes));
        }

        let mut bytes = vec![0; place.len()];
        block.read_at(&*block.file().ok()?, at, &mut bytes).ok()?;

        let mut stream = Stream::new(&self.catalog);
        let table = self.checksums.start;
        let stored = stream.get(table + 4 * sectors.start..table + 4 * sectors.end).ok()?;
        let computed = bytes.chunks(SECTOR).map(|sector| crc32fast::hash(sector).to_le_bytes());
        if computed.ne(stored.as_chunks().0.iter().copied()) {
            return None;
        }

        let bytes = Bytes::from(bytes);
        block.files.keep(block.pages, place, &bytes);
        Some((at, bytes))
    }
}

/// Appends the sector checksums of a block, and returns their location.
pub(super) fn write(block: &Reader, out: &mut Writer<'_>) -> Result<Range<usize>> {
    let start = out.len();
    let end = block.footer().section(Section::Extras).end;
    if end > READ_BYTES_MAX * block.series_count() as usize {
        return Ok(start..start);
    }

    for at in (0..end).step_by(PAGE) {
        let page = block.checked(at..(at + PAGE).min(block.footer().body_len()), false)?;
        for sector in page.chunks(SECTOR) {
            out.put(&crc32fast::hash(sector).to_le_bytes())?;
        }
    }
    Ok(start..out.len())
}
