//! The alerts of one rule, and their transitions.
//!
//! ```text
//!  result appears ─► pending ── `for` ──► firing ── no result for `keep_firing_for` ──► resolved ── 15 min ──► gone
//! ```

use crate::group::{Alerting, Rule};
use crate::template::{Expander, error_text};
use crate::{Failure, Host};
use model::Labels;
use model::labels::METRIC_NAME;
use std::collections::BTreeMap;

pub const ALERTS: &str = "ALERTS";
pub const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

/// Time for which a resolved alert is kept and sent again.
const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

/// One alert. Its labels and annotations follow from `source` and `value`.
#[derive(Clone, Debug, Default)]
pub struct Alert {
    /// The labels of the result series.
    pub source: Labels,
    /// The last value of the result series.
    pub value: f64,
    pub annotations: BTreeMap<String, String>,
    pub active_ms: i64,
    pub fired_ms: Option<i64>,
    /// The first turn without the result, while `keep_firing_for` applies.
    pub absent_ms: Option<i64>,
    pub resolved_ms: Option<i64>,
    /// The time at which this node last sent the alert in its current state.
    pub sent_ms: Option<i64>,
    /// Whether its series were deleted after the last result. It is still sent, but no longer stored.
    pub is_deleted: bool,
}

/// Alerts by their labels.
#[derive(Default)]
pub struct Alerts(pub BTreeMap<Labels, Alert>);

/// Returns an estimate of the memory of `annotations`, in bytes.
pub fn memory(annotations: &BTreeMap<String, String>) -> usize {
    annotations.iter().map(|(name, text)| 96 + name.len() + text.len()).sum()
}

impl Alert {
    pub fn is_firing(&self) -> bool {
        self.fired_ms.is_some() && self.resolved_ms.is_none()
    }

    /// Returns an estimate of the memory of the alert with `labels`, including its series, in bytes.
    pub fn memory(&self, labels: &Labels) -> u64 {
        (size_of::<Alert>() + 8 * labels.memory() + 2 * memory(&self.annotations)) as u64
    }

    /// Returns the series of `ALERTS` and `ALERTS_FOR_STATE` of the alert with `labels`, and their values.
    pub fn series(&self, labels: &Labels) -> [(Labels, f64); 2] {
        let state = if self.is_firing() { "firing" } else { "pending" };
        [
            (labels.with(METRIC_NAME, ALERTS).with("alertstate", state), 1.0),
            (labels.with(METRIC_NAME, ALERTS_FOR_STATE), self.active_ms.div_euclid(1000) as f64),
        ]
    }

    /// Expands the labels that `rule` gives to this alert.
    pub async fn labels(
        &self,
        rule: &Rule,
        expander: &mut Expander<'_, impl Host>,
    ) -> Result<Labels, Failure> {
        let mut labels = self.source.with(METRIC_NAME, "");
        for (name, template) in &rule.labels {
            labels = labels.with(name, &expander.expand(template, &self.source, self.value).await?);
        }
        Ok(labels.with("alertname", &rule.name))
    }

    /// Expands the annotations. A failure becomes the text, so that it cannot hold back the alert.
    pub async fn annotate(&mut self, rule: &Rule, expander: &mut Expander<'_, impl Host>) {
        let Some(Alerting { annotations, .. }) = &rule.alerting else { return };
        for (name, template) in annotations {
            let text = expander.expand(template, &self.source, self.value).await.unwrap_or_else(error_text);
            // In Prometheus annotations are labels, so an empty one does not exist.
            if !text.is_empty() {
                self.annotations.insert(name.clone(), text);
            }
        }
    }
}

impl Alerts {
    /// Advances to the turn `turn_ms`, in which the rule returned `results`. Alerts without a result keep firing for at
    /// least `keep_ms`.
    pub fn step(&mut self, rule: &Alerting, turn_ms: i64, results: Alerts, keep_ms: i64) {
        let keep_ms = keep_ms.max(rule.keep_firing_ms);
        self.0.retain(|labels, alert| {
            if results.0.contains_key(labels) {
                return alert.resolved_ms.is_none();
            }
            if alert.is_firing() && turn_ms - *alert.absent_ms.get_or_insert(turn_ms) >= keep_ms {
                (alert.resolved_ms, alert.absent_ms, alert.sent_ms) = (Some(turn_ms), None, None);
            }
            alert.fired_ms.is_some()
                && alert.resolved_ms.is_none_or(|at| turn_ms - at <= RESOLVED_RETENTION_MS)
        });
        for (labels, Alert { source, value, annotations, .. }) in results.0 {
            let alert =
                self.0.entry(labels).or_insert_with(|| Alert { active_ms: turn_ms, ..Alert::default() });
            alert.source = source;
            alert.value = value;
            alert.annotations = annotations;
            alert.absent_ms = None;
            alert.is_deleted = false;
        }
        for alert in self.0.values_mut().filter(|alert| alert.resolved_ms.is_none()) {
            match turn_ms - alert.active_ms >= rule.hold_ms {
                true => alert.fired_ms = alert.fired_ms.or(Some(turn_ms)),
                // A firing alert gets here if `for` was lengthened.
                false => (alert.fired_ms, alert.absent_ms, alert.sent_ms) = (None, None, None),
            }
        }
    }

    /// Takes over the alerts that are further on in `other`, which is another node's result of the same turn.
    pub fn adopt(&mut self, other: Alerts) {
        let stage = |alert: &Alert| (alert.active_ms, alert.fired_ms.is_some(), alert.resolved_ms.is_some());
        for (labels, alert) in other.0 {
            if self.0.get(&labels).is_none_or(|own| stage(own) < stage(&alert)) {
                self.0.insert(labels, alert);
            }
        }
    }

    /// Returns the pending and firing alerts.
    pub fn active(&self) -> impl Iterator<Item = (&Labels, &Alert)> {
        self.0.iter().filter(|(_, alert)| alert.resolved_ms.is_none())
    }

    /// Returns the series of `ALERTS` and `ALERTS_FOR_STATE`, with their values.
    pub fn series(&self) -> impl Iterator<Item = (Labels, f64)> {
        self.active().filter(|(_, alert)| !alert.is_deleted).flat_map(|(labels, alert)| alert.series(labels))
    }
}
