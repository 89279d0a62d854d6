//! Temporary block files, in a folder of the data directory.

use crate::Result;
use cluster_node::Node;
use disk::{File, OpenMode, Vfs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file that is removed on drop.
pub(crate) struct Scratch {
    pub vfs: Arc<dyn Vfs>,
    pub path: PathBuf,
}

impl Scratch {
    /// Creates a file in `dir` that will have `bytes` bytes, and must leave `reserve_bytes` free.
    pub fn create(
        node: &Node,
        dir: &Path,
        bytes: u64,
        reserve_bytes: u64,
    ) -> Result<(Scratch, Box<dyn File>)> {
        let vfs = node.vfs().clone();
        vfs.create_dir_all(dir)?;
        let free = vfs.space(dir)?.free;
        if free < bytes.saturating_add(reserve_bytes) {
            let reason = format!(
                "{} has {free} bytes free, too few for a block of {bytes} and `limits.disk_free_min`; free some space",
                dir.display()
            );
            return Err(model::Error::ReadOnly { reason }.into());
        }
        let path = dir.join(format!("{:032x}.tmp", node.random()));
        let file = vfs.open(&path, OpenMode::Create)?;
        Ok((Scratch { vfs, path }, file))
    }

    /// Removes the files that a crash left in `dir`.
    pub fn clear(vfs: &dyn Vfs, dir: &Path) {
        vfs.list(dir).into_iter().flatten().for_each(|entry| drop(vfs.remove(&dir.join(entry.name))));
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next start tries again.
        let _ = self.vfs.remove(&self.path);
    }
}
