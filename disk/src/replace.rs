//! Replaces a small file as a whole.

use crate::vfs::Result;
use crate::{OpenMode, Vfs};
use std::path::Path;

/// Gives the file `name` in `dir` these bytes. They are durable when this returns; a crash leaves the old file or the new one.
///
/// # Errors
/// When the disk fails.
pub fn replace_file(vfs: &dyn Vfs, dir: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    // A crash may have left one.
    match vfs.remove(&temporary) {
        Err(error) if !error.is_not_found() => return Err(error),
        _ => {}
    }
    let file = vfs.open(&temporary, OpenMode::Create)?;
    file.write_all_at(bytes, 0)?;
    // The content before the name, the name before anything that relies on it.
    file.sync_data()?;
    vfs.rename(&temporary, &dir.join(name))?;
    vfs.sync_dir(dir)
}
