//! The metrics of rules and notifications.

use crate::Counts;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type ByAlertmanager = Family<[(&'static str, String); 1], Counter>;

fn add(family: &ByAlertmanager, url: &str, count: u64) {
    // The encoder does not escape values.
    family.get_or_create(&[("alertmanager", url.replace(['"', '\\'], ""))]).inc_by(count);
}

/// Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics {
    pub(super) groups_owned: Gauge,
    pub(super) groups_postponed: Gauge,
    evaluations: Counter,
    failures: Counter,
    turns_postponed: Counter,
    turns_skipped: Counter,
    turns_recovered: Counter,
    turns_lost: Counter,
    incomplete: Counter,
    notifications_sent: Counter,
    notifications_dropped: Counter,
    sent: ByAlertmanager,
    dropped: ByAlertmanager,
    errors: ByAlertmanager,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "rule_groups_owned",
            "Rule groups that this node evaluates",
            self.groups_owned.clone(),
        );
        registry.register(
            "rule_groups_postponed",
            "Rule groups whose turns this node is postponing",
            self.groups_postponed.clone(),
        );
        for (name, help, counter) in [
            ("rule_evaluations", "Evaluations of rules", &self.evaluations),
            ("rule_evaluation_failures", "Evaluations of rules that failed", &self.failures),
            (
                "rule_evaluations_incomplete",
                "Evaluations of rules that had to wait for samples",
                &self.incomplete,
            ),
            (
                "rule_turns_skipped",
                "Turns of groups that were replaced by a later one before they began",
                &self.turns_skipped,
            ),
            ("rule_turns_postponed", "Turns of groups that had to wait for samples", &self.turns_postponed),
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
        for (name, help, family) in [
            (
                "alertmanager_sent",
                "Alerts that the Alertmanager accepted, directly or through another node",
                &self.sent,
            ),
            (
                "alertmanager_dropped",
                "Alerts that the Alertmanager refused or did not take in time",
                &self.dropped,
            ),
            ("alertmanager_errors", "Requests of this node to the Alertmanager that failed", &self.errors),
        ] {
            registry.register(name, help, family.clone());
        }
    }

    pub fn turns_postponed(&self) -> u64 {
        self.turns_postponed.get()
    }

    pub fn failures(&self) -> u64 {
        self.failures.get()
    }

    pub(super) fn add_alertmanager(&self, url: &str) {
        [&self.sent, &self.dropped, &self.errors].into_iter().for_each(|family| add(family, url, 0));
    }

    pub(super) fn sent(&self, url: &str, count: u64) {
        self.notifications_sent.inc_by(count);
        add(&self.sent, url, count);
    }

    pub(super) fn dropped(&self, url: &str, count: u64) {
        self.notifications_dropped.inc_by(count);
        add(&self.dropped, url, count);
    }

    pub(super) fn failed(&self, url: &str) {
        add(&self.errors, url, 1);
    }

    pub(super) fn count(&self, counts: Counts) {
        self.evaluations.inc_by(counts.evaluations);
        self.failures.inc_by(counts.failures);
        self.incomplete.inc_by(counts.incomplete);
        self.turns_postponed.inc_by(counts.turns_postponed);
        self.turns_skipped.inc_by(counts.turns_skipped);
        self.turns_recovered.inc_by(counts.turns_recovered);
        self.turns_lost.inc_by(counts.turns_lost);
    }
}
