//! The log's view of the problems.

use api::{Problem, ProblemKind, Severity};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Logs each of this node's problems when it begins and when it ends. Refusals are logged by sender instead.
#[derive(Default)]
pub struct ProblemLog(Mutex<BTreeSet<(ProblemKind, String, Option<String>)>>);

impl ProblemLog {
    pub fn update(&self, problems: &[Problem]) {
        let mut logged = self.0.lock();
        // A problem that has just ended stays, so that one which comes and goes is logged once.
        let current = BTreeSet::from_iter(problems.iter().map(Problem::key));
        for (kind, _, namespace) in logged.difference(&current) {
            tracing::info!(problem = kind.word(), namespace, "the problem has ended");
        }
        for problem in
            problems.iter().filter(|one| one.severity > Severity::Info && !logged.contains(&one.key()))
        {
            tracing::warn!(
                problem = problem.kind.word(),
                namespace = problem.namespace,
                "{}",
                problem.text()
            );
        }
        *logged = current;
    }
}
