//! Runs the dashboards and alert rules in `docs/monitoring` against the metrics of real nodes.

use crate::node::{Node, until};
use api::ProblemKind;
use serde_json::Value;
use std::assert_matches;

const DASHBOARDS: [&str; 2] = [
    include_str!("../../../docs/monitoring/nodes.json"),
    include_str!("../../../docs/monitoring/cluster.json"),
];

/// Returns the name and expression of each alert.
fn alerts() -> Vec<(String, String)> {
    let file: Value = serde_saphyr::from_str(include_str!("../../../docs/monitoring/alerts.yaml")).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let rules = file["groups"][0]["rules"].as_array().unwrap();
    rules.iter().map(|rule| (text(&rule["alert"]), text(&rule["expr"]))).collect()
}

/// Returns whether `expr` has a non-empty result, or `None` while the cluster is unavailable.
fn has_result(node: &Node, expr: &str) -> Option<bool> {
    let encoded: String = form_urlencoded::byte_serialize(expr.as_bytes()).collect();
    let answer = node.get(&format!("/api/v1/query?query={encoded}"));
    assert_matches!(answer.status, 200 | 503, "{expr}: {}", answer.text());
    Some(!answer.json()["data"]["result"].as_array()?.is_empty())
}

#[test]
fn dashboards_and_alerts_work_on_the_metrics_of_a_real_cluster() {
    let shared = [("SARSEN_SELF_SCRAPE_INTERVAL", "1s"), ("SARSEN_JOIN_TOKEN", "a-token-for-this-test-only")];
    let alertmanager = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", alertmanager.local_addr().unwrap());
    let first = Node::with(&[shared[0], shared[1], ("SARSEN_ALERTMANAGER_URLS", &url)]);
    let status = first.get("/api/v1/status/cluster").json();
    let join = ("SARSEN_JOIN", status["data"]["nodes"][0]["address"].as_str().unwrap());
    let [_second, third] = [(); 2].map(|()| Node::with(&[shared[0], shared[1], join]));
    until("a write is taken", || {
        (first.post("/api/v1/import/prometheus", &[], b"a 1\n").status == 204).then_some(())
    });
    until("a second namespace exists", || {
        let json = [("Content-Type", "application/json")];
        (first.post("/api/v1/admin/namespaces", &json, br#"{"team": {}}"#).status == 200).then_some(())
    });
    let await_result = |expr: &str, wanted: bool| {
        until(&format!("it is {wanted} that {expr} has a result"), || {
            (has_result(&first, expr)? == wanted).then_some(())
        });
    };

    for dashboard in DASHBOARDS {
        let text =
            dashboard.replace("$job", "sarsen").replace("$instance", ".+").replace("$__rate_interval", "5m");
        for panel in serde_json::from_str::<Value>(&text).unwrap()["panels"].as_array().unwrap() {
            await_result(panel["targets"][0]["expr"].as_str().unwrap(), true);
        }
    }

    let alerts = alerts();
    // The tests on Kubernetes check the metrics of the operator.
    for (_, expr) in alerts.iter().filter(|(_, expr)| !expr.starts_with("sarsen_operator_")) {
        for matchers in query::parser::parse(expr).unwrap().selectors() {
            // Only check that the labels of non-equality matchers exist, because a healthy node has no series that
            // match selectors for failed requests.
            let matchers = matchers.iter().map(|matcher| match matcher.op {
                model::MatchOp::Equal => format!("{}={:?}", matcher.name, matcher.value),
                _ => format!("{}!=\"\"", matcher.name),
            });
            await_result(&format!("{{{}}}", matchers.collect::<Vec<_>>().join(",")), true);
        }
    }

    let of_a_loss = ["SarsenNodeDown", "SarsenCopiesMissing"]
        .map(|name| &alerts.iter().find(|alert| alert.0 == name).unwrap().1);
    of_a_loss.iter().for_each(|expr| await_result(expr, false));
    await_result("min(sarsen_cluster_voters) == 3", true);
    drop(third);
    of_a_loss.iter().for_each(|expr| await_result(expr, true));
}

#[test]
fn every_kind_of_problem_is_covered_by_an_alert() {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0")]);
    // These harm nothing, or only the client that gets the error.
    let silent = [ProblemKind::Suggestion, ProblemKind::LimitReached];
    let kinds = ProblemKind::ALL.iter().filter(|kind| !silent.contains(kind));
    let mut lines = String::new();
    for kind in kinds.clone() {
        let (word, severity) = (kind.word(), kind.severity().word());
        lines += &format!("sarsen_problem{{job={word:?},kind={word:?},severity={severity:?}}} 1\n");
        if let Some(condition) = kind.condition() {
            lines += &format!("sarsen_condition{{job={word:?},condition={:?}}} 1\n", condition.word());
        }
    }
    assert_eq!(node.post("/api/v1/import/prometheus", &[], lines.as_bytes()).status, 204);

    let any = Vec::from_iter(alerts().iter().map(|(_, expr)| format!("({expr})"))).join(" or ");
    for word in kinds.map(|kind| kind.word()) {
        let alerted = format!("sarsen_problem{{job={word:?}}} and on (job) ({any})");
        assert_eq!(has_result(&node, &alerted), Some(true), "no alert covers {word}");
    }
}
