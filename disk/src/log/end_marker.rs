//! The end marker: a file next to the log's directory that records how far the log extends. Without it, the loss of the
//! last segments would leave no trace, and damage to the last commit would look like a torn tail.
//!
//! ```text
//! <folder>.end     two slots, at offsets 0 and 4096, written alternately; the slot with the higher count is current:
//!     magic 8 · version u32 · count u64 · log id u64 · segment u64 · position u64 · CRC u32
//! ```
//!
//! A segment is recorded after its creation and before its first record is written. A recorded segment therefore
//! existed, as did all bytes up to the position. The slots are overwritten in place, which works on a full disk, and a
//! torn write leaves the other slot intact.
//!
//! Each commit writes its position after its own fsync, without a second one. Until the marker is synced, these writes
//! go to the same slot, so the other one stays durable.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::SegmentNumber;
use super::frame::{SegmentId, checked, take, with_checksum};
use super::writer::LogDir;
use crate::Error;
use crate::vfs::{File, OpenMode, Vfs, if_exists};
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"SarsnEnd";
const VERSION: u32 = 1;
const BYTES: usize = 48;
/// Distance between the two slots in bytes, chosen so that they never share a sector or page.
const SLOT_DISTANCE: u64 = 4096;
const FILE_BYTES: u64 = SLOT_DISTANCE + BYTES as u64;

/// The point up to which a log is known to have been durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndMarker {
    /// The log id and the last segment.
    pub place: SegmentId,
    pub position: u64,
}

impl EndMarker {
    fn encode(&self, count: u64) -> [u8; BYTES] {
        with_checksum(&[
            &MAGIC,
            &VERSION.to_le_bytes(),
            &count.to_le_bytes(),
            &self.place.log.to_le_bytes(),
            &self.place.segment.0.to_le_bytes(),
            &self.position.to_le_bytes(),
        ])
    }

    fn decode(bytes: &[u8; BYTES]) -> Option<(u64, EndMarker)> {
        let mut rest = checked(bytes)?.strip_prefix(&MAGIC)?.strip_prefix(&VERSION.to_le_bytes())?;
        let count = u64::from_le_bytes(take(&mut rest)?);
        let log = u64::from_le_bytes(take(&mut rest)?);
        let segment = SegmentNumber(u64::from_le_bytes(take(&mut rest)?));
        let position = u64::from_le_bytes(take(&mut rest)?);
        Some((count, EndMarker { place: SegmentId { log, segment }, position }))
    }
}

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.with_extension("end")
}

/// Durably removes the end marker of the log in `dir`, if it has one.
pub(super) fn remove(vfs: &dyn Vfs, dir: &Path) -> Result<(), Error> {
    match if_exists(vfs.remove(&path(dir)))? {
        Some(()) => vfs.sync_dir(dir.parent().unwrap_or(dir)),
        None => Ok(()),
    }
}

fn read_from(file: &dyn File) -> Result<Option<(u64, EndMarker)>, Error> {
    let mut newest: Option<(u64, EndMarker)> = None;
    for at in [0, SLOT_DISTANCE] {
        let mut bytes = [0; BYTES];
        if file.read_exact_at(&mut bytes, at)? {
            newest = newest.into_iter().chain(EndMarker::decode(&bytes)).max_by_key(|(count, _)| *count);
        }
    }
    Ok(newest)
}

/// Reads the end marker of the log in `dir`. Returns `None` if the file is missing or neither slot is valid.
pub(super) fn read(vfs: &dyn Vfs, dir: &Path) -> Result<Option<EndMarker>, Error> {
    let Some(file) = if_exists(vfs.open(&path(dir), OpenMode::Read))? else { return Ok(None) };
    Ok(read_from(&*file)?.map(|(_, reach)| reach))
}

/// The end marker file, open for writing.
pub(super) struct EndMarkerFile {
    file: Box<dyn File>,
    /// The count of the durable slot.
    count: u64,
    last: EndMarker,
    is_synced: bool,
}

