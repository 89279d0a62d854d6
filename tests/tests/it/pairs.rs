//! Tests of senders that run in pairs.

use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tests::client::Client;
use tests::cluster::{Cluster, Member, Settings};
use tests::distance::Distance;
use tests::peers::{self, Peer};
use tests::process::{BOUND, Sarsen, free_port};
use tests::proxy;
use tests::random::{now, now_ms};
use tests::until::until;
use tests::wire::{Series, v2};

const NAMESPACES: &str = "/api/v1/admin/namespaces";
const EU: &str = r#"{cluster="eu"}"#;
const REPLICAS: [&str; 2] = ["a", "b"];
const SCRAPE_S: f64 = 2.0;

fn apply(client: &Client, setting: &str, value: &str) {
    client.data(NAMESPACES, &[(&format!("default.{setting}"), value)]).unwrap();
}

fn elected(client: &Client) -> Result<Value, String> {
    Ok(client.get(NAMESPACES)?.json()["data"][0]["elected"].take())
}

/// Returns the samples of the only series that matches.
fn samples(client: &Client, selector: &str) -> Result<Vec<(f64, f64)>, String> {
    let mut all = client.instant(&format!("{selector}[1h]"), now().as_secs_f64() + 60.0)?;
    assert!(all.len() <= 1, "{:?}", all.keys());
    all.pop_first().map(|(_, samples)| samples).ok_or(format!("no {selector}"))
}

/// Writes with remote write 2, which must count every sample as written.
fn write(client: &Client, series: &[Series]) {
    let headers = [("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")];
    let answer = client.send("POST", "/api/v1/write", &headers, &v2::request(series).snappy()).unwrap();
    let count = series.iter().map(|series| series.samples.len()).sum::<usize>().to_string();
    assert_eq!(answer.status, 204, "{answer:?}");
    assert_eq!(answer.header("x-prometheus-remote-write-samples-written"), Some(&*count));
}

/// Returns the given seconds of a counter that grows by 10 per second, stamped by a clock that is `ahead_ms` ahead.
fn counter(
    labels: &[(&str, &str)],
    start_ms: i64,
    seconds: impl Iterator<Item = i64>,
    ahead_ms: i64,
) -> Series {
    let series = Series::new(&[&[("__name__", "c_total")], labels].concat());
    seconds.fold(series, |series, s| series.sample(start_ms + 1000 * s + ahead_ms, 10.0 * s as f64))
}

fn await_suggestion(client: &Client, series: &[Series], words: Option<&str>) {
    until("a change of the suggestion", BOUND, || {
        write(client, series);
        let status = client.get("/api/v1/status/node")?.json();
        match (status["data"]["suggestion"].as_str(), words) {
            (None, None) => Ok(()),
            (Some(text), Some(words)) if text.contains(words) => Ok(()),
            (text, _) => Err(format!("{text:?}")),
        }
    });
}

