//! Reserved disk space for writes that must succeed when the disk is full.
//!
//! [`ReserveVfs`] preallocates a reserve file and shrinks it in small steps when a write fails for lack of space. It
//! also closes that file to free one file descriptor when the process runs out, and keeps a few empty files for their
//! inodes. It is meant for small, important files.
//! Other writers can take only the space of one step, between the shrinking and the retry of the write.

use crate::vfs::{Entry, File, OpenMode, Result, Space, Vfs};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes released from the reserve at a time: at least a few blocks on any file system.
const PIECE: u64 = 64 << 10;
/// Number of reserved inodes: enough for a few new files, and for the temporary ones of concurrent replacements.
const INODES: usize = 8;

/// A file system wrapper that falls back on reserved space. Clones share the reserve.
#[derive(Clone)]
pub struct ReserveVfs {
    vfs: Arc<dyn Vfs>,
    reserve: Arc<Reserve>,
}

struct Reserve {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    bytes: u64,
    /// The reserve file. `None` until it is opened, and after it is closed to free its descriptor.
    file: Mutex<Option<Box<dyn File>>>,
    /// Number of empty files, which have the extensions 0, 1 and so on.
    inodes: Mutex<usize>,
}

impl Reserve {
    fn open(&self) -> Result<Box<dyn File>> {
        match self.vfs.open(&self.path, OpenMode::Write) {
            Err(error) if error.is_not_found() => self.vfs.open(&self.path, OpenMode::Create),
            file => file,
        }
    }

    /// Grows the reserve file to its full size, if the disk has more than twice that size free.
    fn fill(&self) -> Result<()> {
        let mut held = self.file.lock();
        let file = match held.take() {
            Some(file) => file,
            None => self.open()?,
        };
        let file = held.insert(file);
        let missing = self.bytes.saturating_sub(file.len()?);
        if missing > 0 && self.vfs.space(&self.path)?.free > 2 * self.bytes {
            file.allocate(self.bytes)?;
        }
        Ok(())
    }

    /// Shrinks the reserve file by one step. Returns whether any disk space was freed.
    fn release_space(&self) -> bool {
        let mut held = self.file.lock();
        if held.is_none() {
            *held = self.open().ok();
        }
        let Some(file) = &*held else { return false };
        match file.len() {
            Ok(len) if len > 0 => file.set_len(len.saturating_sub(PIECE)).is_ok(),
            _ => false,
        }
    }

    /// Creates the missing empty files.
    fn fill_inodes(&self) -> Result<()> {
        let mut count = self.inodes.lock();
        while self.bytes > 0 && *count < INODES {
            let path = self.path.with_extension(count.to_string());
            if !self.vfs.exists(&path)? {
                self.vfs.open(&path, OpenMode::Create)?;
            }
            *count += 1;
        }
        Ok(())
    }

    /// Removes an empty file. Returns whether an inode was freed.
    fn release_inode(&self) -> bool {
        let mut count = self.inodes.lock();
        let Some(last) = count.checked_sub(1) else { return false };
        *count = last;
        self.vfs.remove(&self.path.with_extension(last.to_string())).is_ok()
    }

    /// Closes the reserve file to free its descriptor. Returns whether it was open.
    fn release_descriptor(&self) -> bool {
        self.file.lock().take().is_some()
    }

    /// Runs `act`. If it runs out of file descriptors, closes the reserve file and retries once.
    fn with_descriptor<T>(&self, act: impl Fn() -> Result<T>) -> Result<T> {
        match act() {
            Err(error) if error.is_out_of_files() && self.release_descriptor() => act(),
            outcome => outcome,
        }
    }

    /// Runs `act`. While it fails for lack of space, shrinks the reserve file by one step and retries.
    fn with<T>(&self, act: impl Fn() -> Result<T>) -> Result<T> {
        self.retry(act, || self.release_space())
    }

    /// Like [`Reserve::with`], for a new file. A lack of inodes gives the same error, so each step also frees one.
    fn with_inode<T>(&self, act: impl Fn() -> Result<T>) -> Result<T> {
        self.retry(act, || self.release_inode() | self.release_space())
    }

    fn retry<T>(&self, act: impl Fn() -> Result<T>, release: impl Fn() -> bool) -> Result<T> {
        loop {
            match self.with_descriptor(&act) {
                Err(error) if error.is_full() && !error.is_out_of_files() && release() => {}
                outcome => return outcome,
            }
        }
    }
}

impl ReserveVfs {
    /// Reserves `bytes` in the file `path` if there is ample free space. The parent directory must exist.
    pub fn new(vfs: Arc<dyn Vfs>, path: &Path, bytes: u64) -> ReserveVfs {
        let reserve = Reserve {
            vfs: vfs.clone(),
            path: path.to_owned(),
            bytes,
            file: Mutex::new(None),
            inodes: Mutex::new(0),
        };
        let reserving = ReserveVfs { vfs, reserve: Arc::new(reserve) };
        reserving.refill();
        reserving
    }

