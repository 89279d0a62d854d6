//! Delivery of alerts through a proxy that redirects or refuses requests.

use crate::node::{Node, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

/// Starts a node with an alert for each of `sizes`. The proxy gives each request the `status` for its number and size.
/// Returns the names of the first `count` alerts that it accepts.
fn deliver(sizes: &[usize], status: fn(usize, u64) -> u16, count: usize) -> BTreeSet<String> {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let node =
        Node::with(&[("SARSEN_ALERTMANAGER_URLS", &format!("http://{}", proxy.local_addr().unwrap()))]);
    let (accept, accepted) = mpsc::channel();
    std::thread::spawn(move || {
        for (number, stream) in proxy.incoming().flatten().enumerate() {
            let mut reader = BufReader::new(&stream);
            let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let size =
                head.filter_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok()).sum();
            let alerts: Option<Vec<Value>> = serde_json::from_reader(reader.take(size)).ok();
            let status = status(number, size);
            let _ = write!(
                &stream,
                "HTTP/1.1 {status} x\r\nLocation: /login\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            );
            if status == 200 && accept.send(alerts).is_err() {
                return;
            }
        }
    });
    let rule = |(index, size): (usize, &usize)| json!({"alert": format!("A{index}"), "expr": "vector(1)", "annotations": {"text": "x".repeat(*size)}});
    let group =
        json!({"name": "g", "interval": "1s", "rules": Vec::from_iter(sizes.iter().enumerate().map(rule))});
    assert_eq!(node.post("/config/v1/rules/f", &[], group.to_string().as_bytes()).status, 202);
    let mut names = BTreeSet::new();
    until("the alerts arrive", || {
        let alerts = accepted.try_iter().flat_map(|alerts| alerts.expect("every request has alerts"));
        names.extend(alerts.map(|alert| alert["labels"]["alertname"].as_str().unwrap().to_owned()));
        (names.len() >= count).then_some(())
    });
    names
}

#[test]
fn an_alert_that_is_too_large_does_not_block_the_others() {
    let names = deliver(&[20_000, 4_000, 4_000, 4_000], |_, size| if size > 10_000 { 413 } else { 200 }, 3);
    assert_eq!(Vec::from_iter(names), ["A1", "A2", "A3"]);
}

#[test]
fn a_redirect_is_not_a_delivery() {
    assert!(deliver(&[1], |number, _| if number == 0 { 302 } else { 200 }, 1).contains("A0"));
}
