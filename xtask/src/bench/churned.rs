//! Benchmark of lookups and long queries over two weeks of pods that are replaced twice a day.

use super::blocks;
use super::load::Load;
use super::server::{Server, System};
use super::table::median;
use super::{Bench, Table};
use anyhow::{Result, ensure};
use fleet::Fleet;
use std::slice::from_ref;
use std::time::Duration;

const INTERVAL_S: u64 = 1_800;
const SCRAPES: u64 = 14 * 86_400 / INTERVAL_S;
/// Starts at 2026-01-01.
const LOAD: Load = Load {
    fleet: Fleet { interval_ms: 1_000 * INTERVAL_S, ..Fleet::new(40_000) },
    first: 1_767_225_600 / INTERVAL_S,
};
/// Upper bound of the merged blocks: 64 shards in cells of 32 hours, and the node's own metrics.
const BLOCKS_MAX: f64 = 64.0 * 14.0;
const MERGE_WAIT_MAX: Duration = Duration::from_secs(30 * 60);

/// The name, the route, and the parameter of each request.
const REQUESTS: [(&str, &str, (&str, &str)); 6] = [
    ("metric names", "label/__name__/values", ("limit", "10000")),
    ("pods of one metric", "label/pod/values", ("match[]", "process_open_fds")),
    (
        "pods by a regular expression",
        "query_range",
        ("query", r#"sum(max_over_time(process_open_fds{pod=~".*abc.*"}[1h]))"#),
    ),
    (
        "memory by namespace",
        "query_range",
        ("query", "sum by (namespace) (max_over_time(process_resident_memory_bytes[1h]))"),
    ),
    ("sum of request rates", "query_range", ("query", "sum by (namespace) (rate(http_requests_total[2h]))")),
    (
        "quantile of latency",
        "query_range",
        ("query", "histogram_quantile(0.99, sum by (le) (rate(http_request_duration_seconds_bucket[2h])))"),
    ),
];

/// Writes the samples to every system and flushes them to disk.
pub fn store(bench: &Bench<'_>) -> Result<Vec<Server>> {
    let flags = [&format!("--interval={INTERVAL_S}s"), "--churn=12h", "--connections=1"];
    let store = |&system: &System| {
        let mut server = bench.start("churned", system)?;
        LOAD.write(from_ref(&server), 0..SCRAPES, &flags)?;
        blocks::flush(&mut server)?;
        Ok(server)
    };
    bench.options.systems.iter().filter(|system| **system != System::Prometheus).map(store).collect()
}

pub fn measure(servers: Vec<Server>, table: &mut Table) -> Result<()> {
    for mut server in servers {
        println!("{:?}: waiting until it has merged its files", server.system);
        server.wait_until("finish merging", MERGE_WAIT_MAX, Duration::from_secs(1), |server| match server
            .system
            .is_sarsen()
        {
            true => Ok(server.metric("sarsen_storage_blocks")? <= BLOCKS_MAX),
            false => blocks::is_merged(server),
        })?;
        for (name, route, parameter) in REQUESTS {
            table.add(
                &format!("two weeks: {name}, first, CPU ms"),
                server.system,
                ask(&server, route, parameter)?,
            );
            let again = (0..3).map(|_| ask(&server, route, parameter)).collect::<Result<_>>()?;
            table.add(
                &format!("two weeks: {name}, CPU ms"),
                server.system,
                median(again).unwrap_or(f64::NAN),
            );
        }
    }
    Ok(())
}

/// Returns the CPU time of a request over the whole time, in milliseconds.
fn ask(server: &Server, route: &str, (key, value): (&str, &str)) -> Result<f64> {
    let range = format!("nocache=1&step=3600&start={}&end={}", LOAD.time_s(0), LOAD.time_s(SCRAPES));
    let parameters = form_urlencoded::Serializer::new(range).append_pair(key, value).finish();
    let before_s = server.cpu_s()?;
    let answer = server.call("GET", &format!("/api/v1/{route}?{parameters}"))?;
    let cpu_ms = 1e3 * (server.cpu_s()? - before_s);
    ensure!(!answer.contains(":[]"), "{:?} finds nothing for {value}: {answer}", server.system);
    Ok(cpu_ms)
}
