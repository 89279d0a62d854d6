//! Exceeding a limit gives an error that names the limit's configuration key, and the node keeps running.

use crate::node::{Node, PATIENCE, until};
use ingest::remote_write::encode::Series;
use std::io::{Read, Write};
use std::net::TcpStream;

const T: i64 = 1_700_000_040_000;

#[test]
fn a_body_over_its_limit_is_413() {
    let node = Node::with(&[("SARSEN_LIMITS_WRITE_BODY_BYTES_MAX", "100")]);
    let noise: String =
        (0..400u32).map(|i| char::from(b'a' + (i.wrapping_mul(2_654_435_761) >> 24) as u8 % 26)).collect();
    let answer = node.write(&[Series::new(&[("__name__", "m"), ("l", &noise)], &[(T, 1.0)])]);
    assert_eq!(answer.status, 413, "{}", answer.text());
    assert!(answer.text().contains("limits.write_body_bytes_max"), "{}", answer.text());
    let line =
        "sarsen_requests_rejected_total{handler=\"/api/v1/write\",reason=\"write_body_bytes_max\"} 1\n";
    assert!(node.get("/metrics").text().contains(line));
    assert_eq!(node.write(&[Series::new(&[("__name__", "m")], &[(T, 1.0)])]).status, 204);
}

#[test]
fn a_series_over_a_label_limit_is_refused_with_the_key() {
    let node = Node::with(&[("SARSEN_LIMITS_LABELS_PER_SERIES_MAX", "2")]);
    let answer = node.write(&[
        Series::new(&[("__name__", "m"), ("a", "1"), ("b", "2")], &[(T, 1.0)]),
        Series::new(&[("__name__", "m"), ("a", "1")], &[(T, 1.0)]),
    ]);
    assert_eq!(answer.status, 400);
    assert!(answer.text().contains("limits.labels_per_series_max"), "{}", answer.text());
    assert_eq!(node.get("/api/v1/series?match[]=m").json()["data"].as_array().unwrap().len(), 1);
}

#[test]
fn queries_over_their_limits_name_the_key() {
    let node = Node::with(&[
        ("SARSEN_LIMITS_QUERY_SAMPLES_MAX", "10"),
        ("SARSEN_LIMITS_QUERY_SERIES_MAX", "3"),
        ("SARSEN_LIMITS_QUERY_TEXT_BYTES_MAX", "50"),
        ("SARSEN_LIMITS_QUERY_RESPONSE_BYTES_MAX", "200"),
        ("SARSEN_LIMITS_LOOKUP_SERIES_MAX", "3"),
    ]);
    let name = |i: usize| format!("n{i}");
    let samples: Vec<(i64, f64)> = (0..20).map(|i| (T + i * 1000, 1.0)).collect();
    let series: Vec<Series> =
        (0..4).map(|i| Series::new(&[("__name__", "m"), ("n", &name(i))], &samples)).collect();
    assert_eq!(node.write(&series).status, 204);
    let at = T / 1000 + 19;
    for (path, status, key) in [
        (format!("/api/v1/query?query=m&time={at}"), 422, "limits.query_series_max"),
        (
            format!("/api/v1/query?query=sum_over_time(m%7Bn=%22n1%22%7D[1m])&time={at}"),
            422,
            "limits.query_samples_max",
        ),
        (format!("/api/v1/query?query=1{}", "%2B1".repeat(30)), 400, "limits.query_text_bytes_max"),
        (
            format!("/api/v1/query_range?query=vector(1)&start={}&end={at}&step=1", at - 19),
            422,
            "limits.query_",
        ),
    ] {
        let answer = node.get(&path);
        assert_eq!(answer.status, status, "{path}: {}", answer.text());
        assert!(answer.text().contains(key), "{path}: {}", answer.text());
    }
    let metrics = node.get("/metrics").text();
    for (handler, reason) in
        [("query", "query_series_max"), ("query", "query_samples_max"), ("query", "query_text_bytes_max")]
    {
        let line = format!(
            "sarsen_requests_rejected_total{{handler=\"/api/v1/{handler}\",reason=\"{reason}\"}} 1\n"
        );
        assert!(metrics.contains(&line), "{line} is not in {metrics}");
    }
    let lookup = node.get("/api/v1/series?match[]=m").json();
    assert_eq!(lookup["data"].as_array().unwrap().len(), 3);
    assert!(lookup["warnings"][0].as_str().unwrap().contains("limits.lookup_series_max"), "{lookup}");
}

