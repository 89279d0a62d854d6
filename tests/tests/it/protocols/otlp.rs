//! OTLP's answers, delta points in a cluster, and the real SDKs.

use super::{Node, TLS, TOKENS, run, script};
use serde_json::{Value, json};
use std::process::Command;
use tests::client::{Client, Response};
use tests::cluster::{Cluster, Settings};
use tests::process::BOUND;
use tests::random::{Random, now_ms};
use tests::until::until;

fn post(client: &Client, query: &str, metrics: Value) -> Result<Response, String> {
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
    client.send(
        "POST",
        &format!("/v1/metrics{query}"),
        &[("Content-Type", "application/json")],
        body.as_bytes(),
    )
}

/// Returns a counter and an exponential histogram that both grew by `delta`.
fn deltas(at_ms: i64, delta: u64) -> Value {
    let time = at_ms * 1_000_000;
    let number = json!({"timeUnixNano": time, "asInt": delta});
    let buckets = json!({"timeUnixNano": time, "count": delta, "scale": delta % 3, "positive": {"bucketCounts": [delta]}});
    json!([
        {"name": "mails", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [number]}},
        {"name": "size", "exponentialHistogram": {"aggregationTemporality": 1, "dataPoints": [buckets]}},
    ])
}

#[test]
fn answers_follow_the_specification() {
    let node = Node::start("", &["--limits-write-batch-bytes-max=64KiB"]);
    let gauge =
        json!({"name": "g", "gauge": {"dataPoints": [{"timeUnixNano": now_ms() * 1_000_000, "asInt": 1}]}});
    let stored = post(node.client(), "", json!([gauge])).unwrap();
    assert_eq!(
        (stored.status, stored.header("content-type"), &*stored.body),
        (200, Some("application/json"), "{}")
    );

    let partial = post(node.client(), "", json!([gauge, deltas(now_ms(), 1)[0]])).unwrap();
    assert_eq!((partial.status, &partial.json()["partialSuccess"]["rejectedDataPoints"]), (200, &json!("1")));
    node.await_log("otlp_delta: sum");

    let refused = post(node.client(), "", deltas(now_ms(), 1)).unwrap();
    assert!(
        refused.status == 400 && refused.json()["code"] == 3 && refused.body.contains("otlp_delta: sum"),
        "{refused:?}"
    );
    let large = post(node.client(), "", vec![gauge; 2000].into()).unwrap();
    assert!(large.status == 413 && large.body.contains("limits.write_batch_bytes_max"), "{large:?}");
    assert_eq!(
        node.client().send("POST", "/v1/metrics", &[("Content-Type", "text/plain")], b"").unwrap().status,
        415
    );
}

#[test]
fn deltas_are_summed_once_whatever_their_node_order_and_retries() {
    const POINTS: i64 = 24;
    let (dir, mut random) = (tempfile::tempdir().unwrap(), Random::announced("deltas"));
    let settings = Settings { environment: vec![("SARSEN_OTLP_DELTA", "sum".into())] };
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings);
    cluster.await_safe();
    let first = now_ms() / 1000 * 1000 - 600_000;
    let send = |client: &Client, query: &str, n: i64| {
        let answer =
            until("an export", BOUND, || match post(client, query, deltas(first + n * 1000, n as u64))? {
                answer if answer.status == 503 => Err(answer.body),
                answer => Ok(answer),
            });
        assert_eq!((answer.status, &*answer.body), (200, "{}"));
    };
    // Each node gets two thirds of the points, in a random order and at the same time as the others.
    std::thread::scope(|scope| {
        for (node, client) in (0..).zip(cluster.clients()) {
            let mut points: Vec<i64> = (1..POINTS).filter(|n| n % 3 != node).collect();
            points.sort_by_cached_key(|_| random.number());
            scope.spawn(move || points.into_iter().for_each(|n| send(&client, "", n)));
        }
    });
    // No total depends on the memory of a node.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[..2].iter_mut().for_each(|node| node.spawn());
    cluster.nodes[..2].iter_mut().for_each(|node| node.await_ready());
    let client = cluster.nodes[0].client.clone();
    send(&client, "", POINTS);
    send(&client, "?extra_label=site=other", POINTS);

    let seconds = |n: i64| (first / 1000 + n) as f64;
    let values = |query: &str| -> Vec<f64> {
        let matrix = until(query, BOUND, || client.range(query, seconds(1), seconds(POINTS), 1.0));
        matrix.into_values().flatten().map(|(_, value)| value).collect()
    };
    let expected: Vec<f64> = (1..=POINTS).map(|n| (n * (n + 1) / 2) as f64).collect();
    assert_eq!(values("mails_total{site=''}"), expected);
    assert_eq!(values("histogram_count(size{site=''})"), expected);
    assert_eq!(values("mails_total{site='other'}"), [POINTS as f64]);

    cluster.nodes[1].kill();
    let unavailable = post(&client, "", deltas(now_ms(), 1)).unwrap();
    assert!(unavailable.status == 503 && unavailable.header("retry-after").is_some(), "{unavailable:?}");
}

