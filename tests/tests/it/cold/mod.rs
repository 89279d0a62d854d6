//! Tests of the cold tier, through the command line. `docs/decisions/0022-cold-tier.md` names the test for each way in
//! which other databases fail.

mod changes;
mod copies;
mod faults;
mod s3;

use crate::backup::{DAY, HOUR, MINUTE, backup, delete, digest, fill, flush, start};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tests::client::{Client, Response};
use tests::cluster::{Cluster, Member, Settings};
use tests::process::{BOUND, binary};
use tests::random::now_ms;
use tests::until::until;

const SHARDS: usize = 2;
/// Length of a block with `--after 8h`.
const PERIOD: i64 = 8 * HOUR;

fn settings(more: Vec<(&'static str, String)>) -> Settings {
    let usual = [("SARSEN_SHARDS", "2"), ("SARSEN_RETENTION_GRACE", "1s")]
        .map(|(name, value)| (name, value.to_owned()));
    crate::backup::settings(usual.into_iter().chain(more).collect())
}

/// Runs `sarsen` with space-separated arguments. Returns all its output, as an error if it fails.
fn sarsen(client: &Client, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(binary());
    let output = command
        .args(arguments.split(' '))
        .args(["--url", client.url()])
        .output()
        .expect("the command starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn assert_has(text: &str, words: &[&str]) {
    assert!(words.iter().all(|word| text.contains(word)), "{words:?} are not in: {text}");
}

/// Waits until the status of the tier satisfies `is_so`.
fn await_tier(client: &Client, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(what, BOUND, || {
        let tier = client.get("/api/v1/admin/cold")?.json()["data"].take();
        if is_so(&tier) { Ok(tier) } else { Err(tier.to_string()) }
    })
}

/// Returns the numbers of objects that are stored, and of all others.
fn counts(tier: &Value) -> (usize, usize) {
    let count = |state: &str| tier[state]["objects"].as_u64().expect("a count") as usize;
    (count("stored"), count("leaving") + count("returning") + count("released"))
}

/// Returns the size of a node's blocks on its disk, and in the cold tier.
fn sizes(node: &Member) -> Result<(u64, u64), String> {
    let storage = node.client.get("/api/v1/status/node")?.json()["data"]["storage"].take();
    storage["blockBytes"].as_u64().zip(storage["coldBytes"].as_u64()).ok_or(storage.to_string())
}

/// Waits until exactly `count` objects are stored, and every running node has a stub of each.
fn await_stored(cluster: &Cluster, count: usize) {
    let client = &cluster.running().next().expect("a running node").client;
    until("the stubs", BOUND, || {
        let tier = await_tier(client, "the stored objects", |tier| counts(tier) == (count, 0));
        for node in cluster.running() {
            let (local, cold) = sizes(node)?;
            // A replaced block stays for a few seconds, and a kill would bring it back.
            let files = blocks(&node.dir.join("data/blocks"));
            let on_disk: u64 = files.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
            if on_disk != local {
                return Err(format!("{} has {on_disk} bytes in {files:?}, and uses {local}", node.address));
            }
            if tier["stored"]["bytes"] != cold {
                return Err(format!("{} has {cold} cold bytes of {tier}", node.address));
            }
        }
        Ok(())
    });
}

/// Returns the blocks below a folder, sorted.
fn blocks(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|ending| ending == "block") {
            all.push(path);
        } else {
            all.extend(blocks(&path));
        }
    }
    all.sort();
    all
}

fn ask(client: &Client, query: &str, at_ms: i64, more: &[(&str, &str)]) -> Response {
    let time = (at_ms as f64 / 1e3).to_string();
    client.form("/api/v1/query", &[&[("query", query), ("time", &time)], more].concat()).expect("an answer")
}

fn metric(client: &Client, name: &str) -> f64 {
    let text = client.get("/metrics").expect("metrics").body;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.expect("the metric exists").parse().expect("a number")
}

/// A cluster with the metric `m` in two cold periods, and the metric `recent`.
struct Scene {
    cluster: Cluster,
    settings: Settings,
    client: Client,
    /// The time just after the cold samples.
    end: i64,
    /// The digest of the cold samples.
    expected: (usize, u32),
    dir: TempDir,
}

impl Scene {
    /// Uses the folder [`Scene::folder`].
    fn new(nodes: usize) -> Scene {
        let dir = tempfile::tempdir().unwrap();
        let location = dir.path().join("cold").display().to_string();
        Scene::at(dir, nodes, &location, Vec::new())
    }

    fn at(dir: TempDir, nodes: usize, location: &str, environment: Vec<(&'static str, String)>) -> Scene {
        let settings = settings(environment);
        let cluster = start(dir.path(), nodes, &settings);
        let client = cluster.nodes[0].client.clone();
        let end = now_ms() / PERIOD * PERIOD - 2 * PERIOD;
        // Set first, so that no merge makes longer blocks.
        sarsen(&client, &format!("cold set {location} --after 8h --yes")).unwrap();
        fill(&client, "m", end - 2 * PERIOD..end);
        fill(&client, "recent", now_ms() - 5 * MINUTE..now_ms());
        cluster.await_equal_digests(end - DAY, end, BOUND);

        let expected = digest(&client, "m[1d]", end);
        assert_eq!(expected.0, 101);
        let scene = Scene { cluster, settings, client, end, expected, dir };
        scene.flush();
        await_stored(&scene.cluster, 2 * SHARDS);
        scene
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("cold")
    }

    fn flush(&self) {
        self.cluster.running().for_each(flush);
    }

    /// Empties the caches of all nodes.
    fn restart(&mut self) {
        self.cluster.nodes.iter_mut().for_each(Member::kill);
        self.cluster.nodes.iter_mut().for_each(Member::spawn);
        self.cluster.nodes.iter_mut().for_each(Member::await_ready);
    }

    #[track_caller]
    fn assert_whole(&self) {
        for node in self.cluster.running() {
            assert_eq!(digest(&node.client, "m[1d]", self.end), self.expected, "{}", node.address);
        }
    }

    #[track_caller]
    fn assert_recent(&self) {
        assert_eq!(digest(&self.client, "recent[1h]", now_ms()).0, 101);
    }

    /// Waits until the folder has none of the `old` objects, and `count` others are stored.
    fn await_rewritten(&self, old: &[PathBuf], count: usize) {
        until("the deletion of the old objects", BOUND, || {
            old.iter().find(|path| path.exists()).map_or(Ok(()), |path| Err(path.display().to_string()))
        });
        await_stored(&self.cluster, count);
    }
}
