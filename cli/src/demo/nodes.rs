//! The processes of the demo, and their temporary folder. Both are removed on drop and on a signal.

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rustix::process::{Signal, set_parent_process_death_signal};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};

/// The zone of each node. It also names the node's files.
pub const ZONES: [&str; 4] = ["a", "b", "c", "d"];

/// The nodes' `node_loss_grace`.
pub const GRACE: &str = "10s";

/// The address for which a node chooses a free port.
const ANY_PORT: &str = "127.0.0.1:0";

pub struct Nodes {
    pub dir: PathBuf,
    /// The URL of the first node.
    pub url: String,
    running: Arc<Mutex<Running>>,
}

struct Running {
    dir: Option<tempfile::TempDir>,
    /// The processes, by their index in [`ZONES`].
    children: BTreeMap<usize, Child>,
    /// The exit code after a signal.
    exit_code: i32,
}

impl Running {
    fn kill(&mut self, index: usize) {
        if let Some(mut child) = self.children.remove(&index) {
            // An error means that the process has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn clean_up(&mut self) {
        (0..ZONES.len()).for_each(|index| self.kill(index));
        self.dir = None;
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.running.lock().clean_up();
    }
}

impl Nodes {
    pub fn new() -> Result<Nodes> {
        let running = Arc::new(Mutex::new(Running { dir: None, children: BTreeMap::new(), exit_code: 130 }));
        exit_on_signal(running.clone())?;
        let url = format!("http://{}", TcpListener::bind(ANY_PORT)?.local_addr()?);
        let create = || tempfile::Builder::new().prefix("sarsen-demo-").tempdir();
        let dir =
            running.lock().dir.insert(create().context("set TMPDIR to a writable folder")?).path().to_owned();
        Ok(Nodes { dir, url, running })
    }

    pub fn start_first(&self) -> Result<()> {
        self.spawn(0, &[("SARSEN_HTTP_LISTEN", self.url.trim_start_matches("http://"))])
    }

    /// Starts the nodes that join the first one, whose cluster address is `join`.
    pub fn start_others(&self, join: &str) -> Result<()> {
        let token = fs::read_to_string(self.dir.join(ZONES[0]).join("join-token"))
            .context("reading the join token")?;
        let settings =
            [("SARSEN_HTTP_LISTEN", ANY_PORT), ("SARSEN_JOIN", join), ("SARSEN_JOIN_TOKEN", token.trim())];
        (1..ZONES.len()).try_for_each(|index| self.spawn(index, &settings))
    }

    fn log(&self, index: usize) -> PathBuf {
        self.dir.join(ZONES[index]).with_extension("log")
    }

    fn spawn(&self, index: usize, settings: &[(&str, &str)]) -> Result<()> {
        let mut running = self.running.lock();
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "server",
            "--zone",
            ZONES[index],
            "--cluster-listen",
            ANY_PORT,
            "--node-loss-grace",
            GRACE,
        ]);
        command.args(["--limits-disk-free-min", "16MiB", "--data-dir"]).arg(self.dir.join(ZONES[index]));
        // The user's own settings could name a real data directory or cluster.
        command.env_clear().envs(settings.iter().copied());
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log(index))?;
        // In a group of its own, a node does not get the terminal's Ctrl-C.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0);
        #[expect(unsafe_code, reason = "the closure makes one system call, and neither allocates nor locks")]
        unsafe {
            command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
        }
        running.children.insert(index, command.spawn().context("starting a node")?);
        Ok(())
    }

    /// Fails if a node has exited by itself.
    pub fn check(&self) -> Result<()> {
        for (index, child) in &mut self.running.lock().children {
            if let Some(status) = child.try_wait()? {
                let log = fs::read_to_string(self.log(*index)).unwrap_or_default();
                bail!(
                    "the node in zone {} has ended ({status}): {}",
                    ZONES[*index],
                    log.lines().last().unwrap_or("")
                );
            }
        }
        Ok(())
    }

    /// Kills a node, and deletes its data directory.
    pub fn destroy(&self, index: usize) -> Result<()> {
        let mut running = self.running.lock();
        running.kill(index);
        fs::remove_dir_all(self.dir.join(ZONES[index])).context("deleting a data directory")
    }

    /// Leaves the nodes running. A signal then ends the program successfully.
    pub fn run_until_interrupted(&self) -> ! {
        self.running.lock().exit_code = 0;
        loop {
            std::thread::park();
        }
    }
}

/// Starts a thread that cleans up and ends the program at SIGINT, SIGTERM or SIGHUP.
fn exit_on_signal(running: Arc<Mutex<Running>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listen = |kind| runtime.block_on(async { signal(kind) });
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        // The lock is held until the exit, so that the main thread starts no further node.
        let mut running = running.lock();
        // The load would report the nodes that it no longer reaches.
        let mut errors = std::io::stderr().lock();
        running.clean_up();
        let _ = writeln!(errors, "stopped the nodes, and deleted their data");
        std::process::exit(running.exit_code);
    });
    Ok(())
}
