//! The layout of a data directory, and the file operations that the engine's parts share.
//!
//! Every name that the engine gives a file or folder is here. [`disk::log`] names the segments of a log, and
//! [`crate::block`] names the blocks, their partial copies and the catalogs.

use crate::note::{self, Note};
use crate::{Error, Result};
use disk::{Entry, Vfs, if_exists};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The owner of the data, and its format.
pub(crate) const IDENTITY_FILE: &str = "identity";
/// The empty file whose lock excludes other processes.
pub(crate) const LOCK_FILE: &str = "lock";
/// The list of the files that the directory must have.
pub(crate) const CONTENTS_FILE: &str = "contents";
/// The list of known damage.
pub(crate) const DAMAGE_FILE: &str = "damage";
/// The state of series deletions.
pub(crate) const DELETIONS_FILE: &str = "deletions";
/// The cut-offs and size limits of the grace period.
pub(crate) const RETENTION_FILE: &str = "retention";
/// The progress of the scrub.
pub(crate) const SCRUB_FILE: &str = "scrub";
/// The days whose summaries are up to date.
pub(crate) const SUMMARIZED_FILE: &str = "summarized";
/// The cache of the pages of cold objects.
pub(crate) const COLD_CACHE_FILE: &str = "cold-cache";
/// The locations of cold objects.
pub(crate) const COLD_LOCATIONS_FILE: &str = "cold-locations";
/// The log of exemplars.
pub(crate) const EXEMPLARS_FOLDER: &str = "exemplars";
/// The blocks that were taken out of use.
pub(crate) const QUARANTINE_FOLDER: &str = "quarantine";
const WAL_FOLDER: &str = "wal";
const BLOCKS_FOLDER: &str = "blocks";
const CATALOGS_FOLDER: &str = "catalogs";
/// The ending of a complete block.
pub(crate) const BLOCK_SUFFIX: &str = ".block";
/// The ending of a file that is still being written.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// Returns the name of the second copy of a state file. See [`crate::mirror`].
pub(crate) fn copy_of(name: &str) -> String {
    format!("{name}.copy")
}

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
        self.path.join(WAL_FOLDER)
    }

    pub fn blocks(&self, shard: model::Shard) -> PathBuf {
        self.path.join(BLOCKS_FOLDER).join("default").join(shard.0.to_string())
    }

    pub fn catalogs(&self) -> PathBuf {
        self.path.join(CATALOGS_FOLDER)
    }

    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// Returns the folder with an empty file for each shard that a snapshot covers.
    pub fn covered(&self) -> PathBuf {
        self.path.join(BLOCKS_FOLDER).join("covered")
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
pub fn print_size(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift > 0) {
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
