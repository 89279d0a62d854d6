//! Times `find` among a million paths, and sums of 10 and 1,000 series, beside VictoriaMetrics.
//!
//! `cargo build --release && cargo bench -p tests --bench graphite`, with `victoria-metrics` 1.90 or later on the `PATH`.

use std::time::{Duration, Instant};
use tests::client::Client;
use tests::peers::victoria_metrics;
use tests::process::{BOUND, Process, Sarsen, free_port};
use tests::random::{mix, now_ms};
use tests::until::until;
use tests::wire::{Series, v1};

const PATHS: u64 = 1_000_000;
const ROUNDS: u32 = 5;
const SUMS_PER_ROUND: u32 = 20;
/// Length and step of the summed series, in seconds.
const SUMMED: i64 = 6 * 3600;
const STEP: usize = 10;

/// Ten data centers with 100 hosts, each with ten services of 100 metrics.
fn path(number: u64) -> String {
    let [metric, service, host, center] =
        [number % 100, number / 100 % 10, number / 1000 % 100, number / 100_000];
    format!("dc{center}.host{host}.service{service}.metric{metric}")
}

fn write(clients: [&Client; 2], series: &[Series]) {
    let body = v1::request(series).snappy();
    for client in clients {
        until("a write", BOUND, || {
            let answer = client.send("POST", "/api/v1/write", &[], &body)?;
            (answer.status == 204).then_some(()).ok_or(answer.body)
        });
    }
}

/// Returns the number of items in the answer, and its time.
fn ask(client: &Client, route: &str, fields: &[(&str, &str)]) -> (usize, Duration) {
    let began = Instant::now();
    let answer = client.form(&format!("/graphite/{route}"), fields).expect("an answer");
    let elapsed = began.elapsed();
    assert_eq!(answer.status, 200, "{answer:?}");
    (answer.json().as_array().map_or(0, Vec::len), elapsed)
}

fn median_ms(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    format!("{:.1}", times[times.len() / 2].as_secs_f64() * 1e3)
}

type Systems<'a> = [(&'a Client, &'a Process); 2];

fn measure(systems: Systems<'_>, end: i64) {
    println!("| ms | Sarsen | VictoriaMetrics |\n|---|--:|--:|");
    measure_find(systems);
    measure_sum(systems, "sumSeries(dc0.host0.service3.metric1[0-9])", end);
    measure_sum(systems, "sumSeries(dc0.host0.*.*)", end);
}

fn measure_find(systems: Systems<'_>) {
    for (pattern, count) in [("*", 10), ("dcN.*", 100), ("dcN.host7.*", 10), ("dcN.host7.service3.*", 100)] {
        let mut times: [[Vec<Duration>; 2]; 2] = Default::default();
        for round in 0..if pattern == "*" { 1 } else { ROUNDS } {
            let query = pattern.replace('N', &round.to_string());
            for turn in &mut times {
                for (times, (client, _)) in turn.iter_mut().zip(systems) {
                    let (found, elapsed) = ask(client, "metrics/find", &[("query", &query)]);
                    assert_eq!(found, count, "{query}");
                    times.push(elapsed);
                }
            }
        }
        for (turn, times) in ["first", "repeated"].into_iter().zip(times) {
            println!("| find `{pattern}`, {turn} | {} |", times.map(median_ms).join(" | "));
        }
    }
}

fn measure_sum(systems: Systems<'_>, target: &str, end: i64) {
    let [from, until] = [end - SUMMED, end].map(|time| time.to_string());
    let fields = [
        ("target", target),
        ("from", &from),
        ("until", &until),
        ("format", "json"),
        ("maxDataPoints", "1000"),
    ];
    let mut cpu: [Vec<Duration>; 2] = Default::default();
    for _ in 0..ROUNDS {
        for (cpu, (client, process)) in cpu.iter_mut().zip(systems) {
            let before = process.cpu();
            for _ in 0..SUMS_PER_ROUND {
                assert_eq!(ask(client, "render", &fields).0, 1);
            }
            cpu.push((process.cpu() - before) / SUMS_PER_ROUND);
        }
    }
    println!("| CPU of `{target}` | {} |", cpu.map(median_ms).join(" | "));
}

fn main() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    let peer = victoria_metrics(dir.path());
    let clients = [&sarsen.client, &peer.client];
    let end = now_ms() / 1000 - 60;

    let series = |number: u64, seconds: i64| {
        let sample = |series: Series, time: i64| {
            series.sample(time * 1000, (mix(number << 32 | time as u64) % 1000) as f64)
        };
        (end - seconds..end).step_by(STEP).fold(Series::new(&[("__name__", path(number))]), sample)
    };
    for first in (0..1000).step_by(50) {
        write(clients, &Vec::from_iter((first..first + 50).map(|number| series(number, SUMMED))));
    }
    for first in (1000..PATHS).step_by(1000) {
        write(clients, &Vec::from_iter((first..first + 1000).map(|number| series(number, 1))));
    }
    until("the index of the peer", BOUND, || {
        peer.client.get("/internal/force_flush")?;
        let (found, _) = ask(&peer.client, "metrics/find", &[("query", &path(PATHS - 1))]);
        (found == 1).then_some(()).ok_or(String::new())
    });

    let systems = [(&sarsen.client, &sarsen.process), (&peer.client, &peer.process)];
    println!("With Sarsen's series in memory:");
    measure(systems, end);
    sarsen.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a flush");
    until("the catalogs", 10 * BOUND, || {
        let metrics = sarsen.client.get("/metrics")?.body;
        metrics.contains("\nsarsen_storage_uncataloged_blocks 0").then_some(()).ok_or(String::new())
    });
    println!("With Sarsen's series in blocks:");
    measure(systems, end);
}
