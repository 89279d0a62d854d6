//! Tests of clusters whose nodes are nearly full, and of the snapshots that take their disk space.

use super::loss::{sarsen, write};
use super::operations::json;
use super::upgrade::previous_release;
use super::*;
use serde_json::Value;
use tests::process::BOUND;
use tests::until::until;

const ZONES: [&str; 6] = ["a", "b", "c", "a", "b", "c"];
const HEALED: Duration = Duration::from_secs(120);

fn settings(series_max: &str) -> Settings {
    let environment = vec![
        ("SARSEN_REPAIR_INTERVAL", "2s".into()),
        ("SARSEN_NODE_LOSS_GRACE", "5s".into()),
        ("SARSEN_LIMITS_SERIES_MAX", series_max.into()),
    ];
    Settings { environment }
}

fn await_status(node: &Member, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(what, HEALED, || {
        let status = node.status()?;
        if is_so(&status) { Ok(status) } else { Err(status.to_string()) }
    })
}

/// Returns the used share of `resource` on each node.
fn shares<'a>(status: &'a Value, resource: &'a str) -> impl Iterator<Item = f64> + 'a {
    let nodes = status["nodes"].as_array().into_iter().flatten();
    nodes.map(move |node| node["fullness"][resource].as_f64().unwrap_or(0.0))
}

fn plan_drain(asked: &Member, leaving: &Member) -> Value {
    json(asked, &["cluster", "drain", &leaving.address, "--dry-run"])["plan"].take()
}

#[test]
fn full_cluster_warns_before_a_loss_and_is_not_overfilled_by_it() {
    let dir = folder();
    let mut cluster = Cluster::start_in(dir.path(), &ZONES, &settings("2500"));
    let metrics = ["a", "b", "c", "d"];
    metrics.iter().for_each(|name| write(&cluster.nodes[0], name));

    // The warning begins before the nodes have reported all of their 2,000 series.
    let status = await_status(&cluster.nodes[0], "a warning", |status| {
        status["headroom"]["node"] == "no_room"
            && status["safety"] == "safe"
            && shares(status, "series").all(|share| share > 0.72)
    });
    let printed = sarsen(&cluster.nodes[0], &["status"]).unwrap();
    assert!(printed.contains("a lost node could not be rebuilt"), "{printed}");

    // The table names the fuller resource, and the test has no control over the machine's disk.
    let is_disk_near = shares(&status, "disk").any(|share| share > 0.7);
    assert!(printed.contains("% series") || is_disk_near && printed.contains("% disk"), "{printed}");

    let plan = plan_drain(&cluster.nodes[0], &cluster.nodes[5]);
    assert!(plan["warnings"].to_string().contains("no room for the series"), "{plan}");
    assert!(plan["fullest"]["share"].as_f64() > Some(0.9), "{plan}");

    cluster.nodes[5].lose();
    let status = await_status(&cluster.nodes[0], "the copies that fit", |status| {
        let mut held = status["nodes"].as_array().into_iter().flatten().map(|node| node["shards"].as_u64());
        status["summary"].to_string().contains("add 1 node in zone c")
            && status["shards"]["moving"] == 0
            // Nothing moves between two batches either.
            && status["moves"]["copies"] == status["headroom"]["copies_without_room"]
            && held.any(|shards| shards > Some(32))
    });

    // Copies that wait for room have no end in sight.
    let jobs = json(&cluster.nodes[0], &["jobs", "list"]);
    for text in [status.to_string(), jobs.to_string()] {
        assert!(text.split("\"eta_s\":").skip(1).all(|rest| rest.starts_with("null")), "{text}");
    }
    assert!(jobs.to_string().contains("no room"), "{jobs}");

    // The new copies learn of their series with the next samples.
    metrics.iter().for_each(|name| write(&cluster.nodes[0], name));
    import(&cluster.nodes[0], &String::from_iter((0..50).map(|i| format!("new{{i=\"{i}\"}} 1\n"))));
    let printed = sarsen(&cluster.nodes[0], &["status"]).unwrap_or_else(|degraded| degraded);
    assert!(!printed.contains("series limit"), "{printed}");
}

#[test]
#[ignore = "needs the previous release"]
fn mixed_cluster_with_room_plans_like_the_previous_release_and_heals() {
    let dir = folder();
    let mut cluster = Cluster::start_in(dir.path(), &ZONES, &settings("100000"));
    for node in &mut cluster.nodes[3..] {
        node.terminate();
        node.run(Some(previous_release())).start();
    }
    let start = now_ms();
    write(&cluster.nodes[0], "m");
    cluster.await_healed(start, now_ms(), HEALED);

    for leaving in &cluster.nodes {
        until("equal plans", BOUND, || {
            let [new, old] = [0, 3].map(|asked| plan_drain(&cluster.nodes[asked], leaving));
            let steps = |plan: &Value| {
                let moves = plan["moves"].as_array().into_iter().flatten();
                Vec::from_iter(moves.map(|step| ["shard", "from", "to"].map(|field| step[field].clone())))
            };
            let is_equal = steps(&new).len() == 32 && steps(&new) == steps(&old);
            is_equal.then_some(()).ok_or(format!("{new} and {old}"))
        });
    }

    // An old node rebuilds the copies of a new one, and then the reverse.
    for lost in [0, 4] {
        cluster.nodes[lost].lose();
        await_status(&cluster.nodes[2], "the loss", |status| status["safety"] != "safe");
        cluster.await_healed(start, now_ms(), HEALED);
    }
}

#[test]
fn snapshots_are_shown_listed_and_deleted() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 1);
    let node = &cluster.nodes[0];
    write(node, "m");
    let taken = [0, 1].map(|_| node.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a snapshot"));
    let [first, second] = [0, 1].map(|at| taken[at]["name"].as_str().expect("a name"));

    await_status(node, "two snapshots", |status| status["nodes"][0]["snapshots"]["count"] == 2);
    let printed = sarsen(node, &["status"]).unwrap();
    assert!(printed.contains("has 2 snapshots") && printed.contains("with the `--url` of"), "{printed}");
    assert!(node.client.get("/metrics").unwrap().body.contains("\nsarsen_storage_snapshots 2.0\n"));

    let refusal = sarsen(node, &["snapshots", "delete", first, "../blocks"]).unwrap_err();
    assert!(refusal.contains("nothing was deleted"), "{refusal}");
    let outside = node.client.send("DELETE", "/api/v1/admin/tsdb/snapshots/..%2Fblocks", &[], b"").unwrap();
    assert_eq!(outside.status, 404, "{outside:?}");

    assert!(sarsen(node, &["snapshots", "delete", first]).unwrap().contains("freed"));
    let listed = sarsen(node, &["snapshots", "list"]).unwrap();
    assert!(!listed.contains(first) && listed.contains(second), "{listed}");
    assert!(!node.dir.join("data/snapshots").join(first).exists());
}
