//! Startup checks of the process's environment: the open file limit, memory, and the data directory's file system.

use crate::VERSION;
use crate::config::Config;
use crate::process;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// File descriptors reserved for everything except HTTP connections, such as blocks, the WAL and peer connections.
const FILES_OTHER: u64 = 1000;

/// Maximum number of further files that stay open for reads. A day of 256 shards has about as many.
const FILES_CACHED_MAX: u64 = 4096;

/// Memory budget that one connection needs. Its buffers take up to a third of this.
const BUDGET_BYTES_PER_CONNECTION: u64 = 192 << 10;

/// Raises the soft limit on open files to the hard limit. Shells and service managers default to 1,024 for
/// compatibility with programs that use `select`.
pub fn raise_files_max() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
}

fn files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the connection limit of each port, reduced if needed to reserve file descriptors for other uses. At most half
/// of the open file limit is reserved.
pub fn connections_max(config: &Config) -> u64 {
    connections_of(connections_in_memory(config) * ports(config), files_max()) / ports(config)
}

/// Returns the number of file descriptors that can keep blocks open: half of those that nothing else may need.
pub fn spare_files(config: &Config) -> usize {
    let needed = FILES_OTHER + connections_in_memory(config) * ports(config);
    (files_max().saturating_sub(needed) / 2).min(FILES_CACHED_MAX) as usize
}

fn ports(config: &Config) -> u64 {
    1 + [&config.otlp_grpc_listen, &config.graphite_listen].into_iter().flatten().count() as u64
}

/// Returns the configured connection limit of each port, reduced to what fits into the memory budget.
fn connections_in_memory(config: &Config) -> u64 {
    let budget = crate::memory::ledger(&config.limits).budget();
    config.limits.connections_max.min(budget / BUDGET_BYTES_PER_CONNECTION / ports(config))
}

fn connections_of(wanted: u64, files_max: u64) -> u64 {
    wanted.min(files_max - FILES_OTHER.min(files_max / 2))
}

/// Logs the available resources for later diagnosis, and warns about a low file limit or a volatile file system.
pub fn log(config: &Config) {
    let (files_max, connections) = (files_max(), connections_max(config));
    tracing::info!(
        version = VERSION,
        cpus = process::cpus(),
        memory_bytes = crate::memory::limit_bytes(&config.limits),
        files_max,
        "starting"
    );
    if connections < connections_in_memory(config) {
        tracing::warn!(
            files_max,
            connections,
            "the open file limit allows fewer connections than `limits.connections_max`; raise that limit (ulimit -n, LimitNOFILE)"
        );
    }
    if let Some(why) = volatility_warning(&config.data_dir) {
        tracing::warn!(data_dir = %config.data_dir.display(), "{why}; docs/operate/disks.md lists suitable file systems");
    }
}

/// Returns a warning if `dir` is on a file system that does not persist data.
fn volatility_warning(dir: &Path) -> Option<&'static str> {
    // The directory may not exist yet, so check its nearest existing ancestor.
    let dir = std::path::absolute(dir).ok()?;
    let found = dir.ancestors().find_map(|dir| rustix::fs::statfs(dir).ok())?;
    // Magic numbers from statfs(2).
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

/// Returns the environment variables whose names and values are valid UTF-8.
pub fn variables() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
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
        // Linux mounts a tmpfs here for POSIX shared memory.
        let why = volatility_warning(Path::new("/dev/shm/not/made/yet"));
        assert!(why.is_some_and(|why| why.contains("tmpfs")), "{why:?}");
        assert_eq!(volatility_warning(Path::new("/proc")), None);
    }
}
