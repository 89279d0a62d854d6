//! Requests behind a load balancer reach one node after another, and a node may not have heard of the last change yet.

use super::*;
use serde_json::Value;
use tests::cluster::{Cluster, Member};
use tests::until::until;

const ADMIN: &str = "/api/v1/admin";

/// The leader of the control plane, and a node that follows it.
fn leader_and_follower(cluster: &Cluster) -> (&Member, &Member) {
    let address = until("a leader of three voters", PATIENCE, || {
        let status = cluster.nodes[0].status()?;
        let nodes = status["nodes"].as_array().ok_or("no nodes")?;
        let leader = nodes.iter().find(|node| node["id"] == status["leader"]);
        let leader = leader.filter(|_| nodes.iter().all(|node| node["voter"] == true));
        leader.map(|node| node["address"].clone()).ok_or_else(|| status.to_string())
    });
    let find = |leads: bool| cluster.nodes.iter().find(|node| (address == node.address) == leads);
    (find(true).expect("a leader"), find(false).expect("a follower"))
}

fn post(node: &Member, path: &str, body: &str) -> Value {
    let answer =
        node.client.send("POST", &format!("{ADMIN}/{path}"), &[], body.as_bytes()).expect("an answer");
    assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    answer.json()
}

/// Makes a change while a follower is frozen. The follower wakes up to a request, and this gives its successful answer.
fn ask_after(cluster: &Cluster, change: (&str, &str), (method, path, body): (&str, &str, &str)) -> String {
    let (leader, follower) = leader_and_follower(cluster);
    let process = follower.process.as_ref().expect("it runs");
    process.signal(libc::SIGSTOP);
    post(leader, change.0, change.1);
    let sent = follower.client.begin(method, &format!("{ADMIN}/{path}"), "", body.as_bytes());
    process.signal(libc::SIGCONT);
    let (status, text) = sent.and_then(|sent| sent.answer()).expect("an answer");
    assert_eq!(status, 200, "{method} {path} after {change:?}: {text}");
    text
}

#[test]
fn a_node_knows_the_jobs_and_namespaces_that_another_has_just_changed() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);

    // This job waits for more nodes, so it never ends.
    ask_after(&cluster, ("cluster/replication-factor", r#"{"factor":5}"#), ("GET", "jobs/1", ""));
    let jobs = ask_after(&cluster, ("jobs/1/pause", ""), ("GET", "jobs", ""));
    assert!(jobs.contains(r#""state":"paused""#), "{jobs}");
    let job = ask_after(&cluster, ("jobs/1/resume", ""), ("POST", "jobs/1/cancel", ""));
    assert!(job.contains(r#""state":"cancelled""#), "{job}");

    let longer = ("namespaces", r#"{"default":{"retention":"999d"}}"#);
    ask_after(&cluster, longer, ("POST", "namespaces", r#"{"default":{"read_consistency":"one"}}"#));
    let (_, follower) = leader_and_follower(&cluster);
    until("both changes to hold", PATIENCE, || {
        let default = follower.client.get(&format!("{ADMIN}/namespaces"))?.json()["data"][0].clone();
        let both = default["retention"] == "999d" && default["read_consistency"] == "one";
        if both { Ok(()) } else { Err(default.to_string()) }
    });
}
