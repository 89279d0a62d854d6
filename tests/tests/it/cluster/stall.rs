//! Tests of a write-ahead log whose fsync stalls, while the other files of its disk work.

use super::damage::{import_to_all, metric};
use super::sick::{await_member, has, with_faulty_disk};
use super::*;
use tests::faulty_disk::FaultyDisk;
use tests::peers;
use tests::process::{BOUND, free_port};
use tests::random::now;
use tests::until::until;
use tests::wire::{Series, v1};

/// The size of the log's buffer under a small memory limit.
const BUFFER_BYTES: f64 = (8 << 20) as f64;
/// Number of series in a request of a burst. Each takes 2 KB in the log.
const BURST_SERIES: usize = 500;

/// Writes new series with long labels until that is acknowledged.
fn burst(client: &Client, request: usize) {
    let series = |number: usize| {
        let id = format!("{request}-{number}");
        // A record stores equal labels once.
        let padding = format!("{id:x<1000}");
        Series::new(&[("__name__", "burst"), ("a", &padding), ("b", &padding), ("id", &id)])
            .sample(now_ms(), 1.0)
    };
    let body = v1::request(&Vec::from_iter((0..BURST_SERIES).map(series))).snappy();
    until("a write of the burst", PATIENCE, || {
        let answer = client.send("POST", "/api/v1/write", &[], &body)?;
        assert!([204, 503].contains(&answer.status), "{answer:?}");
        if answer.status == 204 { Ok(()) } else { Err(answer.body) }
    });
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_loses_nothing_while_a_log_stalls_under_a_burst() {
    let dir = folder();
    let (mut cluster, disk) =
        with_faulty_disk(&dir, &["a", "b", "c"], &[("SARSEN_LIMITS_MEMORY_BYTES_MAX", "340MiB")]);
    let [healthy, stopped, stalled] = &mut cluster.nodes[..] else { unreachable!() };
    let port = free_port();
    let url = format!("{}/api/v1/write", stalled.client.base());
    let prometheus = peers::prometheus(dir.path(), port, &[("prometheus", port)], &url);
    let await_scrape = || {
        let query = format!("timestamp(up) > {}", now().as_secs_f64());
        until("a new scrape", BOUND, || {
            let found = healthy.client.instant(&query, now().as_secs_f64())?;
            if found.is_empty() { Err(prometheus.process.output()) } else { Ok(now().as_secs()) }
        })
    };
    let start = await_scrape() + 1;

    disk.stall_log();
    let mut requests = 0;
    let mut send_burst = || {
        thread::scope(|scope| {
            for client in [&stalled.client, &stalled.client, &healthy.client, &stopped.client] {
                requests += 1;
                scope.spawn(move || burst(client, requests));
            }
        });
        metric(stalled, "sarsen_wal_pending_bytes")
    };
    until("a full buffer", BOUND, || {
        let bytes = send_burst();
        if bytes >= BUFFER_BYTES { Ok(()) } else { Err(format!("{bytes} bytes")) }
    });
    // Appends that had begun may still add to the buffer.
    let full = send_burst();
    assert_eq!(send_burst(), full, "a full buffer grows");
    await_member(healthy, stalled, "a stalled log", |member| has(member, "stalled"));
    stalled.client.await_condition("read_only", false);
    await_scrape();

    disk.end();
    import_to_all(stalled, "committed 1\n");
    healthy.await_safety("safe");
    stopped.terminate();
    await_scrape();
    let end = await_scrape();
    await_scrape();

    // Compared as text, because NaN differs from itself.
    let query = format!("{{job='prometheus'}}[{}ms]", (end - start) * 1_000);
    let scraped = |client: &Client| client.instant(&query, end as f64).map(|all| format!("{all:?}"));
    let check = |node: &Member| {
        until("the samples that Prometheus has", PATIENCE, || {
            match (scraped(&node.client)?, scraped(&prometheus.client)?) {
                (ours, theirs) if ours == theirs && ours.contains("go_goroutines") => Ok(()),
                (ours, theirs) => Err(format!("{} and {} bytes", ours.len(), theirs.len())),
            }
        });
        let counted =
            until("a count", PATIENCE, || node.client.instant("sum(count_over_time(burst[1h]))", end as f64));
        assert_eq!(counted.values().next().unwrap()[0].1, (requests * BURST_SERIES) as f64);
        assert_eq!(node.status().unwrap()["damage"], serde_json::json!([]));
    };
    check(healthy);
    check(stalled);

    // Only a replay would find a hole in the log.
    stalled.kill();
    stalled.start();
    check(stalled);
}

#[test]
fn sigterm_ends_a_node_whose_log_is_stalled() {
    let dir = folder();
    let disk = FaultyDisk::in_folder(dir.path());
    let mut node =
        Member::new(&dir.path().join("node"), &Settings { environment: disk.environment() }, &[], None);
    node.set("SARSEN_SHUTDOWN_TIMEOUT", "2s").start();
    import(&node, "acknowledged 1\n");

    disk.stall_log();
    let _waiting = node.client.begin("POST", "/api/v1/import/prometheus", "", b"waiting 1\n").unwrap();
    assert!(node.client.await_condition("sick", true).contains("completes no writes"));
    let mut process = node.process.take().unwrap();
    assert_eq!(process.terminate().code(), Some(1));
    assert!(process.output().lines().last().unwrap().contains("the disk is stalled"));

    disk.end();
    node.start();
    assert_eq!(node.client.instant("acknowledged", now().as_secs_f64()).unwrap().len(), 1);
}
