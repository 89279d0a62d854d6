//! Makes rejections visible to the operator. Otherwise only the client learns of them, and senders rarely show errors.

use api::{Problem, ProblemKind, Severity};
use ingest::{Problems, Reason};
use model::RejectReason;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Time without a rejection after which its problem has ended.
const ENDED_MS: u64 = 60_000;
/// Time without a rejection after which its problem is forgotten. A single rejection thus ends before an alert fires.
const REPORTED_MS: u64 = 3 * 60_000;
/// Maximum length of an example in the status.
const EXAMPLE_BYTES_MAX: usize = 240;
/// Number of problems from which those of further namespaces are not recorded, unless their reason is new.
const PROBLEMS_MAX: usize = 200;

type ByNamespace = BTreeMap<Option<String>, Recent>;

/// The recent rejections, by reason and namespace.
#[derive(Default)]
pub struct Rejections(Mutex<BTreeMap<&'static str, ByNamespace>>);

struct Recent {
    /// Running time of the last rejection.
    last_ms: u64,
    problem: Problem,
}

impl Rejections {
    /// Records that a request to `route` has reached the node's limit `key`.
    pub fn record_limit(&self, now_ms: u64, namespace: Option<&str>, route: &str, key: &'static str) {
        self.record(now_ms, namespace, key, || {
            let cause = format!("a request to {route} has reached `{key}`");
            Problem::new(
                ProblemKind::LimitReached,
                cause,
                "raise the limit, or send fewer or smaller requests",
            )
        });
    }

    /// Records the problems of a write that have lost samples.
    pub(crate) fn record_write(&self, now_ms: u64, namespace: &str, problems: &Problems) {
        for (reason, _) in problems.tallies().filter(|(_, tally)| tally.rows > 0) {
            self.record(now_ms, Some(namespace), reason.as_str(), || {
                let problem = problems.messages().iter().find(|problem| problem.reason == reason);
                let example = problem.map_or(reason.as_str(), |problem| &problem.message);
                let end = example.floor_char_boundary(EXAMPLE_BYTES_MAX);
                let more = if end < example.len() { "…" } else { "" };
                let cause = format!("samples of `{namespace}` are rejected: {}{more}", &example[..end]);
                Problem::new(ProblemKind::SamplesRejected, cause, fix(reason))
            });
        }
    }

    /// Records a rejection. `describe` is called only for the first of a problem.
    fn record(
        &self,
        now_ms: u64,
        namespace: Option<&str>,
        reason: &'static str,
        describe: impl FnOnce() -> Problem,
    ) {
        let mut reasons = self.0.lock();
        let is_full = reasons.values().map(BTreeMap::len).sum::<usize>() >= PROBLEMS_MAX;
        let of_reason = reasons.entry(reason).or_default();
        let namespace = namespace.map(str::to_owned);

        if let Some(recent) = of_reason.get_mut(&namespace).filter(|one| now_ms < one.last_ms + REPORTED_MS) {
            recent.last_ms = now_ms;
        } else if !is_full || of_reason.is_empty() {
            let problem = Problem { namespace: namespace.clone(), ..describe().with_reason(reason) };
            of_reason.insert(namespace, Recent { last_ms: now_ms, problem });
        }
    }

    /// Forgets the rejections of a namespace that has been deleted.
    pub(crate) fn forget(&self, namespace: &str) {
        let namespace = Some(namespace.to_owned());
        self.0.lock().values_mut().for_each(|of_reason| drop(of_reason.remove(&namespace)));
    }

    pub fn problems(&self, now_ms: u64) -> Vec<Problem> {
        let mut problems = Vec::new();
        for of_reason in self.0.lock().values_mut() {
            of_reason.retain(|_, recent| now_ms < recent.last_ms + REPORTED_MS);
            for Recent { last_ms, problem } in of_reason.values() {
                let severity = if now_ms < last_ms + ENDED_MS { problem.severity } else { Severity::Info };
                problems.push(Problem { severity, ..problem.clone() });
            }
        }
        problems
    }
}

fn fix(reason: Reason) -> &'static str {
    match reason {
        Reason::Rejected(RejectReason::TooOld) => "check the sender's clock and backlog, and the retention",
        Reason::Rejected(RejectReason::TooFarInFuture) => {
            "check the sender's clock and the unit of its timestamps"
        }
        Reason::Rejected(RejectReason::SeriesLimit) => "send fewer series, or raise the limit",
        Reason::Limit => "correct or drop these series at the sender, or raise the limit that they exceed",
        _ => "correct or drop these series at the sender",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_reported_while_it_recurs_and_described_once() {
        let rejections = Rejections::default();
        let reported = |now_ms| {
            let problems = rejections.problems(now_ms).into_iter();
            Vec::from_iter(problems.map(|one| (one.cause.contains("/first"), one.severity)))
        };
        rejections.record_limit(0, None, "/first", "limit");
        rejections.record_limit(REPORTED_MS - 1, None, "/second", "limit");
        assert_eq!(reported(REPORTED_MS), [(true, Severity::Warning)]);
        assert_eq!(reported(2 * REPORTED_MS - 2), [(true, Severity::Info)]);

        rejections.record_limit(2 * REPORTED_MS, None, "/third", "limit");
        assert_eq!(reported(2 * REPORTED_MS), [(false, Severity::Warning)]);
        assert_eq!(reported(3 * REPORTED_MS), []);
    }

    #[test]
    fn many_namespaces_do_not_hide_another_reason() {
        let rejections = Rejections::default();
        for number in 0..1_000 {
            rejections.record_limit(0, Some(&number.to_string()), "/", "frequent");
        }
        rejections.record_limit(0, None, "/", "rare");

        let problems = rejections.problems(0);
        assert_eq!((problems.len(), &*problems[PROBLEMS_MAX].reason), (PROBLEMS_MAX + 1, "rare"));
    }
}
