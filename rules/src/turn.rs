//! Evaluates the rules of a group at one time, and writes their results.
//!
//! Results are collected, so that most turns need one write. They are flushed before a rule that may read them.

use crate::alert::{Alert, Alerts};
use crate::faults::{Mistake, planted};
use crate::group::{Alerting, Group, Rule, duplicate};
use crate::host::{float, vector};
use crate::template::Expander;
use crate::{Failure, Host, Read, Sample, stored};
use model::fair::Claim;
use model::labels::METRIC_NAME;
use model::{Labels, Reservation};
use query::{Point, Points};
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

/// Number of collected samples from which they are flushed.
const FLUSH_SAMPLES: usize = 10_000;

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
                model::memory::KEY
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
    /// The newest turn. All rules are evaluated.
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
    /// The metric names in `samples`.
    unflushed: BTreeSet<&'a str>,
    /// The metric names whose samples are missing because of a temporary failure.
    missing: BTreeSet<&'a str>,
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
        unflushed: BTreeSet::new(),
        missing: BTreeSet::new(),
        memory: host.account().charge(0),
    };
    for (index, rule) in group.rules.iter().enumerate() {
        if matches!(kind, Kind::Missed { .. }) && rule.alerting.is_some() {
            continue;
        }
        let is_needed = rule.reads(&turn.unflushed).is_some() || rule.has_template_queries();
        if is_needed && !planted(Mistake::SkipFlush) || turn.samples.len() >= FLUSH_SAMPLES {
            turn.flush().await;
        }
        let (began_ms, mut outcome) = (host.now_ms(), Outcome { turn_ms, ..Outcome::default() });
        let result = turn.rule(index, rule, &mut outcome).await;
        (outcome.is_computed, outcome.took_ms) = (result.is_ok(), host.now_ms() - began_ms);
        turn.outcomes[index] = Some(outcome);
        if let Err(failure) = result {
            turn.states[index].settle(host);
            turn.fail(index, failure);
        }
    }
    turn.flush().await;
    turn.states.iter_mut().for_each(|state| state.settle(host));
    turn.outcomes
}

impl<'a, H: Host> Turn<'a, H> {
    fn fail(&mut self, index: usize, failure: Failure) {
        if failure.is_temporary() {
            let group = self.group;
            self.missing.extend(group.rules[index].outputs());
        }
        self.outcomes[index].get_or_insert_default().failure = Some(failure);
    }

    async fn rule(&mut self, index: usize, rule: &'a Rule, outcome: &mut Outcome) -> Result<(), Failure> {
        if let Some(name) = rule.reads(&self.missing).filter(|_| !planted(Mistake::IgnoreFailedInput)) {
            return Err(Failure::Temporary(format!("the rule reads `{name}`, which could not be recorded")));
        }
        let results = match self.host.query(&rule.expr, Read::Instant(self.at_ms)).await {
            Err(_) if planted(Mistake::FailureIsEmpty) && rule.alerting.is_some() => Vec::new(),
            answer => answer.and_then(|answer| {
                outcome.samples_read = answer.samples_read;
                vector(answer.value)
            })?,
        };
        outcome.series = results.len() as u64;
        let points = match &rule.alerting {
            Some(alerting) => self.alert(index, rule, alerting, results).await?,
            None => {
                self.group.check_limit(results.len(), "series")?;
                self.states[index]
                    .reserve(self.host, results.iter().map(|(labels, _)| labels.memory() as u64).sum())?;
                results.into_iter().map(|(labels, point)| (rule.recorded_labels(&labels), point)).collect()
            }
        };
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
        if self.kind == (Kind::Missed { is_overtaken: true }) {
            // The next turn did not know these series. If it has them too, its values win over the markers.
            samples.extend(Sample::stale(&series, at_ms + self.group.interval_ms));
        }
        samples.extend(points.into_iter().map(|(labels, point)| Sample { labels, at_ms, point }));
        self.memory.grow(samples.iter().map(Sample::memory).sum())?;
        if !samples.is_empty() {
            self.unflushed.extend(rule.outputs());
        }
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
            let (mut expander, mut memory) =
                (Expander::new(self.host, self.turn_ms), self.host.account().charge(0));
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
        let alerts = &mut self.states[index].alerts;
        alerts.step(alerting, self.turn_ms, found);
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
        if rule.alerting.is_some() || self.group.rules.iter().any(is_twin) || planted(Mistake::ForgetSeries) {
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
        self.unflushed.clear();
        self.memory.set(0);
    }
}
