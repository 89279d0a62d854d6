//! The file system abstraction.

use crate::Error;
use std::path::Path;

pub type Result<T> = std::result::Result<T, Error>;

/// Turns a "not found" error into `Ok(None)`.
pub fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a file for reading and writing, and fails if it exists. The name is durable only after
    /// [`Vfs::sync_dir`] of its directory.
    Create,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The file name, without the directory.
    pub name: String,
    pub is_dir: bool,
    /// Length in bytes, or 0 for a directory.
    pub len: u64,
}

/// The capacity of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// Bytes available for writing.
    pub free: u64,
    /// Total size in bytes.
    pub total: u64,
}

/// A file system.
pub trait Vfs: Send + Sync + 'static {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>>;
    /// Reads a whole file into memory. The file should be small and must not change meanwhile.
    fn read(&self, path: &Path) -> Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Read)?;
        let mut bytes = vec![0; file.len()? as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
    /// Renames a file, replacing `to` if it exists. Durable only after [`Vfs::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;
    /// Creates the hard link `to`, which must be new and on the same file system. Durable only after [`Vfs::sync_dir`].
    fn link(&self, from: &Path, to: &Path) -> Result<()>;
    /// Removes a file. Durable only after [`Vfs::sync_dir`].
    fn remove(&self, path: &Path) -> Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> Result<()>;
    /// Durably creates a directory and its missing parents, syncing the parent of each new entry.
    fn create_dir_all(&self, path: &Path) -> Result<()>;
    /// Lists a directory, sorted by name.
    fn list(&self, path: &Path) -> Result<Vec<Entry>>;
    /// Makes the creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> Result<()>;
    /// Returns whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> Result<bool>;
    /// Returns the capacity of the file system that contains `path`.
    fn space(&self, path: &Path) -> Result<Space>;
    /// Locks `path` exclusively until the guard is dropped, creating the file if needed. Returns `None` if the file is
    /// already locked.
    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>>;
    /// Takes a shared lock on `path`, which excludes [`Vfs::lock`] until the guard is dropped. Returns `None` if the
    /// file is locked exclusively. Writes nothing, so the file must exist.
    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>>;
    /// Returns a new random number for identifying files. It has no security role, so the standard library's hash map
    /// seed is random enough. Simulated disks return the same sequence in every run.
    fn unique(&self) -> u64 {
        use std::hash::{BuildHasher, Hasher};
        std::hash::RandomState::new().build_hasher().finish()
    }
}

/// An open file. Writes are durable only after `sync_data`.
pub trait File: Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset` and returns the count, which may be short and is 0 at end of file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize>;
    /// Writes all of `bytes` at `offset`.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> Result<()>;
    /// Makes the contents and length durable. Must not be retried after an error, as the file's state is then unknown.
    fn sync_data(&self) -> Result<()>;
    /// Returns the length in bytes.
    fn len(&self) -> Result<u64>;
    fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> Result<()>;
    /// Allocates space so that later writes below `len` cannot fail on a full disk. Extends the file with zeros.
    fn allocate(&self, len: u64) -> Result<()>;
    /// Reads exactly `buf.len()` bytes. Returns `false` if the file ends first.
    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> Result<bool> {
        while !buf.is_empty() {
            let n = self.read_at(buf, offset)?;
            if n == 0 {
                return Ok(false);
            }
            buf = &mut buf[n..];
            offset += n as u64;
        }
        Ok(true)
    }
}
