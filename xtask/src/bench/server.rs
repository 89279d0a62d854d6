//! Runs a benchmarked system as a child process.

use super::cgroup::Cgroup;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for a start. On a slow machine, nine million series take minutes.
const READY_WAIT_MAX: Duration = Duration::from_mins(9);
const READY_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum System {
    Sarsen,
    /// The build of Sarsen in `--baseline`
    Baseline,
    Victoria,
    Prometheus,
    /// The load balancer for the servers in `upstreams.conf`, beside its folder.
    #[value(skip)]
    Nginx,
}

impl System {
    pub fn is_sarsen(self) -> bool {
        matches!(self, System::Sarsen | System::Baseline)
    }
}

/// A running server, killed on drop.
pub struct Server {
    pub system: System,
    dir: PathBuf,
    pub port: u16,
    pub graphite_port: u16,
    pub cluster_port: u16,
    command: Command,
    child: Child,
    _cgroup: Option<Cgroup>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Server {
    /// Empties `dir`, starts the system and waits until it is ready. `command` is its program, without flags.
    pub fn start(
        system: System,
        dir: PathBuf,
        mut command: Command,
        cgroup: Option<Cgroup>,
    ) -> Result<Server> {
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
        }
        fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        let listen = || TcpListener::bind("127.0.0.1:0").context("looking for a port");
        let [port, graphite_port, cluster_port] = [listen()?, listen()?, listen()?]
            .map(|listener| listener.local_addr().map_or(0, |address| address.port()));
        let log = fs::OpenOptions::new().create(true).append(true).open(dir.join("log"));
        let log = log.context("opening the server's log")?;
        add_flags(&mut command, system, &dir, [port, graphite_port, cluster_port])?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("starting {system:?}"))?;
        let mut server =
            Server { system, dir, port, graphite_port, cluster_port, command, child, _cgroup: cgroup };
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Kills the process, restarts it on the same data and waits until it is ready.
    pub fn restart(&mut self) -> Result<()> {
        self.kill();
        self.child = self.command.spawn().with_context(|| format!("starting {:?} again", self.system))?;
        self.wait_until_ready()
    }

    /// Like [`Server::restart`], with a further flag.
    pub fn restart_with(&mut self, flag: &str) -> Result<()> {
        self.command.arg(flag);
        self.restart()
    }

    pub fn kill(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        let path = if self.system == System::Victoria { "/health" } else { "/-/ready" };
        self.wait_until("get ready", READY_WAIT_MAX, READY_PAUSE, |server| {
            Ok(server.call("GET", path).is_ok())
        })
    }

