//! Tests of concurrent and repeated commands, also over a slow network.

use super::*;
use serde_json::{Value, json};
use tests::client::Response;
use tests::distance::Distance;
use tests::process::BOUND;
use tests::until::until;

const NAMESPACES: &str = "/api/v1/admin/namespaces";
const DELETE: &str = "/api/v1/admin/tsdb/delete_series?match[]=m";

fn deleting() -> Settings {
    Settings { environment: vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into())] }
}

fn post(node: &Member, path: &str, id: Option<&str>, body: &Value) -> Response {
    let mut headers = vec![("Content-Type", "application/json")];
    headers.extend(id.map(|id| ("Idempotency-Key", id)));
    node.client.send("POST", path, &headers, body.to_string().as_bytes()).expect("an answer")
}

/// Sends one setting to each node at the same time, and asserts that all nodes end up with all of them.
fn apply_at_once(cluster: &Cluster, settings: [(&str, &str); 3]) {
    thread::scope(|scope| {
        for (node, (name, value)) in cluster.nodes.iter().zip(settings) {
            scope.spawn(move || {
                let answer = post(node, NAMESPACES, None, &json!({ "default": { name: value } }));
                assert_eq!(answer.status, 200, "{answer:?}");
            });
        }
    });
    cluster.nodes.iter().for_each(|node| await_settings(node, &settings));
}

fn await_settings(node: &Member, settings: &[(&str, &str)]) {
    until(&format!("the settings {settings:?}"), PATIENCE, || {
        let found = node.client.get(NAMESPACES)?.json()["data"][0].take();
        if settings.iter().all(|(name, value)| found[name] == *value) {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
}

fn count(node: &Member) -> usize {
    node.client.instant("m", now_ms() as f64 / 1e3).expect("an answer").len()
}

#[test]
fn concurrent_changes_of_different_settings_all_apply() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    for round in 0..10 {
        let [durability, read] = [["interval", "one"], ["fsync", "majority"]][round % 2];
        let retention = format!("{}d", 50 + 7 * round);
        apply_at_once(
            &cluster,
            [("retention", &retention), ("durability", durability), ("read_consistency", read)],
        );
    }
}

#[test]
fn a_deletion_does_not_wait_for_later_epochs() {
    let dir = folder();
    let cluster = Cluster::start_with(dir.path(), 3, &deleting());
    let node = &cluster.nodes[1];
    let delete = || post(node, DELETE, None, &json!({}));
    let epoch = || node.status().expect("a status")["epoch"].as_u64().expect("an epoch");
    thread::scope(|scope| {
        let first = scope.spawn(delete);
        // Each deletion begins an epoch, as each move of a shard does.
        while !first.is_finished() {
            let before = epoch();
            scope.spawn(delete);
            until("the next epoch", BOUND, || {
                (epoch() > before || first.is_finished()).then_some(()).ok_or(before.to_string())
            });
        }
        let answer = first.join().unwrap();
        assert_eq!(answer.status, 204, "{answer:?}");
    });
}

#[test]
fn a_command_that_is_repeated_with_its_id_applies_once() {
    let dir = folder();
    let cluster = Cluster::start_with(dir.path(), 3, &deleting());
    let retain = |at: usize, id, retention| {
        let answer =
            post(&cluster.nodes[at], NAMESPACES, id, &json!({ "default": { "retention": retention } }));
        assert_eq!(answer.status, 200, "{answer:?}");
    };
    retain(0, Some("first"), "30d");
    retain(1, None, "90d");
    retain(2, Some("first"), "30d");
    let found = cluster.nodes[2].client.get(NAMESPACES).expect("an answer").json();
    assert_eq!(found["data"][0]["retention"], "90d");
    // An id that is reused for another command does not suppress it.
    retain(2, Some("first"), "60d");
    await_settings(&cluster.nodes[0], &[("retention", "60d")]);

    for (at, expected) in [(0, 0), (1, 1)] {
        import(&cluster.nodes[2], "m 1\n");
        assert_eq!(post(&cluster.nodes[at], DELETE, Some("once"), &json!({})).status, 204);
        assert_eq!(count(&cluster.nodes[2]), expected);
    }
}

#[test]
fn an_error_says_whether_the_command_may_have_been_committed() {
    let dir = folder();
    let mut cluster = Cluster::start_with(dir.path(), 3, &deleting());
    cluster.nodes[1..].iter_mut().for_each(Member::kill);
    let node = &cluster.nodes[0];
    thread::scope(|scope| {
        for (path, body, outcome) in [
            (DELETE, json!({}), "not_committed"),
            (NAMESPACES, json!({ "default": { "retention": "30d" } }), "not_committed"),
            ("/api/v1/admin/cluster/autopilot", json!({ "paused": true }), "unknown"),
        ] {
            scope.spawn(move || {
                let answer = post(node, path, None, &body);
                assert_eq!((answer.status, &answer.json()["outcome"]), (503, &outcome.into()), "{answer:?}");
            });
        }
    });
}

#[test]
fn at_a_round_trip_of_a_second_nodes_join_and_elect_and_commands_work() {
    let (dir, distance) = (folder(), Distance::default());
    let mut cluster = Cluster { nodes: Vec::new(), token: "a-token-for-this-test".into() };
    let mut proxies: Vec<String> = Vec::new();
    for number in 0..4 {
        distance.set_round_trip(if number == 3 { 1_000 } else { 0 });
        let home = dir.path().join(number.to_string());
        let mut node = Member::new(&home, &deleting(), &proxies[..number.min(1)], Some(&cluster.token));
        proxies.push(distance.proxy(&node.address));
        node.set("SARSEN_CLUSTER_ADVERTISE", &proxies[number]).start();
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    let leader = cluster.await_voters(3);
    let leader = proxies.iter().position(|proxy| *proxy == leader).expect("the leader is a node");
    cluster.nodes[leader].kill();
    cluster.nodes[leader].start();
    cluster.await_safe();
    for node in &cluster.nodes {
        until("a leader", BOUND, || node.status()?["leader"].as_str().map(drop).ok_or("none".to_owned()));
    }

    apply_at_once(&cluster, [("retention", "30d"), ("durability", "interval"), ("read_consistency", "one")]);
    let status = cluster.nodes[0].status().expect("a status");
    let follower =
        cluster.nodes.iter().find(|node| node.status().is_ok_and(|own| own["me"] != status["leader"]));
    let follower = follower.expect("there is a follower");
    let drain = post(follower, "/api/v1/admin/cluster/drain", None, &json!({ "node": status["me"] }));
    assert_eq!(drain.status, 200, "{drain:?}");
    import(follower, "m 1\n");
    let deleted = post(follower, DELETE, None, &json!({}));
    assert_eq!((deleted.status, count(follower)), (204, 0), "{deleted:?}");
}
