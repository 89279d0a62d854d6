//! The namespace `noisy` exhausts something that all share, and `quiet` keeps working.

use crate::namespaces::{QUIET, import, now, run, store, values};
use crate::node::{Answer, Node, until};
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};

fn start(environment: &[(&str, &str)]) -> Node {
    let node = Node::with(&[&QUIET, environment].concat());
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], br#"{"noisy":{},"quiet":{}}"#).status, 200);
    node
}

fn put_group(node: &Node, namespace: &str, group: &Value) -> Answer {
    node.post(&format!("/ns/{namespace}/config/v1/rules/file"), &[], group.to_string().as_bytes())
}

/// Adds a recording rule, and waits until it has run three times.
fn await_recording(node: &Node, namespace: &str) {
    let group = json!({"name": "cheap", "interval": "1s", "rules": [{"record": "r", "expr": "1"}]});
    assert_eq!(put_group(node, namespace, &group).status, 202);
    until("three turns", || values(node, namespace, "count_over_time(r[1h]) >= 3").pop());
}

/// Calls `add` with a new number and each of `sizes` until it is refused. Returns the last refusal.
fn exhaust(sizes: &[usize], add: impl Fn(usize, usize) -> Answer) -> String {
    let mut numbers = 0..1000;
    let refusals = sizes
        .iter()
        .map(|size| numbers.by_ref().map(|number| add(number, *size)).find(|answer| answer.status >= 300));
    Vec::from_iter(refusals).pop().flatten().expect("nothing is refused").text()
}