    /// Restores the reserve to its full size if there is ample free space. Should be called periodically.
    pub fn refill(&self) {
        // A failure only leaves the reserve smaller.
        let _ = self.reserve.fill();
        let _ = self.reserve.fill_inodes();
    }
}

struct ReserveFile {
    file: Box<dyn File>,
    reserve: Arc<Reserve>,
}

impl File for ReserveFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.reserve.with(|| self.file.write_all_at(bytes, offset))
    }
    fn sync_data(&self) -> Result<()> {
        // A failed fsync must never be retried.
        self.file.sync_data()
    }
    fn len(&self) -> Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> Result<()> {
        self.reserve.with(|| self.file.set_len(len))
    }
    fn allocate(&self, len: u64) -> Result<()> {
        self.reserve.with(|| self.file.allocate(len))
    }
}

impl Vfs for ReserveVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let file = self.reserve.with_inode(|| self.vfs.open(path, mode))?;
        Ok(Box::new(ReserveFile { file, reserve: self.reserve.clone() }))
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.reserve.with(|| self.vfs.rename(from, to))
    }
    fn link(&self, from: &Path, to: &Path) -> Result<()> {
        self.reserve.with(|| self.vfs.link(from, to))
    }
    fn remove(&self, path: &Path) -> Result<()> {
        self.vfs.remove(path)
    }
    fn remove_dir(&self, path: &Path) -> Result<()> {
        self.vfs.remove_dir(path)
    }
    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.reserve.with(|| self.vfs.create_dir_all(path))
    }
    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        self.reserve.with_descriptor(|| self.vfs.list(path))
    }
    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.reserve.with_descriptor(|| self.vfs.sync_dir(path))
    }
    fn exists(&self, path: &Path) -> Result<bool> {
        self.vfs.exists(path)
    }
    fn space(&self, path: &Path) -> Result<Space> {
        self.vfs.space(path)
    }
    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.reserve.with(|| self.vfs.lock(path))
    }
    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.vfs.lock_shared(path)
    }
    fn unique(&self) -> u64 {
        self.vfs.unique()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{Fault, Operation, Rule};
    use crate::{CrashVfs, FaultVfs};

    #[test]
    fn a_full_disk_takes_what_the_reserve_has_room_for() {
        let (full, path) = (FaultVfs::new(CrashVfs::new()), Path::new("/reserve"));
        let vfs = ReserveVfs::new(Arc::new(full.clone()), path, 3 * PIECE);
        let held = || full.open(path, OpenMode::Read).unwrap().len().unwrap();
        assert_eq!(held(), 3 * PIECE);
        let file = vfs.open(Path::new("/node"), OpenMode::Create).unwrap();
        // Fail twice, as if another program took the space freed by the first shrinking of the reserve file.
        full.add(Rule::new(Operation::Write, Fault::Enospc).path("node").nth(1));
        full.add(Rule::new(Operation::Write, Fault::Enospc).path("node").nth(2));
        file.write_all_at(b"kept", 0).unwrap();
        assert_eq!(held(), PIECE);
        full.add(Rule::new(Operation::Write, Fault::Enospc).path("node"));
        assert!(file.write_all_at(b"lost", 0).unwrap_err().is_full());
        assert_eq!(held(), 0);
        vfs.refill();
        assert_eq!(held(), 3 * PIECE);
    }

    #[test]
    fn lack_of_inodes_costs_one_step_of_the_reserve() {
        let full = FaultVfs::new(CrashVfs::new());
        let vfs = ReserveVfs::new(Arc::new(full.clone()), Path::new("/reserve"), 3 * PIECE);
        full.add(Rule::new(Operation::Create, Fault::Enospc));
        let disk = full.clone();
        full.observe(Some(Arc::new(move |operation, _| {
            if operation == Operation::Remove {
                disk.clear();
            }
        })));

        vfs.open(Path::new("/node"), OpenMode::Create).unwrap();
        assert_eq!(vfs.read(Path::new("/reserve")).unwrap().len() as u64, 2 * PIECE);
    }

    #[test]
    fn a_full_table_of_open_files_has_room_for_one_more() {
        let full = FaultVfs::new(CrashVfs::new());
        let vfs = ReserveVfs::new(Arc::new(full.clone()), Path::new("/reserve"), PIECE);
        // Closing the reserve file lets the first open succeed. No descriptor is left to free for the second.
        full.add(Rule::new(Operation::Create, Fault::Emfile).path("log").nth(1));
        vfs.open(Path::new("/log1"), OpenMode::Create).unwrap();
        full.add(Rule::new(Operation::Create, Fault::Emfile).path("log"));
        assert!(vfs.open(Path::new("/log2"), OpenMode::Create).is_err_and(|error| error.is_out_of_files()));
        vfs.refill();
        full.clear();
        vfs.open(Path::new("/log3"), OpenMode::Create).unwrap();
    }
}
