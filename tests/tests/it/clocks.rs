//! Tests that a wrong clock neither deletes samples nor makes a node reject them permanently.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use tests::client::Client;
use tests::clock::Clock;
use tests::cluster::{Cluster, Member, Settings};
use tests::process::{BOUND, Sarsen, free_port};
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Series, v1};

const HOUR: i64 = 3_600_000;
/// Number of hourly samples in the past. They are well within the retention of 30 days.
const PAST: i64 = 600;
const ERRORS: [i64; 2] = [365, -365];
/// Base duration of the writes that are sent while a clock is wrong.
const WRONG: Duration = Duration::from_secs(10);

/// A cluster with a fake clock for each node, and the timestamps of its acknowledged writes.
struct World {
    cluster: Cluster,
    clocks: Vec<Clock>,
    acknowledged: Vec<i64>,
}

impl World {
    fn start(dir: &Path, count: usize) -> World {
        let mut cluster = Cluster { nodes: Vec::new(), token: String::new() };
        let mut clocks = Vec::new();
        for number in 0..count {
            let clock = Clock::in_folder(&dir.join(format!("clock{number}")));
            let mut environment = clock.environment();
            environment.push(("SARSEN_RETENTION", "30d".into()));
            environment.push(("SARSEN_REPLICATION_FACTOR", count.to_string()));
            cluster.add(dir, "none", &Settings { environment });
            clocks.push(clock);
        }
        cluster.nodes.iter_mut().for_each(Member::await_ready);
        cluster.await_safe();
        let mut world = World { cluster, clocks, acknowledged: Vec::new() };
        let now = now_ms();
        let past = (1..=PAST).fold(Series::named("past", "k", "v"), |series, i| {
            series.sample(now - (PAST + 1 - i) * HOUR, i as f64)
        });
        let present = Series::named("present", "k", "v").sample(now, 1.0);
        assert_eq!(write(&world.cluster.nodes[0].client, &[past, present]).unwrap(), 204);
        world.acknowledged.push(now);
        world
    }

    /// Writes samples with correct timestamps to all nodes for the duration `wanted`.
    fn work(&mut self, wanted: Duration) {
        let end = Instant::now() + wanted;
        let before = self.acknowledged.len();
        // Keep timestamps unique, even if several writes fall in the same millisecond.
        let mut last = *self.acknowledged.last().expect("the start has written one");
        while Instant::now() < end {
            for node in &self.cluster.nodes {
                last = now_ms().max(last + 1);
                let series = Series::named("present", "k", "v").sample(last, 1.0);
                match write(&node.client, &[series]) {
                    Ok(204) => self.acknowledged.push(last),
                    Ok(503) | Err(_) => {}
                    Ok(status) => {
                        panic!("{}: a sender throws the samples away that get {status}", node.address)
                    }
                }
            }
        }
        println!("{} writes acknowledged", self.acknowledged.len() - before);
    }

    /// Waits until every node returns all acknowledged samples.
    fn check(&self) {
        for node in &self.cluster.nodes {
            let count = |metric: &str| {
                let at = now_ms() as f64 / 1e3;
                let found = node.client.instant(&format!("count_over_time({metric}[29d])"), at)?;
                Ok::<_, String>(found.values().flatten().map(|point| point.1 as usize).sum::<usize>())
            };
            until("everything that was acknowledged", BOUND, || match (count("past")?, count("present")?) {
                (past, present) if past == PAST as usize && present >= self.acknowledged.len() => Ok(()),
                found => Err(format!("{found:?} of ({PAST}, {})", self.acknowledged.len())),
            });
        }
    }

    fn blocks(&self) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        self.cluster.nodes.iter().for_each(|node| files(&node.dir.join("data/blocks"), &mut all));
        all
    }
}

fn files(dir: &Path, into: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => files(&path, into),
            path if path.extension().is_some_and(|extension| extension == "block") => {
                into.insert(path.display().to_string());
            }
            _ => {}
        }
    }
}

fn write(client: &Client, series: &[Series]) -> Result<u16, String> {
    client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy()).map(|answer| answer.status)
}

fn standing(node: &Member) -> Result<String, String> {
    let status = node.client.get("/api/v1/status/node")?.json();
    Ok(status["data"]["clock"]["standing"].as_str().unwrap_or("unknown").to_owned())
}

fn await_standing(node: &Member, wanted: &[&str]) {
    until(&format!("the clock to be {wanted:?}"), BOUND, || match standing(node)? {
        standing if wanted.contains(&&*standing) => Ok(()),
        standing => Err(standing),
    });
}

/// Sets each node's clock in turn a year ahead and a year behind, both across a restart and while the node runs.
fn every_clock_in_turn(count: usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::start(dir.path(), count);
    let mut blocks = BTreeSet::new();
    for (number, days) in (0..count).flat_map(|number| ERRORS.map(|days| (number, days))) {
        for at_start in [true, false] {
            println!("node {number}, {days} days, at a start: {at_start}");
            world.clocks[number].set_days(days);
            if at_start {
                world.cluster.nodes[number].terminate();
                world.cluster.nodes[number].start();
            }
            world.work(WRONG / 2);
            // The data must be readable even while the clock is wrong.
            world.check();
            await_standing(&world.cluster.nodes[number], &["doubted"]);
            world.clocks[number].set_days(0);
            await_standing(&world.cluster.nodes[number], &["confirmed", "unconfirmed"]);
            world.work(Duration::from_millis(200));
            let left = world.blocks();
            assert!(left.is_superset(&blocks), "removed: {:?}", blocks.difference(&left).collect::<Vec<_>>());
            blocks = left;
        }
    }
    assert!(!blocks.is_empty(), "there was nothing that could have been removed");
    world.check();
}