#[test]
fn endless_queries_and_rules_of_several_namespaces_give_way() {
    let node = start(&[("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "1")]);
    let expr = "max_over_time(mad_over_time(vector(time())[1d:1s])[3h:1s])";
    for (namespace, number) in
        ["noisy", "default"].into_iter().flat_map(|name| (0..8).map(move |number| (name, number)))
    {
        let group = json!({"name": number.to_string(), "interval": "1s", "rules": [{"record": "slow", "expr": expr}]});
        assert_eq!(put_group(&node, namespace, &group).status, 202);
    }
    until("a full gate", || node.get("/metrics").text().contains("sarsen_queries_running 2").then_some(()));
    await_recording(&node, "quiet");
}

#[test]
fn rules_leave_room_for_the_rules_of_others() {
    let node = start(&[]);
    let group = |number: usize, words: usize| {
        let text: String =
            (0..words).map(|word| format!("{:x}", RandomState::new().hash_one(word))).collect();
        let rule = json!({"alert": "A", "expr": "none", "annotations": {"text": text}});
        json!({"name": number.to_string(), "interval": "1d", "rules": [rule]})
    };
    let refusal =
        exhaust(&[3_000, 200, 10], |number, words| put_group(&node, "noisy", &group(number, words)));
    assert!(refusal.contains("their share"), "{refusal}");
    assert_eq!(put_group(&node, "quiet", &group(0, 3_000)).status, 202);
}

#[test]
fn groups_of_replicas_leave_room_for_other_groups_and_for_settings() {
    let node = start(&[]);
    for name in ["noisy", "quiet"] {
        run(&node, &format!("ns apply {name} ha_replica_label=replica")).unwrap();
    }
    let pairs = |number: usize, count: usize| -> String {
        (0..count)
            .map(|one| format!("m{{cluster=\"{number}-{one:0235}\",replica=\"{:0250}\"}} 1\n", 0))
            .collect()
    };
    let refusal = exhaust(&[1_000, 5], |number, count| import(&node, "noisy", &pairs(number, count)));
    assert!(refusal.contains("its share"), "{refusal}");
    store(&node, "quiet", &pairs(0, 50));
    run(&node, "ns apply new series_max=1000").unwrap();
}

#[test]
fn metadata_exemplars_and_logged_queries_of_others_stay() {
    let node = start(&[("SARSEN_LIMITS_EXEMPLARS_MAX", "100"), ("SARSEN_LIMITS_MEMORY_BYTES_MAX", "512MiB")]);
    let family = |number: u32| format!("# HELP m{number} {:01000}\nm{number} 1 # {{id=\"trace\"}} 1\n", 0);
    let send = |name, numbers: std::ops::Range<u32>| {
        store(&node, name, &(numbers.map(family).collect::<String>() + "# EOF\n"))
    };
    let get = |name: &str, route: &str| node.get(&format!("/ns/{name}/api/v1/{route}")).json()["data"].take();
    send("quiet", 0..1);
    assert_eq!(values(&node, "quiet", "m0"), ["1"]);
    (0..30).for_each(|part| send("noisy", part * 1000..(part + 1) * 1000));
    (0..600).for_each(|number| drop(values(&node, "noisy", &format!("m{number}"))));
    send("quiet", 1..2);
    assert_eq!(get("noisy", "metadata?metric=m29999"), json!({}));
    assert_eq!(get("quiet", "metadata").as_object().unwrap().len(), 2);
    assert!(get("quiet", "status/queries").to_string().contains("\"m0\""));
    assert!(get("quiet", "query_exemplars?query=m0").to_string().contains("trace"));
}

#[test]
fn a_throttled_sender_neither_stops_rules_nor_counts_as_a_failure() {
    let node = start(&[]);
    run(&node, "ns apply noisy samples_per_second_max=10").unwrap();
    let text: String = (0..10_000).map(|number| format!("m{{number=\"{number}\"}} 1\n")).collect();
    assert_eq!([0, 1].map(|_| import(&node, "noisy", &text).status), [204, 503]);
    await_recording(&node, "noisy");
    let metrics = node.get("/metrics").text();
    assert!(metrics.contains(r#"import/prometheus",code="429"} 1"#), "{metrics}");
    assert!(metrics.contains(r#"limit="samples_per_second_max"} 10"#), "{metrics}");
}

#[test]
fn the_series_limit_holds_for_late_samples_but_admits_a_history_with_churn() {
    let node = start(&[]);
    run(&node, "ns apply noisy series_max=10").unwrap();
    let late = now() - 3_600_000;
    let text = |apart: i64| {
        (0..50).map(|one| format!("m{{id=\"{one}\"}} 1 {}\n", late - one * apart)).collect::<String>()
    };
    assert!(import(&node, "noisy", &text(0)).text().contains("series_max"));
    assert_eq!(values(&node, "noisy", "count(last_over_time(m[2h]))"), ["10"]);
    store(&node, "noisy", &text(3_600_000));
}

#[test]
fn a_request_for_a_tenant_does_not_reach_default() {
    let node = start(&[]);
    let group = br#"{"name":"g","rules":[{"record":"r","expr":"1"}]}"#;
    let put = |name| node.post("/config/v1/rules/file", &[("X-Scope-OrgID", name)], group).status;
    let write = |header, name, body| node.post("/api/v1/import/prometheus", &[(header, name)], body).status;
    assert_eq!([put("quiet"), put("anonymous"), write("AccountID", "7", b"m 1\n")], [400, 202, 204]);
    assert!(run(&node, "delete m --namespace= --yes").unwrap_err().contains("is empty"));
    run(&node, "ns tenancy auto").unwrap();
    assert_eq!([write("AccountID", "7", b"m 1\n"), write("AccountID", "0", b"m 1\n")], [400, 204]);
    assert_eq!(write("X-Scope-OrgID", "typo", b"m {\n"), 400);
    assert!(!run(&node, "ns list").unwrap().contains("typo"));
    assert_eq!(node.get("/ns/quiet/api/v1/admin/namespaces").json()["data"].as_array().unwrap().len(), 1);
    assert!(run(&node, "ns tenancy off").unwrap_err().contains("--yes"));
    run(&node, "ns tenancy off --yes").unwrap();
    assert!(node.stop().1.contains("created noisy, created quiet"));
}
