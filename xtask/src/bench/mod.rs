//! `cargo xtask bench`: runs the same load on Sarsen, VictoriaMetrics and Prometheus in turn, each starting empty.
//!
//! The load comes from `sarsen bench`.

mod blocks;
mod bodies;
mod capacity;
mod cgroup;
mod churned;
mod cluster;
mod dashboards;
mod endurance;
mod head;
mod import;
mod ingest;
mod instance;
mod load;
mod plot;
mod protocols;
mod queries;
mod rebuild;
mod restart;
mod rollups;
mod server;
mod shard;
mod table;

use crate::process::must;
use crate::{peers, workspace};
use anyhow::{Context, Result, ensure};
use cgroup::Cgroup;
use server::{Server, System};
use std::ffi::OsString;
use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;
use table::Table;

#[derive(clap::Args)]
pub struct Options {
    /// Another build of Sarsen, for the system `baseline` and the part `queries`
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// Scenarios of the part `dashboards`
    #[arg(long, value_enum, value_delimiter = ',', default_value = "day,tenth,cluster,month")]
    dashboards: Vec<dashboards::Scenario>,
    /// Nodes of the clusters in the parts `cluster` and `queries`
    #[arg(long, value_delimiter = ',', default_value = "1")]
    nodes: Vec<NonZeroUsize>,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Part::Ingest])]
    parts: Vec<Part>,
    /// Draw Sarsen beside VictoriaMetrics in this SVG file; needs the parts `ingest`, `restart`, `head` and `blocks`
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// How often each system is measured; the tables show medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Active series of the parts `ingest`, `protocols`, `cluster`, `rebuild`, `capacity` and `endurance`
    #[arg(long, default_value_t = 100_000)]
    series: u64,
    /// Their scrapes after the first
    #[arg(long, default_value_t = 40)]
    scrapes: u64,
    /// Samples per second of the part `endurance`
    #[arg(long, default_value_t = 600_000)]
    rate: u64,
    /// Its duration
    #[arg(long, default_value_t = 20)]
    minutes: u64,
    /// Systems to measure, in this order
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [System::Sarsen, System::Victoria, System::Prometheus])]
    systems: Vec<System>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// CPU time and memory of writes
    Ingest,
    /// CPU time of remote write, Influx, Graphite and OTLP with the same series; needs the program `zstd`
    Protocols,
    /// Memory with a million series, and the start after `kill -9`
    Restart,
    /// Memory, disk writes, restart and flush with two hours of 300,000 series
    Head,
    /// CPU time to replace one of three nodes, with twenty minutes of samples
    Rebuild,
    /// CPU time to catch up, replace a node and heal a page, with one shard of 470,000 series
    Shard,
    /// Flushes, repair and queries of three nodes with 1 GiB each; needs root or systemd
    Capacity,
    /// Nine million series on one node with 12 GiB for 45 minutes, across a flush and a `kill -9`
    Instance,
    /// Lookups and long queries over two weeks of short-lived pods; Sarsen merges them after ten minutes
    Churned,
    /// CPU time and reads of narrow and wide panels, with up to two million series and 30 days
    Dashboards,
    /// Size and queries of six hours on disk; Sarsen merges them after ten minutes
    Blocks,
    /// CPU time and latency of each query, beside `--baseline` and without the result cache
    Queries,
    /// CPU time of writes, of queries beside them and of idling, on clusters of `--nodes` nodes
    Cluster,
    /// A fixed rate on three nodes behind nginx, across flushes and the loss of a node
    Endurance,
    /// Size, query time and CPU cost of a rollup of 100 pods over 30 days
    Rollups,
    /// CPU time and memory of an import from Prometheus's files, with up to a million series
    Import,
}

/// State shared by all parts of a benchmark run.
#[derive(Clone)]
struct Bench<'a> {
    options: &'a Options,
    home: PathBuf,
    /// The `PATH` that includes the other systems' binaries.
    path: OsString,
    /// Further variables for Sarsen, each as `NAME=VALUE`.
    environment: Vec<String>,
    /// Memory limit of each server.
    memory_bytes: Option<u64>,
}