#[test]
fn a_query_over_its_time_is_stopped_with_503() {
    let node = Node::start();
    // Write first. An empty node checks with the control plane before a read, which can time out with another error.
    assert_eq!(node.write(&[Series::new(&[("__name__", "m")], &[(T, 1.0)])]).status, 204);
    let heavy = "sum_over_time((vector(1)%2Bvector(2))[80000s:1s])";
    let path = format!("/api/v1/query_range?query={heavy}&start=0&end=10000&step=1&timeout=5ms");
    let answer = node.get(&path);
    assert_eq!(answer.status, 503, "{}", answer.text());
    assert_eq!(answer.json()["errorType"], "timeout");
    assert_eq!(node.get("/api/v1/query?query=1").status, 200);
}

#[test]
fn a_short_query_is_answered_while_long_ones_fill_the_queue() {
    let node = Node::with(&[
        ("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "2"),
        ("SARSEN_LIMITS_QUERY_QUEUE_TIMEOUT", "10m"),
    ]);
    let slow = "query=mad_over_time(vector(time())[1d:1s])&start=1000000&end=1010000&step=1";
    std::thread::scope(|scope| {
        let post = || node.post("/api/v1/query_range", &[], slow.as_bytes()).status;
        let answers = Vec::from_iter((0..4).map(|_| scope.spawn(post)));
        let running = until("all long queries have arrived", || {
            let running = node.get("/api/v1/status/queries").json()["data"]["running"].take();
            running.as_array().filter(|all| all.len() == answers.len()).cloned()
        });
        assert_eq!(node.get("/api/v1/query?query=1").status, 200);
        for query in running {
            let path = format!("/api/v1/admin/queries/{}/stop", query["id"]);
            assert_eq!(node.post(&path, &[], b"").status, 204, "the short query has waited for a long one");
        }
    });
}

#[test]
fn a_connection_that_says_nothing_is_closed() {
    let node =
        Node::with(&[("SARSEN_LIMITS_HEADER_TIMEOUT", "50ms"), ("SARSEN_LIMITS_IDLE_TIMEOUT", "100ms")]);
    let address = node.url.strip_prefix("http://").unwrap();
    let connect = || {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    };
    let mut silent = connect();
    assert_eq!(silent.read(&mut [0; 10]).unwrap(), 0);
    let mut half = connect();
    half.write_all(b"GET /-/healthy HTTP/1.1\r\nHost: x\r\n").unwrap();
    let mut rest = Vec::new();
    // The server closes the connection, possibly with an error response, but never serves the incomplete request.
    let _ = half.read_to_end(&mut rest);
    assert!(!String::from_utf8_lossy(&rest).contains("200 OK"));
    assert_eq!(node.get("/-/healthy").status, 200);
}

#[test]
fn defaults_admit_the_labels_of_a_kubernetes_node_and_list_many_pods() {
    let node = Node::start();
    let labels = String::from_iter((0..123).map(|index| format!("feature_{index}=\"true\",")));
    let pods = String::from_iter((0..40_001).map(|index| format!("pods{{pod=\"{index}\"}} 1\n")));
    let answer =
        node.post("/api/v1/import/prometheus", &[], format!("wide{{{labels}}} 1\n{pods}").as_bytes());
    assert_eq!(answer.status, 204, "{}", answer.text());
    let listed = node.get("/api/v1/series?match[]=pods").json();
    assert_eq!((listed["data"].as_array().unwrap().len(), listed.get("warnings")), (40_001, None));
}

#[test]
fn rejections_appear_in_the_status_and_once_in_the_log() {
    let node = Node::with(&[
        ("SARSEN_SELF_SCRAPE_INTERVAL", "0"),
        ("SARSEN_LIMITS_LABELS_PER_SERIES_MAX", "2"),
        ("SARSEN_LIMITS_QUERY_STEPS_MAX", "5"),
        ("SARSEN_LIMITS_LOOKUP_NAMES_MAX", "1"),
    ]);
    let status = |field: &str| node.get("/api/v1/status/node").json()["data"][field].to_string();
    assert_eq!(node.write(&[Series::new(&[("__name__", "m"), ("a", "1")], &[(T, 1.0)])]).status, 204);
    assert_eq!(status("rejections"), "null");
    for _ in 0..3 {
        node.write(&[Series::new(&[("__name__", "m"), ("a", "1"), ("b", "2")], &[(T, 1.0)])]);
        node.get("/api/v1/query_range?query=1&start=0&end=100&step=1");
        node.get("/api/v1/labels");
    }
    let rejections = status("rejections");
    // Released alerts fire for every condition that they do not know.
    assert_eq!(status("conditions"), "[]");
    let (_, log) = node.stop();
    for key in ["limits.labels_per_series_max", "limits.query_steps_max", "limits.lookup_names_max"] {
        assert!(rejections.contains(key), "{rejections}");
        assert_eq!(log.lines().filter(|line| line.contains(key)).count(), 1, "{log}");
    }
}
