//! Benchmark of the panels and variables of dashboards on large nodes: their CPU time, and the bytes that they read.

use super::load::Load;
use super::server::{Server, System, cpu_s};
use super::table::median;
use super::{Bench, Table, blocks};
use anyhow::{Context, Result, ensure};
use fleet::Fleet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
/// 2026-01-01 16:00, when a period begins whose two-hour blocks are merged 32 hours later.
const START_S: u64 = 15_341 * 32 * HOUR_S;
const MEMORY_BYTES_PER_SERIES: u64 = 3 << 10;
/// Number of requests for each panel after the first.
const REPETITIONS: u64 = 5;
const WAIT_MAX: Duration = Duration::from_mins(40);
/// A server is idle if it uses less than a twentieth of a core for this long.
const IDLE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// A day of two million series, before its two-hour blocks are merged
    Day,
    /// The same with a tenth of the series
    Tenth,
    /// A day of 500,000 series on three nodes with 256 shards
    Cluster,
    /// 30 days of 500,000 series whose pods are replaced daily; Sarsen merges them after ten minutes
    Month,
}

impl Scenario {
    /// Returns the load. Its long intervals shorten the run, and do not change the size of the index.
    fn load(self) -> Load {
        let (series, interval_s, pod_lifetime_s) = match self {
            Scenario::Day => (2_000_000, 900, 20 * HOUR_S),
            Scenario::Tenth => (200_000, 900, 20 * HOUR_S),
            Scenario::Cluster => (500_000, 900, 20 * HOUR_S),
            Scenario::Month => (500_000, 8 * HOUR_S, DAY_S),
        };
        let pod_lifetime_ms = Some(1_000 * pod_lifetime_s);
        let fleet = Fleet { interval_ms: 1_000 * interval_s, pod_lifetime_ms, ..Fleet::new(series) };
        Load { fleet, first: START_S / interval_s }
    }

    fn interval_s(self) -> u64 {
        self.load().fleet.interval_ms / 1_000
    }

    fn end_s(self) -> u64 {
        START_S + if self == Scenario::Month { 30 * DAY_S } else { DAY_S }
    }
}

