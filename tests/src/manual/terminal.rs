//! A shell in a temporary directory that runs examples as a reader of the manual would.

use super::page::{Example, shows};
use crate::client::Client;
use crate::process::{BOUND, Process, binary, free_port, profile_dir};
use crate::until::until;
use regex::{Captures, Regex};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// The default address of a node's HTTP API.
pub const HTTP: &str = "127.0.0.1:7420";

/// Runs examples with the binaries under test. Default addresses and every `host:74xx` map to free loopback ports.
pub struct Terminal {
    /// The nodes started by examples, in start order.
    pub nodes: Vec<Process>,
    addresses: BTreeMap<String, String>,
    placeholders: BTreeMap<&'static str, String>,
    started_count: usize,
    dir: TempDir,
}

impl Terminal {
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Terminal {
        let dir = tempfile::tempdir().expect("a temporary folder can be made");
        let (addresses, placeholders) = Default::default();
        let terminal = Terminal { nodes: Vec::new(), addresses, placeholders, started_count: 0, dir };
        // Without these options, curl succeeds regardless of the HTTP status.
        terminal.write(".curlrc", "fail-with-body\nfail-early\nsilent\nshow-error\n");
        terminal.write(".variables", "");
        terminal
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file can be written");
    }

    /// Replaces `placeholder` in later commands and their expected output.
    pub fn fill(&mut self, placeholder: &'static str, value: impl ToString) {
        self.placeholders.insert(placeholder, value.to_string());
    }

    /// Maps the address `shown` in a page to a server that the test has started.
    pub fn route(&mut self, shown: &str, real: &str) {
        self.addresses.insert(shown.into(), real.trim_start_matches("http://").into());
    }

    /// Returns the real address for the address `shown` in a page, allocating a port on first use.
    pub fn address(&mut self, shown: &str) -> String {
        self.addresses.entry(shown.into()).or_insert_with(|| format!("127.0.0.1:{}", free_port())).clone()
    }

    pub fn client(&mut self, shown: &str) -> Client {
        Client::at(&self.address(shown))
    }

    /// Runs examples in order, and returns the output of the last.
    pub fn run(&mut self, examples: Vec<Example>) -> String {
        examples.iter().fold(String::new(), |_, example| self.check(&example.command, &example.output))
    }

    /// Runs a command, which must succeed and print `shown`. A server is left running once it is ready.
    ///
    /// Other commands are retried until they pass, because a page shows the state after the cluster has settled.
    pub fn check(&mut self, command: &str, shown: &str) -> String {
        assert!(!command.contains("sudo "), "`{command}` would change this machine: add it to `EXEMPT`");
        let shown = &self.filled(shown);
        if command.starts_with("sarsen server") {
            let listen = command.split_whitespace().skip_while(|word| *word != "--http-listen").nth(1);
            let client = self.client(listen.unwrap_or(HTTP));
            let mut node = self.spawn(command);
            node.await_ready(|| client.is_ok("/-/ready"));
            let printed = await_output(&node, command, shown);
            self.nodes.push(node);
            return printed;
        }
        if command.contains(" --watch") {
            assert!(!shown.is_empty(), "`{command}` never ends: show the output to wait for");
            return await_output(&self.spawn(command), command, shown);
        }
        until(&format!("`{command}` to succeed and print {shown:?}"), BOUND, || {
            let mut shell = self.start(&format!("{command}\nexport -p | grep -v ' SARSEN_' > ~/.variables"));
            let (status, printed) = (shell.await_end(), shell.output());
            // Pages show only the `data` field of a JSON response, unless it has warnings.
            let data = printed.trim_end().strip_prefix(r#"{"status":"success","data":"#);
            let data = data.and_then(|data| data.strip_suffix('}'));
            let data = data.filter(|_| !shown.contains(r#","warnings":"#)).unwrap_or(&printed);
            if status.success() && shows(data, shown) {
                Ok(printed)
            } else {
                Err(format!("{status}\n{printed}"))
            }
        })
    }

    /// Starts a program that keeps running, without waiting for it.
    pub fn spawn(&mut self, command: &str) -> Process {
        self.start(&format!("exec {command}"))
    }

    fn filled(&self, text: &str) -> String {
        self.placeholders.iter().fold(text.into(), |text, (from, to)| text.replace(from, to))
    }

    fn start(&mut self, command: &str) -> Process {
        let address = Regex::new(r"[\w.]+:74\d\d\b").expect("a pattern");
        let script = address.replace_all(command, |found: &Captures| self.address(&found[0])).into_owned();
        let script = self.filled(&script);
        // With `--release`, the database binary is in a different target directory than the other programs.
        let folders = [binary().with_file_name(""), profile_dir(), profile_dir().join("examples")];
        let programs = std::env::join_paths(folders).expect("folders without a colon");
        let mut shell = Command::new("bash");
        shell.args(["-o", "pipefail", "-ec", &format!("set -a; . ~/.variables\n{script}")]);
        // Hide the developer's own profiles and kubeconfig, because some examples delete data.
        shell.env_clear().env("HOME", self.dir.path()).current_dir(self.dir.path());
        shell.env("KUBECONFIG", self.path("kubeconfig"));
        shell.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default()));
        shell.env("SARSEN_URL", self.client(HTTP).url()).env("SARSEN_HTTP_LISTEN", self.address(HTTP));
        shell.env("SARSEN_CLUSTER_LISTEN", self.address("127.0.0.1:7421"));
        shell.env("SARSEN_LIMITS_DISK_FREE_MIN", "1MiB");
        self.started_count += 1;
        Process::start(command, &mut shell, &self.path(&format!("{}.log", self.started_count)))
    }
}

fn await_output(process: &Process, command: &str, shown: &str) -> String {
    until(&format!("`{command}` to print {shown:?}"), 2 * BOUND, || {
        let printed = process.output();
        if shows(&printed, shown) { Ok(printed) } else { Err(printed) }
    })
}
