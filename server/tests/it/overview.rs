//! Any node describes the whole cluster.

use crate::node::{Node, until};
use serde_json::Value;

/// Starts two nodes. The first has the further `setting`.
fn pair(setting: (&str, &str)) -> [Node; 2] {
    let token = ("SARSEN_JOIN_TOKEN", "a-token-for-this-test-only");
    let first = Node::with(&[token, setting]);
    let second =
        Node::with(&[token, ("SARSEN_JOIN", status(&first)["nodes"][0]["address"].as_str().unwrap())]);
    [first, second]
}

fn status(node: &Node) -> Value {
    node.get("/api/v1/status/cluster").json()["data"].take()
}

#[test]
fn conditions_and_refusals_of_one_node_are_shown_by_the_other() {
    let [first, second] = pair(("SARSEN_RETENTION_BYTES", "10GiB"));
    assert_eq!(first.post("/api/v1/write", &[], b"not snappy").status, 400);
    let notice = until("the condition", || {
        status(&second)["notices"]
            .as_array()?
            .iter()
            .find(|one| one["kind"] == "configuration_ignored")
            .cloned()
    });
    assert!(notice["text"].as_str().unwrap().contains("retention_bytes"), "{notice}");
    assert_eq!(notice["nodes"], serde_json::json!([status(&first)["me"]]));
    until("the refusal", || (status(&second)["senders"]["refused"][0]["cause"] == "format").then_some(()));
}

#[test]
fn query_is_listed_and_stopped_through_another_node() {
    let [first, second] = pair(("SARSEN_LIMITS_QUERY_TIMEOUT", "10m"));
    let slow = b"query=mad_over_time(vector(time())[1d:1s])&start=1000000&end=1010000&step=1";
    std::thread::scope(|scope| {
        let answer = scope.spawn(|| first.post("/api/v1/query_range", &[("X-Dashboard-Uid", "hosts")], slow));
        let query = until("the query", || {
            second.get("/api/v1/status/queries").json()["data"]["cluster"]["running"].get(0).cloned()
        });
        assert_eq!([&query["source"]["dashboard"], &query["source"]["address"]], ["hosts", "127.0.0.1"]);
        let stop = format!("/api/v1/admin/queries/{}/stop", query["id"]);
        assert_eq!(second.post(&format!("/ns/other{stop}"), &[], b"").status, 404);
        until("the query stops", || (second.post(&stop, &[], b"").status == 204).then_some(()));
        assert_eq!(answer.join().unwrap().status, 499);
    });
}

#[test]
fn rate_of_samples_leaves_out_the_own_metrics() {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "1s")]);
    until("several scrapes", || {
        node.get("/api/v1/query?query=count_over_time(up%5B1m%5D)%3E3").json()["data"]["result"]
            .get(0)
            .cloned()
    });
    assert_eq!(status(&node)["nodes"][0]["samples_per_second"], 0);
}

#[test]
fn rule_group_is_listed_at_once_and_as_written_by_another_node() {
    let nodes = pair(("SARSEN_SELF_SCRAPE_INTERVAL", "0"));
    for turn in 1..40 {
        let group = format!("{{name: g, evaluation_delay: {turn}s, rules: []}}");
        until("a change", || {
            (nodes[turn % 2].post("/config/v1/rules/shop", &[], group.as_bytes()).status == 202).then_some(())
        });
        let listed = nodes[1 - turn % 2].get("/config/v1/rules").text();
        assert!(listed.contains(&format!("delay: {turn}s")) && !listed.contains("query_offset"), "{listed}");
    }
}
