//! Starts Debian's builds of Prometheus, the node exporter, vmagent and VictoriaMetrics.

use crate::client::Client;
use crate::process::{Process, free_port};
use std::fs;
use std::path::Path;
use std::process::Command;

/// A running third-party server.
pub struct Peer {
    pub process: Process,
    pub client: Client,
    /// The HTTP port.
    pub port: u16,
}

impl Peer {
    fn start(name: &str, command: &mut Command, port: u16, dir: &Path, ready: &str) -> Peer {
        let mut process = Process::start(name, command, &dir.join(format!("{name}.log")));
        let client = Client::new(port);
        process.await_ready(|| client.is_ok(ready));
        Peer { process, client, port }
    }
}

/// A scrape job: its name and its target's port. Jobs are scraped every second.
pub type Job<'a> = (&'a str, u16);

/// Starts a node exporter, which exposes this machine's metrics.
pub fn node_exporter(dir: &Path) -> Peer {
    let port = free_port();
    let mut command = Command::new("prometheus-node-exporter");
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    // With all collectors, the scrapes of a busy machine time out, and then queue up behind each other.
    let collectors = "cpu diskstats filesystem loadavg meminfo netdev netstat pressure stat time uname";
    command.arg("--collector.disable-defaults");
    command.args(collectors.split(' ').map(|name| format!("--collector.{name}")));
    Peer::start("prometheus-node-exporter", &mut command, port, dir, "/metrics")
}

/// Starts a Prometheus on `port` that scrapes `jobs` and writes to `remote_write`. It also accepts remote write.
pub fn prometheus(dir: &Path, port: u16, jobs: &[Job], remote_write: &str) -> Peer {
    prometheus_to(dir, port, jobs, &[remote_write])
}

/// Like [`prometheus`], with any number of remote-write URLs.
pub fn prometheus_to(dir: &Path, port: u16, jobs: &[Job], remote_write: &[&str]) -> Peer {
    let mut config = scrape_config(jobs) + "remote_write:\n";
    for url in remote_write {
        config += &format!(
            "  - url: {url}\n    queue_config: {{batch_send_deadline: 1s, min_backoff: 100ms}}\n    \
             metadata_config: {{send: true, send_interval: 5s}}\n"
        );
    }
    prometheus_with(dir, port, &config, &[])
}

/// Starts a Prometheus on `port` with the given configuration and extra arguments. Its files are in `dir`.
pub fn prometheus_with(dir: &Path, port: u16, config: &str, arguments: &[&str]) -> Peer {
    fs::create_dir_all(dir).expect("a folder can be made");
    let path = dir.join("prometheus.yml");
    fs::write(&path, config).expect("the configuration can be written");
    let mut command = Command::new("prometheus");
    command
        .arg(format!("--config.file={}", path.display()))
        .arg(format!("--storage.tsdb.path={}", dir.join("prometheus").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .args(["--web.enable-remote-write-receiver", "--log.level=warn"])
        .args(arguments);
    Peer::start("prometheus", &mut command, port, dir, "/-/ready")
}

/// Starts a Prometheus that scrapes nothing and accepts remote write, including native histograms.
pub fn prometheus_of_histograms(dir: &Path) -> Peer {
    let port = free_port();
    let path = dir.join("prometheus.yml");
    fs::write(&path, scrape_config(&[])).expect("the configuration can be written");
    let mut command = Command::new("prometheus");
    command
        .arg(format!("--config.file={}", path.display()))
        .arg(format!("--storage.tsdb.path={}", dir.join("prometheus").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .args([
            "--enable-feature=native-histograms",
            "--web.enable-remote-write-receiver",
            "--log.level=warn",
        ]);
    Peer::start("prometheus", &mut command, port, dir, "/-/ready")
}

/// Starts a vmagent that scrapes `jobs` and writes to `remote_write`, prefixing every metric name with `vm:`.
pub fn vmagent(dir: &Path, jobs: &[Job], remote_write: &str, arguments: &[&str]) -> Peer {
    let port = free_port();
    let path = dir.join("vmagent.yml");
    fs::write(&path, scrape_config(jobs)).expect("the configuration can be written");
    let relabel = dir.join("relabel.yml");
    let rule = "- {source_labels: [__name__], target_label: __name__, replacement: 'vm:$1'}\n";
    fs::write(&relabel, rule).expect("the configuration can be written");
    let mut command = Command::new("vmagent");
    command
        .arg(format!("-httpListenAddr=127.0.0.1:{port}"))
        .arg(format!("-promscrape.config={}", path.display()))
        .arg(format!("-remoteWrite.url={remote_write}"))
        .arg(format!("-remoteWrite.relabelConfig={}", relabel.display()))
        .arg(format!("-remoteWrite.tmpDataPath={}", dir.join("vmagent").display()))
        .args(["-remoteWrite.flushInterval=1s", "-loggerLevel=WARN"])
        .args(arguments);
    Peer::start("vmagent", &mut command, port, dir, "/health")
}

/// Returns a Prometheus configuration that scrapes `jobs`.
pub fn scrape_config(jobs: &[Job]) -> String {
    let mut config = "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs:\n".to_owned();
    for (name, port) in jobs {
        config += &format!("  - job_name: {name}\n    static_configs: [{{targets: ['127.0.0.1:{port}']}}]\n");
    }
    config
}

/// Starts a VictoriaMetrics server with a retention of 100 years.
pub fn victoria_metrics(dir: &Path) -> Peer {
    let port = free_port();
    let mut command = Command::new("victoria-metrics");
    command
        .arg(format!("-httpListenAddr=127.0.0.1:{port}"))
        .arg(format!("-storageDataPath={}", dir.join("victoria-metrics").display()))
        .args(["-retentionPeriod=100y", "-loggerLevel=WARN"]);
    Peer::start("victoria-metrics", &mut command, port, dir, "/health")
}
