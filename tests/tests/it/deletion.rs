//! Deleting series through the API and the command line.

use std::path::Path;
use std::process::Command;
use tests::client::Client;
use tests::cluster::{Cluster, Settings};
use tests::process::{Sarsen, binary, free_port};
use tests::random::now;
use tests::wire::v1;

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

/// A label value to search files for. It shares no prefix with another value, so prefix compression leaves it whole. No
/// file is otherwise compressed.
const SECRET: &str = "zq-hunter2";

/// Returns the files below `dir` that contain the secret, plainly or in hexadecimal.
fn leaks(dir: &Path) -> Vec<String> {
    let hex: String = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
    let pattern = regex::bytes::Regex::new(&format!("{SECRET}|{hex}")).expect("a valid expression");
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(leaks(&path));
        } else if std::fs::read(&path).is_ok_and(|bytes| pattern.is_match(&bytes)) {
            found.push(path.display().to_string());
        }
    }
    found
}

/// Writes the secret string as a label value and as a metric's help text.
fn leak(client: &Client) {
    let rows = format!("m{{password=\"{SECRET}\"}} 1\n");
    let answer = client.send("POST", "/api/v1/import/prometheus", &[], rows.as_bytes());
    assert_eq!(answer.expect("an answer").status, 204);
    let answer = client.send("POST", "/api/v1/write", &[], &v1::metadata("m", 2, SECRET, "").snappy());
    assert_eq!(answer.expect("an answer").status, 204);
}

/// Returns the routes whose answers contain the secret.
fn telling(client: &Client) -> Vec<&'static str> {
    let routes = [
        "/api/v1/status/tsdb?limit=10000",
        "/api/v1/metadata",
        "/api/v1/label/password/values",
        "/api/v1/series?match[]=m",
        "/api/v1/query?query=m",
        "/api/v1/export?match[]=m",
        "/federate?match[]=m",
    ];
    let tells = |route: &&str| {
        let answer = client.get(route).expect("an answer");
        assert_eq!(answer.status, 200, "{route}: {answer:?}");
        answer.body.contains(SECRET)
    };
    routes.into_iter().filter(tells).collect()
}

/// Starts a node that has the secret in a block and in its log, and stops it again.
fn leave_secret(dir: &Path) {
    for is_flushed in [true, false] {
        let mut node = Sarsen::start_silent(dir, free_port());
        write(&node.client, "kept");
        leak(&node.client);
        if is_flushed {
            node.client.drain();
        }
        assert!(node.process.terminate().success());
    }
}

fn delete_secret(client: &Client) {
    let selector = format!("m{{password=\"{SECRET}\"}}");
    assert_eq!(client.form(DELETE, &[("match[]", &selector)]).expect("an answer").status, 204);
}

fn clean(client: &Client) {
    let answer = client.form("/api/v1/admin/tsdb/clean_tombstones", &[]).expect("an answer");
    assert_eq!(answer.status, 204, "{answer:?}");
}

#[test]
fn a_deleted_value_leaves_all_answers_at_once_and_all_files_with_cleaning() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let data = dir.path().join("data");
    leave_secret(dir.path());
    let start = || Sarsen::start_with(dir.path(), free_port(), &["--http-delete-series", "yes"]);
    let mut node = start();
    assert_eq!(telling(&node.client).len(), 7);
    let before = leaks(&data).join(" ");
    assert!(before.contains("/wal/") && before.contains("/blocks/"), "{before}");
    delete_secret(&node.client);
    assert_eq!(telling(&node.client), [""; 0]);
    node.process.kill();
    let (analysis, is_done) =
        sarsen(&node.client, &["tsdb", "analyze", "--limit", "10000", "--data-dir", &data.to_string_lossy()]);
    assert!(is_done && analysis.contains("kept") && !analysis.contains(SECRET), "{analysis}");
    let node = start();
    assert_eq!(telling(&node.client), [""; 0]);
    clean(&node.client);
    assert_eq!(leaks(&data), [""; 0]);
    assert_eq!(count(&node.client, "kept"), 200.0);
}

#[test]
fn a_node_below_its_disk_reserve_deletes_and_cleans() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    leave_secret(dir.path());
    let arguments = ["--http-delete-series", "yes", "--limits-disk-free-min", "8000000TiB"];
    let node = Sarsen::start_with(dir.path(), free_port(), &arguments);
    node.client.await_condition("read_only", true);
    delete_secret(&node.client);
    clean(&node.client);
    assert_eq!(leaks(&dir.path().join("data")), [""; 0]);
}

#[test]
fn a_deleted_value_leaves_the_files_of_every_node_once_all_have_deleted_it() {
    let dir = tempfile::tempdir().unwrap();
    let settings = Settings { environment: vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into())] };
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings);
    let selector = format!("m{{password=\"{SECRET}\"}}");
    let delete = |client: &Client, selector| client.form(DELETE, &[("match[]", selector)]).unwrap().status;
    let clean = |client: &Client| client.form("/api/v1/admin/tsdb/clean_tombstones", &[]).unwrap();
    leak(&cluster.nodes[0].client);
    assert_eq!(delete(&cluster.nodes[0].client, "other"), 204);
    cluster.nodes[2].kill();
    assert_eq!(delete(&cluster.nodes[1].client, &selector), 204);
    let early = clean(&cluster.nodes[0].client);
    assert!(early.status == 202 && early.body.contains("cluster/raft"), "{early:?}");

    cluster.nodes[2].start();
    for node in &cluster.nodes {
        assert_eq!(clean(&node.client).status, 204);
        assert_eq!(leaks(&node.dir), [""; 0]);
    }
}
