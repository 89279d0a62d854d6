//! Benchmark of writes. The first scrape creates the series, and the remaining scrapes measure the steady state.

use super::tsbench::Fleet;
use super::{Bench, Options, Table};
use anyhow::Result;

const PER_CPU_S: &str = "/samples_per_server_cpu_s_settled";

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let Options { series, scrapes, .. } = *bench.options;
    for system in bench.turns() {
        let (server, fleet) = (bench.start("ingest", system)?, Fleet::until_now(series, 1 + scrapes)?);
        let created = bench.tsbench.write(&server, fleet, 0..1)?;
        let steady = bench.tsbench.write(&server, fleet, 1..1 + scrapes)?;
        table.add("creating series, samples/CPU-s", system, created.figure(PER_CPU_S)?);
        table.add("steady, samples/CPU-s", system, steady.figure(PER_CPU_S)?);
        table.add("steady, samples/s", system, steady.figure("/acked_samples_per_s")?);
        table.add(&format!("memory with {series} series, MiB"), system, steady.memory_mib()?);
    }
    Ok(())
}
