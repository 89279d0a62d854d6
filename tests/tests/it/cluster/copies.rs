//! Tests of copies of a cluster's data directories that start at other addresses, as in a restore test.

use super::*;
use std::fs;
use std::path::Path;
use tests::files::copy;
use tests::until::until;

/// Starts a cluster with the series `before`, and copies each running node's directory to `copy<number>`.
fn copied(dir: &Path, nodes: usize) -> Cluster {
    let cluster = Cluster::start(dir, nodes);
    import(&cluster.nodes[0], "before 1\n");
    for (number, node) in cluster.nodes.iter().enumerate() {
        node.signal(libc::SIGSTOP);
        copy(&node.dir.join("data"), &dir.join(format!("copy{number}/data")));
        node.signal(libc::SIGCONT);
    }
    cluster.await_safe();
    cluster
}

fn copy_of(dir: &Path, number: usize, join: &[String], arguments: &[&str]) -> Member {
    let home = dir.join(format!("copy{number}"));
    Member::new(&home, &Settings::default(), join, None).with_arguments(arguments)
}

fn names(node: &Member) -> String {
    node.client.get("/api/v1/label/__name__/values").expect("an answer").json()["data"].to_string()
}

/// Returns the cluster id, and the address and start count of each node.
fn identities(node: &Member) -> (String, Vec<String>) {
    let status = node.status().expect("a status");
    let nodes = status["nodes"].as_array().into_iter().flatten();
    (
        status["cluster"].to_string(),
        nodes.map(|node| format!("{} {}", node["address"], node["starts"])).collect(),
    )
}

#[test]
fn copies_are_refused_while_the_original_runs_and_change_nothing() {
    let dir = folder();
    let cluster = copied(dir.path(), 3);
    let before = identities(&cluster.nodes[0]);
    let loads = [Load::new("a", 20, yesterday(), 1_000)];
    under_load(&loads, &cluster.clients(), 3, || {
        for (number, join) in [(0, vec![]), (1, vec![]), (2, vec![cluster.nodes[0].address.clone()])] {
            let file = dir.path().join(format!("copy{number}/data/cluster/node"));
            let stored = fs::read(&file).expect("a node file");
            let said = copy_of(dir.path(), number, &join, &[]).refused(13);
            assert!(
                said.contains(&cluster.nodes[number].address) && said.contains("`--fork NAME`"),
                "{said}"
            );
            assert_eq!(fs::read(&file).expect("a node file"), stored);
        }
        progress(&loads, 5);
    });
    cluster.await_safe();
    assert_eq!(identities(&cluster.nodes[0]), before);
    check_all(&loads, &cluster.clients());
}

#[test]
fn a_copy_without_its_raft_log_does_not_replace_the_running_node() {
    let dir = folder();
    let cluster = copied(dir.path(), 3);
    let before = identities(&cluster.nodes[0]);
    // One of these is a copy of the leader, which it reaches through a follower.
    for (number, original) in cluster.nodes.iter().enumerate() {
        let log = dir.path().join(format!("copy{number}/data/cluster/raft"));
        fs::remove_dir_all(log).expect("a folder can be removed");
        let join = [cluster.nodes[(number + 1) % 3].address.clone()];
        let said = copy_of(dir.path(), number, &join, &["--rejoin"]).refused(13);
        assert!(said.contains(&original.address), "{said}");
    }
    cluster.await_safe();
    assert_eq!(identities(&cluster.nodes[0]), before);
}

#[test]
fn copies_start_as_a_separate_cluster_on_request() {
    let (dir, flags) = (folder(), ["--fork", "restore-test"]);
    let original = copied(dir.path(), 3);
    let before = identities(&original.nodes[0]);
    let mut nodes = vec![copy_of(dir.path(), 1, &[], &flags)];
    let join = [nodes[0].address.clone()];
    nodes.extend([0, 2].map(|number| copy_of(dir.path(), number, &join, &flags)));
    // Start the nodes in reverse order, to show that the order does not matter.
    nodes.iter_mut().rev().for_each(Member::spawn);
    nodes.iter_mut().for_each(Member::await_ready);
    let mut fork = Cluster { nodes, token: original.token.clone() };
    fork.await_safe();
    let id = identities(&fork.nodes[0]).0;
    assert_ne!(id, before.0);

    import(&original.nodes[1], "in_original 1\n");
    import(&fork.nodes[1], "in_fork 1\n");
    // `--fork` may stay in the configuration across restarts, and nodes can join the forked cluster as usual.
    roll(&mut fork, &[], |node| node);
    fork.add(&dir.path().join("fork"), "", &Settings::default()).await_ready();
    roll(&mut fork, &[], |node| node);
    for node in &fork.nodes {
        assert_eq!((names(node), identities(node).0), (r#"["before","in_fork"]"#.into(), id.clone()));
    }
    assert_eq!(identities(&original.nodes[0]), before);
    for node in &original.nodes {
        assert_eq!(names(node), r#"["before","in_original"]"#);
        let log = node.process.as_ref().expect("it runs").output();
        assert!(!log.contains("refused a peer"), "{log}");
    }
}

#[test]
fn a_fork_in_the_wrong_place_is_refused_and_changes_nothing() {
    let (dir, flags) = (folder(), ["--fork", "test"]);
    let mut cluster = copied(dir.path(), 2);
    let said = copy_of(dir.path(), 1, &[cluster.nodes[0].address.clone()], &flags).refused(11);
    assert!(said.contains("not to the fork `test`"), "{said}");
    let said = copy_of(dir.path(), 9, &[], &flags).refused(1);
    assert!(said.contains("this one is empty"), "{said}");

    let mut waiting = copy_of(dir.path(), 1, &[format!("127.0.0.1:{}", tests::process::free_port())], &flags);
    waiting.spawn();
    until("the advice", PATIENCE, || {
        let ready = waiting.client.get("/-/ready")?.body;
        if ready.contains("exactly one of the copies without --join") { Ok(()) } else { Err(ready) }
    });
    waiting.kill();
    copy_of(dir.path(), 1, &[], &[]).refused(13);

    cluster.nodes[0].terminate();
    let said = cluster.nodes[0].set("SARSEN_FORK", "test").refused(1);
    assert!(said.contains("has its usual address"), "{said}");
    cluster.nodes[0].set("SARSEN_FORK", "none").start();
    cluster.await_safe();
}

#[test]
fn a_copy_of_a_single_node_becomes_a_cluster_of_its_own() {
    let dir = folder();
    let original = copied(dir.path(), 1);
    let mut copy = copy_of(dir.path(), 0, &[], &[]);
    copy.start();
    import(&copy, "in_copy 1\n");
    assert_eq!([names(&original.nodes[0]), names(&copy)], [r#"["before"]"#, r#"["before","in_copy"]"#]);
    assert_ne!(identities(&copy).0, identities(&original.nodes[0]).0);
}
