//! Reads this process's memory limit from cgroup v1 or v2.
//!
//! ```text
//! /proc/self/cgroup      group in each hierarchy:    0::/kubepods/pod7/db            5:memory:/docker/4c…
//! /proc/self/mountinfo   subtree and mount point:    … /kubepods/pod7 /sys/fs/cgroup … - cgroup2 …
//! ```
//!
//! The process's group and each ancestor up to the mount point may set a limit, and the smallest applies. The same
//! holds for CPU limits, which `std::thread::available_parallelism` handles.

use crate::mount::Mount;
use std::path::{Path, PathBuf};

/// Returns the smallest memory limit, if any. `root` is `/` except in tests.
pub fn memory_bytes(root: &Path) -> Option<u64> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let (groups, mounts) = (read("proc/self/cgroup")?, read("proc/self/mountinfo")?);
    let limits = groups.lines().filter_map(Membership::parse).filter_map(|group| {
        let mount = mounts.lines().filter_map(Mount::parse).find(|mount| group.is_limited_in(mount))?;
        let top = root.join(mount.at.trim_start_matches('/'));
        // Make the path relative to the mounted subtree. Some containers see their own group outside that subtree; use
        // the mount point then.
        let below = Path::new(group.path).strip_prefix(mount.root).unwrap_or(Path::new(""));
        let own: PathBuf = top.join(below);
        let files =
            if group.is_unified() { &["memory.max", "memory.high"][..] } else { &["memory.limit_in_bytes"] };
        let up = own.ancestors().take_while(|dir| dir.starts_with(&top));
        // "max" means no limit, and is skipped because it does not parse.
        let limit = |path: PathBuf| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
        up.flat_map(|dir| files.iter().filter_map(move |file| limit(dir.join(file)))).min()
    });
    limits.min()
}

/// A line of `/proc/self/cgroup`.
struct Membership<'a> {
    /// Comma-separated controller names. Empty in v2.
    controllers: &'a str,
    path: &'a str,
}

impl<'a> Membership<'a> {
    fn parse(line: &'a str) -> Option<Membership<'a>> {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        Some(Membership { controllers, path })
    }

    fn is_unified(&self) -> bool {
        self.controllers.is_empty()
    }

    /// Returns whether `mount` holds the memory limits of this group.
    fn is_limited_in(&self, mount: &Mount<'_>) -> bool {
        if self.is_unified() {
            return mount.kind == "cgroup2";
        }
        let memory = |list: &str| list.split(',').any(|one| one == "memory");
        mount.kind == "cgroup" && memory(mount.options) && memory(self.controllers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Writes `files` (path and content) under a temporary root, and returns the memory limit found there.
    fn machine(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        memory_bytes(root.path())
    }

    const UNIFIED: (&str, &str) = (
        "proc/self/mountinfo",
        "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n",
    );

    #[test]
    fn the_smallest_limit_on_the_way_up_counts() {
        let limit = machine(&[
            UNIFIED,
            ("proc/self/cgroup", "0::/system.slice/db.service/main\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "536870912\n"),
            ("sys/fs/cgroup/system.slice/db.service/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/system.slice/db.service/main/memory.max", "max\n"),
            ("sys/fs/cgroup/other/memory.max", "1\n"),
        ]);
        assert_eq!(limit, Some(512 * MIB));
        let high = machine(&[
            UNIFIED,
            ("proc/self/cgroup", "0::/a\n"),
            ("sys/fs/cgroup/a/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/a/memory.high", "268435456\n"),
        ]);
        assert_eq!(high, Some(256 * MIB), "above it the kernel slows the process down");
        assert_eq!(machine(&[UNIFIED, ("proc/self/cgroup", "0::/\n")]), None);
        assert_eq!(machine(&[]), None);
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_top() {
        let limit = |group: &str, mount: &str| {
            machine(&[
                ("proc/self/cgroup", group),
                ("proc/self/mountinfo", mount),
                ("sys/fs/cgroup/memory.max", "536870912\n"),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"),
            ])
        };
        let namespace = "30 23 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n";
        assert_eq!(limit("0::/\n", namespace), Some(512 * MIB));
        let outside = "30 23 0:26 /../../pod7 /sys/fs/cgroup ro - cgroup2 cgroup rw\n";
        assert_eq!(limit("0::/../other\n", outside), Some(512 * MIB));
        let first = "31 23 0:27 /docker/4c /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        assert_eq!(limit("5:memory:/docker/4c\n1:cpu:/docker/4c\n", first), Some(256 * MIB));
    }

    #[test]
    fn version_1_beside_an_empty_version_2_counts() {
        let limit = machine(&[
            (
                "proc/self/mountinfo",
                "33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                 36 32 0:33 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                 42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
            ),
            ("proc/self/cgroup", "4:memory:/a/b\n1:cpu:/\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "536870912\n"),
            ("sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", "9223372036854771712\n"),
        ]);
        assert_eq!(limit, Some(512 * MIB));
    }
}
