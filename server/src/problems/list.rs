//! Merges the facts of all nodes into one entry for each cause. No I/O.
//!
//! Rejected samples, refused requests and silence are symptoms. A symptom joins the problem that has its `reason`, in
//! its namespace or on the whole node, and is an entry of its own only if there is none.

use super::refusals::{self, Record};
use api::{Problem, ProblemKind, RefusalCause, Severity, Silence};
use common::time::print_duration_ms;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of refusals that one problem lists.
const REFUSALS_MAX: usize = 5;

/// Returns the list, most severe first. Each of `problems` has the ids of its nodes.
pub fn merge(problems: Vec<Problem>, records: Vec<Record>, silences: &[Silence]) -> Vec<Problem> {
    let (symptoms, mut list): (Vec<_>, Vec<_>) = merge_nodes(problems).partition(is_symptom);
    for symptom in symptoms {
        if find_cause(&mut list, &symptom, |cause| !is_symptom(cause)).is_none() {
            list.push(symptom);
        }
    }
    for record in refusals::combine(records) {
        for owner in record.owners.iter().map(Some).chain(record.owners.is_empty().then_some(None)) {
            add_refusal(&mut list, &record, owner.cloned());
        }
    }
    for silence in silences {
        add_silence(&mut list, silence);
    }

    list.sort_by_cached_key(|problem| (Reverse(problem.severity), problem.key()));
    list
}

/// Merges the problems that several nodes report.
fn merge_nodes(problems: Vec<Problem>) -> impl Iterator<Item = Problem> {
    let mut merged = BTreeMap::<_, Problem>::new();
    for mut problem in problems {
        // The reader is no longer at the node that has written the text.
        for text in [&mut problem.cause, &mut problem.fix] {
            *text = text.replace("this node", "the node");
        }
        let Some(known) = merged.get_mut(&problem.key()) else {
            merged.insert(problem.key(), problem);
            continue;
        };

        known.severity = known.severity.max(problem.severity);
        if problem.text() != known.text() {
            known.other_texts.extend(problem.nodes.iter().map(|node| (node.clone(), problem.text())));
        }
        known.nodes.append(&mut problem.nodes);
    }
    merged.into_values()
}

fn is_symptom(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::SamplesRejected | ProblemKind::LimitReached)
}

/// Returns the problem with the reason of `symptom` in its namespace, or else the one of a whole node.
fn find_cause<'a>(
    list: &'a mut [Problem],
    symptom: &Problem,
    may_explain: impl Fn(&Problem) -> bool,
) -> Option<&'a mut Problem> {
    let explains = |cause: &&mut Problem| {
        let is_of_node = cause.namespace.is_none() && !cause.nodes.is_empty();
        !cause.reason.is_empty()
            && cause.reason == symptom.reason
            && (cause.namespace == symptom.namespace || is_of_node)
            && may_explain(cause)
    };
    list.iter_mut().filter(explains).max_by_key(|cause| cause.namespace.is_some())
}

fn add_refusal(list: &mut Vec<Problem>, Record { reason, refusal, .. }: &Record, namespace: Option<String>) {
    let is_throttled = refusal.cause == RefusalCause::Throttled;
    let drops_requests = refusals::drops_requests(refusal);
    let symptom = Problem { reason: reason.clone(), namespace, ..refusal.clone().into() };
    let Some(cause) = find_cause(list, &symptom, |_| true) else {
        // A sender that no longer has to wait has no problem.
        list.extend((!is_throttled).then_some(symptom));
        return;
    };

    if drops_requests {
        cause.severity = Severity::Critical;
        if is_symptom(cause) {
            cause.kind = symptom.kind;
            cause.cause = symptom.cause;
            cause.other_texts.clear();
        }
    }
    if cause.refusals.len() < REFUSALS_MAX {
        cause.refusals.extend(symptom.refusals);
    }
}

fn add_silence(list: &mut Vec<Problem>, silence: &Silence) {
    let duration = print_duration_ms(silence.seconds.saturating_mul(1000) as i64);
    let stops_writes = |problem: &&mut Problem| {
        problem.namespace.as_ref() == Some(&silence.namespace)
            && (delays_writes(problem) || problem.refusals.iter().any(refusals::drops_requests))
    };
    match list.iter_mut().find(stops_writes) {
        Some(problem) => problem.cause += &format!(". No sample has arrived for {duration}"),
        None => list.push(silence.problem(&duration)),
    }
}

