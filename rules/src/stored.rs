//! The series in which a group's state is replicated. `docs/format/rules.md` describes them.
//!
//! Every turn writes the state of all alerts at the turn's time, and then the checkpoint. A node that takes over reads
//! the newest checkpoint, and the state at exactly its time. If two nodes evaluate one turn, the greater value wins.

use crate::alert::{Alert, Alerts};
use crate::group::{Group, Rule, hash};
use crate::template::Expander;
use crate::{Failure, Host, Read, Sample};
use model::Labels;
use model::labels::{METRIC_NAME, Quoted};
use model::reserved::{RULE_FILE, RULE_GROUP, Reserved, SOURCE};
use query::{Points, Value};
use std::collections::BTreeMap;

/// Allowance for the clock of the node that wrote a checkpoint.
pub const CLOCK_SKEW_MS: i64 = 60_000;

const FIELD: &str = "rule_field";

/// The progress of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checkpoint {
    /// The last turn in which the alerts were evaluated.
    pub turn_ms: i64,
    /// The time up to which no turn of the recording rules is missing.
    pub recorded_ms: i64,
}

/// Returns the stored samples of the matching series in `after_ms + 1..=until_ms`, without stale markers.
pub async fn read<'a>(
    host: &impl Host,
    equal: impl IntoIterator<Item = (&'a str, &'a str)>,
    after_ms: i64,
    until_ms: i64,
) -> Result<Vec<(Labels, Points)>, Failure> {
    let matchers: Vec<_> =
        equal.into_iter().map(|(name, value)| format!("{}={}", Quoted(name), Quoted(value))).collect();
    let expr = format!("{{{}}}[{}ms]", matchers.join(","), (until_ms - after_ms).max(1));
    match host.query(&expr, Read::Stored(until_ms)).await?.value {
        Value::Matrix(series) => Ok(series),
        _ => unreachable!("BUG: a range selector returns a matrix"),
    }
}

fn labels_of(metric: Reserved, group: &Group) -> [(&str, &str); 3] {
    [(METRIC_NAME, metric.name()), (RULE_FILE, &group.origin), (RULE_GROUP, &group.name)]
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

fn millis(seconds: f64) -> i64 {
    (seconds * 1e3).round() as i64
}

impl Checkpoint {
    /// Returns the last checkpoint of a deleted group.
    pub fn closed(turn_ms: i64) -> Checkpoint {
        Checkpoint { turn_ms, recorded_ms: turn_ms + 1 }
    }

    pub fn is_closed(self) -> bool {
        self.recorded_ms > self.turn_ms
    }

    /// Returns the newest checkpoint of a turn in `from_ms..=until_ms`.
    pub async fn read(
        host: &impl Host,
        group: &Group,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Option<Checkpoint>, Failure> {
        let series = read(host, labels_of(Reserved::RuleCheckpoint, group), from_ms - 1, until_ms).await?;
        let own = series.iter().filter(|(labels, _)| Reserved::RuleCheckpoint.is_state(labels));
        let newest = own.flat_map(|(_, points)| points.floats()).last();
        Ok(newest.map(|(turn_ms, value)| Checkpoint {
            turn_ms,
            recorded_ms: millis(value).clamp(0, turn_ms.max(0) + 1),
        }))
    }

    pub fn sample(self, group: &Group) -> Sample {
        let labels = Labels::from_pairs(labels_of(Reserved::RuleCheckpoint, group))
            .expect("BUG: the names are distinct");
        Sample::float(labels, self.turn_ms, seconds(self.recorded_ms))
    }
}

/// Returns the labels that all series in the state of an alert have.
pub fn alert_labels(group: &Group, rule: &Rule, labels: &Labels, alert: &Alert) -> Labels {
    let rule = format!("{:016x}", rule.key);
    let id = format!("{:016x}", hash([labels.as_bytes()]));
    let source: Vec<_> =
        alert.source.iter().map(|(name, value)| (format!("{SOURCE}{name}"), value)).collect();
    let pairs = labels_of(Reserved::AlertState, group)
        .into_iter()
        .chain([("rule_key", &*rule), ("rule_alert", &*id)]);
    let pairs = pairs.chain(source.iter().map(|(name, value)| (name.as_str(), *value)));
    Labels::from_pairs(pairs).expect("BUG: the names are distinct")
}

/// Returns the samples that hold the state of the alerts of `rule`.
pub fn alert_samples(group: &Group, rule: &Rule, alerts: &Alerts, turn_ms: i64) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (labels, alert) in alerts.0.iter().filter(|(_, alert)| !alert.is_deleted) {
        let labels = alert_labels(group, rule, labels, alert);
        for (field, value) in [
            ("value", Some(alert.value)),
            ("active_at", Some(seconds(alert.active_ms))),
            ("fired_at", alert.fired_ms.map(seconds)),
            ("absent_since", alert.absent_ms.map(seconds)),
            ("resolved_at", alert.resolved_ms.map(seconds)),
        ] {
            samples.extend(value.map(|value| Sample::float(labels.with(FIELD, field), turn_ms, value)));
        }
    }
    samples
}

/// Reads the alerts of each rule as they were after the turn `turn_ms`.
pub async fn read_alerts(host: &impl Host, group: &Group, turn_ms: i64) -> Result<Vec<Alerts>, Failure> {
    let mut all: Vec<Alerts> = group.rules.iter().map(|_| Alerts::default()).collect();
    if !group.has_alerts() {
        return Ok(all);
    }
    let indexes: BTreeMap<String, usize> =
        group.rules.iter().enumerate().map(|(index, rule)| (format!("{:016x}", rule.key), index)).collect();
    let mut fields_by_alert = BTreeMap::<Labels, BTreeMap<String, f64>>::new();
    for (labels, points) in read(host, labels_of(Reserved::AlertState, group), turn_ms - 1, turn_ms).await? {
        if !Reserved::AlertState.is_state(&labels) {
            continue;
        }
        let field = labels.get(FIELD).map(str::to_owned).zip(points.floats().next().map(|(_, value)| value));
        fields_by_alert.entry(labels.with(FIELD, "")).or_default().extend(field);
    }
    let (mut expander, mut memory) = (Expander::new(host, turn_ms), host.account().charge(0));
    for (labels, fields) in fields_by_alert {
        let Some(&index) = labels.get("rule_key").and_then(|key| indexes.get(key)) else { continue };
        let source = Labels::from_pairs(
            labels.iter().filter_map(|(name, value)| Some((name.strip_prefix(SOURCE)?, value))),
        );
        let time = |field: &str| fields.get(field).map(|value| millis(*value).clamp(0, turn_ms.max(0)));
        let (Ok(source), Some(&value), Some(active_ms)) = (source, fields.get("value"), time("active_at"))
        else {
            continue;
        };
        // Two nodes may disagree on whether the alert has begun again. Times from before that do not count.
        let fired_ms = time("fired_at").filter(|at| *at >= active_ms);
        let (absent_ms, resolved_ms) =
            (fired_ms.and(time("absent_since")), fired_ms.and(time("resolved_at")));
        let mut alert =
            Alert { source, value, active_ms, fired_ms, absent_ms, resolved_ms, ..Alert::default() };
        let labels = alert.labels(&group.rules[index], &mut expander).await?;
        alert.annotate(&group.rules[index], &mut expander).await;
        memory.grow(alert.memory(&labels))?;
        all[index].0.insert(labels, alert);
    }
    Ok(all)
}
