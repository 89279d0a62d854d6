//! Deltas, Influx and the conventions of M3.

use crate::node::Node;
use common::time::now_ms;
use ingest::remote_write::encode::{self, Exemplar, Series};
use serde_json::{Value, json};

/// Returns the exported series of the last day as labels and values, sorted.
fn stored(node: &Node, name: &str) -> Vec<String> {
    let export = node.get(&format!("/api/v1/export?start=-1d&match%5B%5D={name}")).text();
    let mut all = std::collections::BTreeMap::<String, String>::new();
    for line in export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        let labels = line["metric"].as_object().unwrap().iter().filter(|(name, _)| *name != "__name__");
        let labels =
            String::from_iter(labels.map(|(name, value)| format!("{name}={},", value.as_str().unwrap())));
        all.entry(labels)
            .or_default()
            .extend(line["values"].as_array().unwrap().iter().map(|value| format!(" {value}")));
    }
    all.into_iter().map(|(labels, values)| labels + &values).collect()
}

/// Sends points of the counter `hits` as a time, a value and the attribute `pod`. Returns the answer.
fn otlp(node: &Node, temporality: u8, host: &str, points: &[(i64, u8, &str)]) -> String {
    let attributes = |key, text| json!([{"key": key, "value": {"stringValue": text}}]);
    let points = Vec::from_iter(points.iter().map(|(time, value, pod)| json!({"timeUnixNano": format!("{time}000000"), "asInt": value, "attributes": attributes("pod", *pod)})));
    let metric = json!({"name": "hits", "sum": {"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points}});
    let body = json!({"resourceMetrics": [{"resource": {"attributes": attributes("host", host)}, "scopeMetrics": [{"metrics": [metric]}]}]});
    node.post("/v1/metrics", &[("Content-Type", "application/json")], body.to_string().as_bytes()).text()
}

#[test]
fn deltas_add_up_over_hosts_and_merged_series_and_their_helpers_take_no_limit() {
    let node = Node::with(&[("SARSEN_OTLP_DELTA", "sum"), ("SARSEN_SELF_SCRAPE_INTERVAL", "0")]);
    let settings = json!({"default": {"series_max": "2", "write_relabel_configs": r#"[{"action":"labeldrop","regex":"pod"}]"#}});
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], settings.to_string().as_bytes()).status, 200);
    let time = now_ms();
    let long = "x".repeat(5000);
    for (host, value, pod) in [("a", 1, "p"), ("b", 2, &long), ("a", 1, "p")] {
        assert_eq!(otlp(&node, 1, host, &[(time, value, pod)]), "{}");
    }
    assert_eq!(stored(&node, "hits_total"), [" 3"]);
}

#[test]
fn a_point_in_the_far_future_does_not_hold_up_an_old_one_on_a_new_node() {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0")]);
    let answer = otlp(&node, 2, "a", &[(now_ms() - 7_200_000, 1, "p"), (4_102_444_800_000, 2, "p")]);
    assert!(answer.contains("partialSuccess") && answer.contains("future"), "{answer}");
    assert_eq!(stored(&node, "hits_total"), ["pod=p, 1"]);
}

#[test]
fn buckets_and_the_conventions_of_m3_change_labels_only_with_their_settings() {
    for is_on in [false, true] {
        let word = if is_on { "yes" } else { "no" };
        let node = Node::with(&[("SARSEN_INFLUX_BUCKET_AS_DB", word), ("SARSEN_M3_COMPATIBILITY", word)]);
        let line = format!("m,a-b=c v=1 {}", now_ms());
        let write = |path, headers: &[(&str, &str)]| node.post(path, headers, line.as_bytes()).status;
        let mappers = ("M3-Map-Tags-JSON", r#"{"tagMappers":[{"write":{"tag":"t","value":"u"}}]}"#);
        assert_eq!(
            ["/api/v2/write?bucket=x", "/api/v2/write?bucket=y"].map(|path| write(path, &[])),
            [204; 2]
        );
        assert_eq!(write("/api/v1/influxdb/write?db=z", &[mappers]), 204);
        let expected =
            if is_on { "a-b=c,db=x, 1|a-b=c,db=y, 1|a_b=c,t=u, 1" } else { "a-b=c, 1|a-b=c,db=z, 1" };
        assert_eq!(stored(&node, "m_v").join("|"), expected);
        let status = node.get("/api/v1/status/node").text();
        assert_eq!(["influx_bucket_as_db", "m3_compatibility"].map(|key| status.contains(key)), [!is_on; 2]);
        let aggregated = [("M3-Metrics-Type", "aggregated")];
        assert_eq!(["/write", "/ns/default/write"].map(|path| write(path, &aggregated)), [400, 204]);
    }
}

#[test]
fn lookback_of_m3_applies_or_warns_in_the_answer() {
    for (word, found) in [("no", 0), ("yes", 1)] {
        let node = Node::with(&[("SARSEN_M3_COMPATIBILITY", word)]);
        node.post("/api/v1/import/prometheus", &[], format!("slow 1 {}\n", now_ms() - 480_000).as_bytes());
        let answer = node.get("/api/v1/query?query=slow&lookback=10m").json();
        assert_eq!(answer["data"]["result"].as_array().unwrap().len(), found);
        assert_eq!(answer["warnings"].to_string().contains("lookback"), found == 0, "{answer}");
        let limited = node.post("/api/v1/query?query=1", &[("M3-Limit-Max-Series", "5")], &[]).json();
        assert!(limited["warnings"].to_string().contains("m3-limit-max-series"), "{limited}");
    }
}

#[test]
fn exemplars_of_standby_and_dropped_series_count_as_written() {
    let node = Node::start();
    let relabel =
        r#"write_relabel_configs=[{"source_labels":["__name__"],"regex":"dropped","action":"drop"}]"#;
    crate::namespaces::run(&node, &format!("ns apply default ha_replica_label=replica {relabel}")).unwrap();
    for (name, replica) in [("m", "elected"), ("m", "standby"), ("dropped", "elected")] {
        let timestamp = now_ms();
        let labels = [("__name__", name), ("cluster", "c"), ("replica", replica)];
        let exemplars = vec![Exemplar { labels: vec![("id".into(), "1".into())], value: 1.0, timestamp }];
        let body = encode::v2(&[Series { exemplars, ..Series::new(&labels, &[(timestamp, 1.0)]) }]);
        let kind = ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
        let answer = node.post("/api/v1/write", &[kind], &encode::compress(&body));
        assert_eq!(answer.header("x-prometheus-remote-write-exemplars-written"), Some("1"), "{labels:?}");
    }
}

#[test]
fn input_that_is_probably_a_mistake_gets_a_warning_or_one_error() {
    let node = Node::start();
    let line =
        |value| format!(r#"{{"metric":{{"__name__":"m"}},"values":[{value}],"timestamps":[{}]}}"#, now_ms());
    let import = |text: String| node.post("/api/v1/import", &[], text.as_bytes());
    assert!(import(line("NaN")).header("warning").unwrap().contains("stale marker"));
    assert_eq!(import(line("\"NaN\"")).header("warning"), None);
    let array = import(format!("[\n{},\n{}\n]\n", line("1"), line("2"))).text();
    assert!(array.contains("jq -c") && array.lines().count() == 1, "{array}");

    let untyped =
        json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "load", "dataPoints": []}]}]}]});
    let answer =
        node.post("/v1/metrics", &[("Content-Type", "application/json")], untyped.to_string().as_bytes());
    assert!(answer.status == 200 && answer.text().contains("`gauge`"), "{}", answer.text());
}
