//! Benchmark of a node with two hours of samples in memory: its size, its restart after `kill -9`, and its flush.

use super::load::{Load, Report, SETTLE};
use super::server::{Server, System};
use super::{Bench, Table};
use anyhow::{Result, ensure};
use std::slice::from_ref;
use std::time::Instant;

const SERIES: u64 = 300_000;
/// Number of scrapes that are written at full speed, and of those that arrive in real time during the flush.
const SCRAPES: u64 = 470;
const LIVE_SCRAPES: u64 = 3;
const QUERY: &str = "/api/v1/query?query=count(last_over_time(node_load1%5B1h%5D))";

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    for system in bench.turns() {
        let mut add = |quantity: &str, figure| table.add(&format!("two hours: {quantity}"), system, figure);
        let mut server = bench.start("head", system)?;
        let load = Load::until_now(SERIES, SCRAPES)?;
        let before_s = server.cpu_s()?;
        load.write(from_ref(&server), 0..SCRAPES, &[])?;
        // Catalogs wait for the end of a backfill, and belong to its cost.
        if system == System::Sarsen {
            let is_indexed = |server: &Server| Ok(server.metric("sarsen_storage_uncataloged_blocks")? == 0.0);
            server.wait_until("write its catalogs", 12 * SETTLE, SETTLE / 5, is_indexed)?;
        }
        add("samples/CPU-s", (SERIES * SCRAPES) as f64 / (server.cpu_s()? - before_s));
        add("memory, MiB", server.memory_mib()?);
        add("bytes written per sample", server.written_bytes()? / (SERIES * SCRAPES) as f64);

        let killed = Instant::now();
        server.restart()?;
        let answer = server.call("GET", QUERY)?;
        add("from kill -9 to the first answer, s", killed.elapsed().as_secs_f64());
        add("the same, CPU-s", server.cpu_s()?);
        ensure!(answer.contains("\"value\""), "{system:?} finds no series after its start: {answer}");

        if system.is_sarsen() {
            let next = Load::until_now(SERIES, 0)?.first + 1 - load.first;
            let mut writes = load.command(from_ref(&server), next..next + LIVE_SCRAPES)?;
            // The writer sends past scrapes at full speed, and refuses future ones.
            std::thread::park_timeout(load.until(next)?);
            let writer = std::thread::spawn(move || Report::of(&mut writes));
            let began = Instant::now();
            server.call("POST", "/api/v1/admin/tsdb/snapshot")?;
            add("flush, s", began.elapsed().as_secs_f64());
            let report = writer.join().expect("BUG: the writer has panicked")?;
            add("median write meanwhile, ms", report.figure("/writes/median_ms")?);
            add("p99 write meanwhile, ms", report.figure("/writes/p99_ms")?);
        }
    }
    Ok(())
}
