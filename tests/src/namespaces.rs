//! Runs a test in its own network and mount namespaces.
//!
//! The test re-executes itself in new namespaces. Its mounts and network devices disappear when that process exits.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Environment variable that is set in the inner process.
const INSIDE: &str = "SARSEN_TEST_NETWORK";

/// Returns `true` inside the namespaces. Outside them, reruns the current test inside and returns `false` if it passes.
///
/// # Panics
/// If the inner test fails or cannot run, for example without root. Mark the test `#[ignore = "needs root"]`.
pub fn inside() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    // The test harness names each test's thread after the test.
    let thread = std::thread::current();
    let name = thread.name().expect("`inside` is called on the test's own thread");
    let mut child = Command::new("unshare")
        .args(["--mount", "--net"])
        .arg(std::env::current_exe().expect("this program has a path"))
        .args([name, "--exact", "--include-ignored", "--nocapture"])
        .env(INSIDE, "yes")
        .stdout(Stdio::piped())
        .spawn()
        .expect("unshare(1) is installed");
    let mut has_passed = false;
    for line in BufReader::new(child.stdout.take().expect("it is piped")).split(b'\n').map_while(Result::ok) {
        has_passed |= line.starts_with(b"test result: ok. 1 passed;");
        println!("| {}", String::from_utf8_lossy(&line));
    }
    let status = child.wait().expect("a child can be waited for");
    assert!(
        status.success() && has_passed,
        "{name} failed or did not run in its namespaces, which need root ({status})"
    );
    false
}

/// Runs a command, split at whitespace without quoting. Panics with its stderr if it fails.
pub fn run(command: &str) {
    if let Err(failure) = attempt(command) {
        panic!("{failure}");
    }
}

/// Like [`run`], but returns a failure as `Err`.
pub fn attempt(command: &str) -> Result<(), String> {
    let mut words = command.split_whitespace();
    let output = Command::new(words.next().expect("a command")).args(words).stdin(Stdio::null()).output();
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr);
            Err(format!("{command}: {}: {}", output.status, said.trim()))
        }
        Err(error) => Err(format!("{command}: {error}")),
    }
}

/// Brings up loopback and mounts a private `/run/netns`, so that namespace names are invisible to other tests.
pub fn prepare() {
    run("ip link set lo up");
    run("mkdir -p /run/netns");
    run("mount -t tmpfs tmpfs /run/netns");
}
