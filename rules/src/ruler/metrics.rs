//! The metrics of rules and notifications.

use crate::Counts;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics {
    pub(super) groups_owned: Gauge,
    evaluations: Counter,
    failures: Counter,
    turns_skipped: Counter,
    turns_recovered: Counter,
    turns_lost: Counter,
    pub(super) notifications_sent: Counter,
    pub(super) notifications_dropped: Counter,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "rule_groups_owned",
            "Rule groups that this node evaluates",
            self.groups_owned.clone(),
        );
        for (name, help, counter) in [
            ("rule_evaluations", "Evaluations of rules", &self.evaluations),
            ("rule_evaluation_failures", "Evaluations of rules that failed", &self.failures),
            (
                "rule_turns_skipped",
                "Turns of groups that did not begin before the next one was due",
                &self.turns_skipped,
            ),
            ("rule_turns_recovered", "Missed turns that were recorded later", &self.turns_recovered),
            ("rule_turns_lost", "Missed turns that became too old to be recorded", &self.turns_lost),
            ("notifications_sent", "Alerts that an Alertmanager accepted", &self.notifications_sent),
            (
                "notifications_dropped",
                "Alerts that an Alertmanager refused or did not take in time",
                &self.notifications_dropped,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }

    pub(super) fn count(&self, counts: Counts) {
        self.evaluations.inc_by(counts.evaluations);
        self.failures.inc_by(counts.failures);
        self.turns_skipped.inc_by(counts.turns_skipped);
        self.turns_recovered.inc_by(counts.turns_recovered);
        self.turns_lost.inc_by(counts.turns_lost);
    }
}
