//! Writes a block file sequentially, in whole pages and with bounded memory.
//!
//! ```text
//! values ──────────────▶ <name>.tmp
//! timestamp columns ───▶ memory, spilling to <name>.times.tmp ──┐ appended after the values
//! extras ──────────────▶ memory, spilling to <name>.extras.tmp ─┘
//! ```
//!
//! Unfinished files are deleted on drop. `.tmp` files left by a crash are deleted when the data directory is opened.

use super::format::{PAGE, page_checksum};
use super::part::SYNC_BYTES;
use crate::Result;
use disk::{File, OpenMode, Vfs};
use planted::plant;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Size of one write in bytes.
const WRITE: usize = 32 * PAGE;
/// Maximum bytes of a deferred section kept in memory before it spills to a file.
const DEFERRED_BYTES_MAX: usize = 1 << 20;

/// A temporary file that is deleted on drop unless it was renamed.
pub(super) struct Temporary<'a> {
    vfs: &'a dyn Vfs,
    path: PathBuf,
    file: Option<Box<dyn File>>,
    len: u64,
    /// Free bytes that every write must leave on the disk.
    pub free_min: u64,
}

impl<'a> Temporary<'a> {
    pub fn new(vfs: &'a dyn Vfs, path: PathBuf) -> Temporary<'a> {
        Temporary { vfs, path, file: None, len: 0, free_min: 0 }
    }

    pub fn append(&mut self, bytes: &[u8]) -> Result<&dyn File> {
        let dir = self.path.parent().unwrap_or(Path::new(""));
        if self.free_min > 0 && self.vfs.space(dir)?.free < self.free_min + bytes.len() as u64 {
            let source = std::io::ErrorKind::StorageFull.into();
            return Err(disk::Error::Io { op: "write", path: self.path.clone(), source }.into());
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                if self.vfs.exists(&self.path)? {
                    self.vfs.remove(&self.path)?;
                }
                none.insert(self.vfs.open(&self.path, OpenMode::Create)?)
            }
        };
        file.write_all_at(bytes, self.len)?;
        self.len += bytes.len() as u64;
        Ok(&**file)
    }

    /// Makes the contents durable.
    pub fn sync(self) -> Result<Synced<'a>> {
        self.file.iter().try_for_each(|file| file.sync_data())?;
        Ok(Synced(self))
    }
}

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // If this fails, the file is deleted the next time the data directory is opened.
            let _ = self.vfs.remove(&self.path);
        }
    }
}

/// The block file being written.
pub(super) struct Output<'a> {
    id: u128,
    file: Temporary<'a>,
    /// Unwritten bytes, starting at a page boundary.
    buffer: Vec<u8>,
    /// Checksums of the pages written so far.
    checksums: Vec<u8>,
    unsynced: u64,
}

impl<'a> Output<'a> {
    pub fn new(vfs: &'a dyn Vfs, path: PathBuf, id: u128) -> Output<'a> {
        let file = Temporary::new(vfs, path);
        Output { id, file, buffer: Vec::new(), checksums: Vec::new(), unsynced: 0 }
    }

    /// See [`super::Builder::keep_free`].
    pub fn keep_free(&mut self, bytes: u64) {
        self.file.free_min = bytes;
    }

    /// Returns the length so far, including buffered bytes.
    pub fn len(&self) -> u64 {
        self.file.len + self.buffer.len() as u64
    }

    pub fn put(&mut self, bytes: &[u8]) -> Result<()> {
        for piece in bytes.chunks(WRITE) {
            self.buffer.extend_from_slice(piece);
            if self.buffer.len() >= WRITE {
                self.write(self.buffer.len() / PAGE * PAGE)?;
            }
        }
        Ok(())
    }

    fn write(&mut self, len: usize) -> Result<()> {
        let Output { id, file, buffer, checksums, unsynced } = self;
        for (number, page) in buffer[..len].chunks(PAGE).enumerate() {
            let offset = file.len + (number * PAGE) as u64;
            checksums.extend(page_checksum(page, *id, offset).to_le_bytes());
        }
        let written = file.append(&buffer[..len])?;
        *unsynced += len as u64;
        if *unsynced >= SYNC_BYTES {
            written.sync_data()?;
            *unsynced = 0;
        }
        buffer.drain(..len);
        Ok(())
    }

    /// Writes the last page and returns the checksums of all pages.
    pub fn end_pages(&mut self) -> Result<Vec<u8>> {
        self.write(self.buffer.len())?;
        Ok(std::mem::take(&mut self.checksums))
    }

    /// Appends `tail` and fsyncs the file.
    pub fn finish(mut self, tail: &[u8]) -> Result<Synced<'a>> {
        self.file.append(tail)?;
        plant!(ShowUnwritten, return Ok(Synced(self.file)));
        self.file.sync()
    }
}

/// A temporary file whose contents are complete and durable.
pub(super) struct Synced<'a>(Temporary<'a>);

impl Synced<'_> {
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Renames the file to `path`, which a crash may undo. After an error, the file is deleted.
    pub fn rename_lazily(mut self, path: &Path) -> Result<()> {
        self.0.vfs.rename(&self.0.path, path)?;
        self.0.file = None;
        Ok(())
    }

    /// Durably renames the file to `path`.
    pub fn rename(mut self, path: &Path) -> Result<()> {
        drop(self.0.file.take());
        self.0.vfs.rename(&self.0.path, path)?;
        Ok(self.0.vfs.sync_dir(path.parent().unwrap_or(Path::new("")))?)
    }
}

/// A section that is buffered until the preceding sections are complete.
pub(super) struct DeferredSection<'a> {
    file: Temporary<'a>,
    memory: Vec<u8>,
}

impl<'a> DeferredSection<'a> {
    pub fn new(vfs: &'a dyn Vfs, path: PathBuf) -> DeferredSection<'a> {
        DeferredSection { file: Temporary::new(vfs, path), memory: Vec::new() }
    }

    /// See [`super::Builder::keep_free`].
    pub fn keep_free(&mut self, bytes: u64) {
        self.file.free_min = bytes;
    }

    /// Appends `parts` and returns their byte range in the section.
    pub fn put(&mut self, parts: &[&[u8]]) -> Result<Range<usize>> {
        let from = self.len();
        for piece in parts.iter().flat_map(|part| part.chunks(DEFERRED_BYTES_MAX)) {
            if self.memory.len() + piece.len() > DEFERRED_BYTES_MAX {
                self.file.append(&self.memory)?;
                self.memory.clear();
            }
            self.memory.extend_from_slice(piece);
        }
        Ok(from..self.len())
    }

    pub fn len(&self) -> usize {
        self.file.len as usize + self.memory.len()
    }

    /// Appends the whole section to `output`.
    pub fn move_to(self, output: &mut Output<'_>) -> Result<()> {
        let mut buffer = vec![0; if self.file.len > 0 { WRITE } else { 0 }];
        let mut at = 0;
        while let Some(file) = self.file.file.as_ref().filter(|_| at < self.file.len) {
            let piece = &mut buffer[..WRITE.min((self.file.len - at) as usize)];
            if !file.read_exact_at(piece, at)? {
                let what = "the temporary file is shorter than the data written to it".to_owned();
                return Err(crate::Error::Corrupt { path: self.file.path.clone(), offset: at, what });
            }
            output.put(piece)?;
            at += piece.len() as u64;
        }
        output.put(&self.memory)
    }
}