impl EndMarkerFile {
    /// Opens or creates the log's end marker file and records `reach` in it.
    pub fn open(home: &LogDir, reach: EndMarker) -> Result<EndMarkerFile, Error> {
        let (vfs, path) = (&*home.vfs, path(&home.dir));
        let file = match vfs.open(&path, OpenMode::Write) {
            Err(error) if error.is_not_found() => {
                let file = vfs.open(&path, OpenMode::Create)?;
                vfs.sync_dir(path.parent().unwrap_or(&home.dir))?;
                file
            }
            file => file?,
        };
        if file.len()? < FILE_BYTES {
            file.allocate(FILE_BYTES)?;
        }

        let (count, last) = read_from(&*file)?.unwrap_or((0, reach));
        let mut file = EndMarkerFile { file, count, last, is_synced: false };
        file.advance(reach)?;
        file.sync()?;
        Ok(file)
    }

    /// Records `reach` without an fsync, unless the same or a later point of the same log is already recorded.
    pub fn advance(&mut self, reach: EndMarker) -> Result<(), Error> {
        let is_newer = self.last.place.log != reach.place.log
            || (self.last.place.segment, self.last.position) < (reach.place.segment, reach.position);
        if is_newer {
            self.last = reach;
            self.is_synced = false;
            self.write_slot()?;
        }
        Ok(())
    }

    /// Makes the last recorded point durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        if !self.is_synced {
            // A failed write or fsync may have dropped the slot's page.
            self.write_slot()?;
            self.file.sync_data()?;
            self.count += 1;
            self.is_synced = true;
        }
        Ok(())
    }

    fn write_slot(&self) -> Result<(), Error> {
        let count = self.count + 1;
        self.file.write_all_at(&self.last.encode(count), count % 2 * SLOT_DISTANCE)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test may panic")]
mod tests {
    use super::*;
    use crate::CrashVfs;
    use crate::log::Options;
    use std::sync::Arc;

    fn reach(segment: u64, position: u64) -> EndMarker {
        EndMarker {
            place: SegmentId { log: 0x0123_4567_89ab_cdef, segment: SegmentNumber(segment) },
            position,
        }
    }

    #[test]
    fn a_write_that_was_torn_leaves_what_was_known_before() {
        let (vfs, dir) = (CrashVfs::new(), Path::new("/log"));
        vfs.create_dir_all(dir).unwrap();
        assert_eq!(read(&vfs, dir).unwrap(), None);
        let home = LogDir::new(Arc::new(vfs.clone()), dir, Options::default());
        let mut file = EndMarkerFile::open(&home, reach(1, 100)).unwrap();
        for segment in 1..6 {
            file.sync().unwrap();
            file.advance(reach(segment, segment * 100 - 1)).unwrap();
            file.advance(reach(segment, segment * 100)).unwrap();
            assert_eq!(read(&vfs, dir).unwrap(), Some(reach(segment, segment * 100)));
        }
        file.advance(reach(4, 400)).unwrap();
        assert_eq!(read(&vfs, dir).unwrap(), Some(reach(5, 500)));
        // Writes alternate between the file's two slots. Corrupt the second slot, which holds the newest value.
        vfs.open(&path(dir), OpenMode::Write).unwrap().write_all_at(b"torn", SLOT_DISTANCE + 20).unwrap();
        assert_eq!(read(&vfs, dir).unwrap(), Some(reach(4, 400)));
        // The file is still usable after the torn write.
        EndMarkerFile::open(&home, reach(7, 700)).unwrap();
        assert_eq!(read(&vfs, dir).unwrap(), Some(reach(7, 700)));
    }

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let bytes = reach(7, 1061).encode(3);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x} ")).collect();
        let page = include_str!("../../../docs/format/log.md");
        let shown: String = page
            .split("```end-example\n")
            .nth(1)
            .and_then(|rest| rest.split("```").next())
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.split('|').nth(1))
            .flat_map(|column| column.split_whitespace())
            .map(|byte| format!("{byte} "))
            .collect();
        assert_eq!(shown, hex, "docs/format/log.md");
    }
}
