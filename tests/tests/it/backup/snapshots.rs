//! Restores from the snapshots of a cluster's nodes.

use super::*;
use crate::released;

/// Takes snapshots of four nodes, after wrong values were deleted and right ones written at the time `at`.
fn take_snapshots(dir: &Path, at: i64) -> Vec<String> {
    let settings = settings(vec![]);
    let mut nodes: Vec<Member> = Vec::new();
    for number in 0..4 {
        let join: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.join(format!("node{number}"));
        let mut node = Member::new(&home, &settings, &join, Some("a-token-for-this-test-only"));
        // A node's own metrics reach shards that it does not hold.
        node.set("SARSEN_SELF_SCRAPE_INTERVAL", "15s");
        node.set("SARSEN_SHARDS", "64").start();
        nodes.push(node);
    }
    let cluster = Cluster { nodes, token: String::new() };
    cluster.await_safe();
    let client = &cluster.nodes[0].client;
    let all = |value| {
        (0..1000).map(|n| Series::named("m", "n", &n.to_string()).sample(at, value)).collect::<Vec<_>>()
    };
    write(client, &all(1000.0));
    cluster.await_healed(at, at, BOUND);
    cluster.nodes.iter().for_each(flush);
    delete(client, &[("match[]", "m")]);
    write(client, &all(7.0));
    let take = |node: &Member| {
        let taken = node.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a snapshot");
        node.dir.join("data/snapshots").join(taken["name"].as_str().expect("a name")).display().to_string()
    };
    cluster.nodes.iter().map(take).collect()
}

/// Asserts that only all of the snapshots restore, and only with the right values. Returns the warnings of the restore.
fn restore_snapshots(dir: &Path, snapshots: &[String], at: i64) -> String {
    let restored = start(dir, 2, &settings(vec![]));
    let client = &restored.nodes[0].client;
    refuses(client, &format!("restore --snapshots {}", snapshots[0]), &["cover only 48 of 64 shards"]);
    let part = backup(client, &format!("restore --partial --snapshots {}", snapshots[0])).expect("a restore");
    assert_eq!(part["warnings"][0], "the snapshots cover only 48 of 64 shards");
    let job =
        backup(client, &format!("restore --yes --snapshots {}", snapshots.join(" "))).expect("a restore");
    let sum = client.instant("sum(m)", at as f64 / 1e3).expect("an answer");
    assert_eq!(sum.into_values().next().map(|points| points[0].1), Some(7000.0));
    job["warnings"].to_string()
}

#[test]
fn one_snapshot_of_four_is_refused_and_all_bring_no_deleted_value_back() {
    let dir = tempfile::tempdir().unwrap();
    let at = now_ms() - 5 * HOUR;
    assert_eq!(restore_snapshots(dir.path(), &take_snapshots(dir.path(), at), at), "[]");
}

#[test]
fn snapshots_of_an_early_release_restore_likewise() {
    let dir = tempfile::tempdir().unwrap();
    released::unpack(dir.path(), "5c43fb3-snapshots");
    let snapshots = [0, 1, 2, 3].map(|number| format!("{}/snapshot{number}/data", dir.path().display()));
    let warnings = restore_snapshots(dir.path(), &snapshots, released::SNAPSHOTS_MS);
    assert!(warnings.contains("could not be verified") && warnings.contains("all nodes"), "{warnings}");
}
