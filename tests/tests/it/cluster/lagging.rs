//! Tests requests to a node that lags behind the latest control-plane change, as happens behind a load balancer.

use super::*;
use tests::until::until;

/// A method, a path below `/api/v1/admin`, and a body.
type Request<'a> = (&'a str, &'a str, &'a str);

/// Sends a request, retrying on 503, and returns the successful response. `sent` runs before each response is read.
fn ask(node: &Member, (method, path, body): Request<'_>, sent: impl Fn()) -> String {
    let (status, text) = until(&format!("an answer to {method} {path}"), PATIENCE, || {
        let request = node.client.begin(method, &format!("/api/v1/admin/{path}"), "", body.as_bytes());
        sent();
        let (status, text) = request?.answer()?;
        if status == 503 { Err(text) } else { Ok((status, text)) }
    });
    assert_eq!(status, 200, "{method} {path}: {text}");
    text
}

/// Applies `change` while a follower is frozen, then sends `request` to that follower and resumes it.
fn ask_after(cluster: &Cluster, change: Request<'_>, request: Request<'_>) -> String {
    let address = cluster.await_voters(3);
    let find = |leads: bool| cluster.nodes.iter().find(|node| (node.address == address) == leads);
    let (leader, follower) = (find(true).expect("a leader"), find(false).expect("a follower"));
    follower.signal(libc::SIGSTOP);
    ask(leader, change, || ());
    ask(follower, request, || follower.signal(libc::SIGCONT))
}

/// A request that starts a job that never finishes, because it needs more nodes.
const START: Request<'_> = ("POST", "cluster/replication-factor", r#"{"factor":5}"#);

#[test]
fn a_node_shows_a_job_as_another_node_has_just_left_it() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    ask_after(&cluster, START, ("GET", "jobs/1", ""));
    let jobs = ask_after(&cluster, ("POST", "jobs/1/pause", ""), ("GET", "jobs", ""));
    assert!(jobs.contains(r#""state":"paused""#), "{jobs}");
}

#[test]
fn a_node_cancels_a_job_that_another_node_has_just_started() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let job = ask_after(&cluster, START, ("POST", "jobs/1/cancel", ""));
    assert!(job.contains(r#""state":"cancelled""#), "{job}");
}

#[test]
fn a_change_of_a_namespace_keeps_the_setting_that_another_node_has_just_changed() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let longer = ("POST", "namespaces", r#"{"default":{"retention":"999d"}}"#);
    ask_after(&cluster, longer, ("POST", "namespaces", r#"{"default":{"read_consistency":"one"}}"#));
    let default = until("the second change to be known", PATIENCE, || {
        let default = cluster.nodes[0].client.get("/api/v1/admin/namespaces")?.json()["data"][0].clone();
        if default["read_consistency"] == "one" { Ok(default) } else { Err(default.to_string()) }
    });
    assert_eq!(default["retention"], "999d");
}
