//! Resource usage and limits of this process, read from `/proc`.

use std::path::Path;
use std::sync::OnceLock;

/// A snapshot of the process's resource usage.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// User plus system CPU time.
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub threads: u64,
    /// Process start time, in Unix seconds.
    pub start_seconds: f64,
    pub open_fds: u64,
    /// Soft limit on open file descriptors.
    pub max_fds: u64,
}

/// Clock ticks per second in `/proc`. Linux fixes this at 100 for user space on every architecture.
const TICKS: f64 = 100.0;

impl Usage {
    /// Reads the current usage. Returns `None` if `/proc` is unavailable.
    pub fn read() -> Option<Usage> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The command name in parentheses may contain anything, so split after it. The next field is number 3, `state`.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
        let max_fds = limits
            .lines()
            .find_map(|l| l.strip_prefix("Max open files"))
            .and_then(|l| l.split_ascii_whitespace().next()?.parse().ok())
            .unwrap_or(0);
        Some(Usage {
            cpu_seconds: (field(14)? + field(15)?) as f64 / TICKS,
            resident_bytes: kib(&status, "VmRSS:")? * 1024,
            virtual_bytes: field(23)?,
            threads: field(20)?,
            start_seconds: boot_seconds()? + field(22)? as f64 / TICKS,
            open_fds: std::fs::read_dir("/proc/self/fd").ok()?.count() as u64,
            max_fds,
        })
    }
}

fn boot_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|l| l.strip_prefix("btime "))?.trim().parse().ok()
}

/// Returns the number of CPUs available to this process. Cached, because the lookup reads several files.
pub fn cpus() -> u64 {
    static CPUS: OnceLock<u64> = OnceLock::new();
    *CPUS.get_or_init(|| std::thread::available_parallelism().map_or(1, |n| n.get() as u64))
}

/// Returns the resident memory that is not backed by files, which the kernel cannot reclaim.
pub fn anonymous_bytes() -> Option<u64> {
    kib(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:").map(|kib| kib * 1024)
}

/// Returns the number after `key` in a file such as `/proc/meminfo`.
fn kib(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the memory available to this process: the smaller of physical memory and the cgroup limit. Cached.
pub fn memory_bytes() -> Option<u64> {
    static BYTES: OnceLock<Option<u64>> = OnceLock::new();
    *BYTES.get_or_init(|| {
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
        let machine = kib(&meminfo, "MemTotal:")? * 1024;
        Some(crate::cgroup::memory_bytes(Path::new("/")).map_or(machine, |limit| limit.min(machine)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_plausible() {
        let usage = Usage::read().unwrap();
        assert!(usage.resident_bytes > 1 << 20 && usage.resident_bytes < usage.virtual_bytes);
        assert!(usage.threads >= 1 && usage.open_fds >= 3 && usage.max_fds >= usage.open_fds);
        let now = crate::time::now().0 as f64 / 1000.0;
        assert!(usage.start_seconds > now - 86_400.0 && usage.start_seconds <= now + 2.0);
        assert!(memory_bytes().unwrap() > 64 << 20);
    }
}
