//! How the process fits into what it finds around itself at the start: the limit of open files, the memory, the file system of its data.

use crate::app::{App, VERSION};
use crate::config::Config;
use crate::process;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// Files besides connections that a node may have open: blocks, the log, other nodes, the rest.
const FILES_OTHER: u64 = 1000;

/// Lets the process open as many files as it may allow itself. Shells and service managers set the soft limit to 1,024, for the sake of
/// programs that use `select`.
pub fn raise_files_max() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
}

/// Files that the process may have open.
fn files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// As many connections as are configured, and no more than leave files for the data: of a small limit, half.
pub fn connections_max(config: &Config) -> u64 {
    connections_of(config.limits.connections_max, files_max())
}

fn connections_of(wanted: u64, files_max: u64) -> u64 {
    wanted.min(files_max - FILES_OTHER.min(files_max / 2))
}

/// Logs what this process found, for later diagnosis.
pub fn log(app: &App) {
    let config = &app.config;
    let (files_max, connections) = (files_max(), connections_max(config));
    tracing::info!(
        version = VERSION,
        cpus = crate::app::cpus(),
        memory_bytes = process::memory_bytes().unwrap_or(0),
        files_max,
        "starting"
    );
    if connections < config.limits.connections_max {
        tracing::warn!(
            files_max,
            connections,
            "fewer connections are taken than `limits.connections_max` allows, since few files may be open; raise that limit (ulimit -n, LimitNOFILE)"
        );
    }
    if let Some(why) = forgets(&config.data_dir) {
        tracing::warn!(data_dir = %config.data_dir.display(), "{why}; docs/operate/disks.md says which file systems are fit");
    }
}

/// Why the file system below `dir` may not have tomorrow what it is given today.
fn forgets(dir: &Path) -> Option<&'static str> {
    // The folder may still have to be made, on the file system of the one above it.
    let dir = std::path::absolute(dir).ok()?;
    let found = dir.ancestors().find_map(|dir| rustix::fs::statfs(dir).ok())?;
    // Numbers of statfs(2).
    match found.f_type {
        0x0102_1994 | 0x8584_58f6 => Some(
            "the data directory is in memory (tmpfs): everything acknowledged is gone when the machine stops",
        ),
        0x794c_7630 => Some(
            "the data directory is in a container's own layer (overlay): everything acknowledged is gone with the container; mount a volume there",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_the_data() {
        assert_eq!(connections_of(10_000, 1 << 20), 10_000);
        assert_eq!(connections_of(10_000, u64::MAX), 10_000);
        assert_eq!(connections_of(10_000, 10_000), 9_000);
        assert_eq!(connections_of(10_000, 256), 128);
        assert_eq!(connections_of(100, 256), 100);
    }

    #[test]
    fn a_folder_in_memory_is_one_that_forgets_also_before_it_is_made() {
        // Linux has it for POSIX shared memory.
        let why = forgets(Path::new("/dev/shm/not/made/yet"));
        assert!(why.is_some_and(|why| why.contains("tmpfs")), "{why:?}");
        assert_eq!(forgets(Path::new("/proc")), None);
    }
}
