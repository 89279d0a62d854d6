//! Deleting series through the API and the command line.

use std::process::Command;
use tests::client::Client;
use tests::cluster::{Cluster, Settings};
use tests::process::{BOUND, Sarsen, binary, free_port};
use tests::random::now;

const DELETE: &str = "/api/v1/admin/tsdb/delete_series";

fn write(client: &Client, name: &str) {
    let rows: String = (0..200).map(|i| format!("{name}{{i=\"{i}\"}} {i}\n")).collect();
    let answer = client.send("POST", "/api/v1/import/prometheus", &[], rows.as_bytes());
    assert_eq!(answer.expect("an answer").status, 204);
}

fn count(client: &Client, name: &str) -> f64 {
    let query = format!("count(last_over_time({name}[1h]))");
    let found = client.instant(&query, now().as_secs_f64()).expect("a query is answered");
    found.values().flatten().map(|point| point.1).sum()
}

/// Runs the command-line tool. Returns its output and whether it succeeded.
fn sarsen(client: &Client, arguments: &[&str]) -> (String, bool) {
    let done = Command::new(binary()).args(arguments).env("SARSEN_URL", client.url()).output();
    let done = done.expect("the program runs");
    (String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned(), done.status.success())
}

#[test]
fn series_are_counted_then_deleted_and_what_comes_later_stays() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let node = Sarsen::start_with(dir.path(), free_port(), &["--http-delete-series", "yes"]);
    let client = &node.client;
    write(client, "trial");
    write(client, "kept");
    let ask = |more: &[&str]| sarsen(client, &[&["delete", "trial{i=~\"1.*\"}"], more].concat());
    let told = "111 samples of 111 series";
    assert_eq!(ask(&["--dry-run"]), (format!("{told}\n"), true));
    let (unconfirmed, is_done) = ask(&[]);
    assert!(unconfirmed.contains(told) && unconfirmed.contains("--yes") && !is_done, "{unconfirmed}");
    assert_eq!(count(client, "trial"), 200.0);
    assert_eq!(ask(&["--yes"]), (format!("deleted {told}\n"), true));
    assert_eq!((count(client, "trial"), count(client, "kept")), (89.0, 200.0));
    assert_eq!(client.form("/api/v1/admin/tsdb/clean_tombstones", &[]).expect("an answer").status, 204);
    write(client, "trial");
    assert_eq!(count(client, "trial"), 200.0);
}

#[test]
fn deleting_is_refused_unless_it_is_allowed_and_says_what_it_needs() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let node = Sarsen::start(dir.path());
    let refused = |fields: &[(&str, &str)]| {
        let answer = node.client.form(DELETE, fields).expect("an answer");
        (answer.status, answer.json()["error"].as_str().unwrap_or_default().to_owned())
    };
    let (status, why) = refused(&[("match[]", "up")]);
    assert!(status == 503 && why.contains("admin APIs disabled") && why.contains("--http-delete-series"));
    assert_eq!(refused(&[]), (400, "no match[] parameter provided".to_owned()));
    assert_eq!(refused(&[("match[]", "{}")]).0, 400);
    assert_eq!(refused(&[("match[]", "up"), ("start", "9"), ("end", "5")]).0, 400);
}

#[test]
fn a_node_that_was_away_brings_nothing_back() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let settings = Settings { environment: vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into())] };
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings);
    let delete = |cluster: &Cluster, at: usize, name: &str| {
        let answer = cluster.nodes[at].client.form(DELETE, &[("match[]", name)]).expect("an answer");
        assert_eq!(answer.status, 204, "{:?}", answer.json());
    };
    for name in ["first", "there", "kept"] {
        write(&cluster.nodes[0].client, name);
    }
    // The first deletion requires all nodes to be up. Later deletions do not.
    delete(&cluster, 1, "first");
    assert!(cluster.clients().iter().all(|client| count(client, "first") == 0.0));
    cluster.nodes[2].kill();
    // The other nodes store this write as a hint for the dead node.
    write(&cluster.nodes[0].client, "missed");
    delete(&cluster, 0, "there");
    delete(&cluster, 1, "missed");
    cluster.nodes[2].start();
    cluster.await_safe();
    cluster.await_equal_digests(0, i64::MAX / 2, BOUND);
    for client in cluster.clients() {
        let counts = ["first", "there", "missed", "kept"].map(|name| count(&client, name));
        assert_eq!(counts, [0.0, 0.0, 0.0, 200.0], "{}", client.url());
    }
}
