//! Benchmark of a rollup of 100 pods over 30 days, against the same node before its raw samples are replaced.

use super::blocks::files;
use super::load::{Load, SETTLE};
use super::server::{Server, System};
use super::{Bench, Table};
use anyhow::{Result, ensure};
use std::slice::from_ref;
use std::time::{Duration, UNIX_EPOCH};

const PODS: u64 = 100;
const DAYS: u64 = 30;
const SCRAPES_PER_DAY: u64 = 5_760;
const DAY_S: u64 = 86_400;
const RULE: &str = "[{metrics: .*, without: [pod], keep_raw: 1h}]";
/// Time without a new block after which a shard is merged, and a margin for the merge.
const MERGE_WAIT: Duration = Duration::from_secs(11 * 60);

/// Returns a number below `limit` that looks random.
fn noise(pod: u64, scrape: u64, limit: u64) -> u64 {
    let mixed = (scrape * PODS + pod).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) % limit
}

/// Writes a counter of about one request a second, and a gauge, for each pod.
fn write(server: &Server, start_s: u64) -> Result<()> {
    let mut totals = [0; PODS as usize];
    for day in 0..DAYS {
        let scrapes = day * SCRAPES_PER_DAY..(day + 1) * SCRAPES_PER_DAY;
        let mut lines = String::new();
        for (pod, total) in (0..).zip(&mut totals) {
            let timestamps =
                Vec::from_iter(scrapes.clone().map(|scrape| (start_s + 15 * scrape) * 1000 + 100 * pod + 1));
            let count = |scrape| {
                *total += noise(pod, scrape, 31);
                *total
            };
            let counter = Vec::from_iter(scrapes.clone().map(count));
            let gauge = Vec::from_iter(scrapes.clone().map(|scrape| 1000 + noise(pod, scrape + 1, 200)));
            for (name, values) in [("requests_total", counter), ("connections", gauge)] {
                let metric =
                    serde_json::json!({"__name__": name, "job": "shop", "pod": format!("shop-{pod}")});
                lines +=
                    &format!("{{\"metric\":{metric},\"values\":{values:?},\"timestamps\":{timestamps:?}}}\n");
            }
        }
        server.request("POST", "/api/v1/import", "", lines.as_bytes())?;
    }
    Ok(())
}

fn post(server: &Server, path: &str, fields: &[(&str, &str)]) -> Result<String> {
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    server.request("POST", path, "Content-Type: application/x-www-form-urlencoded\r\n", form.as_bytes())
}

/// Returns the CPU time of a panel with windows that cover all samples, in milliseconds.
fn panel_ms(server: &Server, start_s: u64) -> Result<f64> {
    const TIMES: u32 = 20;
    let [start, end] = [start_s + 3600, start_s + DAYS * DAY_S].map(|time| time.to_string());
    let query = "sum by (job) (rate(requests_total[1h]))";
    let fields = [("query", query), ("start", &start), ("end", &end), ("step", "1h"), ("nocache", "1")];
    let before_s = server.cpu_s()?;
    for _ in 0..TIMES {
        let answer = post(server, "/api/v1/query_range", &fields)?;
        ensure!(answer.matches("],[").count() as u64 == 24 * DAYS - 1, "the panel has gaps: {answer}");
    }
    Ok(1e3 * (server.cpu_s()? - before_s) / f64::from(TIMES))
}

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let system = System::Sarsen;
    let start_s = UNIX_EPOCH.elapsed()?.as_secs() / DAY_S * DAY_S - (DAYS + 1) * DAY_S;
    let samples = (2 * PODS * DAYS * SCRAPES_PER_DAY) as f64;
    // With 64 shards, the fixed size of blocks would outweigh so few series.
    let start = |name| bench.start_with(name, system, &["--shards=1".to_owned()]);
    let mut servers = [start("raw")?, start("rolled-up")?];
    for server in &mut servers {
        write(server, start_s)?;
        server.call("POST", "/drain")?;
        server.restart()?;
    }
    let rolled_up = &mut servers[1];
    post(rolled_up, "/api/v1/admin/namespaces", &[("default.rollups", RULE)])?;
    let before_s = rolled_up.cpu_s()?;
    post(rolled_up, "/api/v1/admin/purge", &[])?;
    rolled_up.call("POST", "/drain")?;
    std::thread::park_timeout(SETTLE);
    table.add("CPU to roll up a sample, ns", system, 1e9 * (rolled_up.cpu_s()? - before_s) / samples);
    rolled_up.restart()?;

    let live = bench.start("live", system)?;
    post(&live, "/api/v1/admin/namespaces", &[("default.rollups", RULE)])?;
    let scrapes = bench.options.scrapes;
    let load = Load::until_now(bench.options.series, scrapes)?;
    for (name, server) in [("without", bench.start("plain", system)?), ("with", live)] {
        load.write(from_ref(&server), 0..1, &[])?;
        let rate = load.write(from_ref(&server), 1..scrapes, &[])?;
        table.add(&format!("CPU to write a sample {name} a rule, ns"), system, 1e9 / rate);
    }

    println!("waiting until the blocks are merged");
    std::thread::park_timeout(MERGE_WAIT);
    for (name, server) in ["raw", "rolled up"].into_iter().zip(&servers) {
        let bytes: u64 = files(&server.data().join("blocks"))?.iter().map(|(_, bytes)| bytes).sum();
        table.add(&format!("{name}: blocks, KiB"), system, bytes as f64 / 1024.0);
        for _ in 0..bench.options.rounds {
            table.add(&format!("{name}: CPU of a 30-day panel, ms"), system, panel_ms(server, start_s)?);
        }
    }
    Ok(())
}
