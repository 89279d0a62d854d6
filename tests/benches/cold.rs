//! Times queries of 30 cold days on SeaweedFS, with 30 ms added to each request, beside a node with local blocks.
//!
//! `cargo build --release && cargo bench -p tests --bench cold`, with `weed` on the `PATH`.

#[path = "../tests/it/backup/history.rs"]
#[expect(dead_code, reason = "the other benchmark uses the rest")]
mod history;

use std::time::{Duration, Instant};
use tests::cluster::{Member, Settings};
use tests::distance::Distance;
use tests::gateway::Gateway;
use tests::namespaces::run;
use tests::random::now_ms;
use tests::s3::{BUCKET, S3};
use tests::until::until;

const ROUNDS: usize = 5;
const DAYS: i64 = 30;
/// Ten metrics of 100 series.
const SERIES: u64 = 1_000;
const ROUND_TRIP_MS: u64 = 30;
const QUERIES: [(&str, &str); 2] =
    [("one series", "avg_over_time(m3{number='333'}[1h])"), ("one metric", "sum(avg_over_time(m3[1h]))")];

/// Returns the answer to a panel of all days, and its time in milliseconds.
fn ask(node: &Member, query: &str, end_s: i64) -> (String, f64) {
    let [start, end] = [end_s - (DAYS + 3) * 86_400, end_s].map(|time| time.to_string());
    let fields = [("query", query), ("start", &start), ("end", &end), ("step", "1h"), ("nocache", "1")];
    let began = Instant::now();
    let answer = node.client.form("/api/v1/query_range", &fields).expect("an answer");
    assert!(answer.status == 200 && answer.body.contains("values"), "{answer:?}");
    (answer.body, began.elapsed().as_secs_f64() * 1e3)
}

/// Returns the size of a node's blocks on its disk, and in the cold tier.
fn sizes(node: &Member) -> [u64; 2] {
    let status = node.client.get("/api/v1/status/node").expect("a status").json();
    ["blockBytes", "coldBytes"].map(|field| status["data"]["storage"][field].as_u64().expect("a size"))
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn main() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let [local, cold] = ["local", "cold"].map(|name| dir.path().join(name));
    let value = |random: u64| (random % 200) as f64;
    let bytes = history::write_with(
        &local.join("data"),
        64,
        SERIES,
        DAYS + 1,
        |number| format!("m{}", number / 100),
        value,
    );
    run(&format!("cp -r {} {}", local.display(), cold.display()));

    let s3 = S3::start(dir.path());
    let gateway = Gateway::default();
    let distance = Distance::default();
    let mut environment = s3.environment();
    let endpoint = &mut environment[0].1;
    *endpoint = format!("http://{}", distance.proxy(gateway.start(endpoint).trim_start_matches("http://")));
    environment.push(("SARSEN_RETENTION_GRACE", "1s".to_owned()));

    let settings = Settings { environment };
    let [mut local, mut cold] = [local, cold].map(|home| Member::new(&home, &settings, &[], None));
    local.start();
    cold.start();
    let location = format!("{BUCKET}/cold");
    cold.client
        .data("/api/v1/admin/cold/set", &[("location", &location), ("after", "8h")])
        .expect("the tier is set");
    until("the move of all blocks", Duration::from_mins(10), || {
        let [_, moved] = sizes(&cold);
        (moved >= bytes).then_some(()).ok_or(format!("{moved} of {bytes} bytes"))
    });
    println!("{bytes} bytes in blocks; after the move, {} stay on the node", sizes(&cold)[0]);
    distance.set_round_trip(ROUND_TRIP_MS);

    println!("| | requests | KiB | cold, ms | local, ms |\n|---|--:|--:|--:|--:|");
    let end_s = now_ms() / 1000;
    for (name, query) in QUERIES {
        let mut figures: [[Vec<f64>; 4]; 2] = Default::default();
        for _ in 0..ROUNDS {
            // A start empties the caches.
            for node in [&mut local, &mut cold] {
                node.terminate();
                node.start();
            }
            for figures in &mut figures {
                gateway.take_requests();
                let (expected, local_ms) = ask(&local, query, end_s);
                let (answer, cold_ms) = ask(&cold, query, end_s);
                assert!(answer == expected, "the answers differ");

                let requests = gateway.take_requests();
                let kib =
                    requests.iter().filter_map(|request| request.range_bytes).sum::<u64>() as f64 / 1024.0;
                for (all, figure) in figures.iter_mut().zip([requests.len() as f64, kib, cold_ms, local_ms]) {
                    all.push(figure);
                }
            }
        }
        for (turn, figures) in ["first", "repeated"].into_iter().zip(figures) {
            let [requests, kib, cold_ms, local_ms] = figures.map(median);
            println!("| {name}, {turn} | {requests} | {kib:.0} | {cold_ms:.1} | {local_ms:.1} |");
        }
    }
}
