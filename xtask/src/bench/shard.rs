//! Benchmark of healing one shard of a large cluster: an absence, a replacement and a bad page, beside queries.

use super::load::Load;
use super::rebuild::replace_last;
use super::server::{Server, cpu_s};
use super::table::median;
use super::{Bench, Table};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// Thirty million series in 64 shards.
const SERIES: u64 = 470_000;
/// Number of scrapes before the absence, and at its end 30 minutes later.
const BEFORE: u64 = 4;
const SCRAPES: u64 = BEFORE + 120;
const CHURN: [&str; 1] = ["--churn=6h"];
const WAIT_MAX: Duration = Duration::from_secs(1_200);
const PAUSE: Duration = Duration::from_secs(1);
/// Number of consecutive checks that must find the cluster healed. Repair follows hints after a moment.
const CHECKS: u32 = 5;
/// Counts the samples of one series of each host.
const QUERY: &str = "/api/v1/query?nocache=1&query=sum(count_over_time(node_load1%5B3h%5D))";

fn data(node: &Server, path: &str) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&node.call("GET", path)?)?["data"].take())
}

pub fn count(node: &Server) -> Result<Value> {
    Ok(data(node, QUERY)?["result"][0]["value"][1].take())
}

fn is_healed(node: &Server) -> Result<bool> {
    let status = data(node, "/api/v1/status/cluster")?;
    let mut members = status["nodes"].as_array().into_iter().flatten();
    Ok(members.all(|member| member["catching_up"] == false) && node.is_safe()?)
}

/// Queries all nodes until the cluster is healed and `is_done`. Returns the seconds, and the median query time in ms.
pub fn query_until(
    nodes: &[Server],
    expected: &Value,
    is_done: impl Fn() -> Result<bool>,
) -> Result<[f64; 2]> {
    let began = Instant::now();
    let mut times_ms = Vec::new();
    let mut checks = 0;
    while checks < CHECKS {
        ensure!(began.elapsed() < WAIT_MAX, "the cluster does not heal");
        checks = if is_done()? { checks + 1 } else { 0 };
        for node in nodes {
            let asked = Instant::now();
            let found = count(node)?;
            times_ms.push(1e3 * asked.elapsed().as_secs_f64());
            ensure!(found == *expected, "a query counts {found} of {expected} samples");
            if !is_healed(node)? {
                checks = 0;
            }
        }
        std::thread::park_timeout(PAUSE);
    }
    Ok([began.elapsed().as_secs_f64(), median(times_ms).unwrap_or(f64::NAN)])
}

fn ensure_equal(nodes: &[Server], load: &Load) -> Result<()> {
    let path = format!("/api/v1/status/digests?start={}&end={}", load.time_s(0), load.time_s(SCRAPES));
    let all: Vec<Value> =
        nodes.iter().map(|node| Ok(data(node, &path)?["0"].take())).collect::<Result<_>>()?;
    ensure!(all.iter().all(|one| !one.is_null() && *one == all[0]), "the copies differ: {all:?}");
    Ok(())
}

/// Overwrites some bytes of a node's largest block, and restarts the node with a new round of its scrub.
fn rot(node: &mut Server) -> Result<()> {
    node.kill();
    let files = fs::read_dir(node.data().join("blocks/default/0"))?.flatten();
    let largest =
        files.max_by_key(|file| file.metadata().map_or(0, |file| file.len())).context("no block")?;
    fs::OpenOptions::new().write(true).open(largest.path())?.write_all_at(b"rotten", 100_000)?;
    node.restart_with("--scrub-period=5s")
}

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    for system in bench.turns().filter(|system| system.is_sarsen()) {
        let mut nodes = bench.start_cluster(system, 3, &["--shards=1"])?;
        // Repair leaves the last two minutes to the hints.
        let load = Load::until_now(SERIES, SCRAPES + 8)?;
        load.write(&nodes[..1], 0..BEFORE, &CHURN)?;
        nodes[2].kill();
        let before_s = cpu_s(&nodes[..2])?;
        load.write(&nodes[..1], BEFORE..SCRAPES, &CHURN)?;
        let ingest_s = cpu_s(&nodes[..2])? - before_s;
        table.add("shard: ingest on two nodes, CPU-s", system, ingest_s);
        let expected = count(&nodes[0])?;
        ensure!(expected.is_string(), "the query finds nothing");

        let mut heal = |step: &str, nodes: &[Server], before_s: f64, is_done: &dyn Fn() -> Result<bool>| {
            let [seconds, query_ms] = query_until(nodes, &expected, is_done)?;
            let percent = 100.0 * (cpu_s(nodes)? - before_s) / ingest_s;
            for (unit, figure) in
                [("s", seconds), ("percent of the ingest", percent), ("ms per query", query_ms)]
            {
                table.add(&format!("shard: {step}, {unit}"), system, figure);
            }
            ensure_equal(nodes, &load)
        };
        let before_s = cpu_s(&nodes[..2])?;
        nodes[2].restart()?;
        heal("catch up", &nodes, before_s, &|| Ok(true))?;

        let before_s = replace_last(bench, &mut nodes)?;
        heal("replace", &nodes, before_s, &|| Ok(true))?;

        rot(&mut nodes[2])?;
        heal("bad page", &nodes, cpu_s(&nodes)?, &|| {
            Ok(nodes[2].metric("sarsen_cluster_damage_mended_total")? > 0.0)
        })?;
        heal("no fault", &nodes, cpu_s(&nodes)?, &|| Ok(true))?;
    }
    Ok(())
}
