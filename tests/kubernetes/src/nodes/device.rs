//! A disk that can fail: an ext4 file system on a loop device, which can be emptied, unmounted, or made to return real I/O errors.

use super::cluster::Kubernetes;
use super::volumes::{BY_HOSTNAME, affinity};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use kube::api::PostParams;
use serde_json::json;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use tests::namespaces::{attempt, run};

/// Default size of a device. Its image file is sparse.
const BYTES: u64 = 2 << 30;
/// Size of the device after it fails. A file system's leading metadata alone is larger.
const BYTES_LEFT: u64 = 64 << 10;

/// A mounted loop device. Dropping it unmounts it.
pub struct Device {
    image: PathBuf,
    bytes: u64,
    mounted: PathBuf,
}

impl Kubernetes {
    /// Mounts a new device at a host's volume directory, which must be empty.
    pub fn device(&self, host: &str) -> Device {
        self.device_of(host, BYTES)
    }

    /// Like [`Kubernetes::device`], with a size.
    pub fn device_of(&self, host: &str, bytes: u64) -> Device {
        let mounted = self.disk(host);
        assert!(
            fs::read_dir(&mounted).is_ok_and(|mut disk| disk.next().is_none()),
            "{host} has no volumes yet"
        );
        let image = self.dir().join(format!("{host}.img"));
        let device = Device { image, bytes, mounted };
        device.format();
        device.mount();
        device
    }

    /// Gives a host a device, and makes all of it a volume of the class [`CLASS_STATIC`](super::CLASS_STATIC).
    pub fn static_volume(&self, host: &str) -> Device {
        let device = self.device(host);
        let spec = json!({
            "capacity": {"storage": BYTES.to_string()}, "accessModes": ["ReadWriteOnce"],
            "storageClassName": super::CLASS_STATIC, "local": {"path": device.mounted},
            "nodeAffinity": affinity(BY_HOSTNAME, host),
        });
        let volume =
            serde_json::from_value(json!({"metadata": {"name": host}, "spec": spec})).expect("a volume");
        let volumes: Api<PersistentVolume> = Api::all(self.client());
        self.must(async move { volumes.create(&PostParams::default(), &volume).await });
        device
    }
}

impl Device {
    /// Replaces the disk with an empty one. It must not be mounted.
    pub fn format(&self) {
        // The mount namespaces of other pods may keep the old file system in use, so it keeps its own file.
        run(&format!("rm -f {}", self.image.display()));
        let file = File::options().write(true).create_new(true).open(&self.image);
        file.and_then(|file| file.set_len(self.bytes)).expect("a file can be made");
        run(&format!("mkfs.ext4 -q -F {}", self.image.display()));
    }

    pub fn mount(&self) {
        run(&format!("mount -o loop,errors=continue {} {}", self.image.display(), self.mounted.display()));
    }

    /// Leaves an empty folder at the mount point. The host must be off.
    pub fn unmount(&self) {
        run(&format!("umount {}", self.mounted.display()));
    }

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
        // A test may end while the device is not mounted.
        let _ = attempt(&format!("umount -l {}", self.mounted.display()));
    }
}
