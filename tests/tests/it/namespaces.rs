//! Tests of namespaces in a cluster, under overload, and in large numbers.

use serde_json::{Value, json};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tests::cgroup::Cgroup;
use tests::client::{Client, Response};
use tests::cluster::{Cluster, Settings};
use tests::load::{Load, under_load};
use tests::process::{BOUND, Sarsen, free_port};
use tests::random::{Random, now_ms};
use tests::until::until;
use tests::wire::{Series, v1};

const DAY: i64 = 86_400_000;

fn apply(client: &Client, wanted: Value) {
    let answer = client.send("POST", "/api/v1/admin/namespaces", &[], wanted.to_string().as_bytes()).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
}

fn series(numbers: Range<u64>, t: i64) -> Vec<Series> {
    numbers.map(|number| Series::named("m", "number", &number.to_string()).sample(t, 1.0)).collect()
}

fn write(client: &Client, series: &[Series]) -> Response {
    client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy()).unwrap()
}

/// Writes as a sender does, which retries after 503. Returns the final response.
fn offer(client: &Client, series: &[Series]) -> Response {
    until("a final response", BOUND, || match write(client, series) {
        Response { status: 503, body, .. } => Err(body),
        response => Ok(response),
    })
}

fn store(client: &Client, series: &[Series]) {
    let response = offer(client, series);
    assert_eq!(response.status, 204, "{}", response.body);
}

/// Returns the number of samples of `m` in the last 30 days.
fn count(client: &Client) -> Result<f64, String> {
    let found = client.instant("sum(count_over_time(m[30d]))", now_ms() as f64 / 1e3 + 60.0)?;
    Ok(found.values().next().map_or(0.0, |points| points[0].1))
}

