//! The state of a group on the node that evaluates it, and the turns that advance it.

use crate::faults::{Mistake, planted};
use crate::outages::{Outages, RECOVERY_MAX_MS};
use crate::turn::{self, Kind, Outcome, RuleState};
use crate::watch::LATENCY_MS;
use crate::{Counts, Failure, Group, Host, Rule, stored};
use std::collections::BTreeSet;

/// Minimum delay before a retry.
pub const RETRY_MS: i64 = 2_000;
/// Maximum delay before a turn that waits for late samples is retried.
const LATE_RETRY_MAX_MS: i64 = 60_000;
/// Number of turns that begin later after one had to wait for late samples.
const DELAYED_TURNS: i64 = 20;
/// Maximum time for which missed turns delay the current one.
const CATCH_UP_SLICE_MS: i64 = 10_000;

#[derive(Default)]
pub struct State {
    pub rules: Vec<RuleState>,
    /// The turns whose recording rules must still be evaluated.
    pub missed: BTreeSet<i64>,
    /// The time before which `missed` is left alone, after a failure or while inputs are missing.
    pub catch_up_from_ms: i64,
    /// The time at which turns that wait for late samples are retried, unless a new turn comes first.
    pub retry_ms: i64,
    /// The time until which turns begin later, which saves most such retries.
    pub delayed_until_ms: i64,
    pub outages: Outages,
    /// Whether the alerts of the last turn are stored, so that its checkpoint may be written.
    pub is_stored: bool,
    pub took_ms: i64,
}

impl State {
    /// Adopts the changes that another node stored for the turn `turn_ms`, if an alerting rule failed on this node.
    pub async fn adopt_alerts(&mut self, host: &impl Host, group: &Group, turn_ms: i64) {
        let has_failed = |(rule, state): (&Rule, &RuleState)| {
            let failure =
                state.last.as_ref().filter(|last| !last.is_computed).and_then(|last| last.failure.as_ref());
            rule.alerting.is_some() && failure.is_some_and(Failure::is_temporary)
        };
        if group.rules.iter().zip(&self.rules).any(has_failed) {
            let stored = stored::read_alerts(host, group, turn_ms).await.unwrap_or_default();
            self.rules.iter_mut().zip(stored).for_each(|(rule, alerts)| rule.alerts.adopt(alerts));
        }
    }

    /// Returns the outages, including one that lasts until now.
    pub fn outages_at(&self, group: &Group, now_ms: i64) -> Outages {
        let mut outages = self.outages.clone();
        outages.serve(now_ms..now_ms, group.interval_ms);
        if planted(Mistake::ForgetOutages) { Outages::default() } else { outages }
    }

    /// Returns the time at which the turn after `turn_ms` begins.
    pub fn next_ms(&self, group: &Group, turn_ms: i64) -> i64 {
        group.next_turn(turn_ms)
            + if turn_ms < self.delayed_until_ms { LATENCY_MS.min(group.interval_ms / 2) } else { 0 }
    }

    /// Records missed turns for a while, oldest first. `last_ms` is the last turn that was current.
    pub async fn catch_up(
        &mut self,
        host: &impl Host,
        group: &Group,
        last_ms: i64,
        began_ms: i64,
        counts: &mut Counts,
    ) {
        let slice_end_ms = began_ms + (group.interval_ms / 2).min(CATCH_UP_SLICE_MS);
        let mut unreached = None;
        self.rules.iter_mut().for_each(|rule| rule.is_blocked = false);
        for turn_ms in self.missed.clone() {
            if began_ms < self.catch_up_from_ms || unreached.is_some() {
                break;
            }
            let is_overtaken = turn_ms < last_ms && !self.missed.contains(&group.next_turn(turn_ms));
            self.turn(host, group, turn_ms, Kind::Missed { is_overtaken }, counts).await;
            unreached =
                self.missed.range(turn_ms + 1..).next().copied().filter(|_| host.now_ms() >= slice_end_ms);
        }
        // Readers notice that a series is late, but not that it has a hole. So the current turn waits within the bound.
        let is_behind =
            unreached > Some(self.outages_at(group, began_ms).before(began_ms, host.options().wait_ms));
        let is_stuck = self.rules.iter().any(|rule| rule.is_blocked);
        if unreached.is_some() && !is_stuck {
            self.retry_ms = 0;
        }
        for rule in &mut self.rules {
            rule.is_blocked = is_behind && !is_stuck;
            rule.done.retain(|turn_ms| self.missed.contains(turn_ms));
        }
    }

    /// Evaluates one turn. It counts as missed if a recording rule waits or fails temporarily.
    pub async fn turn(
        &mut self,
        host: &impl Host,
        group: &Group,
        turn_ms: i64,
        kind: Kind,
        counts: &mut Counts,
    ) {
        let began_ms = host.now_ms();
        let outages = self.outages_at(group, began_ms);
        let outcomes = turn::evaluate(host, group, &mut self.rules, turn_ms, kind, &outages).await;
        let now_ms = host.now_ms();
        let mut is_missed = false;
        for ((rule, state), outcome) in group.rules.iter().zip(&mut self.rules).zip(&outcomes) {
            let Some(Outcome { failure, is_waiting, stall, .. }) = outcome else { continue };
            let is_skipped = state.is_blocked && *is_waiting;
            counts.evaluations += u64::from(!is_skipped);
            counts.failures += u64::from(failure.is_some());
            counts.incomplete += u64::from(stall.is_some());
            if rule.alerting.is_none() && failure.as_ref().is_some_and(Failure::is_temporary) {
                // Retries of a rule that always times out take at most a fifth of the time.
                self.catch_up_from_ms = now_ms + RETRY_MS.max(4 * (now_ms - began_ms).min(RECOVERY_MAX_MS));
            } else if !is_waiting {
                state.done.insert(turn_ms);
                continue;
            } else if !is_skipped {
                state.is_blocked = true;
                let age_ms = now_ms - self.missed.first().unwrap_or(&turn_ms);
                self.retry_ms = now_ms + (2 * age_ms).clamp(RETRY_MS, LATE_RETRY_MAX_MS);
                self.delayed_until_ms = now_ms + DELAYED_TURNS * group.interval_ms;
            }
            is_missed = !planted(Mistake::SkipCatchUp);
        }
        if is_missed {
            self.missed.insert(turn_ms);
        } else if self.missed.remove(&turn_ms) {
            counts.turns_recovered += 1;
        }
        if let Kind::Current { .. } = kind {
            self.took_ms = now_ms - began_ms;
            self.rules.iter_mut().zip(outcomes).for_each(|(rule, outcome)| rule.last = outcome);
        }
    }
}
