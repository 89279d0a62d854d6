//! A disk that can fail: an ext4 file system on a loop device, which can be made to return real I/O errors.

use super::cluster::Kubernetes;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use tests::namespaces::run;

/// Size of the device. Its image file is sparse.
const BYTES: u64 = 4 << 30;
/// Size of the device after it fails. A file system's leading metadata alone is larger.
const BYTES_LEFT: u64 = 64 << 10;

/// A mounted loop device. Dropping it unmounts it.
pub struct Device {
    image: PathBuf,
    mounted: PathBuf,
}

impl Kubernetes {
    /// Mounts a new device at a host's volume directory, which must be empty.
    pub fn device(&self, host: &str) -> Device {
        let mounted = self.disk(host);
        assert!(
            fs::read_dir(&mounted).is_ok_and(|mut disk| disk.next().is_none()),
            "{host} has no volumes yet"
        );
        let image = self.dir().join(format!("{host}.img"));
        let file = File::options().write(true).create_new(true).open(&image);
        file.and_then(|file| file.set_len(BYTES)).expect("a file can be made");
        run(&format!("mkfs.ext4 -q -F {}", image.display()));
        run(&format!("mount -o loop,errors=continue {} {}", image.display(), mounted.display()));
        Device { image, mounted }
    }
}

impl Device {
    /// Makes all further writes and uncached reads fail with an I/O error.
    pub fn fail(&self) {
        let output = Command::new("findmnt").args(["-n", "-o", "SOURCE"]).arg(&self.mounted).output();
        let source = output.expect("findmnt can be run").stdout;
        let file = File::options().write(true).open(&self.image).expect("the file is there");
        file.set_len(BYTES_LEFT).expect("a file can be cut");
        // Make the kernel reread the size of the device.
        run(&format!("losetup -c {}", String::from_utf8_lossy(&source).trim()));
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        run(&format!("umount -l {}", self.mounted.display()));
    }
}
