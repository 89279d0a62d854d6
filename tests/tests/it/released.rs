//! Tests that data written by released builds still opens, returns the same results, and accepts new writes.
//!
//! `tests/released` holds the data directories of a single node and of a three-node cluster, which were killed with
//! samples in both blocks and the log, and the query results that the release returned. `t0` is the time of the first
//! sample, and the key `QUERY @M` means that the query was evaluated M minutes later. The stored peer addresses have
//! fixed ports, so each test runs in its own network namespace.
//!
//! `responses` maps the path of a GET request to the parts of its response that must stay the same.
//! `responses_after_restart` holds only shortly after the time `stopped`.
//!
//! # Making a fixture
//!
//! Add a fixture for each new format, and never regenerate one.
//!
//! 1. Start the release in `/srv/n0`, with the join token [`TOKEN`], few shards and no self-scraping.
//! 2. Use the feature, with samples at fixed times. Nothing may expire or become due, so give `100y` as a retention or
//!    a backup interval. To replace samples with summaries, shorten the retention under `retention_grace=1s`, purge, and
//!    raise it again.
//! 3. Restart the node, which saves the state files. Write more samples, record the answers, and kill it.
//! 4. Pack it with `tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -c n0 | gzip -9n`.
//!
//! `format-3-single` has feature version 3: namespaces, an elected replica, summaries without their samples, rules with
//! a pending and a firing alert, a backup with a schedule, later deletions, and a snapshot.
//! `format-4-single` is `553c19ac-single` after an atomic change of namespaces, which is still in the Raft log.
//! `format-6-single` has a rollup whose raw samples are gone, and later raw samples.
//! `format-7-single` has an accepted gap, and an open one whose block has a flipped bit in byte 20.
//! `log-2-single` has only a log of version 2, with values of every scale, histograms, late samples and two generations.
//!
//! `5c43fb3-snapshots` has `snapshot<number>/data` of four nodes that scraped themselves. At [`SNAPSHOTS_MS`], the 1,000
//! series of `m` had the value 1000, which was flushed and deleted, and then the value 7.
//!
//! `553c19ac-features` has three nodes with namespaces, a pair, rules and summaries without their samples, and a backup
//! folder. Those of later releases also have rollups without their raw samples. Their keys are `NAMESPACE QUERY @HOURS`.