fn settings(more: &[(&'static str, &str)]) -> Settings {
    let common = [("SARSEN_RETENTION_GRACE", "1s"), ("SARSEN_REPAIR_INTERVAL", "1s")];
    Settings {
        environment: common.iter().chain(more).map(|(name, value)| (*name, (*value).to_owned())).collect(),
    }
}

#[test]
fn namespaces_keep_their_series_and_retentions_through_a_move_and_a_repair() {
    let (dir, settings) = (tempfile::tempdir().unwrap(), settings(&[]));
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings);
    let (first, now) = (cluster.nodes[0].client.clone(), now_ms());
    apply(&first, json!({"a": {}, "b": {}}));
    for (name, day) in ["default", "a", "b"].into_iter().flat_map(|name| (0..10).map(move |day| (name, day)))
    {
        store(&first.in_namespace(name), &series(0..40, now - day * DAY));
    }
    let clients = |name| cluster.clients().iter().map(|client| client.in_namespace(name)).collect::<Vec<_>>();
    let [a, b] = ["a", "b"].map(clients);
    let loads = [30, 50]
        .map(|series| [Load::new("same", series, now - 600_000, 100).every(Duration::from_millis(100))]);
    let seed = Random::announced("namespaces").number();
    let disturb = || {
        // The stopped node misses the expiry, and must not bring the samples back.
        cluster.nodes[2].kill();
        apply(&first, json!({"a": {"retention": "60h"}, "b": {"retention_rules": "m{number=~'.'}:36h"}}));
        until("the expiry", BOUND, || {
            let left = first.data("/api/v1/admin/purge", &[("dry_run", "true")])?;
            (left["samples"] == 0).then_some(()).ok_or(left.to_string())
        });
        cluster.nodes[2].start();
        cluster.add(dir.path(), "", &settings).await_ready();
        cluster.await_safe();
        // A series that has moved counts as active from its next sample.
        until("the usage", BOUND, || {
            ["default", "a", "b"]
                .iter()
                .for_each(|name| store(&first.in_namespace(name), &series(0..40, now)));
            let usage = first.get("/api/v1/status/namespaces")?.json();
            let active = [0, 1, 2].map(|row| usage["data"][row]["active_series"].as_u64());
            (active == [70, 90, 40].map(Some)).then_some(()).ok_or(usage.to_string())
        });
    };
    under_load(&loads[0], &a, seed, || under_load(&loads[1], &b, seed, disturb));
    apply(&first, json!({"a": {"retention": "forever"}, "b": {"retention_rules": "off"}}));
    cluster.await_healed(now - 10 * DAY, now, BOUND);
    for client in cluster.clients() {
        let counts = ["default", "a", "b"].map(|name| count(&client.in_namespace(name)).unwrap());
        assert_eq!(counts, [400.0, 120.0, 320.0]);
        loads[0][0].check(&client.in_namespace("a")).unwrap();
        loads[1][0].check(&client.in_namespace("b")).unwrap();
    }
}

#[test]
fn limits_are_for_the_whole_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 4);
    let clients = cluster.clients();
    apply(
        &clients[0],
        json!({"full": {"series_max": "1"}, "few": {"series_max": "2000"}, "slow": {"samples_per_second_max": "10"}}),
    );
    let few: Vec<_> = clients.iter().map(|client| client.in_namespace("few")).collect();
    few.iter().for_each(|client| assert_eq!(count(client), Ok(0.0)));
    // All nodes have applied the limits once none of them stores a new series of `full`.
    let full = clients[0].in_namespace("full");
    let stored = || full.instant_with("m", now_ms() as f64 / 1e3, "consistency=all").map(|found| found.len());
    let mut next = 0;
    until("the limits", BOUND, || {
        let before = stored()?;
        next += 100;
        offer(&full, &series(next..next + 100, now_ms()));
        (stored()? == before).then_some(()).ok_or(format!("more than {before} series"))
    });
    store(&few[0], &series(0..1_700, now_ms()));
    for (number, client) in (1..).zip(&few) {
        let answer = offer(client, &series(number * 2_000..number * 2_000 + 1_000, now_ms()));
        assert!(
            answer.status == 400 && answer.body.contains("`few`") && answer.body.contains("series_max"),
            "{answer:?}"
        );
    }
    let stored = count(&few[1]).unwrap();
    println!("{stored} series are stored");
    assert!(stored <= 2_400.0);

    // The other nodes refuse too, although they get empty requests.
    for client in &clients[1..] {
        until("the refusal", BOUND, || {
            write(&clients[0].in_namespace("slow"), &series(0..105, now_ms()));
            let answer = write(&client.in_namespace("slow"), &series(0..0, 0));
            (answer.status == 503 && answer.body.contains("samples_per_second_max"))
                .then_some(())
                .ok_or(answer.body)
        });
    }
    store(&clients[1], &series(0..5_000, now_ms()));
}

#[test]
fn a_size_limit_removes_the_oldest_samples_from_all_copies() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings(&[("SARSEN_HTTP_DELETE_SERIES", "yes")]));
    let (client, now) = (cluster.nodes[0].client.clone(), now_ms());
    apply(&client, json!({"a": {}}));
    for (name, day) in (1..=10).rev().flat_map(|day| [("default", day), ("a", day)]) {
        store(&client.in_namespace(name), &series(0..500, now - day * DAY));
    }
    cluster.await_equal_digests(now - 11 * DAY, now, BOUND);
    client.drain();
    let bytes = || {
        Ok::<_, String>(client.get("/api/v1/status/node")?.json()["data"]["storage"]["blockBytes"].as_u64())
    };
    let limit = bytes().unwrap().unwrap() / 2;
    cluster.nodes[0].terminate();
    cluster.nodes[0].set("SARSEN_RETENTION_BYTES", &format!("{limit}B")).start();
    // Without the second key, even a purge removes nothing.
    let purged = until("a purge", BOUND, || client.data("/api/v1/admin/purge", &[]));
    assert!(purged["samples"] == 0 && bytes().unwrap().unwrap() > limit, "{purged}");
    assert_eq!(until("a count", BOUND, || count(&client)), 5_000.0);
    cluster.nodes[0].terminate();
    cluster.nodes[0].set("SARSEN_RETENTION_BYTES_IN_CLUSTER", "yes").start();
    until("the limit is kept", BOUND, || {
        // The node would wait for minutes: first for the grace, and then for more blocks before it rewrites any.
        client.data("/api/v1/admin/purge", &[])?;
        client.form("/api/v1/admin/tsdb/clean_tombstones", &[])?;
        bytes()?.filter(|bytes| *bytes <= limit).ok_or(format!("{:?} of {limit}", bytes()))
    });
    cluster.await_equal_digests(now - 11 * DAY, now, BOUND);
    let [default, a] =
        ["default", "a"].map(|name| count(&cluster.nodes[1].client.in_namespace(name)).unwrap());
    assert!(default == a && (1_000.0..=2_500.0).contains(&a), "{default} and {a}");
}

