//! Atomic replacement of small files.

use crate::vfs::Result;
use crate::{OpenMode, Vfs, if_exists};
use std::path::Path;

/// Atomically replaces the file `name` in `dir` with `bytes`. The new contents are durable on return, and a crash
/// leaves either the old or the new file.
///
/// # Errors
/// Returns the error of any file operation that fails.
pub fn replace_file(vfs: &dyn Vfs, dir: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    // A crash may have left a temporary file behind.
    if_exists(vfs.remove(&temporary))?;
    let file = vfs.open(&temporary, OpenMode::Create)?;
    if let Err(error) = file.write_all_at(bytes, 0) {
        // The written part may occupy the last free blocks. If this fails too, the next call removes it.
        let _ = vfs.remove(&temporary);
        return Err(error);
    }
    // The contents must be durable before the rename, and the rename before the caller relies on it.
    file.sync_data()?;
    vfs.rename(&temporary, &dir.join(name))?;
    vfs.sync_dir(dir)
}