fn count(client: &Client, metric: &str) -> usize {
    let found = client.instant(&format!("count_over_time({metric}[90d])"), now_ms() as f64 / 1e3).unwrap();
    found.values().flatten().map(|point| point.1 as usize).sum()
}

#[test]
fn a_retention_that_was_mistyped_for_some_seconds_removes_nothing_and_says_how_to_take_it_back() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let now = now_ms();
    let daily = (0..21).fold(Series::named("daily", "k", "v"), |series, i| {
        series.sample(now - (21 - i) * 24 * HOUR, i as f64)
    });
    let mut node = Sarsen::start_silent(dir.path(), port);
    assert_eq!(write(&node.client, &[daily]).unwrap(), 204);
    assert!(node.process.terminate().success());
    let mut node = Sarsen::start_with(dir.path(), port, &["--retention", "1d"]);
    node.client.drain();
    let status = node.client.get("/api/v1/status/node").unwrap().json();
    assert!(node.process.terminate().success());
    let node = Sarsen::start_with(dir.path(), port, &["--retention", "forever"]);
    assert_eq!(count(&node.client, "daily"), 21);
    let conditions = status["data"]["conditions"].as_array().expect("a list");
    let told = conditions.iter().find(|one| one["condition"] == "retention_shortened");
    let told = told.and_then(|one| one["text"].as_str()).unwrap_or_default();
    assert!(told.contains("20 samples") || told.contains("21 samples"), "{status}");
    assert!(told.contains("`sarsen ns apply default retention=forever`"), "{told}");
    node.process.await_output("sarsen ns apply default retention=forever");
}

#[test]
fn the_announcement_of_a_shorter_retention_ends_when_it_is_taken_back() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start_silent(dir.path(), free_port());
    let series = Series::named("old", "k", "v").sample(now_ms() - 5 * HOUR, 1.0).sample(now_ms(), 2.0);
    assert_eq!(write(&node.client, &[series]).unwrap(), 204);
    node.client.retain("2h");
    node.client.await_condition("retention_shortened", true);
    node.client.retain("30d");
    until("the samples to be back", BOUND, || match count(&node.client, "old") {
        2 => Ok(()),
        other => Err(format!("{other} samples")),
    });
    let ready = node.client.get("/-/ready").unwrap().body;
    assert!(!ready.contains("retention_shortened"), "{ready}");
}

#[test]
#[ignore = "needs faketime"]
fn a_retention_that_was_mistyped_while_a_node_was_away_removes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::start(dir.path(), 3);
    world.cluster.nodes[2].terminate();
    world.cluster.nodes[0].client.retain("7d");
    for node in &mut world.cluster.nodes[..2] {
        node.client.drain();
        node.terminate();
        node.start();
    }
    world.cluster.nodes[0].client.retain("30d");
    world.cluster.nodes[2].start();
    world.check();
}

#[test]
#[ignore = "needs faketime"]
fn a_start_with_the_clock_a_year_ahead_removes_nothing_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::start(dir.path(), 1);
    let (clock, node) = (&world.clocks[0], &mut world.cluster.nodes[0]);
    node.terminate();
    clock.set_days(365);
    node.start();
    node.client.drain();
    let status = node.client.get("/api/v1/status/node").unwrap().json();
    node.terminate();
    clock.set_days(0);
    node.start();
    world.check();
    let doubt = status["data"]["clock"]["doubt"].as_str().unwrap_or_default().to_owned();
    assert!(doubt.contains("365 days ahead of the time at which this node last ran"), "{status}");
    let log = fs::read_to_string(world.cluster.nodes[0].dir.join("log")).unwrap();
    assert!(log.contains("365 days ahead"), "{log}");
}

#[test]
#[ignore = "needs faketime"]
fn a_new_node_whose_clock_is_a_year_behind_takes_what_senders_bring() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Clock::in_folder(dir.path());
    clock.set_days(-365);
    let settings = Settings { environment: clock.environment() };
    let mut node = Member::new(&dir.path().join("node"), &settings, &[], None);
    node.start();
    let now = now_ms();
    until("the samples to be stored", 2 * BOUND, || {
        match write(&node.client, &[Series::named("present", "k", "v").sample(now, 1.0)])? {
            204 => Ok(()),
            503 => Err("put off".to_owned()),
            status => panic!("a sender throws the samples away that get {status}"),
        }
    });
    assert_eq!(count(&node.client, "present"), 1);
}

#[test]
#[ignore = "needs faketime"]
fn a_nodes_clock_that_is_a_year_off_loses_and_refuses_nothing() {
    every_clock_in_turn(1);
}

#[test]
#[ignore = "needs faketime"]
fn one_wrong_clock_in_a_cluster_changes_nothing_for_the_data() {
    every_clock_in_turn(3);
}

#[test]
#[ignore = "needs faketime"]
fn all_clocks_of_a_cluster_a_year_ahead_lose_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::start(dir.path(), 3);
    world.clocks.iter().for_each(|clock| clock.set_days(365));
    world.cluster.nodes.iter_mut().for_each(Member::terminate);
    world.cluster.nodes.iter_mut().for_each(Member::spawn);
    world.cluster.nodes.iter_mut().for_each(Member::await_ready);
    world.work(2 * WRONG);
    world.cluster.nodes.iter().for_each(|node| await_standing(node, &["doubted"]));
    world.clocks.iter().for_each(|clock| clock.set_days(0));
    world.check();
}
