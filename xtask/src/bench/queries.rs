//! Compares the CPU time and latency of each `tsbench` query between this build and another, on any number of nodes.
//!
//! Both clusters run at once and take short turns, so that a change in the machine's speed affects both alike.

use super::blocks::{FLEET, SCRAPES};
use super::server::{Server, System};
use super::tsbench::SCRAPE_INTERVAL_S;
use super::{Bench, Table};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

const SYSTEMS: [System; 2] = [System::Baseline, System::Sarsen];
const END_S: u64 = FLEET.start_s + SCRAPES * SCRAPE_INTERVAL_S;
/// Approximate duration of one turn.
const TURN_MS: f64 = 50.0;
/// Number of turns of each build in a round.
const TURNS: usize = 7;

pub fn measure(bench: &Bench<'_>) -> Result<Table> {
    let mut table = Table::new(&SYSTEMS);
    // Two processes of one build can differ by a tenth, so each round starts new ones.
    for _ in 0..bench.options.rounds {
        compare(bench, &[store(bench, SYSTEMS[0])?, store(bench, SYSTEMS[1])?], &mut table)?;
    }
    Ok(table)
}

fn compare(bench: &Bench<'_>, clusters: &[Vec<Server>; 2], table: &mut Table) -> Result<()> {
    let first = bench.tsbench.query(&clusters[0][0], END_S, &["--repetitions", "3"])?;
    for name in first.0["queries"].as_object().context("tsbench ran no queries")?.keys() {
        let latency = format!("/queries/{name}/latency_ms/p50");
        let repetitions = (TURN_MS / first.figure(&latency)?).ceil();
        let flags = ["--only", name, "--repetitions", &repetitions.to_string(), "--param", "nocache=1"];
        for turn in 0..2 * TURNS {
            // In the order A B B A, neither build is always first.
            let nodes = &clusters[turn.div_ceil(2) % 2];
            let before = thread_times(nodes)?;
            let report = bench.tsbench.query(&nodes[0], END_S, &flags)?;
            let since = |(thread, ns): (OsString, u64)| ns - before.get(&thread).unwrap_or(&0);
            let cpu_us = thread_times(nodes)?.into_iter().map(since).sum::<u64>() as f64 / 1e3;
            // tsbench runs the query once more than it repeats it.
            table.add(&format!("{name}, CPU µs"), nodes[0].system, cpu_us / (repetitions + 1.0));
            table.add(&format!("{name}, µs"), nodes[0].system, 1e3 * report.figure(&latency)?);
        }
    }
    Ok(())
}

/// Starts a cluster and writes the samples to it.
fn store(bench: &Bench<'_>, system: System) -> Result<Vec<Server>> {
    let mut nodes: Vec<Server> = Vec::new();
    for index in 0..bench.options.nodes.get() {
        let mut flags = vec![format!("--zone=z{}", index % 3), "--join-token=benchmark".to_owned()];
        flags.extend(nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.cluster_port)));
        nodes.push(bench.start_with(&format!("queries-{index}"), system, &flags)?);
    }
    if nodes.len() > 1 {
        nodes[0].wait_until("become safe", Duration::from_secs(300), Duration::from_secs(1), |node| {
            let status: Value = serde_json::from_str(&node.call("GET", "/api/v1/status/cluster")?)?;
            Ok(status["data"]["safety"] == "safe" && status["data"]["shards"]["moving"] == 0)
        })?;
    }
    bench.tsbench.write(&nodes[0], FLEET, 0..SCRAPES)?;
    // A snapshot flushes the samples to blocks.
    nodes.iter().try_for_each(|node| node.call("POST", "/api/v1/admin/tsdb/snapshot").map(drop))?;
    Ok(nodes)
}

/// Returns the CPU time of each thread of the nodes in nanoseconds. A process's own counter is too coarse.
fn thread_times(nodes: &[Server]) -> Result<BTreeMap<OsString, u64>> {
    let mut times = BTreeMap::new();
    for node in nodes {
        for thread in fs::read_dir(format!("/proc/{}/task", node.pid()))?.flatten() {
            // The thread may just have ended.
            let Ok(text) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
            times.insert(thread.file_name(), text.split(' ').next().unwrap_or_default().parse()?);
        }
    }
    Ok(times)
}
