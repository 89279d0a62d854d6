//! Benchmark of writes. The first scrape creates the series, and the remaining scrapes measure the steady state.

use super::load::Load;
use super::{Bench, Options, Table};
use anyhow::Result;

/// Number of scrapes that are sent in small requests.
const SMALL_SCRAPES: u64 = 10;

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let Options { series, scrapes, .. } = *bench.options;
    for system in bench.turns() {
        let servers = [bench.start("ingest", system)?];
        let end = 1 + scrapes + SMALL_SCRAPES;
        let load = Load::until_now(series, end)?;
        table.add("creating series, samples/CPU-s", system, load.write(&servers, 0..1, &[])?);
        table.add("steady, samples/CPU-s", system, load.write(&servers, 1..1 + scrapes, &[])?);
        table.add(&format!("memory with {series} series, MiB"), system, servers[0].memory_mib()?);
        let small = load.write(&servers, 1 + scrapes..end, &["--batch=100", "--connections=32"])?;
        table.add("requests of 100 samples, samples/CPU-s", system, small);
    }
    Ok(())
}
