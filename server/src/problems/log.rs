//! The log's view of the problems.

use api::{Problem, ProblemKind, Severity};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Logs each problem when it begins and when it ends.
#[derive(Default)]
pub struct ProblemLog(Mutex<BTreeSet<(ProblemKind, String, Option<String>)>>);

impl ProblemLog {
    pub fn update(&self, problems: &[Problem]) {
        let mut logged = self.0.lock();
        // A problem that has just ended stays, so that one which comes and goes is logged once.
        let current = BTreeSet::from_iter(problems.iter().map(Problem::key));
        for (kind, _, namespace) in logged.extract_if(.., |key| !current.contains(key)) {
            tracing::info!(problem = kind.word(), namespace, "the problem has ended");
        }

        for problem in problems.iter().filter(|one| one.severity > Severity::Info) {
            if logged.insert(problem.key()) {
                let namespace = &problem.namespace;
                tracing::warn!(problem = problem.kind.word(), namespace, "{}", problem.text());
            }
        }
    }
}