/// Returns whether senders have to wait because of a limit of their namespace.
pub fn delays_writes(problem: &Problem) -> bool {
    problem.kind == ProblemKind::Throttled && !problem.reason.starts_with("query_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use ProblemKind::*;

    fn on(node: &str, kind: ProblemKind, reason: &str, namespace: Option<&str>) -> Problem {
        Problem {
            nodes: vec![node.to_owned()],
            namespace: namespace.map(str::to_owned),
            ..Problem::new(kind, "this node has a problem", "mend it").with_reason(reason)
        }
    }

    fn lasting(cause: RefusalCause, reason: &str, owner: Option<&str>) -> Record {
        let refusal = api::Refusal { cause, requests: 10, first_seconds_ago: 60, ..Default::default() };
        let owners = Vec::from_iter(owner.map(str::to_owned));
        Record { owners, reason: reason.to_owned(), refusal, ..Record::default() }
    }

    fn silent(namespace: &str) -> Silence {
        Silence { namespace: namespace.to_owned(), seconds: 90 }
    }

    /// Returns the kind, the namespace, the severity and the number of refusals of each entry.
    fn check(problems: &[Problem], records: &[Record], silences: &[Silence], expected: &[&str]) {
        let list = merge(problems.to_vec(), records.to_vec(), silences);
        let line = |one: &Problem| {
            let namespace = one.namespace.as_deref().unwrap_or("-");
            format!("{} {namespace} {} {}", one.kind.word(), one.severity.word(), one.refusals.len())
        };
        assert_eq!(Vec::from_iter(list.iter().map(line)), expected);
    }

    #[test]
    fn series_limit_of_a_namespace_is_one_entry_with_all_its_symptoms() {
        let problems = ["n1", "n2"]
            .map(|node| [SeriesMax, SamplesRejected].map(|kind| on(node, kind, "series", Some("a"))));
        let records =
            [RefusalCause::Samples, RefusalCause::Limit].map(|cause| lasting(cause, "series", Some("a")));
        check(&problems.concat(), &records[..1], &[], &["series_max a warning 1"]);
        check(&problems.concat(), &records, &[silent("a")], &["series_max a critical 2"]);
    }

    #[test]
    fn full_node_explains_the_symptoms_of_all_namespaces_but_not_their_own_limits() {
        let problems = [
            on("n1", SeriesLimit, "series", None),
            on("n1", SamplesRejected, "series", Some("a")),
            on("n1", SamplesRejected, "series", Some("b")),
            on("n1", SeriesMax, "series", Some("b")),
            on("n1", SamplesRejected, "too_old", Some("a")),
        ];
        let records = ["a", "b"].map(|owner| lasting(RefusalCause::Samples, "series", Some(owner)));
        let expected = ["series_limit - warning 1", "series_max b warning 1", "samples_rejected a warning 0"];
        check(&problems, &records, &[], &expected);
    }

    #[test]
    fn waiting_sender_is_not_reported_as_stopped() {
        let waiting = [lasting(RefusalCause::Throttled, "rate", Some("a"))];
        let throttled =
            [on("n1", Throttled, "rate", Some("a")), on("n1", Throttled, "query_samples_max", Some("b"))];
        let expected = ["throttled b warning 0", "throttled a warning 1", "senders_silent b warning 0"];
        check(&throttled, &waiting, &[silent("a"), silent("b")], &expected);
        check(&[], &waiting, &[], &[]);
    }

    #[test]
    fn refusals_with_one_reason_stay_apart_by_owner() {
        let records =
            [None, Some("a"), Some("b")].map(|owner| lasting(RefusalCause::Credentials, "role", owner));
        let expected = ["-", "a", "b"].map(|owner| format!("writes_refused {owner} critical 1"));
        check(&[], &records, &[], &expected.each_ref().map(String::as_str));
    }

    #[test]
    fn refusal_of_shared_credentials_is_a_problem_of_each_owner() {
        let owners = vec!["a".to_owned(), "b".to_owned()];
        let record = Record { owners, ..lasting(RefusalCause::Credentials, "role", None) };
        check(&[], &[record], &[], &["writes_refused a critical 1", "writes_refused b critical 1"]);
    }

    #[test]
    fn rejections_of_whole_requests_are_refused_writes() {
        let rejected = [on("n1", SamplesRejected, "too_old", Some("a"))];
        check(
            &rejected,
            &[lasting(RefusalCause::Limit, "too_old", Some("a"))],
            &[],
            &["writes_refused a critical 1"],
        );
    }

    #[test]
    fn different_texts_of_nodes_are_kept() {
        let other = Problem { cause: "another".to_owned(), ..on("n3", Damage, "", None) };
        let list =
            merge(vec![on("n1", Damage, "", None), on("n2", Damage, "", None), other], Vec::new(), &[]);
        assert_eq!((list.len(), &*list[0].cause, list[0].nodes.len()), (1, "the node has a problem", 3));
        assert_eq!(list[0].other_texts, [("n3".to_owned(), "another; mend it".to_owned())].into());
    }
}
