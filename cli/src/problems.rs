//! Prints the list of problems.

use crate::node_names::shorten_ids;
use crate::table;
use api::{ClusterStatus, NodeStatus, Notice, Problem, Refusal};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of problems that are printed.
const PROBLEMS_MAX: usize = 20;
/// Maximum number of nodes whose own texts are printed for one problem.
const OTHER_TEXTS_MAX: usize = 2;

/// Returns the problems of a status. They are derived from its other fields if the node is starting or older.
pub fn of(node: &NodeStatus, cluster: Option<&ClusterStatus>) -> Vec<Problem> {
    if let Some(problems) = cluster.and_then(|cluster| cluster.problems.clone()) {
        return problems;
    }

    let mut notices = cluster.map(|cluster| cluster.notices.clone()).unwrap_or_default();
    if notices.is_empty() {
        let conditions = node.conditions.iter().map(|one| (&*one.condition, Some(&one.text)));
        let others = [("rejections", node.rejections.as_ref()), ("suggestion", node.suggestion.as_ref())];
        let notice = |(kind, text): (&str, Option<&String>)| {
            Some(Notice { kind: kind.to_owned(), text: text?.clone(), nodes: Vec::new() })
        };
        notices.extend(conditions.chain(others).filter_map(notice));
    }
    let mut problems = Vec::from_iter(notices.into_iter().map(Problem::from));
    if let Some(api::Explosion { metric, label, .. }) = &node.explosion {
        let cause =
            format!("the metric {metric:?} grows by its label {label:?}, and its new series are refused");
        problems.push(Problem::new(api::ProblemKind::Explosion, cause, "drop that label at the sender"));
    }
    if let Some(api::Senders { refused, silent, .. }) = cluster.map(|cluster| &cluster.senders) {
        problems.extend(refused.iter().cloned().map(Problem::from));
        problems.extend(silent.iter().map(|silence| silence.problem(&table::seconds(silence.seconds))));
    }
    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}

/// Returns a paragraph for each problem. `names` has the short name of each node, or none for a team.
pub fn describe(problems: &[Problem], names: &BTreeMap<String, String>) -> String {
    let mut text = String::new();
    for problem in problems.iter().take(PROBLEMS_MAX) {
        text += &format!("\n{}: {}\n", heading(problem, names), problem.cause);
        for refusal in &problem.refusals {
            text += &format!("  from: {}\n", requests(refusal, problem));
        }
        for (node, other) in problem.other_texts.iter().take(OTHER_TEXTS_MAX).filter(|_| !names.is_empty()) {
            text += &format!("  on {node}: {other}\n");
        }
        if !problem.fix.is_empty() {
            text += &format!("  fix: {}\n", problem.fix);
        }
    }
    if problems.len() > PROBLEMS_MAX {
        text += &format!("\n`sarsen status -o json` lists {} more\n", problems.len() - PROBLEMS_MAX);
    }
    shorten_ids(&text, names)
}

fn heading(problem: &Problem, names: &BTreeMap<String, String>) -> String {
    let mut heading = format!("{} {}", problem.severity.word().to_uppercase(), problem.kind.word());
    if let Some(namespace) = &problem.namespace {
        heading += &format!(" in {namespace}");
    }
    match problem.nodes.len() {
        _ if names.len() < 2 => {}
        0 => {}
        count if count == names.len() => heading += " on all nodes",
        _ => heading += &format!(" on {}", problem.nodes.join(", ")),
    }
    heading
}

fn requests(refusal: &Refusal, problem: &Problem) -> String {
    let senders = Vec::from_iter(refusal.senders.iter().map(ToString::to_string));
    let to = if senders.len() > 1 { ", most recently to" } else { " to" };
    let count = table::counted(refusal.requests, "request", "requests");
    let age = table::seconds(refusal.last_seconds_ago);
    let text = format!("{}{to} {} ({count}, last {age} ago)", senders.join(", "), refusal.route);

    let is_told = problem.cause.contains(&refusal.error) || refusal.error.contains(&problem.fix);
    if is_told { text } else { format!("{text}: {}", refusal.error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_of_an_older_node_gives_the_same_list() {
        let cluster = serde_json::json!({
            "cluster": "c", "epoch": 1, "replication_factor": 3, "nodes": [],
            "notices": [{"kind": "configuration_ignored", "text": "a key has no effect; remove it", "nodes": ["0123456789"]}],
            "senders": {
                "refused": [{
                    "cause": "route", "requests": 9, "last_seconds_ago": 2, "lasting": true, "route": "/writ",
                    "senders": [{"address": "192.0.2.1"}], "error": "no such route", "fix": "correct the URL",
                }],
                "silent": [{"namespace": "team", "seconds": 90}],
            },
        });
        let problems = of(&NodeStatus::default(), Some(&serde_json::from_value(cluster).unwrap()));
        let names =
            [("0123456789", "01234567"), ("abcdef", "abc")].map(|(id, name)| (id.into(), name.into()));
        let expected = "
CRITICAL writes_refused: writes are refused, and their samples are lost: no such route
  from: a client at 192.0.2.1 to /writ (9 requests, last 2s ago)
  fix: correct the URL

WARNING configuration_ignored on 01234567: a key has no effect
  fix: remove it

WARNING senders_silent in team: the senders of `team` stopped 1m30s ago
  fix: check that they run, their logs and the load balancer
";
        assert_eq!(describe(&problems, &names.into()), expected);
    }
}
