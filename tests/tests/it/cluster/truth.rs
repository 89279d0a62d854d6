//! Tests that the status and error messages promptly reflect frozen or killed nodes, full disks and a lost quorum.

use super::{folder, import};
use std::process::Command;
use std::time::{Duration, Instant};
use tests::client::Client;
use tests::cluster::{Cluster, Member, Settings};
use tests::process::{BOUND, binary, free_port};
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

/// Waits until every running node has the given verdict, with a summary that contains all `words`.
fn await_verdict(cluster: &Cluster, title: &str, words: &[&str]) {
    for node in cluster.running() {
        until(&format!("{} to say {title}: {words:?}", node.address), BOUND, || {
            let status = node.status()?;
            let summary = status["summary"].as_str().unwrap_or_default();
            let is_so = status["title"] == title && words.iter().all(|word| summary.contains(word));
            if is_so { Ok(()) } else { Err(format!("{}: {summary}", status["title"])) }
        });
    }
}

#[test]
fn a_node_that_advertises_a_wrong_address_is_no_copy() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    import(&cluster.nodes[0], "m 1\n");
    cluster.nodes[2].terminate();
    cluster.nodes[2].set("SARSEN_CLUSTER_ADVERTISE", &format!("127.0.0.1:{}", free_port())).start();
    await_verdict(&cluster, "DEGRADED", &["2 of 3 copies", "cannot be reached", "--cluster-advertise"]);
    cluster.nodes[1].kill();
    await_verdict(&cluster, "UNAVAILABLE", &["cannot be reached"]);

    cluster.nodes[1].start();
    cluster.nodes[2].terminate();
    cluster.nodes[2].set("SARSEN_CLUSTER_ADVERTISE", "auto").start();
    cluster.await_safe();
}

#[test]
fn a_node_calls_itself_unreachable_only_once_the_reports_of_its_peers_are_newer_than_its_start() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let node = &mut cluster.nodes[2];
    node.terminate();

    let began = Instant::now();
    node.set("SARSEN_CLUSTER_ADVERTISE", &format!("127.0.0.1:{}", free_port())).start();
    assert!(node.client.await_condition("sick", true).contains("cannot be reached"));
    assert!(began.elapsed() >= Duration::from_secs(5), "sick after {:?}", began.elapsed());
}

#[test]
fn a_node_at_its_series_limit_is_named_by_all_until_it_has_room() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    cluster.nodes[2].terminate();
    cluster.nodes[2].set("SARSEN_LIMITS_SERIES_MAX", "100").start();
    cluster.await_safe();
    import(&cluster.nodes[0], &(0..200).map(|n| format!("m{{n=\"{n}\"}} 1\n")).collect::<String>());
    await_verdict(&cluster, "DEGRADED", &[&cluster.nodes[2].address, "`limits.series_max`"]);
    assert!(cluster.nodes[2].client.await_condition("series_limit", true).contains("`limits.series_max`"));

    cluster.nodes[2].terminate();
    cluster.nodes[2].set("SARSEN_LIMITS_SERIES_MAX", "1000").start();
    cluster.await_safe();
}

#[test]
fn all_nodes_agree_about_a_node_that_is_about_to_stop() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    cluster.nodes[1].client.drain();
    assert_eq!(cluster.nodes[1].status().expect("a status")["title"], "DEGRADED");
    await_verdict(&cluster, "DEGRADED", &[&format!("({}) is about to stop", cluster.nodes[1].address)]);
}

#[test]
fn a_drain_without_room_for_the_copies_waits_and_says_why() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    import(&cluster.nodes[0], "m 1\n");
    let (client, me) = (&cluster.nodes[0].client, cluster.nodes[1].status().expect("a status")["me"].take());
    for (operation, dry_run) in [("remove", true), ("drain", true), ("drain", false)] {
        let body = serde_json::json!({ "node": me, "dry_run": dry_run }).to_string();
        let answer = client.send("POST", &format!("/api/v1/admin/cluster/{operation}"), &[], body.as_bytes());
        let answer = answer.expect("an answer");
        assert!(answer.status == 200 && answer.body.contains("add 1"), "{answer:?}");
    }
}

#[test]
fn an_open_node_beside_protected_ones_is_reported() {
    let dir = folder();
    let config = dir.path().join("web.yml");
    std::fs::write(&config, "bearer_tokens:\n  a: {token: a-long-secret, roles: [admin]}\n").expect("a file");
    let config = config.to_str().expect("a path of text");
    let mut protected = Member::new(&dir.path().join("0"), &Settings::default(), &[], Some("secret"));
    protected.set("SARSEN_WEB_CONFIG_FILE", config).start();
    let join = [protected.address.clone()];
    let mut open = Member::new(&dir.path().join("1"), &Settings::default(), &join, Some("secret"));
    open.start();
    for node in [&protected, &open] {
        assert!(node.client.await_condition("open_node", true).contains("--web-config-file"));
    }
    assert!(open.status().expect("a status")["nodes"].to_string().contains("without credentials"));
    open.terminate();
    open.set("SARSEN_WEB_CONFIG_FILE", config).start();
    protected.client.await_condition("open_node", false);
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
    assert!(told.contains("2 of the 3 voters") && told.contains(&lost), "{told}");
    assert!(told.contains("`sarsen cluster accept-loss`"), "{told}");
}
