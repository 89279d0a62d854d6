//! The state of a group on the node that evaluates it, and the turns that advance it.

use crate::stored::Checkpoint;
use crate::turn::{self, Kind, Outcome, RuleState};
use crate::{Counts, Failure, Group, Host, Rule, stored};
use model::Labels;
use planted::plant;
use std::collections::BTreeSet;

/// Minimum delay before a retry.
pub const RETRY_MS: i64 = 2_000;
/// Minimum and maximum time by which a turn is overdue when the standby evaluates it.
pub const TAKEOVER_MIN_MS: i64 = 15_000;
pub const TAKEOVER_MAX_MS: i64 = 60_000;
/// Maximum delay before the retry of a turn that has failed.
const RETRY_MAX_MS: i64 = 480_000;
/// Maximum time for which missed turns delay the current one.
const CATCH_UP_SLICE_MS: i64 = 10_000;

#[derive(Default)]
pub struct State {
    pub rules: Vec<RuleState>,
    /// The turns whose recording rules must still be evaluated.
    pub missed: BTreeSet<i64>,
    /// The time before which `missed` is left alone after a failure.
    pub catch_up_from_ms: i64,
    /// The time at which turns that wait are retried, unless a new turn comes first.
    pub retry_ms: i64,
    /// The last time at which no turn was missed, or the state was read.
    pub complete_ms: i64,
    /// Whether it was read during a restore, which may bring more of it, and no turn has been evaluated since.
    pub is_provisional: bool,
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

    /// Adopts the resolutions that another node has stored, while this node cannot store its own turns.
    ///
    /// The standby then evaluates too, but always an earlier turn than `turn_ms`, the last one of this node. Its checkpoint
    /// therefore never replaces this state, whose next resend would reopen the alerts that the standby has resolved.
    pub async fn adopt_resolutions(&mut self, host: &impl Host, group: &Group, turn_ms: i64) {
        if self.is_stored {
            return;
        }

        let from_ms = turn_ms - 2 * group.interval_ms - TAKEOVER_MAX_MS;
        let Ok(Some(checkpoint)) = Checkpoint::read(host, group, from_ms, turn_ms).await else { return };
        let stored = stored::read_alerts(host, group, checkpoint.turn_ms).await.unwrap_or_default();
        for (rule, mut alerts) in self.rules.iter_mut().zip(stored) {
            // The other changes are older than this node's own.
            let is_known = |labels: &Labels| rule.alerts.0.contains_key(labels);
            alerts.0.retain(|labels, alert| alert.resolved_ms.is_some() && is_known(labels));
            rule.alerts.adopt(alerts);
        }
    }

    /// Returns the oldest missed turn, if a rule of the group reads one that has not recorded all of them.
    pub fn missed_input(&self, group: &Group) -> Option<i64> {
        let first_ms = *self.missed.first()?;
        let rules = group.rules.iter().zip(&self.rules);
        let behind =
            rules.filter(|(rule, state)| rule.alerting.is_none() && !self.missed.is_subset(&state.done));
        let names = behind.map(|(rule, _)| rule.name.clone()).collect();
        group.rules.iter().any(|rule| rule.reads(&names).is_some()).then_some(first_ms)
    }

    /// Records the missed turns up to `until_ms` for a while, oldest first. `last_ms` is the last turn that was current.
    pub async fn catch_up(
        &mut self,
        host: &impl Host,
        group: &Group,
        last_ms: i64,
        until_ms: i64,
        counts: &mut Counts,
    ) {
        let began_ms = host.now_ms();
        let slice_end_ms = began_ms + (group.interval_ms / 2).min(CATCH_UP_SLICE_MS);
        let waited_ms = self.missed.first().map_or(0, |first| began_ms - first);
        self.retry_ms = began_ms + (waited_ms / 8).clamp(RETRY_MS, CATCH_UP_SLICE_MS);
        for turn_ms in self.missed.clone() {
            if began_ms < self.catch_up_from_ms || turn_ms > until_ms {
                break;
            }
            let is_overtaken = turn_ms < last_ms && !self.missed.contains(&group.next_turn(turn_ms));
            self.turn(host, group, turn_ms, Kind::Missed { is_overtaken }, counts).await;
            if host.now_ms() >= slice_end_ms {
                self.retry_ms = 0;
                break;
            }
        }
        for rule in &mut self.rules {
            rule.done.retain(|turn_ms| self.missed.contains(turn_ms));
        }
    }

    /// Evaluates one turn. It counts as missed if a recording rule fails temporarily.
    pub async fn turn(
        &mut self,
        host: &impl Host,
        group: &Group,
        turn_ms: i64,
        kind: Kind,
        counts: &mut Counts,
    ) {
        let began_ms = host.now_ms();
        let outcomes = turn::evaluate(host, group, &mut self.rules, turn_ms, kind).await;
        let now_ms = host.now_ms();
        let mut is_missed = false;
        for ((rule, state), outcome) in group.rules.iter().zip(&mut self.rules).zip(&outcomes) {
            let Some(Outcome { failure, .. }) = outcome else { continue };
            counts.evaluations += 1;
            counts.failures += u64::from(failure.is_some());
            if rule.alerting.is_none() && failure.as_ref().is_some_and(Failure::is_temporary) {
                // Retries of a rule that always times out take at most a fifth of the time.
                self.catch_up_from_ms = now_ms + (4 * (now_ms - began_ms)).clamp(RETRY_MS, RETRY_MAX_MS);
                is_missed = true;
            } else {
                state.done.insert(turn_ms);
            }
        }
        plant!(SkipCatchUp, let is_missed = false);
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
