//! Tests of `sarsen backup`, through the command line.

mod folder;
mod history;
mod mishaps;
mod s3;
mod snapshots;
mod unshared;

use serde_json::Value;
use std::assert_matches;
use std::path::Path;
use std::process::Command;
use tests::client::Client;
use tests::cluster::{Cluster, Member, Settings};
use tests::process::{BOUND, binary};
use tests::random::{mix, now_ms};
use tests::until::until;
use tests::wire::{Buckets, Series, histogram, v1};

pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
const NAMESPACES: &str = "/api/v1/admin/namespaces";

pub(crate) fn settings(more: Vec<(&'static str, String)>) -> Settings {
    let usual = [("SARSEN_HTTP_DELETE_SERIES", "yes"), ("SARSEN_SHARDS", "16")];
    Settings {
        environment: usual.map(|(name, value)| (name, value.to_owned())).into_iter().chain(more).collect(),
    }
}

/// Starts a cluster of `count` nodes in a new folder of `dir`.
pub(crate) fn start(dir: &Path, count: usize, settings: &Settings) -> Cluster {
    let dir = tempfile::tempdir_in(dir).expect("a folder can be made").keep();
    if count > 1 {
        return Cluster::start_with(&dir, count, settings);
    }
    let mut node = Member::new(&dir, settings, &[], None);
    node.start();
    Cluster { nodes: vec![node], token: String::new() }
}

/// Runs `sarsen backup` with space-separated arguments. Returns its JSON output, or its errors if it fails.
pub(crate) fn backup(client: &Client, arguments: &str) -> Result<Value, String> {
    let mut command = Command::new(binary());
    command.arg("backup").args(arguments.split(' ')).args(["--output", "json", "--url", client.url()]);
    let output = command.output().expect("the command starts");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("the output is JSON")),
        false => Err(String::from_utf8_lossy(&output.stderr).into()),
    }
}

/// Asserts that `sarsen backup` fails with all of the `words`.
#[track_caller]
fn refuses(client: &Client, arguments: &str, words: &[&str]) {
    let error = backup(client, arguments).expect_err("the command should fail");
    assert!(words.iter().all(|word| error.contains(word)), "{words:?} are not in: {error}");
}

/// Waits until the job that `started` describes satisfies `is_so`.
fn await_job(client: &Client, started: &Value, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(what, BOUND, || {
        let all = backup(client, "status")?;
        let job = all["jobs"].as_array().into_iter().flatten().find(|job| job["id"] == started["id"]);
        job.filter(|job| is_so(job)).cloned().ok_or_else(|| all.to_string())
    })
}

fn is_midway(job: &Value) -> bool {
    assert_eq!(job["state"], "running", "{job}");
    job["shards_done"] != 0
}

pub(crate) fn write(client: &Client, series: &[Series]) {
    let body = v1::request(series).snappy();
    until("a write", BOUND, || {
        let answer = client.send("POST", "/api/v1/write", &[], &body)?;
        assert_matches!(answer.status, 204 | 503, "{answer:?}");
        (answer.status == 204).then_some(()).ok_or(answer.body)
    });
}

/// Writes 100 series with a random value for each minute of `times`, and one series of histograms.
pub(crate) fn fill(client: &Client, metric: &str, times: std::ops::Range<i64>) {
    let times = || times.clone().step_by(MINUTE as usize);
    let floats = |number: u64| {
        let sample = |series: Series, time| series.sample(time, mix(mix(number) ^ time as u64) as f64);
        times().fold(Series::named(metric, "number", &number.to_string()), sample)
    };
    let add = |series: Series, time| series.histogram(histogram(time, &Buckets::default()));
    let histograms = times().fold(Series::named(metric, "number", "histograms"), add);
    write(client, &(0..100).map(floats).chain([histograms]).collect::<Vec<_>>());
}

pub(crate) fn delete(client: &Client, fields: &[(&str, &str)]) {
    let answer = client.form("/api/v1/admin/tsdb/delete_series", fields).expect("an answer");
    assert_eq!(answer.status, 204, "{answer:?}");
}

/// Returns the number of series and a digest of the result of a query at the time `at_ms`. A node's own digests cannot
/// be compared between clusters, because each has its own series ids.
pub(crate) fn digest(client: &Client, query: &str, at_ms: i64) -> (usize, u32) {
    let time = (at_ms as f64 / 1e3).to_string();
    let data =
        until("an answer", BOUND, || client.data("/api/v1/query", &[("query", query), ("time", &time)]));
    let mut series: Vec<String> =
        data["result"].as_array().expect("a list").iter().map(Value::to_string).collect();
    series.sort_unstable();
    (series.len(), crc32fast::hash(series.concat().as_bytes()))
}

/// Writes a node's samples to blocks.
pub(crate) fn flush(node: &Member) {
    node.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a snapshot");
}
