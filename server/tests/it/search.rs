//! `search/…`: fuzzy search for names.

use crate::node::Node;
use ingest::remote_write::encode::{self, Series};
use model::{Metadata, MetricType};
use serde_json::{Value, json};

const T: i64 = 1_700_000_040_000;

/// Runs a search, and returns the names found and the final status line.
fn search(node: &Node, path: &str) -> (Vec<String>, Value) {
    let answer = node.get(&format!("/api/v1/search/{path}"));
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    assert_eq!(answer.header("content-type"), Some("application/x-ndjson; charset=utf-8"));
    let text = answer.text();
    let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let last = lines.pop().unwrap();
    assert!(!lines.is_empty(), "{path}: an empty result has a batch, too");
    let results = lines.iter().flat_map(|line| line["results"].as_array().unwrap());
    (results.map(|result| result["name"].as_str().unwrap().to_owned()).collect(), last)
}

#[test]
fn names_are_found_by_parts_and_by_likeness() {
    let node = Node::start();
    let names = ["http_requests_total", "http_errors_total", "up", "node_load1", "backups_total"];
    let series = names.map(|name| Series::new(&[("__name__", name), ("job", &name[..1])], &[(T, 1.0)]));
    let metadata = Metadata {
        family: "up".into(),
        metric_type: MetricType::Gauge,
        help: "Help.".into(),
        unit: String::new(),
    };
    let body = encode::compress(&encode::v1(&series, &[metadata]));
    assert_eq!(node.post("/api/v1/write", &[], &body).status, 204);

    let done = json!({"status": "success", "has_more": false});
    let more = json!({"status": "success", "has_more": true});
    for (path, found, last) in [
        ("metric_names?search[]=http", &["http_errors_total", "http_requests_total"][..], &done),
        (
            "metric_names?search[]=load&search[]=http_e&fuzz_threshold=100",
            &["http_errors_total", "node_load1"],
            &done,
        ),
        ("metric_names?search[]=up&sort_by=score", &["up", "backups_total"], &done),
        ("metric_names?search[]=up&limit=1&sort_dir=desc", &["up"], &more),
        ("metric_names?search[]=UP", &[], &done),
        ("metric_names?search[]=UP&case_sensitive=false", &["backups_total", "up"], &done),
        ("metric_names?search[]=node_laod&fuzz_alg=jarowinkler&fuzz_threshold=90", &["node_load1"], &done),
        ("metric_names?search[]=nl1", &["node_load1"], &done),
        ("metric_names?search[]=nl1&fuzz_alg=jarowinkler", &[], &done),
        ("metric_names?search[]=nl1&fuzz_alg=subsequence&fuzz_threshold=10", &["node_load1"], &done),
        (
            "metric_names?batch_size=2&limit=3",
            &["backups_total", "http_errors_total", "http_requests_total"],
            &more,
        ),
        ("label_names?search[]=j", &["job"], &done),
        ("label_values?label=job&match[]=up", &["u"], &done),
    ] {
        let (names, end) = search(&node, path);
        assert_eq!(
            (&names[..], &end),
            (&found.iter().map(ToString::to_string).collect::<Vec<_>>()[..], last),
            "{path}"
        );
    }
    let text = node.get("/api/v1/search/metric_names?search[]=up&sort_dir=desc&include_score=1&include_metadata=1&batch_size=1");
    assert_eq!(
        text.text().lines().next(),
        Some(r#"{"results":[{"name":"up","score":1,"type":"gauge","help":"Help.","unit":""}]}"#)
    );
    assert_eq!(text.text().lines().count(), 3);
    let values = node.get("/api/v1/search/label_values?label=job&match[]=up").text();
    assert_eq!(values.lines().next(), Some(r#"{"results":[{"value":"u","name":"u"}]}"#));
    let terms = |count| format!("label_names?{}", "search[]=j&".repeat(count));
    assert_eq!(search(&node, &terms(32)).0, ["job"]);
    for path in [
        "label_values",
        "metric_names?sort_by=x",
        "metric_names?fuzz_threshold=101",
        "label_names?limit=x",
        &terms(33),
    ] {
        let answer = node.get(&format!("/api/v1/search/{path}"));
        assert_eq!((answer.status, answer.json()["errorType"].as_str()), (400, Some("bad_data")), "{path}");
    }
}
