//! Temporary block files, in a folder of the data directory.

use crate::Result;
use disk::{File, OpenMode, RealVfs, Vfs};
use std::path::{Path, PathBuf};

/// A file that is removed on drop.
pub(crate) struct Scratch(pub PathBuf);

impl Scratch {
    /// Creates a file in `dir` that will have `bytes` bytes, and must leave `reserve_bytes` free.
    pub fn create(dir: &Path, bytes: u64, reserve_bytes: u64) -> Result<(Scratch, Box<dyn File>)> {
        RealVfs.create_dir_all(dir)?;
        let free = RealVfs.space(dir)?.free;
        if free < bytes.saturating_add(reserve_bytes) {
            let reason = format!(
                "{} has {free} bytes free, too few for a block of {bytes} and `limits.disk_free_min`; free some space",
                dir.display()
            );
            return Err(model::Error::ReadOnly { reason }.into());
        }
        let path = dir.join(format!("{:032x}.tmp", database::random()));
        let file = RealVfs.open(&path, OpenMode::Create)?;
        Ok((Scratch(path), file))
    }

    /// Removes the files that a crash left in `dir`.
    pub fn clear(dir: &Path) {
        RealVfs.list(dir).into_iter().flatten().for_each(|entry| drop(Scratch(dir.join(entry.name))));
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next start tries again.
        let _ = RealVfs.remove(&self.0);
    }
}
