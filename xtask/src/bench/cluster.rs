//! Benchmark of clusters whose nodes all receive requests: writes, queries of the samples that are arriving, and idling.

use super::load::{Load, Report, SETTLE};
use super::server::cpu_s;
use super::{Bench, Options, Table};
use anyhow::Result;
use fleet::QUERIES;
use std::time::{Duration, UNIX_EPOCH};

/// Number of scrapes that arrive in real time beside the queries.
const LIVE_SCRAPES: u64 = 2;

/// Pause between two queries.
const PAUSE: Duration = Duration::from_millis(200);

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let Options { series, scrapes, .. } = *bench.options;
    for size in &bench.options.nodes {
        for system in bench.turns().filter(|system| size.get() == 1 || system.is_sarsen()) {
            let nodes = bench.start_cluster(system, size.get(), &[])?;
            let mut add =
                |quantity: &str, figure| table.add(&format!("{size} nodes: {quantity}"), system, figure);
            let load = Load::until_now(series, 2 * scrapes)?;
            // Each node has to meet each series once.
            load.write(&nodes, 0..scrapes, &["--connections=16"])?;
            add("samples/CPU-s", load.write(&nodes, scrapes..2 * scrapes, &["--connections=16"])?);

            let present = Load::until_now(series, 0)?.first - load.first;
            let mut writes = load.command(&nodes, 2 * scrapes..present + LIVE_SCRAPES)?;
            let writer = std::thread::spawn(move || Report::of(&mut writes));
            for query in QUERIES[..3].iter().cycle().take_while(|_| !writer.is_finished()) {
                std::thread::park_timeout(PAUSE);
                let cost = load.ask(&nodes, query, UNIX_EPOCH.elapsed()?.as_secs(), 1)?;
                add(&format!("{}, CPU ms", query.name), cost.cpu_ms);
            }
            writer.join().expect("BUG: the writer has panicked")?;

            let before_s = cpu_s(&nodes)?;
            std::thread::park_timeout(SETTLE);
            add(
                "idle node, millicores",
                1e3 * (cpu_s(&nodes)? - before_s) / SETTLE.as_secs_f64() / nodes.len() as f64,
            );
        }
    }
    Ok(())
}
