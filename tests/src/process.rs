//! Starts and controls the child processes of tests.

use crate::client::Client;
use crate::log::Log;
use crate::random::{Random, now};
use crate::until::until;
use std::fs::{self, OpenOptions};
use std::io;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// The unit of CPU time in `/proc`. `CLK_TCK` is 100 on all current Linux platforms.
const CPU_TICK: Duration = Duration::from_millis(10);

/// Timeout for a process to become ready or exit. It is generous because other tests may load the machine.
pub const BOUND: Duration = Duration::from_secs(120);

/// Returns an unused port that is reserved against other running tests.
///
/// The port is below the kernel's ephemeral range, so that no outgoing connection takes it before the server binds
/// it or while the server restarts.
pub fn free_port() -> u16 {
    let mut random = Random::new(now().as_nanos() as u64 ^ u64::from(std::process::id()) << 32);
    until("a free port", BOUND, || {
        let port = 12_000 + random.below(20_000) as u16;
        reserve(port).map(|()| port).map_err(|error| format!("{port}: {error}"))
    })
}

/// Reserves a port until this process exits. The lock is an abstract socket, because abstract names and ports are
/// both scoped to a network namespace.
fn reserve(port: u16) -> io::Result<()> {
    let lock = UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("sarsen-test-port-{port}"))?)?;
    TcpListener::bind(("127.0.0.1", port))?;
    std::mem::forget(lock);
    Ok(())
}

/// A child process. Dropping it kills the process, and fails the test if its log has a panic.
pub struct Process {
    name: String,
    child: Child,
    log: Log,
}

impl Process {
    /// Starts `command` and appends its stdout and stderr to the file `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> Process {
        let errors = OpenOptions::new().create(true).append(true).open(log).expect("the log can be written");
        Process::start_with_errors(name, command, log, errors.into())
    }

    /// Like [`Process::start`], but redirects stderr to `errors`.
    pub fn start_with_errors(name: &str, command: &mut Command, log: &Path, errors: Stdio) -> Process {
        let output = OpenOptions::new().create(true).append(true).open(log).expect("the log can be written");
        let child = command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .unwrap_or_else(|error| panic!("starting {name} ({command:?}): {error}"));
        Process { name: name.into(), child, log: Log::open(log).expect("the log can be read") }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the contents of the process's log file.
    pub fn output(&self) -> String {
        self.log.text()
    }

    /// Waits until the output contains `text`, and returns it. A process may answer before it has written a line.
    pub fn await_output(&self, text: &str) -> String {
        until(&format!("{text:?} in the output of {}", self.name), BOUND, || {
            let output = self.output();
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
    }

    /// Waits until `ready` returns true. Panics with the process's output if it exits first or the wait times out. The
    /// timeout restarts whenever a node reports progress in opening its data.
    pub fn await_ready(&mut self, mut ready: impl FnMut() -> bool) {
        let progress = |output: &str| output.matches("msg=opening").count();
        let mut is_ready = false;
        while !is_ready {
            let before = progress(&self.output());
            until(&format!("{} to be ready", self.name), BOUND, || {
                if let Some(status) = self.child.try_wait().expect("a child can be waited for") {
                    panic!("{} ended with {status}:\n{}", self.name, self.output());
                }
                is_ready = ready();
                if is_ready {
                    return Ok(());
                }
                let output = self.output();
                (progress(&output) > before).then_some(()).ok_or(format!("not ready; its output:\n{output}"))
            });
        }
    }

    /// Waits until the process exits.
    pub fn await_end(&mut self) -> ExitStatus {
        until(&format!("{} to end", self.name), BOUND, || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            Ok(None) => Err(format!("still running; its output:\n{}", self.log.text())),
            Err(error) => Err(error.to_string()),
        })
    }

    /// Sends SIGKILL and waits until the process exits.
    pub fn kill(&mut self) {
        self.child.kill().expect("a child can be killed");
        self.child.wait().expect("a child can be waited for");
    }

    /// Sends SIGTERM and waits until the process exits.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(libc::SIGTERM);
        self.await_end()
    }

    pub fn signal(&self, signal: libc::c_int) {
        #[expect(
            unsafe_code,
            reason = "kill(2) takes two integers; the child has not been waited for, so the id is its own"
        )]
        let result = unsafe { libc::kill(self.pid() as libc::pid_t, signal) };
        assert_eq!(result, 0, "a child can be signalled");
    }

    /// Returns the resident memory in bytes.
    pub fn memory(&self) -> u64 {
        self.status_kib("VmRSS:") * 1024
    }

    /// Returns the resident bytes of mapped files, such as the program.
    pub fn memory_of_files(&self) -> u64 {
        self.status_kib("RssFile:") * 1024
    }

    /// Returns the peak resident memory in bytes.
    pub fn memory_peak(&self) -> u64 {
        self.status_kib("VmHWM:") * 1024
    }

    /// Returns the user and system CPU time used so far, with a resolution of 10 ms.
    pub fn cpu(&self) -> Duration {
        let path = format!("/proc/{}/stat", self.pid());
        let stat = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        // In proc_pid_stat(5), utime and stime are fields 14 and 15. Count from the end of field 2, the process name,
        // because it may contain spaces.
        let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().skip(11).take(2));
        let ticks =
            fields.into_iter().flatten().map(|ticks| ticks.parse::<u32>().expect("a number of ticks"));
        CPU_TICK * ticks.sum::<u32>()
    }

    fn status_kib(&self, key: &str) -> u64 {
        let path = format!("/proc/{}/status", self.pid());
        let status = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let line = status.lines().find_map(|line| line.strip_prefix(key));
        let number = line.and_then(|line| line.split_whitespace().next());
        number.and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("{path} has no {key}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            // Both calls fail only if the child has already exited.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
        self.log.assert_no_panic();
    }
}

