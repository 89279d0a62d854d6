//! A memory limit that the kernel enforces, with cgroup v1 or v2. Needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// A memory cgroup without swap. Drop it after its processes have ended.
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates a group as close to this process's own as possible, so that the limits above it still apply.
    pub fn new(bytes: u64) -> Cgroup {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let groups = fs::read_to_string("/proc/self/cgroup").expect("Linux has it");
        let own = |marker| groups.lines().find_map(|line| Some(line.split_once(marker)?.1));
        let (parent, limit, swap) = match own(":memory:/") {
            Some(own) => {
                (Path::new("/sys/fs/cgroup/memory").join(own), "memory.limit_in_bytes", "memory.swappiness")
            }
            None => {
                // In v2, a group with processes cannot limit its children.
                let own = Path::new("/sys/fs/cgroup").join(own("0::/").expect("a cgroup"));
                let limits_children = |group: &&Path| {
                    fs::read_to_string(group.join("cgroup.subtree_control"))
                        .is_ok_and(|all| all.contains("memory"))
                };
                let parent = own.ancestors().find(limits_children).expect("a memory controller");
                (parent.to_owned(), "memory.max", "memory.swap.max")
            }
        };
        let name = format!("sarsen-test-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let group = Cgroup(parent.join(name));
        fs::create_dir(&group.0).unwrap_or_else(|error| panic!("{}: {error}", group.0.display()));
        fs::write(group.0.join(limit), bytes.to_string()).expect("the limit can be set");
        // The file is missing if the kernel has no swap.
        let _ = fs::write(group.0.join(swap), "0");
        group
    }

    /// Returns a wrapper command that runs its arguments in this group.
    pub fn prefix(&self) -> Vec<String> {
        let members = self.0.join("cgroup.procs").display().to_string();
        ["sh", "-c", "echo $$ > \"$0\" && exec \"$@\"", &members].map(String::from).into()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This fails only if a process is still in the group.
        let _ = fs::remove_dir(&self.0);
    }
}
