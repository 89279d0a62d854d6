//! Limits the memory of a benchmarked server, as a container would.

use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// A memory limit for one server. Drop it after the server has ended.
pub enum Cgroup {
    /// A child of this process's cgroup, in version 1 of cgroups.
    Folder(PathBuf),
    /// A limit in bytes for a scope of systemd. In version 2, a cgroup with processes cannot limit its children.
    Scope(u64),
}

impl Cgroup {
    pub fn new(bytes: u64) -> Result<Cgroup> {
        static NEXT: AtomicU32 = AtomicU32::new(0);

        let groups = fs::read_to_string("/proc/self/cgroup").context("reading this process's cgroups")?;
        let Some((_, own)) = groups.lines().find_map(|line| line.split_once(":memory:")) else {
            return Ok(Cgroup::Scope(bytes));
        };

        let name = format!("sarsen-bench-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed));
        let folder = PathBuf::from(format!("/sys/fs/cgroup/memory{own}/{name}"));
        fs::create_dir(&folder)
            .and_then(|()| fs::write(folder.join("memory.limit_in_bytes"), bytes.to_string()))
            .with_context(|| format!("creating the cgroup {}, which needs root", folder.display()))?;
        Ok(Cgroup::Folder(folder))
    }

    /// Adds the words that enter the cgroup, and then execute the following ones in the same process.
    pub fn enter(&self, command: &mut Command) {
        match self {
            Cgroup::Folder(folder) => {
                command.args(["sh", "-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(folder)
            }
            Cgroup::Scope(bytes) => command
                .args(["systemd-run", "--user", "--scope", "--quiet", "--property=MemorySwapMax=0"])
                .arg(format!("--property=MemoryMax={bytes}")),
        };
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Cgroup::Folder(folder) = self {
            // An empty cgroup that stays behind does no harm.
            let _ = fs::remove_dir(folder);
        }
    }
}
