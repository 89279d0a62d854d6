//! The mounts that this process sees, from `/proc/self/mountinfo`.

use std::fs;
use std::path::Path;

/// A line of `/proc/self/mountinfo`.
pub struct Mount<'a> {
    /// Path of the mounted subtree within its file system. A bind mount may show only a part of that.
    pub root: &'a str,
    /// The mount point.
    pub at: &'a str,
    pub kind: &'a str,
    /// Options of the file system.
    pub options: &'a str,
}

impl<'a> Mount<'a> {
    pub fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (place, kind) = line.split_once(" - ")?;
        let mut place = place.split(' ').skip(3);
        let mut kind = kind.split(' ');
        Some(Mount { root: place.next()?, at: place.next()?, kind: kind.next()?, options: kind.nth(1)? })
    }
}

/// Returns whether a whole file system is mounted at `dir`. Returns false if that is unknown.
///
/// A container has a bind mount at its volume in any case. If the machine has not mounted the disk, that shows a
/// folder of the machine's own file system.
pub fn is_file_system(dir: &Path) -> bool {
    match (fs::read_to_string("/proc/self/mountinfo"), fs::canonicalize(dir)) {
        (Ok(mounts), Ok(dir)) => is_root_among(&mounts, &dir.to_string_lossy()),
        _ => false,
    }
}

fn is_root_among(mounts: &str, dir: &str) -> bool {
    let escaped = dir.replace(' ', r"\040");
    // A later mount hides the earlier ones.
    let top = mounts.lines().filter_map(Mount::parse).rfind(|mount| mount.at == escaped);
    top.is_some_and(|mount| mount.root == "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_root_of_a_file_system_counts_as_a_mounted_disk() {
        let mounts = r"20 1 8:1 / / rw - ext4 /dev/sda1 rw
21 20 8:16 / /disk rw shared:1 - xfs /dev/sdb rw
22 20 8:1 /mnt/disks/ssd0 /unmounted rw - ext4 /dev/sda1 rw
23 20 8:32 / /hidden rw - ext4 /dev/sdc rw
24 23 8:1 /srv /hidden rw - ext4 /dev/sda1 rw
25 20 8:48 / /my\040disk rw - ext4 /dev/sdd rw";
        for dir in ["/disk", "/my disk"] {
            assert!(is_root_among(mounts, dir), "{dir}");
        }
        for dir in ["/disk/folder", "/unmounted", "/hidden", "/var/lib/sarsen"] {
            assert!(!is_root_among(mounts, dir), "{dir}");
        }
    }
}
