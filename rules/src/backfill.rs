//! Evaluates a group over a past time range: records its series, and finds the times at which its alerts would have fired.
//!
//! It uses the group's own turns, so the samples line up with those that are recorded later.

use crate::alert::{Alert, Alerts};
use crate::group::{Alerting, Group, Rule, duplicate};
use crate::host::float;
use crate::template::Expander;
use crate::{Failure, Host, Read, Sample};
use api::{BackfilledRule, FiringPeriod};
use model::{Labels, TimeRange};
use query::{Point, Value};
use std::collections::{BTreeMap, HashSet};

/// Maximum number of turns in one query.
const STEPS_MAX: i64 = 720;
/// Maximum number of firing periods that are listed for one rule. Further ones are only counted.
const PERIODS_MAX: usize = 1000;

/// The results of consecutive turns.
type Steps = Vec<Vec<(Labels, Point)>>;

/// Evaluates the turns in `range`, one rule after another. Writes nothing if `dry_run` is set.
pub async fn backfill(
    host: &impl Host,
    group: &Group,
    range: TimeRange,
    dry_run: bool,
) -> Result<Vec<BackfilledRule>, Failure> {
    let (offset_ms, mut reports) = (group.query_offset_ms(host.options()), Vec::new());
    let (first_ms, last_ms) = (group.next_turn(range.min.0 - 1), group.last_turn(range.max.0));
    for rule in &group.rules {
        let report = BackfilledRule {
            group: group.name.clone(),
            name: rule.name.clone(),
            is_alert: rule.alerting.is_some(),
            ..BackfilledRule::default()
        };
        let mut run = Run {
            host,
            group,
            rule,
            report,
            series: Default::default(),
            alerts: Default::default(),
            listed: Default::default(),
        };
        let (mut turn_ms, mut steps) = (first_ms, STEPS_MAX);
        while turn_ms <= last_ms {
            let count = steps.min((last_ms - turn_ms) / group.interval_ms + 1);
            let result = match run.query(turn_ms - offset_ms, count).await {
                // Fewer steps may fit into the limits.
                Err(_) if count > 1 => {
                    steps = count / 2;
                    continue;
                }
                Err(failure) => Err(failure),
                Ok((results, _memory)) => match &rule.alerting {
                    Some(alerting) => run.alert(alerting, turn_ms, results).await,
                    None => run.record(turn_ms - offset_ms, results, dry_run).await,
                },
            };
            result.map_err(|failure| {
                let time = common::time::print_rfc3339(turn_ms);
                let text = format!("group {:?}: rule {:?}, from {time}: {failure}", group.name, rule.name);
                if failure.is_temporary() { Failure::Temporary(text) } else { Failure::Permanent(text) }
            })?;
            turn_ms += count * group.interval_ms;
        }
        reports.push(run.report);
    }
    Ok(reports)
}

/// The state of one rule.
struct Run<'a, H> {
    host: &'a H,
    group: &'a Group,
    rule: &'a Rule,
    report: BackfilledRule,
    /// The recorded series of the previous turn.
    series: HashSet<Labels>,
    alerts: Alerts,
    /// The index of the listed period of each firing alert.
    listed: BTreeMap<Labels, usize>,
}

impl<H: Host> Run<'_, H> {
    async fn query(&self, at_ms: i64, count: i64) -> Result<(Steps, model::Reservation), Failure> {
        let step_ms = self.group.interval_ms;
        let range = TimeRange::new(at_ms, at_ms + (count - 1) * step_ms);
        let Value::Matrix(matrix) =
            self.host.query(&self.rule.expr, Read::Steps { range, step_ms }).await?.value
        else {
            unreachable!("BUG: a range query returns a matrix")
        };
        let (mut steps, mut memory) = (vec![Vec::new(); count as usize], self.host.account().charge(0));
        for (labels, points) in matrix {
            let labels =
                if self.rule.alerting.is_some() { labels } else { self.rule.recorded_labels(&labels) };
            let points = points.to_vec();
            memory.grow((labels.memory() + 2 * size_of::<Sample>() * points.len()) as u64)?;
            for (time_ms, point) in points {
                steps[((time_ms - at_ms) / step_ms) as usize].push((labels.clone(), point));
            }
        }
        Ok((steps, memory))
    }

    async fn record(&mut self, first_ms: i64, steps: Steps, dry_run: bool) -> Result<(), Failure> {
        let mut samples = Vec::new();
        for (at_ms, results) in (first_ms..).step_by(self.group.interval_ms as usize).zip(steps) {
            let series: HashSet<Labels> = results.iter().map(|(labels, _)| labels.clone()).collect();
            if series.len() < results.len() {
                return Err(duplicate("rule"));
            }
            self.group.check_limit(series.len(), "series")?;
            self.report.samples += series.len() as u64;
            samples.extend(Sample::stale(self.series.difference(&series), at_ms));
            samples.extend(results.into_iter().map(|(labels, point)| Sample { labels, at_ms, point }));
            self.series = series;
        }
        if dry_run {
            return Ok(());
        }
        // Adjacent samples of one series share their labels in a write.
        samples.sort_by(|a, b| a.labels.as_bytes().cmp(b.labels.as_bytes()));
        self.host.write(&samples).await
    }

    async fn alert(&mut self, alerting: &Alerting, first_ms: i64, steps: Steps) -> Result<(), Failure> {
        for (turn_ms, results) in (first_ms..).step_by(self.group.interval_ms as usize).zip(steps) {
            let (mut expander, mut found) = (Expander::new(self.host, turn_ms), Alerts::default());
            for (source, point) in results {
                let alert = Alert { source, value: float(&point), ..Alert::default() };
                if found.0.insert(alert.labels(self.rule, &mut expander).await?, alert).is_some() {
                    return Err(duplicate("alert"));
                }
            }
            self.alerts.step(alerting, turn_ms, found, 0);
            self.group.check_limit(self.alerts.active().count(), "alerts")?;
            let BackfilledRule { firings, periods, .. } = &mut self.report;
            for (labels, alert) in &self.alerts.0 {
                if alert.fired_ms == Some(turn_ms) {
                    *firings += 1;
                    if periods.len() < PERIODS_MAX {
                        self.listed.insert(labels.clone(), periods.len());
                        periods.push(FiringPeriod {
                            labels: labels.to_string(),
                            start_ms: turn_ms,
                            end_ms: None,
                        });
                    }
                } else if let Some(index) = alert.resolved_ms.and_then(|_| self.listed.remove(labels)) {
                    periods[index].end_ms = alert.resolved_ms;
                }
            }
        }
        Ok(())
    }
}
