//! Evaluates the rules of a group at one time, and writes their results.
//!
//! Results are collected, so that most turns need one write. They are flushed at the end of each stage.

use crate::alert::{Alert, Alerts};
use crate::group::{Alerting, Group, Rule, duplicate};
use crate::host::{float, vector};
use crate::template::Expander;
use crate::{Failure, Host, Read, Sample, stored};
use model::labels::METRIC_NAME;
use model::{Labels, Reservation, TimeRange};
use planted::plant;
use query::{Point, Points};
use resources::fair::Claim;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

/// Number of collected samples from which they are flushed.
const FLUSH_SAMPLES: usize = 10_000;
/// Time before a turn that the rules of a stage read together.
const PREFETCH_MS: i64 = 15 * 60_000;

/// The series of the newest turn that a rule wrote, and those of older or failed turns that it wrote since.
#[derive(Default)]
pub struct Written {
    pub at_ms: i64,
    pub series: HashSet<Labels>,
}

/// The state that a rule carries from turn to turn.
#[derive(Default)]
pub struct RuleState {
    pub alerts: Alerts,
    /// The series of the rule that may not have ended, if known. Those that a later turn lacks get a stale marker.
    pub written: Option<Written>,
    /// The last current turn that this node evaluated, if any.
    pub last: Option<Outcome>,
    /// The missed turns of the group that this rule has recorded.
    pub done: BTreeSet<i64>,
    claim: Option<Claim>,
}

impl RuleState {
    /// Returns an estimate of the memory of the alerts and series, in bytes.
    pub fn memory(&self) -> u64 {
        let series =
            self.written.iter().flat_map(|written| &written.series).map(|labels| labels.memory() as u64);
        self.alerts.0.iter().map(|(labels, alert)| alert.memory(labels)).chain(series).sum()
    }

    /// Fails unless the state may grow to `bytes`.
    pub fn reserve(&mut self, host: &impl Host, bytes: u64) -> Result<(), Failure> {
        let refusal = || {
            Failure::Permanent(format!(
                "the alerts and series of this namespace's rules have used up their share of the memory (`{}`); aggregate the results, or shorten the annotations",
                resources::memory::KEY
            ))
        };
        self.claim.get_or_insert_with(|| host.claim()).cover(bytes).then_some(()).ok_or_else(refusal)
    }

    /// Adjusts the claim to the state. Without room, resolved alerts are sent only once.
    fn settle(&mut self, host: &impl Host) {
        if self.reserve(host, self.memory()).is_err() {
            self.alerts.0.retain(|_, alert| alert.resolved_ms.and(alert.sent_ms).is_none());
        }
        let bytes = self.memory();
        self.claim.iter_mut().for_each(|claim| claim.set(bytes));
    }
}

/// The result and cost of evaluating one rule.
#[derive(Clone, Default)]
pub struct Outcome {
    pub turn_ms: i64,
    pub failure: Option<Failure>,
    /// Whether the result was computed. Storing it may still have failed.
    pub is_computed: bool,
    pub took_ms: i64,
    pub samples_read: u64,
    pub series: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A turn after all earlier ones. All rules are evaluated.
    Current {
        /// The oldest turn before it that is still missed, if any.
        gap_ms: Option<i64>,
    },
    /// An older turn. Only recording rules are evaluated.
    Missed {
        /// Whether the next turn was recorded before this one.
        is_overtaken: bool,
    },
}

struct Turn<'a, H> {
    host: &'a H,
    group: &'a Group,
    states: &'a mut [RuleState],
    outcomes: Vec<Option<Outcome>>,
    turn_ms: i64,
    /// The time of the queries and of their samples.
    at_ms: i64,
    kind: Kind,
    samples: Vec<Sample>,
    /// For each rule that has not been flushed: its index, its part of `samples`, and its series.
    collected: Vec<(usize, Range<usize>, HashSet<Labels>)>,
    /// The metric names whose rules have failed.
    failed: BTreeSet<String>,
    /// The metric names whose samples are missing because of a temporary failure.
    missing: BTreeSet<String>,
    memory: Reservation,
}

/// Evaluates one turn. Returns the outcome of each rule, or `None` for a rule that this kind of turn skips.
pub async fn evaluate(
    host: &impl Host,
    group: &Group,
    states: &mut [RuleState],
    turn_ms: i64,
    kind: Kind,
) -> Vec<Option<Outcome>> {
    let mut turn = Turn {
        host,
        group,
        states,
        outcomes: vec![None; group.rules.len()],
        turn_ms,
        at_ms: turn_ms - group.query_offset_ms(host.options()),
        kind,
        samples: Vec::new(),
        collected: Vec::new(),
        failed: BTreeSet::new(),
        missing: BTreeSet::new(),
        memory: host.account().charge(0),
    };
    for stage in &group.stages {
        turn.stage(stage).await;
        plant!(SkipFlush, continue);
        turn.flush().await;
    }
    turn.flush().await;
    for state in turn.states {
        state.settle(host);
    }
    turn.outcomes
}

