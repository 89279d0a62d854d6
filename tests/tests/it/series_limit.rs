//! Tests that the series limit protects existing series, and that an explosion is named and contained.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use tests::client::{Client, Response};
use tests::cluster::{Cluster, Settings};
use tests::process::{BOUND, binary};
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Series, v1};

const DAY: i64 = 86_400_000;

/// Starts nodes with a limit of 2,000 series.
fn start(dir: &Path, nodes: usize) -> Cluster {
    let environment =
        vec![("SARSEN_LIMITS_SERIES_MAX", "2000".into()), ("SARSEN_HTTP_DELETE_SERIES", "yes".into())];
    Cluster::start_with(dir, nodes, &Settings { environment })
}

fn series(metric: &str, users: Range<u32>, t: i64) -> Vec<Series> {
    let one = |user: u32| Series::new(&[("__name__", metric), ("job", "shop"), ("user", &user.to_string())]);
    users.map(|user| one(user).sample(t, 1.0)).collect()
}

/// Sends a remote write request, and retries after 503 like Prometheus.
fn send(client: &Client, series: &[Series]) -> Response {
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    until("an answer other than 503", BOUND, || {
        let answer = client.send("POST", "/api/v1/write", &headers, &v1::request(series).snappy())?;
        if answer.status == 503 { Err(answer.body) } else { Ok(answer) }
    })
}

fn store(client: &Client, metric: &str, users: Range<u32>, t: i64) {
    let answer = send(client, &series(metric, users, t));
    assert_eq!(answer.status, 204, "{metric}: {answer:?}");
}

/// Sends more series of `boom` than fit, and checks that the first line of the refusal names the cause.
fn explode(client: &Client, users: Range<u32>) {
    let answer = send(client, &series("boom", users, now_ms()));
    let first = answer.body.lines().next().unwrap_or_default();
    let is_named = ["\"boom\"", "\"user\"", "`limits.series_max`"].iter().all(|word| first.contains(word));
    assert!(answer.status == 400 && is_named, "{} {first}", answer.status);
}

/// Returns the number of samples of `metric` in the last 40 days.
fn count(client: &Client, metric: &str) -> f64 {
    let query = format!("sum(count_over_time({metric}[40d]))");
    let found = client.instant(&query, now_ms() as f64 / 1e3 + 60.0).expect("an answer");
    found.values().next().map_or(0.0, |points| points[0].1)
}

#[test]
fn a_snapshot_or_restart_during_an_explosion_displaces_no_known_series() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 1);
    let (client, now) = (&cluster.nodes[0].client.clone(), now_ms());
    store(client, "steady", 0..1_000, now);
    explode(client, 0..3_000);
    assert_eq!(client.form("/api/v1/admin/tsdb/snapshot", &[]).unwrap().status, 200);
    explode(client, 3_000..6_000);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    explode(client, 6_000..9_000);
    store(client, "steady", 0..1_000, now + 1);
    store(client, "deployed", 0..50, now);
    assert_eq!((count(client, "steady"), count(client, "deployed")), (2_000.0, 50.0));
}

#[test]
fn an_explosion_is_named_in_the_status_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 1);
    let client = &cluster.nodes[0].client.clone();
    let explosion =
        || client.get("/api/v1/status/node?brief=true").unwrap().json()["data"]["explosion"].take();
    explode(client, 0..3_000);
    assert_eq!(explosion(), serde_json::json!({ "metric": "boom", "label": "user", "series": 1_800 }));
    let condition = client.await_condition("series_limit", true);
    assert!(condition.contains("`limits.series_max`") && condition.contains("boom"), "{condition}");
    let status = Command::new(binary()).args(["status", "--url", client.base()]).output().unwrap();
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(
        text.contains(r#""boom" has 1800 series on the node and grows by its label "user""#),
        "{status:?}"
    );

    assert_eq!(client.form("/api/v1/admin/tsdb/delete_series", &[("match[]", "boom")]).unwrap().status, 204);
    client.await_condition("series_limit", false);
    assert!(explosion().is_null());
    store(client, "first", 0..900, now_ms());
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    store(client, "second", 0..900, now_ms());
}

#[test]
fn a_backfill_of_ended_series_takes_no_place() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1);
    let (client, now) = (&cluster.nodes[0].client, now_ms());
    client.retain("60d");
    for day in (1..=30).rev() {
        store(client, "backfill", day * 300..(day + 1) * 300, now - i64::from(day) * DAY);
    }
    store(client, "live", 0..1_800, now);
    assert_eq!(count(client, "backfill"), 9_000.0);
}

#[test]
fn known_series_are_stored_while_series_are_created_too_fast() {
    let dir = tempfile::tempdir().unwrap();
    let environment = vec![
        ("SARSEN_LIMITS_SERIES_CREATED_RATE_MAX", "1".into()),
        ("SARSEN_LIMITS_SERIES_CREATED_BURST_MAX", "1000".into()),
    ];
    let cluster = Cluster::start_with(dir.path(), 1, &Settings { environment });
    let (client, now) = (&cluster.nodes[0].client, now_ms());
    let write = |series: &[Series]| client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy());
    store(client, "known", 0..5_000, now);
    let mut user = 0;
    let refusal = until("a new series must wait", BOUND, || {
        user += 1;
        let answer = write(&series("new", user..user + 1, now))?;
        if answer.status == 503 { Ok(answer.body) } else { Err(answer.body) }
    });
    assert!(refusal.contains("`limits.series_created_rate_max`"), "{refusal}");
    assert_eq!(write(&series("known", 0..5_000, now + 1)).unwrap().status, 204);
}

#[test]
fn the_majority_decides_on_a_write_through_a_full_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 3);
    cluster.nodes[0].terminate();
    cluster.nodes[0].set("SARSEN_LIMITS_SERIES_MAX", "300").start();
    cluster.await_safe();
    let (small, large, now) = (&cluster.nodes[0].client, &cluster.nodes[1].client, now_ms());
    store(large, "steady", 0..1_000, now);
    store(small, "steady", 0..1_200, now + 1);
    small.await_condition("series_limit", true);

    // A refusal by the majority names its series, and the rest of the request is stored.
    explode(large, 0..3_000);
    let answer =
        send(small, &[series("boom", 3_000..3_001, now), series("steady", 0..1_200, now + 2)].concat());
    assert!(answer.status == 400 && answer.body.contains("user=\"3000\""), "{answer:?}");
    assert!(!answer.body.contains("steady{") && !answer.body.contains("=\"steady\""), "{answer:?}");
    assert_eq!(count(small, "steady"), 3_400.0);
}
