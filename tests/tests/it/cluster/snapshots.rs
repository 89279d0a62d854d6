//! Tests of nodes that start on snapshots of a cluster whose nodes each hold only some shards.

use super::loss::{sarsen, write};
use super::*;
use crate::released;
use disk::{RealVfs, Vfs};
use std::path::Path;
use std::process::Command;

/// Writes 1,000 series to four nodes, and takes the snapshots `snapshot<number>/data`. Returns the output of the last
/// command.
fn take_snapshots(dir: &Path) -> String {
    let mut cluster = Cluster { nodes: Vec::new(), token: "a-token-for-this-test".into() };
    for number in 0..4 {
        let peers: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.join(format!("node{number}"));
        let mut node = Member::new(&home, &Settings::default(), &peers, Some(&cluster.token));
        node.start();
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    write(&cluster.nodes[0], "m");
    let take = |(number, node)| {
        let to = dir.join(format!("snapshot{number}/data"));
        sarsen(node, &["snapshot", to.to_str().expect("a path of text")]).unwrap()
    };
    cluster.nodes.iter().enumerate().map(take).reduce(|_, last| last).expect("four nodes")
}

fn start(home: &Path) -> Member {
    let mut node = Member::new(home, &Settings::default(), &[], None);
    node.start();
    node
}

/// Returns the number of series, and how many of three kinds of request for the time `at_ms` warn of missing shards.
fn series_and_warnings(node: &Member, at_ms: i64) -> (usize, usize) {
    let end = at_ms / 1000;
    let range = format!("query_range?query=count(m)&start={}&end={end}&step=60", end - 7200);
    let answers = ["series?match[]=m", &format!("query?query=count(m)&time={end}"), &range]
        .map(|path| node.client.get(&format!("/api/v1/{path}")).expect("an answer").json());
    let warns = |answer: &&serde_json::Value| {
        answer["warnings"].to_string().contains("48 of its cluster's 64 shards")
    };
    (answers[0]["data"].as_array().expect("series").len(), answers.iter().filter(warns).count())
}

fn check_snapshots(dir: &Path, at_ms: i64) {
    let mut node = start(&dir.join("snapshot0"));
    for _ in 0..2 {
        let (series, warnings) = series_and_warnings(&node, at_ms);
        assert!((600..900).contains(&series) && warnings == 3, "{series} series, {warnings} warnings");
        assert!(node.client.await_condition("damage", true).contains("covers only 48"));
        // Samples in all shards do not end the warning.
        write(&node, "later");
        node.terminate();
        node.start();
    }
    node.terminate();
    RealVfs.remove(&node.dir.join("data/damage")).expect("the file that the warning names");
    node.start();
    assert_eq!(series_and_warnings(&node, at_ms).1, 0);

    let mut copy = Command::new("cp");
    copy.current_dir(dir).args(["-r", "snapshot2/data/blocks", "snapshot3/data/blocks", "snapshot1/data/"]);
    assert!(copy.status().expect("cp runs").success());
    assert_eq!(series_and_warnings(&start(&dir.join("snapshot1")), at_ms), (1000, 0));
}

#[test]
fn a_node_on_one_snapshot_of_four_warns_until_the_loss_is_accepted() {
    let dir = folder();
    let printed = take_snapshots(dir.path());
    assert!(printed.contains("it covers only 48 of 64 shards"), "{printed}");
    check_snapshots(dir.path(), now_ms());
}

#[test]
fn a_node_on_one_snapshot_of_an_early_release_warns_too() {
    let dir = folder();
    released::unpack(dir.path(), "5c43fb3-snapshots");
    check_snapshots(dir.path(), released::SNAPSHOTS_MS);
}
