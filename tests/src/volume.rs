//! A real file system on a loop device, which can lose power. For tests in their own [mount namespace](crate::namespaces).

use crate::namespaces::{attempt, run};
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// `EXT4_IOC_SHUTDOWN`, which XFS calls `XFS_IOC_GOINGDOWN`.
const SHUTDOWN: u32 = 0x8004_587d;
/// The flag of [`SHUTDOWN`] that writes neither data nor the journal.
const NO_LOG_FLUSH: u32 = 2;

pub struct Volume {
    image: PathBuf,
    path: PathBuf,
}

impl Volume {
    /// Creates a file system with the command `mkfs`, and mounts it at `path`.
    pub fn create(mkfs: &str, path: &Path) -> Volume {
        let volume = Volume { image: path.with_extension("image"), path: path.to_owned() };
        fs::create_dir_all(path).expect("a folder can be made");
        // XFS needs at least 300 MB.
        run(&format!("truncate --size 320M {}", volume.image.display()));
        run(&format!("{mkfs} -q {}", volume.image.display()));
        volume.mount();
        volume
    }

    fn mount(&self) {
        run(&format!("mount -o loop {} {}", self.image.display(), self.path.display()));
    }

    /// Discards everything that is not synced, and mounts the file system again. No file on it may be open.
    pub fn cut_power(&self) {
        let root = File::options().read(true).open(&self.path).expect("the mount point exists");
        let device = root.metadata().expect("an open folder has metadata").dev();
        let backing =
            format!("/sys/dev/block/{}:{}/loop/backing_file", libc::major(device), libc::minor(device));
        let backing = fs::read_to_string(backing).expect("the folder is on a loop device");
        assert_eq!(fs::canonicalize(&self.image).ok(), Some(backing.trim().into()), "another file system");

        #[expect(unsafe_code, reason = "the descriptor is open, and the request reads one `u32`")]
        let result = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN as _, &NO_LOG_FLUSH) };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
        drop(root);

        run(&format!("umount {}", self.path.display()));
        self.mount();
    }

    /// Takes all free blocks, as another program would.
    pub fn fill(&self) {
        let _ = fs::create_dir(self.other());
        let mut file =
            File::options().create(true).append(true).open(self.other().join("blocks")).expect("a file");
        for bytes in [1 << 20, 1 << 10] {
            while file.write_all(&vec![1; bytes]).and_then(|()| file.sync_data()).is_ok() {}
        }
    }

    /// Takes all free inodes.
    pub fn exhaust_inodes(&self) {
        let _ = fs::create_dir(self.other());
        let mut number = 0;
        while fs::write(self.other().join(number.to_string()), "").is_ok() {
            number += 1;
        }
    }

    /// Gives back the blocks and inodes that were taken.
    pub fn free(&self) {
        fs::remove_dir_all(self.other()).expect("a folder can be removed");
    }

    fn other(&self) -> PathBuf {
        self.path.join("other")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // If this fails, the mount ends with its namespace.
        let _ = attempt(&format!("umount --lazy {}", self.path.display()));
    }
}
