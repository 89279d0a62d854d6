//! Tests that mistyped values are rejected, and that terminal escape sequences in output are neutralized.

use crate::node::{Node, request, sarsen};
use ingest::remote_write::encode::Series;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

const T: i64 = 1_700_000_040_000;

/// Text that sets the title, clears the screen in two ways, reverses the direction and overwrites the line.
const HOSTILE: &str = "a\u{1b}]0;title\u{7}\u{1b}[2J\u{9b}2J\u{202e}\r\u{7f}z";

/// Runs the command line, and returns whether it succeeded and everything that it printed.
fn run(arguments: &[&str]) -> (bool, String) {
    let output = sarsen().args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn assert_plain(text: &str) {
    let found = text.chars().find(|&c| c.is_control() && c != '\n' || c == '\u{202e}');
    assert_eq!(found, None, "{text:?}");
}

#[test]
fn stored_text_is_printed_as_text_whatever_its_length() {
    // The node's own metrics would be newer, and `tsdb analyze` would then leave out these series.
    let node =
        Node::with(&[("SARSEN_LIMITS_LABEL_VALUE_BYTES_MAX", "1MiB"), ("SARSEN_SELF_SCRAPE_INTERVAL", "0")]);
    let long = format!("{}{HOSTILE}", "x".repeat(70_000));
    let series =
        [HOSTILE, &long].map(|value| Series::new(&[("__name__", "m"), (HOSTILE, value)], &[(T, 1.0)]));
    assert_eq!(node.write(&series).status, 204);
    let time = (T / 1000).to_string();
    let commands: [&[&str]; 5] = [
        &["query", "labels"],
        &["query", "labels", HOSTILE],
        &["query", "series", "m"],
        &["query", "instant", "m", "--time", &time],
        &["tsdb", "analyze", "--limit", "1000"],
    ];
    for command in commands {
        for output in ["table", "json"] {
            let (is_ok, text) = run(&[command, &["--url", &node.url, "-o", output]].concat());
            assert!(is_ok && text.contains("]0;title"), "{command:?}: {text}");
            assert_plain(&text);
        }
    }
    let (_, text) = run(&["query", "labels", HOSTILE, "--url", &node.url, "-o", "json"]);
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), json!([HOSTILE, long]), "JSON stays exact");
}

/// Starts a server that answers every request with `answer`, and returns its URL.
pub fn answering(answer: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, body) = (format!("http://{}", listener.local_addr().unwrap()), answer.to_string());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    url
}

#[test]
fn text_from_a_server_is_printed_as_text() {
    let data = json!({
        "cluster": "c", "epoch": 1, "replication_factor": 3, "state": "ready", "summary": HOSTILE,
        "nodes": [{ "id": "1", "zone": HOSTILE, "why": HOSTILE }], "waits_for": [HOSTILE], "held": HOSTILE,
        "events": [{ "text": HOSTILE }],
    });
    let success = answering(json!({ "status": "success", "data": data }));
    let failure = answering(json!({ "status": "error", "error": HOSTILE, "warnings": [HOSTILE] }));
    let commands: [&[&str]; 4] =
        [&["status"], &["events"], &["cluster", "nodes"], &["cluster", "autopilot", "status"]];
    for command in commands {
        for url in [&success, &failure] {
            let (is_ok, text) = run(&[command, &["--url", url]].concat());
            assert!(is_ok == (*url == success) && text.contains("]0;title"), "{command:?}: {text}");
            assert_plain(&text);
        }
    }
}

#[test]
fn the_log_has_no_control_characters() {
    for format in ["logfmt", "json"] {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::on(&dir.path().join("a\u{9b}2J\u{202e}z"), &[("SARSEN_LOG_FORMAT", format)]);
        let (_, log) = node.stop();
        assert!(log.contains(r"a\u009b2J\u202ez"), "{log:?}");
        assert_plain(&log);
    }
}

#[test]
fn a_size_without_its_unit_is_refused_with_the_fix() {
    let (is_ok, text) = run(&["server", "--print-config", "--retention-bytes", "50"]);
    assert!(!is_ok && text.contains("50GiB"), "{text}");
    for (given, printed) in [("50Gi", "50GiB"), ("1.5TB", "1464843750KiB"), ("0", "0")] {
        let (_, text) = run(&["server", "--print-config", "--retention-bytes", given]);
        assert!(text.contains(&format!("retention_bytes: \"{printed}\"")), "{text}");
    }
}

#[test]
fn a_small_size_that_loses_no_data_gets_a_warning() {
    let keys = [
        "WAL_BYTES_MAX",
        "BLOCK_CACHE_BYTES_MAX",
        "DISK_FREE_MIN",
        "HINT_BYTES_MAX",
        "WRITE_BYTES_IN_FLIGHT_MAX",
        "QUERY_FETCH_BYTES_MAX",
    ];
    let names = keys.map(|key| format!("SARSEN_LIMITS_{key}"));
    let node = Node::with(&names.each_ref().map(|name| (name.as_str(), "500")));
    assert_eq!(node.write(&[Series::new(&[("__name__", "m")], &[(T, 1.0)])]).status, 204);
    let (is_ok, text) = run(&["jobs", "throttle", "32", "--url", &node.url]);
    assert!(is_ok && text.contains("32MiB"), "{text}");
    let (_, log) = node.stop();
    assert_eq!(log.matches("lack a unit").count(), keys.len(), "{log}");
}

#[test]
fn a_port_without_a_host_listens_on_ipv4_and_ipv6() {
    let node = Node::with(&[("SARSEN_HTTP_LISTEN", ":0")]);
    let (_, port) = node.url.rsplit_once(':').unwrap();
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
        assert_eq!(request(&format!("http://{host}:{port}"), "GET", "/-/ready", &[], &[]).status, 200);
    }
}