impl Bench<'_> {
    /// Returns a copy that starts each server in a cgroup of its own.
    fn limited_to(&self, memory_bytes: u64) -> Self {
        Bench { memory_bytes: Some(memory_bytes), ..self.clone() }
    }

    /// Starts a system with an empty data directory.
    fn start(&self, part: &str, system: System) -> Result<Server> {
        self.start_with(part, system, &[])
    }

    /// Like [`Bench::start`], with further flags for Sarsen.
    fn start_with(&self, part: &str, system: System, flags: &[String]) -> Result<Server> {
        // `env` searches the child's `PATH` and then execs the program, so the child's PID is the server's.
        let mut command = Command::new("env");
        command.env("PATH", &self.path);
        if system.is_sarsen() {
            command.args(&self.environment);
        }
        let cgroup = self.memory_bytes.map(Cgroup::new).transpose()?;
        if let Some(cgroup) = &cgroup {
            cgroup.enter(&mut command);
        }

        let baseline = self.options.baseline.as_ref().context("name the other build with --baseline");
        match system {
            System::Sarsen => command.arg(workspace::sarsen()?).arg("server").args(flags),
            System::Baseline => command.arg(baseline?).arg("server").args(flags),
            System::Victoria => command.arg("victoria-metrics"),
            System::Prometheus => command.arg("prometheus"),
            System::Nginx => unreachable!("BUG: nginx is no database"),
        };
        let dir = self.home.join(format!("{part}-{system:?}").to_lowercase());
        let server = Server::start(system, dir, command, cgroup)?;

        if let Some(bytes) = self.memory_bytes {
            let budget = server.metric("sarsen_memory_budget_bytes")?;
            ensure!(budget < bytes as f64, "the cgroup does not limit the server to {bytes} bytes");
        }
        Ok(server)
    }

    /// Starts a cluster in three zones, and waits until it is safe.
    fn start_cluster(&self, system: System, size: usize, more_flags: &[&str]) -> Result<Vec<Server>> {
        let mut nodes: Vec<Server> = Vec::new();
        for index in 0..size {
            nodes.push(self.join(&format!("node-{index}"), system, index % 3, nodes.first(), more_flags)?);
        }
        if nodes.len() > 1 {
            nodes[0].wait_until(
                "become safe",
                Duration::from_secs(300),
                Duration::from_secs(1),
                Server::is_safe,
            )?;
        }
        Ok(nodes)
    }

    /// Starts a node that joins the cluster of `seed`, or else founds one.
    fn join(
        &self,
        name: &str,
        system: System,
        zone: usize,
        seed: Option<&Server>,
        more_flags: &[&str],
    ) -> Result<Server> {
        let mut flags = vec![format!("--zone=z{zone}"), "--join-token=benchmark".to_owned()];
        flags.extend(seed.map(|seed| format!("--join=127.0.0.1:{}", seed.cluster_port)));
        flags.extend(more_flags.iter().map(|flag| flag.to_string()));
        self.start_with(name, system, &flags)
    }

    /// Returns the systems in measurement order. Every other round is reversed, so that no system is always first.
    fn turns(&self) -> impl Iterator<Item = System> {
        (0..self.options.rounds).flat_map(|round| {
            let mut systems = self.options.systems.clone();
            if round % 2 == 1 {
                systems.reverse();
            }
            systems
        })
    }
}

pub fn run(options: &Options) -> Result<ExitCode> {
    let path = peers::ensure(&std::env::var_os("PATH").unwrap_or_default())?;
    must(workspace::cargo().args(["build", "--release", "--package", "sarsen"]))?;
    let home = workspace::target_dir()?.join("bench");
    let bench = Bench { options, home, path, environment: Vec::new(), memory_bytes: None };
    let wants = |part| options.parts.contains(&part);
    let mut table = Table::new(&options.systems);
    // The blocks are written first, so that they are merged while the other parts run.
    let stored = wants(Part::Blocks).then(|| blocks::store(&bench, &mut table)).transpose()?;
    let churned = wants(Part::Churned).then(|| churned::store(&bench)).transpose()?;
    if wants(Part::Ingest) {
        ingest::measure(&bench, &mut table)?;
    }
    if wants(Part::Protocols) {
        protocols::measure(&bench, &mut table)?;
    }
    if wants(Part::Restart) {
        restart::measure(&bench, &mut table)?;
    }
    if wants(Part::Head) {
        head::measure(&bench, &mut table)?;
    }
    if wants(Part::Rebuild) {
        rebuild::measure(&bench, &mut table)?;
    }
    if wants(Part::Shard) {
        shard::measure(&bench, &mut table)?;
    }
    if wants(Part::Capacity) {
        capacity::measure(&bench, &mut table)?;
    }
    if wants(Part::Instance) {
        instance::measure(&bench, &mut table)?;
    }
    if wants(Part::Cluster) {
        cluster::measure(&bench, &mut table)?;
    }
    if let Some(servers) = stored {
        blocks::measure(&bench, servers, &mut table)?;
    }
    if let Some(servers) = churned {
        churned::measure(servers, &mut table)?;
    }
    if wants(Part::Dashboards) {
        dashboards::measure(&bench, &mut table)?;
    }
    if wants(Part::Endurance) {
        endurance::measure(&bench, &mut table)?;
    }
    if wants(Part::Rollups) {
        rollups::measure(&bench, &mut table)?;
    }
    if wants(Part::Import) {
        import::measure(&bench, &mut table)?;
    }
    let queries = wants(Part::Queries).then(|| queries::measure(&bench)).transpose()?;
    for table in (!table.is_empty()).then(|| table.to_string()).into_iter().chain(queries) {
        println!("\n{table}");
    }
    fs::remove_dir_all(&bench.home).with_context(|| format!("removing {}", bench.home.display()))?;

    if let Some(path) = &options.plot {
        fs::write(path, plot::draw(&table)?).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}
