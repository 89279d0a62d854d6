//! `cargo xtask bench`: runs the same load on Sarsen, VictoriaMetrics and Prometheus in turn, each starting empty.
//!
//! The load comes from `tsbench`, an external harness that also measures the server's CPU time and memory.

mod blocks;
mod bodies;
mod ingest;
mod protocols;
mod queries;
mod restart;
mod server;
mod table;
mod tsbench;

use crate::process::must;
use crate::{peers, workspace};
use anyhow::{Context, Result, ensure};
use server::{Server, System};
use std::ffi::OsString;
use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use table::Table;
use tsbench::Tsbench;

#[derive(clap::Args)]
pub struct Options {
    /// The program `tsbench`
    #[arg(long, value_name = "PATH")]
    tsbench: PathBuf,
    /// Another build of Sarsen, for the system `baseline` and the part `queries`
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// Nodes of each cluster in the part `queries`
    #[arg(long, default_value = "1")]
    nodes: NonZeroUsize,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Part::Ingest])]
    parts: Vec<Part>,
    /// How often each system is measured; the tables show medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Active series of the parts `ingest` and `protocols`
    #[arg(long, default_value_t = 100_000)]
    series: u64,
    /// Their scrapes after the first
    #[arg(long, default_value_t = 40)]
    scrapes: u64,
    /// Connections
    #[arg(long, default_value_t = 2)]
    connections: u64,
    /// Version of remote write
    #[arg(long, default_value = "v1")]
    protocol: String,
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
    /// Size and queries of six hours on disk; Sarsen merges them after ten minutes
    Blocks,
    /// CPU time and latency of each query, beside `--baseline` and without the result cache
    Queries,
}

/// State shared by all parts of a benchmark run.
struct Bench<'a> {
    options: &'a Options,
    tsbench: Tsbench<'a>,
    home: PathBuf,
    /// The `PATH` that includes the other systems' binaries.
    path: OsString,
}

impl Bench<'_> {
    /// Starts a system with an empty data directory.
    fn start(&self, part: &str, system: System) -> Result<Server> {
        self.start_with(part, system, &[])
    }

    /// Like [`Bench::start`], with further flags for Sarsen.
    fn start_with(&self, part: &str, system: System, flags: &[String]) -> Result<Server> {
        // `env` searches the child's `PATH` and then execs the program, so the child's PID is the server's.
        let mut command = Command::new("env");
        command.env("PATH", &self.path);
        let baseline = self.options.baseline.as_ref().context("name the other build with --baseline");
        match system {
            System::Sarsen => command.arg(workspace::sarsen()?).arg("server").args(flags),
            System::Baseline => command.arg(baseline?).arg("server").args(flags),
            System::Victoria => command.arg("victoria-metrics"),
            System::Prometheus => command.arg("prometheus"),
        };
        Server::start(system, self.home.join(format!("{part}-{system:?}").to_lowercase()), command)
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
    ensure!(
        options.tsbench.is_file(),
        "there is no tsbench at {}; build it there first",
        options.tsbench.display()
    );
    let path = peers::ensure(&std::env::var_os("PATH").unwrap_or_default())?;
    must(workspace::cargo().args(["build", "--release", "--package", "sarsen"]))?;
    let bench =
        Bench { options, tsbench: Tsbench(options), home: workspace::target_dir()?.join("bench"), path };
    let wants = |part| options.parts.contains(&part);
    let mut table = Table::new(&options.systems);
    // The blocks are written first, so that they are merged while the other parts run.
    let stored = wants(Part::Blocks).then(|| blocks::store(&bench, &mut table)).transpose()?;
    if wants(Part::Ingest) {
        ingest::measure(&bench, &mut table)?;
    }
    if wants(Part::Protocols) {
        protocols::measure(&bench, &mut table)?;
    }
    if wants(Part::Restart) {
        restart::measure(&bench, &mut table)?;
    }
    if let Some(servers) = stored {
        blocks::measure(&bench, servers, &mut table)?;
    }
    let queries = wants(Part::Queries).then(|| queries::measure(&bench)).transpose()?;
    for table in (!table.is_empty()).then(|| table.to_string()).into_iter().chain(queries) {
        println!("\n{table}");
    }
    fs::remove_dir_all(&bench.home).with_context(|| format!("removing {}", bench.home.display()))?;
    Ok(ExitCode::SUCCESS)
}
