//! Restores from the snapshots of a cluster's nodes.

use super::*;

/// Takes snapshots of four nodes that run `program`, after wrong values were deleted and right ones written. Returns
/// the warnings of their restore.
fn snapshots_restore_with_their_deletions(program: std::path::PathBuf) -> String {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let (settings, at) = (settings(vec![]), now_ms() - 5 * HOUR);
    let mut nodes: Vec<Member> = Vec::new();
    for number in 0..4 {
        let join: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.path().join(format!("node{number}"));
        let mut node = Member::new(&home, &settings, &join, Some("a-token-for-this-test-only"));
        // A node's own metrics reach shards that it does not hold.
        node.set("SARSEN_SELF_SCRAPE_INTERVAL", "15s");
        // An early release always has 64 shards.
        node.set("SARSEN_SHARDS", "64").run(Some(program.clone())).start();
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
    let snapshots: Vec<String> = cluster.nodes.iter().map(take).collect();
    drop(cluster);

    let restored = start(dir.path(), 2, &settings);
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
    assert_eq!(snapshots_restore_with_their_deletions(binary()), "[]");
}

#[test]
#[ignore = "needs an early release"]
fn snapshots_of_an_early_release_restore_likewise() {
    let warnings =
        snapshots_restore_with_their_deletions(std::env::var_os("SARSEN_EARLY_BIN").unwrap().into());
    assert!(warnings.contains("could not be verified") && warnings.contains("all nodes"), "{warnings}");
}