/// Describes the latencies of one kind of request.
fn percentiles(mut times: Vec<Duration>) -> String {
    times.sort();
    let [p50, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    format!("p50 {p50:.1?} and p99 {p99:.1?} of {}", times.len())
}

#[test]
#[ignore = "needs root"]
fn a_flood_of_series_and_queries_in_one_namespace_fails_no_request_of_another() {
    const FLOOD_SERIES: u64 = 10_000_000;
    let dir = tempfile::tempdir().unwrap();
    let groups = [(); 3].map(|()| Cgroup::new(1 << 30));
    let mut cluster = Cluster::start(dir.path(), 3);
    for (node, group) in cluster.nodes.iter_mut().zip(&groups) {
        node.kill();
        node.wrap(group.prefix()).start();
    }
    cluster.await_safe();
    let client = &cluster.nodes[0].client;
    apply(client, json!({"noisy": {}, "steady": {}}));
    let [noisy, steady] = ["noisy", "steady"].map(|name| client.in_namespace(name));
    store(&steady, &series(0..20_000, now_ms()));

    // Each round replaces some series, as a deployment does.
    let rounds = AtomicU64::new(0);
    let round = |[writes, queries]: &mut [Vec<Duration>; 2]| {
        let (first, t, began) = (20 * rounds.fetch_add(1, Relaxed), now_ms(), Instant::now());
        for batch in series(first..first + 20_000, t).chunks(2_000) {
            let (body, start) = (v1::request(batch).snappy(), Instant::now());
            let answer = steady.send("POST", "/api/v1/write", &[], &body).unwrap();
            assert_eq!(answer.status, 204, "a steady write failed: {}", answer.body);
            writes.push(start.elapsed());
        }
        let found = steady.instant("count(count_over_time(m[1ms]))", t as f64 / 1e3).expect("a steady query");
        assert_eq!(found.into_values().next().unwrap()[0].1, 20_000.0);
        for hundred in first / 100 + 1..first / 100 + 11 {
            let (query, start) = (format!("count(m{{number=~'{hundred}..'}})"), Instant::now());
            let found = steady.instant(&query, t as f64 / 1e3).expect("a steady query");
            queries.push(start.elapsed());
            assert_eq!(found.into_values().next().unwrap()[0].1, 100.0);
        }
        std::thread::park_timeout(Duration::from_secs(1).saturating_sub(began.elapsed()));
    };
    let (mut usual, mut flooded) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    (0..30).for_each(|_| round(&mut usual));
    let (sent, has_failed) = (AtomicU64::new(0), AtomicBool::new(false));
    let goes_on = || sent.load(Relaxed) < FLOOD_SERIES && !has_failed.load(Relaxed);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while goes_on() {
                    let first = sent.fetch_add(5_000, Relaxed);
                    let answer = write(&noisy, &series(first..first + 5_000, now_ms()));
                    assert!([204, 400, 503].contains(&answer.status), "{answer:?}");
                }
            });
            scope.spawn(|| {
                while goes_on() {
                    let _ = noisy.instant("quantile by (number) (0.5, rate(m[1h]))", now_ms() as f64 / 1e3);
                }
            });
        }
        let steadily = scope.spawn(|| {
            while goes_on() {
                round(&mut flooded);
            }
        });
        has_failed.store(steadily.join().is_err(), Relaxed);
    });
    assert!(!has_failed.into_inner() && cluster.clients().iter().all(|client| client.is_ok("/-/ready")));
    for (when, [writes, queries]) in [("usually", usual), ("in the flood", flooded)] {
        println!("{when}: {} writes, {} queries", percentiles(writes), percentiles(queries));
    }
}