use disk::{RealVfs, Vfs};
use serde_json::{Map, Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tests::client::Client;
use tests::clock::Clock;
use tests::cluster::{Cluster, Member, Settings};
use tests::namespaces::{inside, run};
use tests::process::{BOUND, binary};
use tests::until::until;

/// The join token of the recorded clusters.
const TOKEN: &str = "released";

/// The time of the samples in `5c43fb3-snapshots`.
pub const SNAPSHOTS_MS: i64 = 1_767_225_600_000;

/// Histogram bucket bounds that earlier releases rounded differently, each with the current value, which matches
/// Prometheus.
const CORRECTED_BOUNDS: [(&str, &str); 3] = [
    (r#""0.7071067811865476""#, r#""0.7071067811865475""#),
    (r#""1.4142135623730951""#, r#""1.414213562373095""#),
    (r#""2.8284271247461903""#, r#""2.82842712474619""#),
];

/// A cluster running on the data of a released build, with the results that the release returned.
struct Released {
    cluster: Cluster,
    t0_ms: i64,
    /// Length of the period that the recorded results cover.
    hours: f64,
    answers: Map<String, Value>,
    responses: Map<String, Value>,
}

fn fixture(name: &str, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name).with_extension(extension)
}

/// Returns the JSON file of a release.
fn recorded(name: &str) -> Value {
    let answers = fixture(name.trim_end_matches("-forked").trim_end_matches("-mirrored"), "json");
    let text = fs::read_to_string(answers).expect("a release has its answers");
    let text = CORRECTED_BOUNDS.iter().fold(text, |text, (old, new)| text.replace(old, new));
    serde_json::from_str(&text).expect("the answers are JSON")
}

pub fn unpack(dir: &Path, name: &str) {
    run(&format!("tar -xzf {} -C {}", fixture(name, "tar.gz").display(), dir.display()));
}

/// Unpacks a release into `dir` and starts its nodes there.
fn start(dir: &Path, name: &str, settings: &Settings) -> Released {
    let told = recorded(name);
    unpack(dir, name);
    let ports = told["nodes"].as_object().expect("a release has nodes");
    let member = |(name, ports): (&String, &Value)| {
        let home = dir.join("nodes").join(name);
        fs::create_dir_all(&home).expect("a folder can be made");
        RealVfs.rename(&dir.join(name), &home.join("data")).expect("a folder can be renamed");
        let [listen, address] = [0, 1].map(|kind| format!("127.0.0.1:{}", ports[kind]));
        Member::within(&[], &home, settings, [&listen, &address], &[], TOKEN)
    };
    let mut nodes: Vec<Member> = ports.iter().map(member).collect();
    nodes.iter_mut().for_each(Member::spawn);
    nodes.iter_mut().for_each(Member::await_ready);
    Released {
        cluster: Cluster { nodes, token: TOKEN.into() },
        t0_ms: told["t0"].as_i64().expect("a release has its time"),
        hours: if name.starts_with("425a677") { 6.0 } else { 7.0 },
        answers: told["answers"].as_object().expect("a release has answers").clone(),
        responses: told["responses"].as_object().cloned().unwrap_or_default(),
    }
}

/// Flushes and compacts the data directory of a stopped node, as the node would eventually do itself.
fn merge(dir: &Path) {
    let identity = storage::Identity::existing(&RealVfs, dir).expect("a node has an identity");
    let random = || u128::from(tests::random::now_ms() as u64) << 64 | u128::from(RealVfs.unique());
    let mut options = storage::Options::new(dir, random);
    (options.identity, options.compaction_quiet_ms) = (Some(identity), 0);
    let clock = Arc::new(|| model::Timestamp(tests::random::now_ms()));
    let engine = storage::Engine::open(Arc::new(RealVfs), options, clock, &|_| ()).expect("it opens");
    engine.flush_all().expect("what the log has becomes blocks");
    let done = engine.compact(&mut || true).expect("blocks can be merged");
    assert!(done.written > 0, "nothing was merged in {}", dir.display());
    assert!(engine.verify().is_empty());
    engine.maintain().expect("what was merged is removed");
    engine.close().expect("it closes");
}

/// Returns the series of a result in sorted order, because their original order is unspecified.
fn sorted(answer: &Value) -> Vec<String> {
    let mut all: Vec<String> =
        answer.as_array().expect("an answer is a list").iter().map(Value::to_string).collect();
    all.sort();
    all
}

/// Returns whether `found` equals `wanted`, apart from the order of lists and additional fields other than labels.
fn includes(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(_), Value::Object(wanted)) => {
            wanted.iter().all(|(name, wanted)| match name.as_str() {
                "metric" | "labels" => found[name] == *wanted,
                _ => includes(&found[name], wanted),
            })
        }
        (Value::Array(found), Value::Array(wanted)) => {
            let is_found = |wanted: &Value| found.iter().any(|found| includes(found, wanted));
            found.len() == wanted.len() && wanted.iter().all(is_found)
        }
        _ => found == wanted,
    }
}

/// Compares the response to a GET request with the recorded one, which is a string unless it is JSON.
fn compare(client: &Client, path: &str, wanted: &Value) -> Result<(), String> {
    let body = client.get(path)?.body;
    let found: Value = serde_json::from_str(&body).unwrap_or_else(|_| body.as_str().into());
    if includes(&found, wanted) { Ok(()) } else { Err(format!("{path}: expected {wanted}, got {body}")) }
}

impl Released {
    /// Waits until the cluster is safe. A single node never reports that, so it is skipped.
    fn settle(&self) {
        if self.cluster.nodes.len() > 1 {
            self.cluster.await_safe();
        }
    }

    fn ask(&self, client: &Client, query: &str, minutes: f64) -> Value {
        let time = self.t0_ms as f64 / 1e3 + minutes * 60.0;
        let fields = [("query", query), ("time", &*time.to_string())];
        client.data("/api/v1/query", &fields).expect("a query is answered")["result"].clone()
    }

    /// Runs a recorded request that is identified by a name instead of `QUERY @M`.
    fn look_up(&self, client: &Client, question: &str) -> Value {
        let hours = self.hours;
        let all = |query: &str| self.ask(client, query, hours * 60.0);
        let data = |path: &str, fields: &[(&str, &str)]| client.data(path, fields).expect("an answer");
        match question {
            "raw floats" => all(&format!("temperature{{room=\"r3\"}}[{hours}h]")),
            "raw histograms" => all(&format!("latency[{hours}h]")),
            "deleted" => all(&format!("count_over_time(temperature{{room=\"r5\"}}[{hours}h])")),
            "quantile" => self.ask(client, "histogram_quantile(0.9, rate(latency[30m]))", 300.0),
            "series" => data("/api/v1/series", &[("match[]", "requests_total")]),
            "exemplars" => data("/api/v1/query_exemplars", &[("query", "traced_total")]),
            "values" => client.get("/api/v1/label/path/values").expect("an answer").json()["data"].take(),
            _ => panic!("unknown question {question:?}"),
        }
    }

    /// Asserts that every node returns the recorded results.
    fn check(&self) {
        for node in &self.cluster.nodes {
            let client = &node.client;
            let mut asked = 0;
            for (question, wanted) in &self.answers {
                let found = match question.rsplit_once(" @") {
                    Some((query, minutes)) => self.ask(client, query, minutes.parse().expect("minutes")),
                    None => self.look_up(client, question),
                };
                assert_eq!(sorted(&found), sorted(wanted), "{question} at {}", node.address);
                asked += 1;
            }
            assert!(asked > 60, "only {asked} questions");
            for (path, wanted) in &self.responses {
                assert_eq!(compare(client, path, wanted), Ok(()));
            }
        }
    }

    /// Writes new samples, then restarts each node and compacts its blocks while it is stopped. Asserts that both the
    /// old and the new samples survive.
    fn go_on(&mut self) {
        for (number, node) in self.cluster.nodes.iter().enumerate() {
            let text = format!("later{{node=\"{number}\"}} 1\n");
            let answer = node.client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes());
            assert_eq!(answer.expect("an answer").status, 204);
        }
        let count = self.cluster.nodes.len();
        for number in 0..count {
            self.cluster.nodes[number].terminate();
            merge(&self.cluster.nodes[number].dir.join("data"));
            self.cluster.nodes[number].start();
            self.settle();
        }
        for node in &self.cluster.nodes {
            let found = node.client.instant("count(later)", tests::random::now_ms() as f64 / 1e3);
            let found = found.expect("a query is answered");
            assert_eq!(found.values().flatten().map(|point| point.1).sum::<f64>(), count as f64);
        }
        self.check();
    }
}

