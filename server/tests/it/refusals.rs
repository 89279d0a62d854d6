//! Every answer that makes a sender drop data appears in the status.

use crate::node::{Node, request, until};
use serde_json::Value;
use std::io::Write;

const TEXT: &str = "/api/v1/import/prometheus";

fn start() -> (Node, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let tokens = "bearer_tokens:
  root: {token: secret-root, roles: [admin]}
  a: {token: secret-a, roles: [read, write], namespaces: [a]}
  b: {token: secret-b, roles: [read, write], namespaces: [b]}";
    std::fs::write(&file, tokens).unwrap();
    let node = Node::with(&[
        ("SARSEN_WEB_CONFIG_FILE", file.path().to_str().unwrap()),
        ("SARSEN_LIMITS_WRITE_BODY_BYTES_MAX", "1KiB"),
        ("SARSEN_LIMITS_LABELS_PER_SERIES_MAX", "2"),
    ]);
    assert_eq!(post(&node, "root", "/api/v1/admin/namespaces?a.retention=1d&b.retention=1d", ""), 200);
    (node, file)
}

fn post(node: &Node, user: &str, target: &str, body: &str) -> u16 {
    let token = format!("Bearer secret-{user}");
    node.post(target, &[("Authorization", &token), ("User-Agent", "Agent/1")], body.as_bytes()).status
}

fn refused(node: &Node, user: &str) -> Vec<Value> {
    let token = format!("Bearer secret-{user}");
    let answer = request(&node.url, "GET", "/api/v1/status/senders", &[("Authorization", &token)], &[]);
    assert!(!answer.text().contains("secret"), "{}", answer.text());
    answer.json()["data"]["refused"].as_array().unwrap().clone()
}

#[test]
fn each_layer_names_the_cause_the_sender_and_the_fix() {
    let (node, _file) = start();
    let cases = [
        ("credentials", "wrong", "/api/v1/write", "", "token is wrong"),
        ("credentials", "wrong", "/write?p=secret-password", "m v=1", "token is wrong"),
        ("route", "root", "/api/prom/push", "", "takes no samples"),
        ("route", "root", "/ns/a/api/v1/wirte", "", "takes no samples"),
        ("namespace", "root", "/ns/c/api/v1/import/prometheus", "m 1\n", "no namespace `c`"),
        ("format", "root", "/api/v1/write", "not snappy", "snappy"),
        ("format", "root", "/v1/metrics", "{}", "protobuf"),
        ("limit", "root", "/api/v1/write", &"x".repeat(2_000), "limits.write_body_bytes_max"),
        ("limit", "a", TEXT, "m 1 9999999999999\n", "future"),
        ("format", "a", TEXT, "m{a=\"1\",b=\"2\"} 1\n", "labels_per_series_max"),
        ("samples", "a", TEXT, "m 1\nm{a=\"1\",b=\"2\"} 1\n", "labels_per_series_max"),
    ];
    for (cause, user, target, body, error) in cases {
        assert!((400..500).contains(&post(&node, user, target, body)), "{target}");
        let all = refused(&node, "root");
        let found =
            all.iter().find(|one| one["cause"] == cause && one["route"].as_str() == target.split('?').next());
        let found = found.unwrap_or_else(|| panic!("{cause} at {target} is not in {all:#?}"));
        assert!(found["error"].as_str().unwrap().contains(error) && found["fix"] != "", "{found}");
        assert_eq!(found["senders"][0]["agent"], "Agent/1");
        assert_eq!(found["senders"][0]["user"].as_str(), Some(user).filter(|user| *user != "wrong"));
        assert_eq!(found["lasting"], false);
    }

    let mut stream = std::net::TcpStream::connect(node.url.strip_prefix("http://").unwrap()).unwrap();
    stream.write_all(b"\x16\x03\x01").unwrap();
    until("a client with TLS", || refused(&node, "root").into_iter().find(|one| one["cause"] == "handshake"));

    let (_, log) = node.stop();
    assert!(log.contains("Agent/1 at 127.0.0.1 to /api/v1/write") && !log.contains("secret-"), "{log}");
}

#[test]
fn sender_that_repeats_a_refused_request_is_named_as_blocked() {
    let (node, _file) = start();
    let large = "x".repeat(2_000);
    let cases = [
        ("vmagent", "root", "/api/v1/write", &*large, true),
        ("vmagent", "root", "/api/v1/write", "not snappy", false),
        ("Prometheus/3.14.0", "root", "/api/v1/write", &large, false),
        ("Telegraf/1.36 Go/1.25", "root", "/api/v1/write", "not snappy", true),
        ("Telegraf/1.36 Go/1.25", "wrong", "/api/v2/write", "m v=1", true),
        ("Telegraf/1.36 Go/1.25", "wrong", "/write", "m v=1", false),
    ];
    for (agent, user, route, body, is_blocked) in cases {
        let kind = if route == "/api/v1/write" { "application/x-protobuf" } else { "text/plain" };
        let token = format!("Bearer secret-{user}");
        node.post(
            route,
            &[("Authorization", &token), ("User-Agent", agent), ("Content-Type", kind)],
            body.as_bytes(),
        );

        let is_named = |one: &Value| {
            one["route"] == route
                && one["senders"][0]["agent"] == agent
                && one["senders"][0]["blocked"] == is_blocked
        };
        let all = refused(&node, "root");
        assert!(all.iter().any(is_named), "{agent} at {route} is not in {all:#?}");
    }
}

#[test]
fn requests_without_samples_are_not_recorded() {
    let (node, _file) = start();
    for target in ["/api/v1/query?query=(", "/login.php", "/api/v1/admin/purge", "/query?q=SELECT"] {
        assert!((400..500).contains(&post(&node, "a", target, "")), "{target}");
    }
    assert_eq!(post(&node, "a", TEXT, "m 1\n"), 204);
    assert_eq!(refused(&node, "root"), [Value::Null; 0]);
}

#[test]
fn tenant_sees_only_the_refusals_of_its_namespace() {
    let (node, _file) = start();
    assert_eq!(post(&node, "a", TEXT, "private{ 1\n"), 400);
    assert_eq!(post(&node, "wrong", TEXT, ""), 401);
    assert_eq!(["a", "b", "root"].map(|user| refused(&node, user).len()), [1, 0, 2]);
}
