//! Benchmark of memory usage with a million series, and of the restart time after `kill -9`.

use super::load::Load;
use super::{Bench, Table};
use anyhow::{Result, ensure};
use std::time::Instant;

const SERIES: u64 = 1_000_000;
const SCRAPES: u64 = 3;
/// A query that counts one series per host and finds samples at any point of the run.
const QUERY: &str = "/api/v1/query?query=count(last_over_time(node_load1%5B1h%5D))";

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    for &system in &bench.options.systems {
        let mut server = bench.start("restart", system)?;
        Load::until_now(SERIES, SCRAPES)?.write(std::slice::from_ref(&server), 0..SCRAPES, &[])?;
        table.add(&format!("memory with {SERIES} series, MiB"), system, server.memory_mib()?);
        for _ in 0..bench.options.rounds {
            let killed = Instant::now();
            server.restart()?;
            let answer = server.call("GET", QUERY)?;
            table.add("from kill -9 to the first answer, s", system, killed.elapsed().as_secs_f64());
            ensure!(answer.contains("\"value\""), "{system:?} finds no series after its start: {answer}");
        }
    }
    Ok(())
}