#[test]
fn five_thousand_namespaces_take_little_more_memory_than_one() {
    const NAMESPACES: u64 = 5_000;
    const SERIES: u64 = 100;
    const ROUNDS: u64 = 6;
    let costs = [1, NAMESPACES].map(|namespaces| {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let mut node = Sarsen::start_silent(dir.path(), port);
        apply(&node.client, json!({"default": {"durability": "interval"}}));
        node.client.data("/api/v1/admin/tenancy", &[("mode", "auto")]).unwrap();
        let client = |number: u64| node.client.in_namespace(&format!("team-{}", number % namespaces));
        let round = || {
            (0..NAMESPACES).for_each(|n| store(&client(n), &series(n * SERIES..(n + 1) * SERIES, now_ms())))
        };
        round();
        let before = node.process.cpu();
        (1..ROUNDS).for_each(|_| round());
        let appending = node.process.cpu() - before;
        // A single reading may include memory that the allocator has yet to return.
        let mut readings = Vec::new();
        for n in 0..NAMESPACES {
            let found = client(n).instant(&format!("m{{number='{}'}}", n * SERIES), now_ms() as f64 / 1e3);
            assert_eq!(found.unwrap().len(), 1);
            readings.push(node.process.memory());
        }
        readings.sort_unstable();
        let memory = readings[readings.len() / 2];
        let querying = node.process.cpu() - before - appending;
        println!(
            "{namespaces} namespaces: {} MiB; CPU: {before:?} to create, {appending:?} to append, {querying:?} to query",
            memory >> 20
        );
        node.process.terminate();
        let node = Sarsen::start_silent(dir.path(), port);
        let expected = ROUNDS * SERIES * NAMESPACES / namespaces;
        assert_eq!(
            count(&node.client.in_namespace(&format!("team-{}", namespaces - 1))),
            Ok(expected as f64)
        );
        memory
    });
    assert!(costs[1] <= costs[0] / 5 * 6, "{costs:?}");
}

#[test]
#[ignore = "needs root"]
fn alerts_of_one_namespace_leave_memory_to_another_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let limit = Cgroup::new(512 << 20);
    let mut cluster = Cluster::start(dir.path(), 1);
    let client = cluster.nodes[0].client.clone();
    apply(&client, json!({"noisy": {"series_max": "5000"}, "quiet": {}}));
    let [noisy, quiet] = ["noisy", "quiet"].map(|name| client.in_namespace(name));
    let load = |client: &Client, name: u64, rules: u64| {
        let rule = |number| json!({"alert": format!("A{name}_{number}"), "expr": "m", "annotations": {"text": "x".repeat(2_000)}});
        let group = json!({"name": name.to_string(), "interval": "5s", "rules": Value::from_iter((0..rules).map(rule))});
        assert_eq!(
            client.send("POST", "/config/v1/rules/file", &[], group.to_string().as_bytes()).unwrap().status,
            202
        );
    };
    for round in 0..2 {
        cluster.nodes[0].kill();
        cluster.nodes[0].wrap(limit.prefix()).start();
        if round == 0 {
            store(&noisy, &series(0..2_000, now_ms()));
            (0..8).for_each(|name| load(&noisy, name, 10));
        }
        until("the refusal of most rules", BOUND, || {
            assert_eq!(write(&quiet, &series(0..10, now_ms())).status, 204);
            let refused =
                noisy.get("/api/v1/rules?exclude_alerts=true")?.body.matches("share of the memory").count();
            (refused >= 60).then_some(()).ok_or(refused.to_string())
        });
        load(&quiet, round, 1);
        until("the other alerts", BOUND, || {
            let found = quiet.instant(&format!("ALERTS{{alertname='A{round}_0'}}"), now_ms() as f64 / 1e3)?;
            (found.len() == 10).then_some(()).ok_or(format!("{found:?}"))
        });
    }
}
