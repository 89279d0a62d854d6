//! Tests of joining a cluster: before it has data, with a wrong token, and after all addresses have changed.

use super::*;
use serde_json::Value;
use tests::process::BOUND;
use tests::until::until;

const TOKEN: &str = "a-token-that-all-of-them-have";

/// Starts `count` nodes concurrently. Each scrapes itself every 100 ms.
fn at_once(dir: &std::path::Path, count: usize) -> Vec<Member> {
    let settings = Settings { environment: vec![("SARSEN_SELF_SCRAPE_INTERVAL", "100ms".into())] };
    let mut nodes: Vec<Member> = Vec::new();
    for number in 0..count {
        let join: Vec<String> = nodes.first().map(|first| first.address.clone()).into_iter().collect();
        let zone = format!("z{}", number % 3);
        let node = Member::new(&dir.join(number.to_string()), &settings, &join, Some(TOKEN));
        let mut node = node.with_arguments(&["--zone", &zone]);
        node.spawn();
        nodes.push(node);
    }
    nodes.iter_mut().for_each(Member::await_ready);
    nodes
}

/// Waits until every node holds shards and every shard is fully replicated.
fn await_shares(nodes: &[Member]) {
    for node in nodes {
        until("every node to have its share", BOUND, || {
            let status = node.status()?;
            let all = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
            let shares = all.iter().filter(|node| node["shards"].as_u64() > Some(0)).count();
            match shares == nodes.len() && status["safety"] == "safe" {
                true => Ok(()),
                false => Err(status.to_string()),
            }
        });
    }
}

/// Waits until each node returns some of its self-scraped metrics at consistency `one`.
fn await_own_metrics(nodes: &[Member]) {
    for node in nodes {
        let instance = node.client.base().trim_start_matches("http://").to_owned();
        until("own metrics", BOUND, || {
            let query = format!("count%28%7Binstance%3D%22{instance}%22%7D%29");
            let path = format!("/api/v1/query?query={query}&consistency=one");
            let answer = node.client.get(&path)?.json();
            let one = answer["data"]["result"].as_array().is_some_and(|result| result.len() == 1);
            if one { Ok(()) } else { Err(answer.to_string()) }
        });
    }
}

#[test]
fn nodes_that_start_in_quick_succession_all_get_their_shares() {
    for _ in 0..5 {
        let dir = folder();
        let nodes = at_once(dir.path(), 3);
        await_shares(&nodes);
    }
}

#[test]
fn what_nodes_store_of_themselves_does_not_leave_later_ones_empty() {
    let dir = folder();
    let mut nodes = at_once(dir.path(), 4);
    await_shares(&nodes);
    await_own_metrics(&nodes);
    let settings = Settings::default();
    let mut late = Member::new(&dir.path().join("late"), &settings, &[nodes[1].address.clone()], Some(TOKEN));
    late.start();
    nodes.push(late);
    await_shares(&nodes);

    // Like self-scraped metrics, requests that store nothing do not count as the cluster's first data.
    let import = |body: &str| nodes[4].client.send("POST", "/api/v1/import/prometheus", &[], body.as_bytes());
    assert_eq!(import("# TYPE nothing counter\n").expect("an answer").status, 204);
    let far = "tomorrow 1 4102444800000\n";
    // Nothing has confirmed the node's system time yet, so a sample from the future gets a retryable 503.
    assert_eq!(import(far).expect("an answer").status, 503);
    let output = |nodes: &[Member]| -> String {
        nodes.iter().filter_map(|node| node.process.as_ref()).map(|process| process.output()).collect()
    };
    assert!(!output(&nodes).contains("received the cluster's first write"), "{}", output(&nodes));
    let epoch = |node: &Member| -> Value { node.status().expect("an answer")["epoch"].clone() };
    let before = epoch(&nodes[0]);
    assert_eq!(import("something 1\n").expect("an answer").status, 204);
    until("the log to say so", BOUND, || {
        match output(&nodes).contains("received the cluster's first write") {
            true => Ok(()),
            false => Err(output(&nodes)),
        }
    });
    assert_eq!(epoch(&nodes[0]), before);
}

#[test]
fn a_mistyped_token_is_refused_and_the_good_one_stays() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    for number in [0, 2] {
        cluster.nodes[number].terminate();
        let home = dir.path().join(format!("node{number}"));
        let kept = || std::fs::read_to_string(home.join("data/join-token")).expect("a token is kept");
        let good = kept();
        let listen = cluster.nodes[number].client.base().trim_start_matches("http://").to_owned();
        let address = cluster.nodes[number].address.clone();
        let with =
            |token: &str| Member::within(&[], &home, &Settings::default(), [&listen, &address], &[], token);
        let said = with("mistyped").refused(15);
        assert!(said.contains("the join token is not this cluster's"), "{said}");
        assert_eq!(kept(), good);
        // Restart with the original settings: no token on the first node, and the correct token on the others.
        cluster.nodes[number].start();
        cluster.await_safe();
    }
}

#[test]
fn nodes_that_have_all_moved_find_each_other_by_join() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let loads = [Load::new("a", 20, yesterday(), 1_000)];
    under_load(&loads, &cluster.clients(), 3, || progress(&loads, 10));
    cluster.nodes.iter_mut().for_each(Member::terminate);
    // New ports simulate a move to another network.
    let mut nodes: Vec<Member> = Vec::new();
    for number in 0..3 {
        let join: Vec<String> = nodes.first().map(|node| node.address.clone()).into_iter().collect();
        let home = dir.path().join(format!("node{number}"));
        let mut node = Member::new(&home, &Settings::default(), &join, None);
        node.spawn();
        nodes.push(node);
    }
    nodes.iter_mut().for_each(Member::await_ready);
    cluster.nodes = nodes;
    cluster.await_safe();
    // Nodes can reach each other before the cluster has committed their new addresses.
    for node in &cluster.nodes {
        until("every node to know the new addresses", BOUND, || {
            let known = node.status()?["nodes"].to_string();
            cluster.nodes.iter().all(|other| known.contains(&other.address)).then_some(()).ok_or(known)
        });
    }
    check_all(&loads, &cluster.clients());
    // Writes must work with the new addresses.
    under_load(&loads, &cluster.clients(), 4, || progress(&loads, 10));
    check_all(&loads, &cluster.clients());
}

#[test]
fn a_cluster_without_data_has_the_own_metrics_of_all_nodes() {
    let dir = folder();
    let nodes = at_once(dir.path(), 3);
    await_shares(&nodes);
    for node in &nodes {
        until("the metrics of three nodes", BOUND, || {
            let found = node.client.instant("up[1s]", now_ms() as f64 / 1e3)?;
            if found.len() == 3 { Ok(()) } else { Err(format!("{found:?}")) }
        });
        assert_eq!(node.status().unwrap()["has_data"], false);
    }
}
