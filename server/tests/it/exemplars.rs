//! Exemplars written in each format that supports them are returned by `query_exemplars`.

use crate::node::Node;
use ingest::remote_write::encode::{self, Exemplar, Series};
use serde_json::{Value, json};

const T: i64 = 1_700_000_040_000;

fn series(name: &str, timestamp: i64) -> Series {
    let exemplar = Exemplar { labels: vec![("trace_id".into(), "abc".into())], value: 0.25, timestamp };
    Series { exemplars: vec![exemplar], ..Series::new(&[("__name__", name), ("le", "1")], &[(T, 1.0)]) }
}

fn found(name: &str, timestamp: Value) -> Value {
    json!({
        "seriesLabels": {"__name__": name, "le": "1"},
        "exemplars": [{"labels": {"trace_id": "abc"}, "value": "0.25", "timestamp": timestamp}],
    })
}

#[test]
fn exemplars_of_every_format_are_found_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let environment = [("SARSEN_SELF_SCRAPE_INTERVAL", "0")];
    let node = Node::on(dir.path(), &environment);
    assert_eq!(node.write(&[series("c_bucket", T + 1)]).status, 204);
    let v2 = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    let body = encode::compress(&encode::v2(&[series("b_bucket", T)]));
    let answer = node.post("/api/v1/write", &[("Content-Type", v2), ("Content-Encoding", "snappy")], &body);
    assert_eq!(answer.status, 204, "{}", answer.text());
    assert_eq!(answer.header("x-prometheus-remote-write-exemplars-written"), Some("1"));
    let text = format!("a_bucket{{le=\"1\"}} 1 {0} # {{trace_id=\"abc\"}} 0.25 {0}.5\n# EOF\n", T / 1000);
    let open = [("Content-Type", "application/openmetrics-text")];
    assert_eq!(node.post("/api/v1/import/prometheus", &open, text.as_bytes()).status, 204);
    let metrics = node.get("/metrics").text();
    for line in ["sarsen_ingest_exemplars_total 3", "sarsen_ingest_exemplars_dropped_total 0"] {
        assert!(metrics.lines().any(|l| l == line), "{line}");
    }

    let expected = json!([
        found("a_bucket", json!(T as f64 / 1000.0 + 0.5)),
        found("b_bucket", json!(T / 1000)),
        found("c_bucket", json!((T + 1) as f64 / 1000.0)),
    ]);
    // rate({__name__=~".+_bucket"}[5m])
    let all = "/api/v1/query_exemplars?query=rate(%7B__name__%3D~%22.%2B_bucket%22%7D%5B5m%5D)";
    assert_eq!(node.get(all).json(), json!({"status": "success", "data": expected}));
    let (status, log) = node.stop();
    assert!(status.success(), "{log}");

    let node = Node::on(dir.path(), &environment);
    assert_eq!(node.get(all).json()["data"], expected);
    let two = "/api/v1/query_exemplars?query=a_bucket%2Bc_bucket";
    assert_eq!(node.get(two).json()["data"], json!([expected[0], expected[2]]));
    let second = format!("{two}&start={}&end={}", T / 1000, T as f64 / 1000.0 + 0.1);
    assert_eq!(node.get(&second).json()["data"], json!([expected[2]]));
    assert_eq!(node.get("/api/v1/query_exemplars?query=1").json()["data"], json!([]));
}