fn is_gone_on_with(release: &str) {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let mut released = start(dir.path(), release, &Settings::default());
    released.settle();
    released.check();
    released.go_on();
}

#[test]
#[ignore = "needs root"]
fn the_directory_of_a_released_node_is_gone_on_with() {
    is_gone_on_with("425a677-single");
}

#[test]
#[ignore = "needs root"]
fn the_directories_of_a_released_cluster_are_gone_on_with() {
    is_gone_on_with("425a677-cluster");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_5c43fb3_keeps_its_deletion_and_exemplar() {
    is_gone_on_with("5c43fb3-single");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_5c43fb3_keeps_its_deletion_and_exemplar() {
    is_gone_on_with("5c43fb3-cluster");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_553c19ac_keeps_its_data() {
    is_gone_on_with("553c19ac-single");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_553c19ac_keeps_its_data() {
    is_gone_on_with("553c19ac-cluster");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_8211c75c_keeps_its_data() {
    is_gone_on_with("8211c75c-single");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_8211c75c_keeps_its_data() {
    is_gone_on_with("8211c75c-cluster");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_a18d74f9_keeps_its_data() {
    is_gone_on_with("a18d74f9-single");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_a18d74f9_keeps_its_data() {
    is_gone_on_with("a18d74f9-cluster");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_37657191_keeps_its_data() {
    is_gone_on_with("37657191-single");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_37657191_keeps_its_data() {
    is_gone_on_with("37657191-cluster");
}

/// Asserts that a node has the recorded results, the settings and the rules of a `COMMIT-features` fixture.
fn check_features(release: &str, client: &Client) {
    let recorded = recorded(release);
    let has_rollups = release != "553c19ac-features";
    let answers = recorded["answers"].as_object().expect("answers");
    assert_eq!(answers.len(), if has_rollups { 27 } else { 21 });
    for (question, wanted) in answers {
        let (namespace, rest) = question.split_once(' ').expect("a namespace");
        let (query, hours) = rest.rsplit_once(" @").expect("a time");
        let time =
            recorded["t0"].as_i64().expect("a time") / 1000 + hours.parse::<i64>().expect("hours") * 3600;
        let fields = [("query", query), ("time", &time.to_string())];
        let found = client.in_namespace(namespace).data("/api/v1/query", &fields).expect(question);
        assert_eq!(sorted(&found["result"]), sorted(wanted), "{question} at {}", client.url());
    }
    let mut settings = vec![
        json!({"name": "default", "retention": "forever"}),
        json!({"name": "history", "retention": "30d", "downsample": "1h:forever"}),
        json!({"name": "paired", "ha_replica_label": "__replica__"}),
        json!({"name": "team-a", "retention_rules": "{env=\"dev\"}:50y", "series_max": "1000"}),
    ];
    if has_rollups {
        let rollups = r#"[{"metrics":"calls_total","without":["pod"],"interval":"1m","keep_raw":"2d"}]"#;
        settings.push(json!({"name": "rolled", "rollups": rollups}));
    }
    assert_eq!(compare(client, "/api/v1/admin/namespaces", &json!({"data": settings})), Ok(()));
    // Evaluation pauses for minutes after an outage, so only the listing is checked.
    until("the rules", BOUND, || {
        let rules = client.in_namespace("team-a").get("/api/v1/rules")?.body;
        rules.contains("Always").then_some(()).ok_or(rules)
    });
}

fn check_features_across_restart(release: &str) {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), release, &Settings::default()).cluster;
    cluster.await_safe();
    cluster.clients().iter().for_each(|client| check_features(release, client));
    cluster.nodes.iter_mut().for_each(Member::terminate);
    cluster.nodes.iter_mut().for_each(Member::spawn);
    cluster.nodes.iter_mut().for_each(Member::await_ready);
    cluster.await_safe();
    cluster.clients().iter().for_each(|client| check_features(release, client));
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_553c19ac_keeps_its_namespaces_summaries_and_rules() {
    check_features_across_restart("553c19ac-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_8211c75c_keeps_its_namespaces_summaries_rollups_and_rules() {
    check_features_across_restart("8211c75c-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_a18d74f9_keeps_its_namespaces_summaries_rollups_and_rules() {
    check_features_across_restart("a18d74f9-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_37657191_keeps_its_namespaces_summaries_rollups_and_rules() {
    check_features_across_restart("37657191-features");
}

/// Adds a backup to that of the release, prunes the older one, and restores the newer one.
fn check_next_backup(release: &str) {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), release, &Settings::default()).cluster;
    cluster.await_safe();
    let backup = |client: &Client, arguments: &[&str]| -> Value {
        let mut command = Command::new(binary());
        command.arg("backup").args(arguments).arg(dir.path().join("backup"));
        let output = command.args(["--output", "json", "--url", client.url()]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    backup(&cluster.nodes[0].client, &["create"]);
    assert_eq!(backup(&cluster.nodes[1].client, &["prune", "--keep", "1"])["removed"], 1);
    let mut node = Member::new(&dir.path().join("restored"), &Settings::default(), &[], None);
    node.start();
    backup(&node.client, &["restore"]);
    check_features(release, &node.client);
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_553c19ac_continues_and_prunes_its_backups() {
    check_next_backup("553c19ac-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_8211c75c_continues_and_prunes_its_backups() {
    check_next_backup("8211c75c-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_a18d74f9_continues_and_prunes_its_backups() {
    check_next_backup("a18d74f9-features");
}

#[test]
#[ignore = "needs root"]
fn a_cluster_of_37657191_continues_and_prunes_its_backups() {
    check_next_backup("37657191-features");
}

fn check_restore(release: &str) {
    let dir = tempfile::tempdir().unwrap();
    unpack(dir.path(), release);
    let mut node = Member::new(&dir.path().join("restored"), &Settings::default(), &[], None);
    node.start();
    let mut restore = Command::new(binary());
    restore.args(["backup", "restore", "--url", node.client.url()]).arg(dir.path().join("backup"));
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    check_features(release, &node.client);
}

#[test]
fn a_backup_of_553c19ac_restores_its_namespaces_summaries_and_rules() {
    check_restore("553c19ac-features");
}

#[test]
fn a_backup_of_8211c75c_restores_its_namespaces_summaries_rollups_and_rules() {
    check_restore("8211c75c-features");
}

#[test]
fn a_backup_of_a18d74f9_restores_its_namespaces_summaries_rollups_and_rules() {
    check_restore("a18d74f9-features");
}

#[test]
fn a_backup_of_37657191_restores_its_namespaces_summaries_rollups_and_rules() {
    check_restore("37657191-features");
}

/// The fixture is `a18d74f9-single` with `contents` 3, copies of state files and all end markers. Its log has a sample
/// of `requests_total{path="/secret"}`, whose deletion found no room there.
#[test]
#[ignore = "needs root"]
fn a_directory_with_copies_of_state_files_keeps_its_unlogged_deletion() {
    is_gone_on_with("a18d74f9-single-mirrored");
}

/// The fixture is `5c43fb3-single` after `--fork test`, with control state version 2 and node file format 3.
#[test]
#[ignore = "needs root"]
fn a_forked_directory_keeps_its_data() {
    is_gone_on_with("5c43fb3-single-forked");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_format_3_keeps_its_namespaces_summaries_rules_and_backups() {
    is_gone_on_with("format-3-single");
}

/// Alerts are restored for an hour, and reads count for 30 days, so the clock is set to the time of the kill.
#[test]
#[ignore = "needs root and faketime"]
fn a_node_of_format_3_restores_its_alerts_and_its_record_of_reads() {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let (dir, told) = (tempfile::tempdir().unwrap(), recorded("format-3-single"));
    let offset_s = (told["stopped"].as_i64().unwrap() - tests::random::now_ms()) / 1000 + 1;
    let mut environment = Clock::in_folder(dir.path()).environment();
    environment.push(("FAKETIME", format!("{offset_s:+}")));
    let released = start(dir.path(), "format-3-single", &Settings { environment });
    for (path, wanted) in told["responses_after_restart"].as_object().unwrap() {
        until("the recorded response", BOUND, || compare(&released.cluster.nodes[0].client, path, wanted));
    }
}

#[test]
#[ignore = "needs root"]
fn a_node_of_format_4_replays_its_atomic_change_of_namespaces() {
    is_gone_on_with("format-4-single");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_format_6_answers_from_its_rollups() {
    is_gone_on_with("format-6-single");
}

#[test]
#[ignore = "needs root"]
fn a_node_of_format_7_keeps_its_gap_until_its_file_is_repaired() {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = tempfile::tempdir().unwrap();
    let released = start(dir.path(), "format-7-single", &Settings::default());
    let node = &released.cluster.nodes[0];
    for (path, wanted) in &released.responses {
        assert_eq!(compare(&node.client, path, wanted), Ok(()));
    }
    let file = fs::read_dir(node.dir.join("data/quarantine")).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&file).unwrap();
    bytes[20] ^= 1;
    fs::write(file, bytes).unwrap();
    node.client.await_condition("gap", false);
    assert_eq!(released.ask(&node.client, "count_over_time(temperature[1d])", 420.0)[0]["value"][1], "240");
}

#[test]
#[ignore = "needs root"]
fn a_log_of_version_2_is_replayed() {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = tempfile::tempdir().unwrap();
    let released = start(dir.path(), "log-2-single", &Settings::default());
    assert_eq!(released.responses.len(), 3);
    for (path, wanted) in &released.responses {
        assert_eq!(compare(&released.cluster.nodes[0].client, path, wanted), Ok(()));
    }
}

#[test]
fn a_snapshot_of_format_3_lists_its_shards() {
    let dir = tempfile::tempdir().unwrap();
    unpack(dir.path(), "format-3-single");
    let snapshot = fs::read_dir(dir.path().join("n0/snapshots")).unwrap().next().unwrap().unwrap().path();
    let lacking = || storage::coverage::lacking(Arc::new(RealVfs), &snapshot).unwrap();
    assert!(lacking().is_empty());
    // The shard has blocks, so only the list can show that it is missing.
    RealVfs.rename(&snapshot.join("blocks/covered/2"), &dir.path().join("removed")).unwrap();
    assert_eq!(lacking().iter().collect::<Vec<_>>(), [model::Shard(2)]);
}