impl<H: Host> Turn<'_, H> {
    async fn stage(&mut self, indexes: &[usize]) {
        let Turn { host, group, turn_ms, at_ms, kind, .. } = *self;
        let is_due = |index: &usize| {
            matches!(kind, Kind::Current { .. })
                || group.rules[*index].alerting.is_none() && !self.states[*index].done.contains(&turn_ms)
        };
        let due = Vec::from_iter(indexes.iter().copied().filter(is_due));
        let selectors = due.iter().flat_map(|index| group.rules[*index].selectors.clone()).collect();
        host.prefetch(selectors, TimeRange::new(at_ms - PREFETCH_MS, at_ms));
        for index in due {
            if self.samples.len() >= FLUSH_SAMPLES {
                self.flush().await;
            }
            let began_ms = host.now_ms();
            let mut outcome = Outcome { turn_ms, ..Outcome::default() };
            let result = self.rule(index, &group.rules[index], &mut outcome).await;
            self.outcomes[index] =
                Some(Outcome { is_computed: result.is_ok(), took_ms: host.now_ms() - began_ms, ..outcome });
            if let Err(failure) = result {
                self.states[index].settle(host);
                self.fail(index, failure);
            }
        }
    }

    fn fail(&mut self, index: usize, failure: Failure) {
        let names = self.group.rules[index].outputs().into_iter().map(str::to_owned);
        if failure.is_temporary() {
            self.missing.extend(names.clone());
        }
        self.failed.extend(names);
        self.outcomes[index].get_or_insert_default().failure = Some(failure);
    }

    async fn rule(&mut self, index: usize, rule: &Rule, outcome: &mut Outcome) -> Result<(), Failure> {
        // A recording rule is retried with its input. An alerting rule is not, so it must be evaluated now.
        let missing = rule.reads(&self.missing).filter(|_| rule.alerting.is_none());
        plant!(IgnoreFailedInput, let missing = None);
        if let Some(name) = missing {
            return Err(Failure::Temporary(format!("the rule reads `{name}`, which could not be recorded")));
        }
        let answer = self.host.query(&rule.expr, Read::Instant(self.at_ms)).await;
        plant!(FailureIsEmpty if answer.is_err(), if let Some(alerting) = &rule.alerting {
            self.states[index].alerts.step(alerting, self.turn_ms, Alerts::default(), 0);
            return Ok(());
        });
        let answer = answer?;
        let results = vector(answer.value)?;
        outcome.samples_read = answer.samples_read;
        outcome.series = results.len() as u64;
        if let Some(alerting) = &rule.alerting {
            let points = self.alert(index, rule, alerting, results).await?;
            return self.collect(index, rule, points).await;
        }
        self.group.check_limit(results.len(), "series")?;
        self.states[index]
            .reserve(self.host, results.iter().map(|(labels, _)| labels.memory() as u64).sum())?;
        plant!(RecordTooMuch, let results = results.into_iter().map(|(labels, point)| (labels, Point::Float(float(&point) + 1.0))).collect());
        let points = results.into_iter().map(|(labels, point)| (rule.recorded_labels(&labels), point));
        self.collect(index, rule, points.collect()).await
    }

    /// Adds the samples of a rule to the next write, with stale markers for the series that have ended.
    async fn collect(
        &mut self,
        index: usize,
        rule: &Rule,
        points: Vec<(Labels, Point)>,
    ) -> Result<(), Failure> {
        let series: HashSet<Labels> = points.iter().map(|(labels, _)| labels.clone()).collect();
        if series.len() < points.len() && rule.alerting.is_none() {
            return Err(duplicate("rule"));
        }
        let at_ms = self.at_ms;
        let known = self.states[index].written.as_ref().filter(|written| written.at_ms < at_ms);
        // Another node may have recorded the turns that this one has not.
        let is_complete = known.is_some_and(|known| known.at_ms + self.group.interval_ms >= at_ms);
        let stored = if is_complete { HashSet::new() } else { self.stored_series(rule).await? };
        let before = known.map_or(&stored, |known| &known.series).union(&stored);
        let mut samples: Vec<Sample> = Sample::stale(before.filter(|one| !series.contains(one)), at_ms);
        if self.kind == (Kind::Missed { is_overtaken: true })
            || self.states[index].done.contains(&self.group.next_turn(self.turn_ms))
        {
            // The next turn did not know these series. If it has them too, its values win over the markers.
            samples.extend(Sample::stale(&series, at_ms + self.group.interval_ms));
        }
        samples.extend(points.into_iter().map(|(labels, point)| Sample { labels, at_ms, point }));
        self.memory.grow(samples.iter().map(Sample::memory).sum())?;

        self.collected.push((index, self.samples.len()..self.samples.len() + samples.len(), series));
        self.samples.append(&mut samples);
        Ok(())
    }

    /// Advances the alerts of a rule, and returns their series.
    async fn alert(
        &mut self,
        index: usize,
        rule: &Rule,
        alerting: &Alerting,
        results: Vec<(Labels, Point)>,
    ) -> Result<Vec<(Labels, Point)>, Failure> {
        let mut found = Alerts::default();
        if !results.is_empty() {
            let mut expander = Expander::new(self.host, self.turn_ms);
            let mut memory = self.host.account().charge(0);
            for (source, point) in results {
                let mut alert = Alert { source, value: float(&point), ..Alert::default() };
                let labels = alert.labels(rule, &mut expander).await?;
                alert.annotate(rule, &mut expander).await;
                memory.grow(alert.memory(&labels))?;
                self.states[index].reserve(self.host, memory.bytes())?;
                if found.0.insert(labels, alert).is_some() {
                    return Err(duplicate("alert"));
                }
            }
        }
        // A failure must not resolve an alert at once.
        let keep_ms = rule.reads(&self.failed).map_or(0, |_| self.host.options().wait_ms);
        let alerts = &mut self.states[index].alerts;
        alerts.step(alerting, self.turn_ms, found, keep_ms);
        self.group.check_limit(alerts.active().count(), "alerts").inspect_err(|_| alerts.0.clear())?;
        Ok(alerts.series().map(|(labels, value)| (labels, Point::Float(value))).collect())
    }

    /// Looks up the series that a recording rule wrote since the last complete turn. The exact times tell them from
    /// those of other groups. Returns none if another rule of the group may have written them.
    async fn stored_series(&self, rule: &Rule) -> Result<HashSet<Labels>, Failure> {
        let is_twin = |other: &Rule| {
            let differs =
                |(name, value): (&String, &String)| other.labels.get(name).is_some_and(|own| own != value);
            other.key != rule.key && other.name == rule.name && !rule.labels.iter().any(differs)
        };
        plant!(ForgetSeries, return Ok(HashSet::new()));
        if rule.alerting.is_some() || self.group.rules.iter().any(is_twin) {
            return Ok(HashSet::new());
        }
        let labels = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let step_ms = self.group.interval_ms;
        let gap_ms =
            if let Kind::Current { gap_ms: Some(gap_ms) } = self.kind { self.turn_ms - gap_ms } else { 0 };
        let (before_ms, labels) = (self.at_ms - step_ms, labels.chain([(METRIC_NAME, &*rule.name)]));
        let is_own =
            |points: &Points| points.to_vec().iter().any(|(at_ms, _)| (self.at_ms - at_ms) % step_ms == 0);
        match stored::read(self.host, labels, before_ms - gap_ms - 1, before_ms).await {
            Ok(series) => Ok(series
                .into_iter()
                .filter(|(_, points)| is_own(points))
                .map(|(labels, _)| labels)
                .collect()),
            Err(Failure::Permanent(_)) => Ok(HashSet::new()),
            Err(failure) => Err(failure),
        }
    }

    async fn flush(&mut self) {
        let (samples, collected) = (std::mem::take(&mut self.samples), std::mem::take(&mut self.collected));
        let result = if samples.is_empty() { Ok(()) } else { self.host.write(&samples).await };
        for (index, range, series) in collected {
            let result = match &result {
                _ if range.is_empty() => Ok(()),
                // Write each rule's part again, to learn which rule was rejected.
                Err(Failure::Permanent(_)) if range.len() < samples.len() => {
                    self.host.write(&samples[range]).await
                }
                result => result.clone(),
            };
            let (is_stored, at_ms) = (!result.as_ref().is_err_and(Failure::is_temporary), self.at_ms);
            match &mut self.states[index].written {
                // A write that failed may have been stored nevertheless.
                Some(written) if !is_stored || written.at_ms > at_ms => written.series.extend(series),
                // Another node may have recorded later turns. The next current turn looks their series up.
                None if !is_stored || matches!(self.kind, Kind::Missed { .. }) => {}
                written => *written = Some(Written { at_ms, series }),
            }
            if let Err(failure) = result {
                self.fail(index, failure);
            }
        }

        self.memory.set(0);
    }
}