/// A request, as a function of the number of its repetition and of a range that spans four samples.
enum Panel {
    Query(fn(u64, &str) -> String),
    /// The route, and the selector if there is one.
    List(&'static str, Option<fn(u64) -> String>),
}

const PANELS: [(&str, Panel); 8] = [
    ("one series", Panel::Query(|n, range| format!("max_over_time(node_load1{{{}}}[{range}])", host(n)))),
    (
        "one host's CPUs",
        Panel::Query(|n, range| {
            format!("sum by (mode) (rate(node_cpu_seconds_total{{{}}}[{range}]))", host(n + 10))
        }),
    ),
    (
        "pods by a regular expression",
        Panel::Query(|n, range| {
            format!(r#"sum(max_over_time(process_resident_memory_bytes{{pod=~".*a{n}"}}[{range}]))"#)
        }),
    ),
    ("metric names", Panel::List("label/__name__/values", None)),
    ("label names", Panel::List("labels", None)),
    (
        "hosts of a metric",
        Panel::List("label/instance/values", Some(|n| format!(r#"node_load1{{job!="other-{n}"}}"#))),
    ),
    (
        "one namespace",
        Panel::Query(|n, range| {
            format!(r#"sum by (job) (rate(process_cpu_seconds_total{{namespace="team-{n}"}}[{range}]))"#)
        }),
    ),
    ("all hosts", Panel::Query(|_, range| format!("sum by (mode) (rate(node_cpu_seconds_total[{range}]))"))),
];

/// Returns the matcher of a host. Successive hosts are far apart.
fn host(number: u64) -> String {
    format!(r#"instance="10.0.0.{}:9100""#, 1 + 15 * number)
}

impl Panel {
    fn path(&self, scenario: Scenario, repetition: u64) -> String {
        let step_s = scenario.interval_s();
        let mut parameters = form_urlencoded::Serializer::new(format!("start={START_S}"));
        let route = match self {
            Panel::Query(query) => {
                parameters.append_pair("query", &query(repetition, &format!("{}s", 4 * step_s)));
                parameters.extend_pairs(
                    [("end", scenario.end_s()), ("step", step_s), ("nocache", 1)]
                        .map(|(key, value)| (key, value.to_string())),
                );
                "query_range"
            }
            Panel::List(route, selector) => {
                // The range ends inside a block, and no repetition is cached under its end.
                parameters.append_pair("end", &(scenario.end_s() - HOUR_S - repetition).to_string());
                parameters.extend_pairs(selector.map(|selector| ("match[]", selector(repetition))));
                route
            }
        };
        format!("/api/v1/{route}?{}", parameters.finish())
    }
}

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let scenarios = &bench.options.dashboards;
    let systems = |scenario| {
        let is_able = move |system: &System| {
            system.is_sarsen() || *system == System::Victoria && scenario != Scenario::Cluster
        };
        bench.options.systems.iter().copied().filter(is_able)
    };

    // The month is written first, so that it is merged while the others run.
    let mut months = Vec::new();
    for system in systems(Scenario::Month).filter(|_| scenarios.contains(&Scenario::Month)) {
        months.push(store(bench, Scenario::Month, system)?);
    }
    for &scenario in scenarios.iter().filter(|scenario| **scenario != Scenario::Month) {
        for system in systems(scenario) {
            ask_all(scenario, store(bench, scenario, system)?, table)?;
        }
    }
    months.into_iter().try_for_each(|servers| ask_all(Scenario::Month, servers, table))
}

/// Starts the servers and writes the samples. The last scrape stays in memory.
fn store(bench: &Bench<'_>, scenario: Scenario, system: System) -> Result<Vec<Server>> {
    println!("{system:?}: writing the scenario {scenario:?}");
    let load = scenario.load();
    let memory_bytes = (MEMORY_BYTES_PER_SERIES * load.fleet.series).max(1 << 30);
    let memory = format!("--limits-memory-bytes-max={memory_bytes}");

    // The clock of the servers stands shortly after the last scrape, as on a node that is in use.
    let offset_s = (scenario.end_s() + scenario.interval_s()) as i64 - UNIX_EPOCH.elapsed()?.as_secs() as i64;
    let environment = vec![
        format!("LD_PRELOAD={}", faketime_library(bench)?.display()),
        format!("FAKETIME={offset_s:+}s"),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
    ];
    let bench = Bench { environment, home: bench.home.join(format!("{scenario:?}")), ..bench.clone() };
    let mut servers = match scenario {
        Scenario::Cluster => bench.start_cluster(system, 3, &[&memory, "--shards=256"])?,
        _ => vec![bench.start_with("dashboards", system, &[memory])?],
    };

    let scrapes = (scenario.end_s() - START_S) / scenario.interval_s();
    let churn = format!("--churn={}ms", load.fleet.pod_lifetime_ms.unwrap_or_default());
    let flags =
        [&format!("--interval={}s", scenario.interval_s()), &churn, "--connections=1", "--retry-for=10m"];
    load.write(&servers, 0..scrapes, &flags)?;
    servers.iter_mut().try_for_each(blocks::flush)?;
    load.write(&servers, scrapes..scrapes + 1, &flags)?;
    Ok(servers)
}

/// Finds libfaketime relative to the program `faketime`.
fn faketime_library(bench: &Bench<'_>) -> Result<PathBuf> {
    let programs = std::env::split_paths(&bench.path).filter(|dir| dir.join("faketime").is_file());
    let folders = programs.filter_map(|dir| fs::read_dir(dir.join("../lib")).ok()).flatten().flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    libraries.find(|path| path.is_file()).context("libfaketime is missing; install the package faketime")
}

fn ask_all(scenario: Scenario, mut servers: Vec<Server>, table: &mut Table) -> Result<()> {
    let system = servers[0].system;
    println!("{system:?}: waiting until the scenario {scenario:?} is merged and indexed");
    for server in &mut servers {
        server.wait_until("become idle", WAIT_MAX, Duration::ZERO, |server| is_settled(scenario, server))?;
    }

    // Otherwise the CPU time would depend on the pages that the kernel has happened to evict.
    servers.iter().for_each(|server| read_files(&server.data()));

    let mut add = |quantity: &str, figure| table.add(&format!("{scenario:?}: {quantity}"), system, figure);
    for (name, panel) in &PANELS {
        let costs = (0..=REPETITIONS).map(|repetition| ask(&servers, &panel.path(scenario, repetition)));
        let costs = costs.collect::<Result<Vec<_>>>()?;
        // VictoriaMetrics maps its files, so the kernel does not count its reads.
        for (unit, at) in
            [("CPU ms", 0), ("MiB read", 1)].into_iter().take(1 + usize::from(system.is_sarsen()))
        {
            add(&format!("{name}, first, {unit}"), costs[0][at]);
            let later = median(costs[1..].iter().map(|cost| cost[at]).collect());
            add(&format!("{name}, later, {unit}"), later.unwrap_or(f64::NAN));
        }
    }
    add("memory, MiB", servers[0].memory_mib()?);
    add("disk, MiB", blocks::stored_bytes(&servers[0])? as f64 / f64::from(1 << 20));
    Ok(())
}

/// Reads all files under `dir` into the kernel's cache.
fn read_files(dir: &Path) {
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            read_files(&path);
        } else {
            // The server may have deleted the file.
            let _ = fs::read(&path);
        }
    }
}

/// Returns whether a server has finished its background work. Takes [`IDLE`].
fn is_settled(scenario: Scenario, server: &Server) -> Result<bool> {
    let before_s = server.cpu_s()?;
    std::thread::park_timeout(IDLE);
    let is_idle = server.cpu_s()? - before_s < IDLE.as_secs_f64() / 20.0;

    // Each of the 64 shards has 23 periods of 32 hours, of which the last is not merged.
    let awaits_merges = scenario == Scenario::Month && server.system.is_sarsen();
    Ok(is_idle && (!awaits_merges || server.metric("sarsen_storage_blocks")? <= 64.0 * 32.0))
}

/// Returns the CPU time of a request in milliseconds, and the MiB that it reads, for all servers together.
fn ask(servers: &[Server], path: &str) -> Result<[f64; 2]> {
    let totals = || {
        let read_bytes = servers.iter().map(Server::read_bytes).sum::<Result<f64>>()?;
        Ok::<_, anyhow::Error>([1e3 * cpu_s(servers)?, read_bytes / f64::from(1 << 20)])
    };
    let before = totals()?;
    let answer = servers[0].call("GET", path)?;
    let after = totals()?;
    ensure!(!answer.contains(":[]"), "{:?} finds nothing for {path}: {answer}", servers[0].system);
    Ok([after[0] - before[0], after[1] - before[1]])
}