#[test]
fn each_group_of_a_request_fails_over_alone_and_despite_a_wrong_clock() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut node = Sarsen::start_silent(dir.path(), port);
    apply(&node.client, "ha_replica_label", "__replica__");
    let start_ms = now_ms() - 300_000;
    let of = |cluster: &str, replica: &str, seconds: std::ops::Range<i64>| {
        let ahead_ms = if replica == "b" { 2_300 } else { 0 };
        counter(&[("__replica__", replica), ("cluster", cluster)], start_ms, seconds, ahead_ms)
    };
    write(
        &node.client,
        &[of("eu", "a", 0..50), of("us", "b", 0..50), of("eu", "b", 0..40), of("us", "a", 0..40)],
    );
    assert_eq!(samples(&node.client, "c_total{cluster='eu'}").unwrap().len(), 50);
    node.process.kill();
    let node = Sarsen::start_silent(dir.path(), port);
    for seconds in [40..60, 60..80, 80..100] {
        let senders = [("eu", "b"), ("us", "a"), ("us", "b")];
        write(&node.client, &senders.map(|(cluster, replica)| of(cluster, replica, seconds.clone())));
    }
    let values = |cluster: &str| {
        let samples =
            samples(&node.client, &format!("c_total{{cluster='{cluster}',__replica__=''}}")).unwrap();
        samples.iter().map(|sample| sample.1 as i64 / 10).collect::<Vec<_>>()
    };
    until("the failover", BOUND, || {
        values("eu").contains(&99).then_some(()).ok_or(format!("{:?}", values("eu")))
    });
    write(&node.client, &[of("eu", "b", 100..140), of("eu", "a", 50..140)]);
    // The new replica's reading of second 49 has a later timestamp than the former one's.
    assert_eq!(values("eu"), (0..=49).chain(49..140).collect::<Vec<_>>());
    // By its timestamp, the first sample of the standby precedes all scrapes of the elected replica.
    assert_eq!(values("us"), [0].into_iter().chain(0..100).collect::<Vec<_>>());
    assert_eq!(elected(&node.client), Ok(json!({EU: "b", r#"{cluster="us"}"#: "b"})));
}

#[test]
fn a_request_with_more_groups_than_a_namespace_remembers_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let Sarsen { client, process: _process, .. } = Sarsen::start_silent(dir.path(), free_port());
    apply(&client, "ha_replica_label", "__replica__");
    let send = |groups: std::ops::Range<u32>| {
        let lines: String = groups.map(|n| format!("m,cluster={n},__replica__=a v=1\n")).collect();
        until("an answer", BOUND, || match client.send("POST", "/write", &[], lines.as_bytes())? {
            answer if answer.status == 503 => Err(answer.body),
            answer => Ok(answer),
        })
    };
    assert_eq!((send(0..5_000).status, send(5_000..10_000).status), (204, 204));
    let refused = send(0..10_001);
    assert!(refused.status == 400 && refused.body.contains("ha_group_labels"), "{refused:?}");
}

#[test]
fn the_status_suggests_the_setting_for_each_kind_of_pair() {
    let dir = tempfile::tempdir().unwrap();
    let Sarsen { client, process: _process, .. } = Sarsen::start_silent(dir.path(), free_port());
    let start_ms = now_ms() / 15_000 * 15_000 - 150_000;
    let scrapes = |offset: i64| (0..10).map(move |scrape| 15 * scrape + offset);
    // The second sender scrapes earlier, but its clock is ahead.
    let equal = [counter(&[], start_ms, scrapes(2), 0), counter(&[], start_ms, scrapes(1), 1_500)];
    await_suggestion(&client, &equal, Some("dedup_interval=15s"));
    let resets =
        || client.instant("resets(c_total[1h])", now().as_secs_f64()).unwrap().pop_first().unwrap().1[0].1;
    assert_eq!(resets(), 10.0);
    apply(&client, "dedup_interval", "15s");
    assert_eq!((resets(), samples(&client, "c_total").unwrap().len()), (0.0, 10));
    await_suggestion(&client, &equal, None);

    let labeled = [("a", 1), ("b", 7)].map(|(replica, offset)| {
        counter(&[("cluster", "eu"), ("replica", replica)], start_ms, scrapes(offset), 0)
    });
    await_suggestion(&client, &labeled, Some("ha_replica_label=replica ha_group_labels=cluster"));
    apply(&client, "ha_replica_label", "replica");
    await_suggestion(&client, &labeled, None);
}

/// Starts three nodes. The other nodes reach each over its own distance.
fn distant_cluster(dir: &std::path::Path, distances: &[Distance; 3]) -> Cluster {
    let mut cluster = Cluster { nodes: Vec::new(), token: "a-token-for-this-test".into() };
    let settings = Settings { environment: vec![("SARSEN_REPLICATION_FACTOR", "3".into())] };
    for (number, distance) in distances.iter().enumerate() {
        let join: Vec<String> = cluster.nodes.iter().take(1).map(|node| node.address.clone()).collect();
        let mut node =
            Member::new(&dir.join(format!("node{number}")), &settings, &join, Some(&cluster.token));
        let proxy = distance.proxy(&node.address);
        node.set("SARSEN_CLUSTER_ADVERTISE", &proxy).start();
        node.address = proxy;
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    cluster
}

/// Two Prometheus servers that scrape one node exporter, and write to three nodes through load balancers.
struct System {
    dir: tempfile::TempDir,
    cluster: Cluster,
    exporter: Peer,
    /// The port of each sender's load balancer, and its delay in milliseconds.
    balancers: [(u16, &'static AtomicU64); 2],
    /// A node that is running.
    client: Client,
}

impl System {
    fn prometheus(&self, replica: usize) -> Peer {
        let config = format!(
            "global: {{scrape_interval: {SCRAPE_S}s, external_labels: {{cluster: eu, __replica__: {}}}}}\n\
             scrape_configs: [{{job_name: node, static_configs: [{{targets: ['127.0.0.1:{}']}}]}}]\n\
             remote_write:\n- url: http://127.0.0.1:{}/api/v1/write\n  metadata_config: {{send: false}}\n  \
             queue_config: {{batch_send_deadline: 1s, max_backoff: 200ms, max_samples_per_send: 5000, capacity: 50000}}\n",
            REPLICAS[replica], self.exporter.port, self.balancers[replica].0
        );
        peers::prometheus_with(&self.dir.path().join(REPLICAS[replica]), free_port(), &config, &[])
    }

    /// Waits until a scrape is stored that is `seconds` later than now, and returns the elected replica.
    fn await_scrapes(&self, seconds: f64) -> usize {
        let wanted = now().as_secs_f64() + seconds;
        until("a new scrape to be stored", BOUND, || {
            let newest = samples(&self.client, "up{job='node'}")?.pop().map_or(0.0, |sample| sample.0);
            let elected = elected(&self.client)?;
            let replica = REPLICAS.iter().position(|replica| elected[EU] == *replica);
            replica.filter(|_| newest >= wanted).ok_or(format!("{} s are missing", wanted - newest))
        })
    }

    fn await_failover(&self, from: usize) {
        until("a failover", BOUND, || {
            (self.await_scrapes(-30.0) != from).then_some(()).ok_or("none".to_owned())
        });
        self.await_scrapes(0.0);
    }

    /// Returns the leader, and directs later queries to another node.
    fn leader(&mut self) -> usize {
        let address = self.cluster.await_voters(3);
        let leader = self.cluster.nodes.iter().position(|node| node.address == address).unwrap();
        self.client = self.cluster.nodes[(leader + 1) % 3].client.clone();
        leader
    }

    /// Compares the stored series with the scrapes of both senders.
    fn check(&self, senders: &[Peer; 2], start: f64, end: f64) -> Result<(), String> {
        let query = format!(
            "{{job='node',__name__=~'up|node_(cpu_seconds|context_switches)_total|node_load1|go_gc_duration_seconds_count'}}[{:.0}s]",
            end - start
        );
        let scraped = [senders[0].client.instant(&query, end)?, senders[1].client.instant(&query, end)?];
        let stored = self.client.instant(&query, end)?;
        assert!(
            stored.len() > 5 && stored.len() == scraped[0].len(),
            "doubled or missing: {:?}",
            stored.keys()
        );
        for (mut labels, samples) in stored {
            assert_eq!(labels.remove("cluster").as_deref(), Some("eu"));
            let is_counter = !["up", "node_load1"].contains(&&*labels["__name__"]);
            for [a, b] in samples.array_windows() {
                assert!(!is_counter || b.1 >= a.1, "{labels:?} is reset from {a:?} to {b:?}");
                assert!(b.0 - a.0 > SCRAPE_S / 4.0, "{labels:?} has one scrape as {a:?} and {b:?}");
            }
            for (time, _) in scraped.iter().flat_map(|all| &all[&labels]) {
                let is_inside = (start + 2.0 * SCRAPE_S..end - 2.0 * SCRAPE_S).contains(time);
                if is_inside && samples.iter().all(|sample| (sample.0 - time).abs() > 1.05 * SCRAPE_S) {
                    return Err(format!("{labels:?} has a gap at {time}: {samples:?}"));
                }
            }
        }
        Ok(())
    }
}

#[test]
#[ignore = "needs prometheus, prometheus-node-exporter"]
fn two_prometheus_servers_give_one_series_without_gaps_whatever_fails() {
    let dir = tempfile::tempdir().unwrap();
    let distances: [Distance; 3] = Default::default();
    let (cluster, exporter) = (distant_cluster(dir.path(), &distances), peers::node_exporter(dir.path()));
    let client = cluster.nodes[0].client.clone();
    apply(&client, "ha_replica_label", "__replica__");
    for client in cluster.clients() {
        until("the setting on every node", BOUND, || {
            let body = client.get(NAMESPACES)?.body;
            if body.contains("__replica__") { Ok(()) } else { Err(body) }
        });
    }
    let balancers = [(); 2].map(|()| proxy::balance(&cluster.clients(), Duration::from_secs(3)).unwrap());
    let mut system = System { dir, cluster, exporter, balancers, client };
    let mut senders = [0, 1].map(|replica| system.prometheus(replica));
    system.await_scrapes(10.0);
    let start = now().as_secs_f64();

    println!("the elected replica is killed");
    let elected = system.await_scrapes(10.0);
    senders[elected].process.kill();
    system.await_failover(elected);
    senders[elected] = system.prometheus(elected);

    println!("the elected replica is delayed");
    let elected = system.await_scrapes(15.0);
    system.balancers[elected].1.store(20_000, Relaxed);
    system.await_failover(elected);
    system.balancers[elected].1.store(0, Relaxed);

    println!("the leader is delayed beyond the timeouts of its callers");
    let (_, leader) = (system.await_scrapes(25.0), system.leader());
    distances[leader].set_round_trip(3_000);
    system.await_scrapes(15.0);
    distances[leader].set_round_trip(0);

    println!("the leader is delayed, and the elected replica is killed");
    let (elected, leader) = (system.await_scrapes(10.0), system.leader());
    distances[leader].set_round_trip(600);
    senders[elected].process.kill();
    system.await_failover(elected);
    senders[elected] = system.prometheus(elected);
    distances[leader].set_round_trip(0);

    println!("the elected replica and the leader are frozen");
    let (elected, leader) = (system.await_scrapes(25.0), system.leader());
    senders[elected].process.signal(libc::SIGSTOP);
    system.cluster.nodes[leader].signal(libc::SIGSTOP);
    system.await_failover(elected);
    system.cluster.nodes[leader].signal(libc::SIGCONT);
    senders[elected].process.signal(libc::SIGCONT);

    println!("the leader is killed, and then the elected replica");
    let (_, leader) = (system.await_scrapes(25.0), system.leader());
    system.cluster.nodes[leader].kill();
    let elected = system.await_scrapes(SCRAPE_S);
    senders[elected].process.kill();
    system.await_failover(elected);
    senders[elected] = system.prometheus(elected);
    system.cluster.nodes[leader].start();

    let end = now().as_secs_f64();
    system.await_scrapes(10.0);
    until("all gaps to be filled", BOUND, || system.check(&senders, start, end));
}

#[test]
fn held_samples_are_stored_at_a_stop_and_when_the_setting_is_turned_off() {
    for stops in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Sarsen::start_silent(dir.path(), free_port());
        apply(&node.client, "ha_replica_label", "__replica__");
        let start_ms = now_ms() - 10_000;
        for (replica, end) in [("a", 4), ("b", 9)] {
            write(
                &node.client,
                &[counter(&[("__replica__", replica), ("cluster", "eu")], start_ms, 0..end, 0)],
            );
        }
        if stops {
            assert!(node.process.terminate().success());
            node = Sarsen::start_silent(dir.path(), node.port);
        } else {
            apply(&node.client, "ha_replica_label", "off");
        }
        until("all scrapes", BOUND, || match samples(&node.client, "c_total")?.len() {
            9 => Ok(()),
            count => Err(count.to_string()),
        });
    }
}