/// Returns the path of `sarsen`: `$SARSEN_BIN` if set, otherwise the binary in this test's target directory.
pub fn binary() -> PathBuf {
    program("sarsen", "SARSEN_BIN")
}

/// Returns the path of the operator: `$SARSEN_OPERATOR_BIN` if set, otherwise the binary in the target directory.
pub fn operator_binary() -> PathBuf {
    program("sarsen-operator", "SARSEN_OPERATOR_BIN")
}

/// Returns the path of the kubectl plugin: `$KUBECTL_SARSEN_BIN` if set, otherwise the binary in the target directory.
pub fn plugin_binary() -> PathBuf {
    program("kubectl-sarsen", "KUBECTL_SARSEN_BIN")
}

/// Returns the output directory of the profile that built this program, such as `target/debug`.
pub(crate) fn profile_dir() -> PathBuf {
    // The depth of tests, benchmarks and examples below that directory depends on the version of Cargo.
    let own = std::env::current_exe().expect("this program has a path");
    let found = own.ancestors().find(|folder| folder.join("examples").is_dir());
    found.expect("this program is in Cargo's target directory").to_owned()
}

fn program(name: &str, variable: &str) -> PathBuf {
    let path = std::env::var_os(variable).map_or_else(|| profile_dir().join(name), PathBuf::from);
    assert!(
        path.is_file(),
        "there is no {name} at {path:?}: use `cargo xtask test -p tests`, or `cargo build --workspace --bins` before"
    );
    path
}

/// A running single-node database.
pub struct Sarsen {
    pub process: Process,
    pub client: Client,
    /// The HTTP port.
    pub port: u16,
}

impl Sarsen {
    /// Starts a node with its data in `dir/data` and its log in `dir/log`, and waits until it is ready.
    pub fn start(dir: &Path) -> Sarsen {
        Sarsen::start_at(dir, free_port())
    }

    /// Like [`Sarsen::start`], on the given HTTP port.
    pub fn start_at(dir: &Path, port: u16) -> Sarsen {
        Sarsen::start_with(dir, port, &[])
    }

    /// Like [`Sarsen::start_at`], with extra command-line arguments.
    pub fn start_with(dir: &Path, port: u16, arguments: &[&str]) -> Sarsen {
        Sarsen::spawn(dir, port, arguments).ready()
    }

    /// Like [`Sarsen::start_at`], with self-scraping disabled.
    pub fn start_silent(dir: &Path, port: u16) -> Sarsen {
        Sarsen::launch(dir, port, &[], &[("SARSEN_SELF_SCRAPE_INTERVAL", "0")]).ready()
    }

    /// Waits until the node is ready.
    pub fn ready(self) -> Sarsen {
        let mut sarsen = self;
        let client = sarsen.client.clone();
        sarsen.process.await_ready(|| client.is_ok("/-/ready"));
        sarsen
    }

    /// Starts a node without waiting for it to become ready.
    pub fn spawn(dir: &Path, port: u16, arguments: &[&str]) -> Sarsen {
        Sarsen::launch(dir, port, arguments, &[])
    }

    fn launch(dir: &Path, port: u16, arguments: &[&str], environment: &[(&str, &str)]) -> Sarsen {
        let mut command = Command::new(binary());
        node(&mut command, dir, port).args(arguments).envs(environment.iter().copied());
        let process = Process::start("sarsen", &mut command, &dir.join("log"));
        Sarsen::of(process, port)
    }

    /// Wraps a process that the caller started with the arguments from [`node`].
    pub fn of(process: Process, port: u16) -> Sarsen {
        Sarsen { process, client: Client::new(port), port }
    }
}

/// Adds the arguments for a single-node cluster with its data in `dir/data`. The kernel picks the cluster port.
pub fn node<'a>(command: &'a mut Command, dir: &Path, port: u16) -> &'a mut Command {
    command.arg("server").arg("--data-dir").arg(dir.join("data"));
    // The default is gigabytes, which a shared machine may not have.
    command.env("SARSEN_LIMITS_DISK_FREE_MIN", "1MiB");
    command.args(["--http-listen", &format!("127.0.0.1:{port}"), "--cluster-listen", "127.0.0.1:0"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_given_out_once() {
        assert_eq!(reserve(free_port()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
