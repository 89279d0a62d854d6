//! Collects the problems that this node knows by itself, and logs them.

use super::settings;
use crate::app::App;
use crate::clock;
use crate::problems::{Report, released};
use api::{Problem, ProblemKind};
use common::terminal::shell_word;
use rules::ruler::status::NO_ALERTMANAGER;
use std::sync::Arc;
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_millis(500);

impl App {
    /// Returns the problems of this node, without its refusals. Cheap enough to call on every readiness probe.
    pub fn own_problems(&self) -> Vec<Problem> {
        let mut all = self.security.problems(&self.config);
        all.extend(self.overview.differing_credentials());
        all.extend(clock::problem(&self.clock));
        if let Some(db) = self.opened() {
            all.extend(db.problems());
            all.extend(settings::ignored(&self.config, &db.cluster.view()));
        }
        all.extend(self.cold.get().and_then(|tier| tier.problem()));
        all.extend(self.config.unexpanded());
        all.extend(self.rule_problems());
        all
    }

    fn rule_problems(&self) -> Vec<Problem> {
        let failures = self.rule_failures.lock().clone();
        let describe = |kind, name: &String, cause: String| {
            let fix = format!("`sarsen rules list -n {}` says why", shell_word(name));
            Problem::new(kind, cause, fix).in_namespace(name)
        };
        let mut all = Vec::new();
        for name in &failures.namespaces {
            all.push(describe(ProblemKind::RulesFailing, name, format!("rules fail in `{name}`")));
        }
        for name in &failures.postponed {
            let cause = format!("rules in `{name}` are postponed by up to `rule_wait_max`");
            all.push(describe(ProblemKind::RulesPostponed, name, cause));
        }

        let undelivered = match failures.lacks_alertmanager {
            true => Some(NO_ALERTMANAGER.to_owned()),
            false => self.ruler.get().and_then(|ruler| ruler.delivery_problem()),
        };
        all.extend(undelivered.map(|text| Problem::from_message(ProblemKind::AlertsUndelivered, &text)));
        all
    }

    /// Returns the conditions of this node, given its own problems.
    pub fn conditions_of(&self, own: &[Problem]) -> released::Conditions {
        // These conditions also report problems of the other nodes.
        let refused = self.overview.worst_refusal().map(Problem::from);
        let undelivered = self.rule_failures.lock().is_undelivered.then(|| {
            Problem::new(
                ProblemKind::RulesFailing,
                "another node cannot deliver its alerts",
                "`sarsen status` names it",
            )
        });
        released::conditions(own.iter().chain(&refused).chain(&undelivered))
    }

    pub fn conditions(&self) -> released::Conditions {
        self.conditions_of(&self.own_problems())
    }

    /// Returns the part of the status that the other nodes show too.
    pub fn report(&self) -> Report {
        let id = self.node().map(|node| node.facts().node.to_string()).unwrap_or_default();
        let report = self.overview.own_report(id, self.own_problems(), self.security.web().digests());
        Report { acts: Some(self.acts.digest()), ..report }
    }
}

/// Keeps the log of problems current. Never returns.
pub async fn log(app: Arc<App>) {
    loop {
        let report = app.report();
        // These belong to no node, because only the facts of all nodes together show them.
        let is_of_senders = |problem: &Problem| {
            use ProblemKind::*;
            matches!(problem.kind, WritesRefused | HandshakesFailing | SendersSilent)
        };
        let of_senders = app.overview.facts(&report, None).list().into_iter().filter(is_of_senders);
        app.problem_log.update(&Vec::from_iter(report.problems.into_iter().flatten().chain(of_senders)));
        tokio::time::sleep(LOG_INTERVAL).await;
    }
}
