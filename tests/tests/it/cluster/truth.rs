//! Tests that the status and error messages promptly reflect frozen or killed nodes, full disks and a lost quorum.

use super::folder;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::client::Client;
use tests::cluster::{Cluster, Member, Settings};
use tests::process::{BOUND, binary};
use tests::random::now;
use tests::until::until;

/// Maximum time for which an unresponsive node may be reported as up. It allows for load from other tests.
const SUSPECTED_WITHIN: Duration = Duration::from_secs(4);

#[test]
fn a_node_that_is_frozen_or_killed_is_no_copy_within_seconds() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    for (node, frozen) in [(2, true), (0, true), (1, false)] {
        let began = Instant::now();
        match frozen {
            true => cluster.nodes[node].signal(libc::SIGSTOP),
            false => cluster.nodes[node].kill(),
        }
        let others: Vec<usize> = (0..3).filter(|other| *other != node).collect();
        for &other in &others {
            let status = cluster.nodes[other].await_safety("degraded");
            let address = &cluster.nodes[node].address;
            assert!(status["summary"].as_str().is_some_and(|text| text.contains(address)), "{status}");
            assert!(began.elapsed() < SUSPECTED_WITHIN, "only after {:?}", began.elapsed());
        }
        if frozen {
            cluster.nodes[node].signal(libc::SIGCONT);
            cluster.await_safe();
        }
    }
}

#[test]
fn nodes_whose_disks_are_nearly_full_are_named_by_all() {
    let dir = folder();
    // Require more free space than any disk has.
    let full = Settings { environment: vec![("SARSEN_LIMITS_DISK_FREE_MIN", "8000000TiB".to_owned())] };
    let mut nodes = vec![Member::new(&dir.path().join("0"), &Settings::default(), &[], Some("secret"))];
    nodes[0].start();
    let join = [nodes[0].address.clone()];
    for (number, settings) in [(1, &full), (2, &full)] {
        let home = dir.path().join(number.to_string());
        nodes.push(Member::new(&home, settings, &join, Some("secret")));
        nodes[number].start();
    }
    for node in &nodes {
        let status = until("writes to be refused", BOUND, || {
            let status = node.status()?;
            if status["title"] == "READ-ONLY" { Ok(status) } else { Err(status.to_string()) }
        });
        let summary = status["summary"].as_str().unwrap_or_default();
        assert!(summary.contains("2 nodes take no writes"), "{summary}");
        assert!(nodes[1..].iter().all(|full| summary.contains(&full.address)), "{summary}");
        assert!(!summary.contains(&nodes[0].address), "{summary}");
        assert_eq!(node.client.get("/api/v1/query?query=1").expect("an answer").status, 200);
    }
}

#[test]
fn a_time_past_the_retention_has_nothing_in_a_cluster_as_on_one_node() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let ask = |client: &Client, query: &str| client.get(query).expect("an answer");
    let at = now().as_secs();
    let line = format!("x 1 {}\n", at * 1000);
    let client = &cluster.nodes[0].client;
    assert_eq!(
        client.send("POST", "/api/v1/import/prometheus", &[], line.as_bytes()).expect("an answer").status,
        204
    );
    let set = Command::new(binary())
        .args(["ns", "apply", "default", "retention=7d", "--yes", "--url", client.base()])
        .output()
        .expect("sarsen runs");
    assert!(set.status.success(), "{set:?}");
    for node in &cluster.nodes {
        let answer = until("the retention to be known", BOUND, || {
            let known =
                ask(&node.client, "/api/v1/status/runtimeinfo").json()["data"]["storageRetention"].clone();
            let query = format!("/api/v1/query?query=x%20or%20x%20offset%208d&time={at}");
            if known == "1w" { Ok(ask(&node.client, &query)) } else { Err(known.to_string()) }
        });
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(answer.json()["data"]["result"].as_array().map(Vec::len), Some(1), "{}", answer.body);
    }
}

#[test]
fn with_two_disks_lost_an_operation_says_what_is_so_and_the_way_out() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let status = cluster.nodes[0].status().expect("a status");
    let lost = cluster.nodes[1].address.clone();
    let nodes = status["nodes"].as_array().expect("nodes");
    let id = nodes.iter().find(|node| node["address"] == *lost).expect("it is listed")["id"].clone();
    cluster.nodes[1].lose();
    cluster.nodes[2].lose();
    let url = cluster.nodes[0].client.base();
    let output = Command::new(binary())
        .args(["cluster", "remove", id.as_str().expect("an id"), "--lost", "--url", url])
        .output()
        .expect("sarsen runs");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && !told.contains("try again"), "{told}");
    assert!(told.contains("2 of the 3 nodes") && told.contains(&lost), "{told}");
    assert!(told.contains("`sarsen tsdb dump --data-dir DIR`"), "{told}");
}