#[test]
fn deltas_are_relabeled_once_and_dropped_ones_get_no_helper_series() {
    let node = Node::start("", &["--otlp-delta=sum"]);
    let rules = json!([
        {"action": "drop", "source_labels": ["__name__", "site"], "regex": "size;.*|.*;test"},
        {"source_labels": ["__name__"], "target_label": "__name__", "replacement": "app_$1"},
    ]);
    let rules = rules.to_string();
    node.client().data("/api/v1/admin/namespaces", &[("default.write_relabel_configs", &*rules)]).unwrap();
    let first = now_ms() - 10_000;
    for (query, n) in [("", 1), ("", 2), ("?extra_label=site=test", 3)] {
        let answer = post(node.client(), query, deltas(first + n * 1000, n as u64)).unwrap();
        assert_eq!((answer.status, &*answer.body), (200, "{}"));
    }
    assert_eq!(node.values("{__name__=~'.*mails_total|.*size'}"), [3.0]);
    assert_eq!(node.values("app_mails_total"), [3.0]);
    assert_eq!(node.values("count({__name__=~'sarsen_delta_(points|totals)'})"), [3.0]);
}

/// Returns the command for an SDK that writes as the service `job`.
fn sdk(node: &Node, name: &str, protocol: &str, scheme: &str, job: &str) -> Command {
    let port = if protocol == "grpc" { node.grpc_port } else { node.sarsen.port };
    let mut command = script(name);
    command.arg(protocol).env("OTEL_SERVICE_NAME", job);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("{scheme}://127.0.0.1:{port}"));
    command.env("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20for-write");
    if scheme == "https" {
        command.env("OTEL_EXPORTER_OTLP_CERTIFICATE", node.dir.path().join("ca.crt"));
    }
    command
}

#[test]
#[ignore = "needs the senders' libraries"]
fn the_sdks_write_over_http_and_grpc() {
    let node = Node::start(&format!("{TOKENS}{TLS}"), &["--otlp-delta=sum"]);
    for (name, protocol, scheme, compression, temporality) in [
        ("otlp.py", "http/protobuf", "http", "gzip", "cumulative"),
        ("otlp.py", "grpc", "http", "gzip", "delta"),
        ("otlp.py", "grpc", "https", "gzip", "cumulative"),
        ("otlp.cjs", "http/json", "http", "gzip", "delta"),
        ("otlp.cjs", "http/protobuf", "https", "none", "cumulative"),
        ("otlp.cjs", "grpc", "http", "none", "cumulative"),
    ] {
        let job = format!("{name} {protocol} {scheme}");
        let mut command = sdk(&node, name, protocol, scheme, &job);
        command.env("OTEL_EXPORTER_OTLP_COMPRESSION", compression);
        let output = run(command.env("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", temporality));
        for (query, expected) in [
            ("orders_placed_total{http_route='/cart', JOB}", 43.0),
            ("duration_seconds_bucket{le='5', JOB}", 1.0),
            ("duration_seconds_count{JOB}", 2.0),
            ("histogram_sum(size_bytes{JOB})", 43.0),
            ("round(histogram_quantile(0.9, size_bytes{JOB}), 5)", 40.0),
        ] {
            assert_eq!(
                node.values(&query.replace("JOB", &format!("job='{job}'"))),
                [expected],
                "{job}: {query}\n{output}"
            );
        }
    }
}

#[test]
#[ignore = "needs the senders' libraries"]
fn grpc_refuses_with_the_codes_of_the_specification() {
    let node = Node::start(TOKENS, &[]);
    for (variable, value, code) in [
        ("OTEL_EXPORTER_OTLP_HEADERS", "a=b", "UNAUTHENTICATED"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20for-read", "PERMISSION_DENIED"),
        ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "delta", "INVALID_ARGUMENT"),
    ] {
        let output = run(sdk(&node, "otlp.py", "grpc", "http", "refused").env(variable, value));
        assert!(output.contains(code), "{value}: {output}");
    }
    assert_eq!(node.values("{job='refused'}"), [0.0; 0]);
}
