//! Holds a fixed rate on three nodes behind nginx, across flushes and the loss of a node, and checks every value.

use super::load::{self, Report};
use super::server::{Server, System};
use super::{Bench, Options, Table};
use crate::peers;
use anyhow::{Context, Result};
use std::process::Command;
use std::time::{Duration, Instant};

/// A budget that makes the nodes flush several times within the run.
const MEMORY_BUDGET: &str = "--limits-memory-bytes-max=1GiB";

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let Options { series, rate, minutes, .. } = *bench.options;
    let mut add = |quantity: &str, figure| table.add(quantity, System::Sarsen, figure);
    let mut nodes = bench.start_cluster(System::Sarsen, 3, &[MEMORY_BUDGET])?;
    let upstreams: String = nodes.iter().map(|node| format!("server 127.0.0.1:{};\n", node.port)).collect();
    std::fs::write(bench.home.join("upstreams.conf"), upstreams).context("configuring nginx")?;
    let nginx = Server::start(System::Nginx, bench.home.join("nginx"), Command::new(peers::nginx()?), None)?;

    let mut command = load::command()?;
    command.args(["--connections=32", "--churn=1h", "--query-every=10s", "--url", &nginx.url("")]);
    command.args([format!("--series={series}"), format!("--rate={rate}"), format!("--duration={minutes}m")]);
    let writer = std::thread::spawn(move || Report::of(&mut command));
    let began = Instant::now();
    for minute in 1..=minutes {
        let mut memory_mib = 0f64;
        while began.elapsed() < Duration::from_mins(minute) && !writer.is_finished() {
            memory_mib = memory_mib.max(nodes[1].memory_mib()?);
            std::thread::park_timeout(Duration::from_secs(1));
        }
        add(&format!("minute {minute}: most memory of a node, MiB"), memory_mib);
        add(&format!("minute {minute}: its blocks"), nodes[1].metric("sarsen_storage_blocks")?);
        if minute == minutes * 3 / 5 {
            println!("killing a node");
            nodes[0].kill();
        }
    }
    let report = writer.join().expect("BUG: the writer has panicked")?;
    for (quantity, pointer) in [
        ("samples/s", "/samples_per_second"),
        ("behind schedule at most, s", "/behind_seconds_max"),
        ("behind schedule at the end, s", "/behind_seconds"),
        ("median write, ms", "/writes/median_ms"),
        ("p99 write, ms", "/writes/p99_ms"),
        ("retries", "/retries"),
        ("samples written", "/samples"),
        ("samples read back and correct", "/compared/correct"),
    ] {
        add(quantity, report.figure(pointer)?);
    }
    Ok(())
}