    /// Polls `is_done` every `pause`, for at most `limit`. On timeout or exit, the error includes the server's log.
    pub fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        pause: Duration,
        is_done: impl Fn(&Server) -> Result<bool>,
    ) -> Result<()> {
        let (began, system, log) = (Instant::now(), self.system, self.dir.join("log"));
        let text = || fs::read_to_string(&log).unwrap_or_default();
        while !is_done(self)? {
            if let Some(status) = self.child.try_wait().context("waiting for the server")? {
                bail!("{system:?} ended with {status}:\n{}", text());
            }
            ensure!(began.elapsed() < limit, "timed out waiting for {system:?} to {what}:\n{}", text());
            std::thread::park_timeout(pause);
        }
        Ok(())
    }

    /// Sends a request without a body and returns the response body.
    pub fn call(&self, method: &str, path: &str) -> Result<String> {
        self.request(method, path, "", &[])
    }

    /// Sends a request and returns the response body. Any status other than 200 and 204 is an error.
    pub fn request(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(READY_WAIT_MAX))?;
        // HTTP/1.0 has no chunked encoding: the body ends when the connection closes.
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if matches!(head.split(' ').nth(1), Some("200" | "204")) => {
                Ok(body.to_owned())
            }
            _ => bail!("{:?} answers {method} {path} with {answer}", self.system),
        }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the CPU time of the process in seconds. `/proc` counts only in ticks, or omits the threads that ended.
    #[expect(unsafe_code, reason = "the standard library cannot read the CPU clock of another process")]
    pub fn cpu_s(&self) -> Result<f64> {
        // Linux's id for the CPU clock of a process. Not all systems have `clock_getcpuclockid`.
        let (clock, mut time) = ((!self.pid() << 3 | 2) as libc::clockid_t, libc::timespec::default());
        // SAFETY: the call writes only to `time`.
        let is_read = unsafe { libc::clock_gettime(clock, &mut time) } == 0;
        ensure!(is_read, "cannot read the CPU time of {:?}", self.system);
        Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
    }

    /// Returns the resident memory of the process.
    pub fn memory_mib(&self) -> Result<f64> {
        self.status_mib("VmRSS:")
    }

    pub fn peak_memory_mib(&self) -> Result<f64> {
        self.status_mib("VmHWM:")
    }

    fn status_mib(&self, field: &str) -> Result<f64> {
        Ok(number_after(&fs::read_to_string(format!("/proc/{}/status", self.pid()))?, field)? / 1024.0)
    }

    /// Returns the number of bytes that the process has written to disk.
    pub fn written_bytes(&self) -> Result<f64> {
        number_after(&fs::read_to_string(format!("/proc/{}/io", self.pid()))?, "write_bytes:")
    }

    /// Returns the number of bytes that the process has read from files, including those in the kernel's cache.
    pub fn read_bytes(&self) -> Result<f64> {
        number_after(&fs::read_to_string(format!("/proc/{}/io", self.pid()))?, "rchar:")
    }

    /// Returns whether the node's cluster is safe, and moves no shard.
    pub fn is_safe(&self) -> Result<bool> {
        let status: serde_json::Value = serde_json::from_str(&self.call("GET", "/api/v1/status/cluster")?)?;
        Ok(status["data"]["safety"] == "safe" && status["data"]["shards"]["moving"] == 0)
    }

    /// Returns the value of one of the server's own metrics that has no labels.
    pub fn metric(&self, name: &str) -> Result<f64> {
        number_after(&self.call("GET", "/metrics")?, name)
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }
}

/// Returns the CPU time of all servers in seconds.
pub fn cpu_s(servers: &[Server]) -> Result<f64> {
    servers.iter().map(Server::cpu_s).sum()
}

/// Returns the second word of the line that starts with the word `key`.
fn number_after(text: &str, key: &str) -> Result<f64> {
    let mut lines = text.lines().map(str::split_whitespace);
    let number = lines.find_map(|mut words| words.next().filter(|word| *word == key).and(words.next()));
    Ok(number.with_context(|| format!("{key} is missing"))?.parse()?)
}

fn add_flags(command: &mut Command, system: System, dir: &Path, ports: [u16; 3]) -> Result<()> {
    let [address, graphite, cluster] = ports.map(|port| format!("127.0.0.1:{port}"));
    let data = dir.join("data").display().to_string();
    match system {
        System::Sarsen | System::Baseline => {
            command.args(["--data-dir", &data, "--http-listen", &address, "--cluster-listen", &cluster])
        }
        System::Victoria => command
            .args(["-retentionPeriod=100y", "-loggerLevel=WARN"])
            .args([format!("-storageDataPath={data}"), format!("-httpListenAddr={address}")])
            .arg(format!("-graphiteListenAddr={graphite}"))
            .args(["-search.latencyOffset=0s", "-search.maxSeries=1000000"]),
        System::Nginx => {
            fs::write(dir.join("nginx.conf"), include_str!("nginx.conf").replace("ADDRESS", &address))
                .context("configuring nginx")?;
            command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir)
        }
        System::Prometheus => {
            let config = dir.join("prometheus.yml");
            fs::write(&config, "storage: {tsdb: {out_of_order_time_window: 30m}}\n")
                .with_context(|| format!("writing {}", config.display()))?;
            command
                .args(["--storage.tsdb.retention.time=100y", "--log.level=warn"])
                .arg("--web.enable-remote-write-receiver")
                .arg(format!("--config.file={}", config.display()))
                .args([format!("--storage.tsdb.path={data}"), format!("--web.listen-address={address}")])
        }
    };
    Ok(())
}
