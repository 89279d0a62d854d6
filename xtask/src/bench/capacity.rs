//! Benchmark of three nodes that are nearly at their series limit, each in a cgroup: they flush, catch up and are replaced.

use super::load::{Load, Report};
use super::rebuild::replace_last;
use super::server::Server;
use super::shard::{count, query_until};
use super::{Bench, Table};
use anyhow::{Result, ensure};
use fleet::QUERIES;

const MEMORY_BYTES: u64 = 1 << 30;
/// Number of scrapes before the absence of a node, and at its end. Only those of the last 15 minutes make a series active.
const BEFORE: u64 = 40;
const SCRAPES: u64 = 80;
/// Number of scrapes that are due at the start. The others are sent when their time has come.
const PAST: u64 = 56;
const NODE_FLAGS: [&str; 1] = ["--limits-series-created-rate-max=10000000"];
/// Covers the time for which a backfill waits for a flush.
const RETRY: &str = "--retry-for=5m";

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let bench = &bench.limited_to(MEMORY_BYTES);
    for system in bench.turns().filter(|system| system.is_sarsen()) {
        let mut add = |quantity: &str, figure| table.add(&format!("capacity: {quantity}"), system, figure);
        let mut nodes = bench.start_cluster(system, 3, &NODE_FLAGS)?;
        let load = Load::until_now(bench.options.series, PAST)?;
        add("samples/CPU-s", load.write(&nodes, 0..BEFORE, &[RETRY])?);

        let absent_mib = nodes[2].peak_memory_mib()?;
        nodes[2].kill();
        Report::of(load.command(&nodes[..2], BEFORE..SCRAPES)?.arg(RETRY))?;
        let active = nodes[0].metric("sarsen_storage_active_series")?;
        ensure!(active >= load.fleet.series as f64, "only {active} series are active");

        let expected = count(&nodes[0])?;
        nodes[2].restart()?;
        add("catch up, s", query_until(&nodes, &expected, || Ok(true))?[0]);
        let returned_mib = nodes[2].peak_memory_mib()?;

        replace_last(bench, &mut nodes)?;
        add("replace, s", query_until(&nodes, &expected, || Ok(true))?[0]);

        for query in &QUERIES {
            let cost = load.ask(&nodes, query, load.time_s(SCRAPES - 1), 1)?;
            add(&format!("{}, CPU ms", query.name), cost.cpu_ms);
        }
        let peaks_mib = nodes.iter().map(Server::peak_memory_mib).collect::<Result<Vec<_>>>()?;
        add("peak memory, MiB", peaks_mib.into_iter().fold(absent_mib.max(returned_mib), f64::max));
        add("flushes of one node", nodes[0].metric("sarsen_storage_flushes_total")?);
    }
    Ok(())
}
