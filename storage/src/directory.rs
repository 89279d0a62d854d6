//! The layout of a data directory, and the file operations that the engine's parts share.

use crate::note::{self, Note};
use crate::{Error, Result};
use disk::{Entry, Vfs, if_exists};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Turns the error of a full disk into `Ok(None)`.
pub(crate) fn if_room<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Disk(error)) if error.is_full() => Ok(None),
        result => result.map(Some),
    }
}

/// A data directory or a snapshot.
#[derive(Clone)]
pub(crate) struct Directory {
    pub vfs: Arc<dyn Vfs>,
    pub path: PathBuf,
}

impl Directory {
    pub fn wal(&self) -> PathBuf {
        self.path.join("wal")
    }

    pub fn blocks(&self, shard: model::Shard) -> PathBuf {
        self.path.join("blocks").join("default").join(shard.0.to_string())
    }

    /// Lists a directory, treating a missing one as empty.
    pub fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        Ok(if_exists(self.vfs.list(dir))?.unwrap_or_default())
    }

    pub fn free_bytes(&self) -> Result<u64> {
        Ok(self.vfs.space(&self.path)?.free)
    }

    /// Returns whether `bytes` can be written while leaving `free_min` bytes free.
    pub fn has_room(&self, bytes: u64, free_min: u64) -> Result<bool> {
        Ok(self.free_bytes()? >= bytes.saturating_add(free_min))
    }

    pub fn refusal(&self, why: impl Into<String>) -> Error {
        Error::Refused { dir: self.path.clone(), why: why.into() }
    }

    pub fn has(&self, name: &str) -> Result<bool> {
        Ok(self.vfs.exists(&self.path.join(name))?)
    }

    /// Reads the small checksummed state file `name` and parses its body.
    pub fn read_note<T>(&self, name: &str, parse: fn(&str) -> Option<T>) -> Result<Note<T>> {
        Ok(note::read(&*self.vfs, &self.path.join(name))?.parse(name, parse))
    }

    /// Atomically and durably replaces the small checksummed state file `name`.
    pub fn write_note(&self, name: &str, body: &str) -> Result<()> {
        self.replace(name, &note::render(&note::title(name), body))
    }

    /// Atomically and durably replaces the file `name`.
    pub fn replace(&self, name: &str, text: &str) -> Result<()> {
        Ok(disk::replace_file(&*self.vfs, &self.path, name, text.as_bytes())?)
    }
}

/// Formats an amount of disk space for a message.
pub(crate) fn print_size(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB")].into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / f64::from(1 << shift)),
        None => format!("{bytes} bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Directory {
        pub fn in_memory() -> Directory {
            let dir = Directory { vfs: Arc::new(disk::CrashVfs::new()), path: "/data".into() };
            dir.vfs.create_dir_all(&dir.path).unwrap();
            dir
        }

        pub fn text_of(&self, name: &str) -> String {
            String::from_utf8(self.vfs.read(&self.path.join(name)).unwrap()).unwrap()
        }
    }
}
