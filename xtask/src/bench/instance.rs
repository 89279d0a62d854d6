//! Benchmark of one node with nine million series in a cgroup: in real time, beside queries, across a flush and a `kill -9`.

use super::load::{self, Load, Report};
use super::server::Server;
use super::table::median;
use super::{Bench, Table};
use anyhow::{Result, ensure};
use std::slice::from_ref;
use std::time::{Duration, Instant};

const SERIES: u64 = 9_000_000;
const MEMORY_BYTES: u64 = 12 << 30;
const DURATION: &str = "--duration=45m";
/// Any 42 minutes include a whole flush.
const KILL_AFTER: Duration = Duration::from_mins(42);
/// Covers the limit on the rate of new series, and the restart.
const RETRY: &str = "--retry-for=10m";
/// Reads one series of each host.
const QUERY: &str = "/api/v1/query?nocache=1&query=avg(avg_over_time(node_load1%5B10m%5D))";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the number of write requests that did not succeed.
fn refused_writes(server: &Server) -> Result<f64> {
    let metrics = server.call("GET", "/metrics")?;
    let requests = metrics.lines().filter(|line| line.starts_with("sarsen_http_requests_total{"));
    let refused = requests.filter(|line| line.contains("write") && !line.contains("code=\"2"));
    Ok(refused.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum())
}

/// Returns the samples, CPU-seconds, written bytes and refused writes so far.
fn totals(server: &Server) -> Result<[f64; 4]> {
    let samples =
        server.metric("sarsen_storage_head_samples")? + server.metric("sarsen_storage_block_samples")?;
    Ok([samples, server.cpu_s()?, server.written_bytes()?, refused_writes(server)?])
}

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let bench = bench.limited_to(MEMORY_BYTES);
    for system in bench.turns().filter(|system| system.is_sarsen()) {
        let mut add = |quantity: &str, figure| table.add(&format!("instance: {quantity}"), system, figure);
        let mut server = bench.start("instance", system)?;
        Load::until_now(SERIES, 1)?.write(from_ref(&server), 0..1, &[RETRY])?;
        let before = totals(&server)?;

        let mut command = load::command()?;
        command.args([DURATION, RETRY, "--connections=16", "--url", &server.url("")]);
        command.arg(format!("--series={SERIES}"));
        let writer = std::thread::spawn(move || Report::of(&mut command));
        let began = Instant::now();
        let mut flushing = Duration::ZERO;
        let mut block_bytes = 0.0;
        let mut queries_ms = Vec::new();
        while began.elapsed() < KILL_AFTER && !writer.is_finished() {
            std::thread::park_timeout(POLL_INTERVAL);
            let asked = Instant::now();
            ensure!(server.call("GET", QUERY)?.contains("\"value\""), "a query finds no series");
            queries_ms.push(1e3 * asked.elapsed().as_secs_f64());
            let bytes = server.metric("sarsen_storage_flushed_bytes_total")?;
            flushing += (POLL_INTERVAL + asked.elapsed()) * u32::from(bytes > block_bytes);
            block_bytes = bytes;
        }

        let after = totals(&server)?;
        let [samples, cpu_s, written_bytes, refused] = std::array::from_fn(|at| after[at] - before[at]);
        let flushes = server.metric("sarsen_storage_flushes_total")?;
        add("samples/CPU-s", samples / cpu_s);
        add("bytes written per sample", written_bytes / samples);
        add("bytes per sample in blocks", block_bytes / server.metric("sarsen_storage_block_samples")?);
        add("median query, ms", median(queries_ms).unwrap_or(f64::NAN));
        add("flushes", flushes);
        add("percent of the time in a flush", 100.0 * flushing.div_duration_f64(began.elapsed()));
        add("peak memory, MiB", server.peak_memory_mib()?);

        let killed = Instant::now();
        server.restart()?;
        add("from kill -9 to ready, s", killed.elapsed().as_secs_f64());
        add("the same, CPU-s", server.cpu_s()?);
        let refused_at_start = refused_writes(&server)?;

        let report = writer.join().expect("BUG: the writer has panicked")?;
        add("median write, ms", report.figure("/writes/median_ms")?);
        add("p99 write, ms", report.figure("/writes/p99_ms")?);
        add("samples read back and correct", report.figure("/compared/correct")?);
        let refused = refused + refused_writes(&server)? - refused_at_start;
        ensure!(
            refused == 0.0 && flushes > 0.0,
            "{refused} writes were refused, and {flushes} flushes have ended"
        );
    }
    Ok(())
}
