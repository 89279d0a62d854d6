//! Decides when one node evaluates a group, which turns it evaluates, and when it notifies.

use crate::faults::{Mistake, planted};
use crate::notification::{LIFETIME_MS, RESEND_MS};
use crate::report::{GroupReport, RuleReport};
use crate::stored::{self, Checkpoint};
use crate::turn::{self, Kind, Outcome, RuleState, Written};
use crate::{Ending, Failure, Group, Host, Notification, Role, Rule, template};
use model::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Delay before retrying after the checkpoint could not be read.
const RETRY_MS: i64 = 2_000;
/// Time before the last turn within which a checkpoint is looked for.
const SEARCH_MS: i64 = 86_400_000;
/// Allowance for the clock of the node that wrote a checkpoint.
const CLOCK_SKEW_MS: i64 = 60_000;
/// Maximum interruption after which alerts are restored, as in Prometheus.
const OUTAGE_TOLERANCE_MS: i64 = 3_600_000;
/// An outage of this length leaves the senders with a backlog, so evaluation pauses for as long again.
const OUTAGE_MIN_MS: i64 = 30_000;
const RECOVERY_MAX_MS: i64 = 120_000;
/// Maximum time for which the current turn waits after an outage for the groups whose series it reads.
const INPUT_WAIT_MAX_MS: i64 = 60_000;
/// Maximum age of the first turn of a new group. An older one would alert on conditions that are over.
const FIRST_TURN_AGE_MAX_MS: i64 = 60_000;
/// Maximum time for which missed turns delay the current one.
const CATCH_UP_SLICE_MS: i64 = 10_000;
/// Duration of a run from which the checkpoint is read again before notifying.
const FENCE_MS: i64 = 5_000;

/// The work of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Evaluations of single rules, and the failed ones among them.
    pub evaluations: u64,
    pub failures: u64,
    /// Turns that were replaced by a later one before they began.
    pub turns_skipped: u64,
    /// Missed turns that were recorded.
    pub turns_recovered: u64,
    /// Missed turns that became too old to be recorded.
    pub turns_lost: u64,
}

/// One node's state for one group.
pub struct Runner {
    group: Arc<Group>,
    created_ms: i64,
    /// The newest progress that this node has made or read.
    progress: Option<Checkpoint>,
    /// The state as of `progress`, if it is in memory.
    state: Option<State>,
    /// The last time at which this node is known to have had no access to the data.
    unavailable_ms: i64,
    /// The time before which no run is due.
    paused_until_ms: i64,
    /// The time since which the group is behind and waits for the groups whose series it reads.
    waiting_since_ms: Option<i64>,
    /// The time of the last renewal.
    renewed_ms: i64,
    /// The reason why the last run could not evaluate or store its turn.
    problem: Option<String>,
    counts: Counts,
}

struct State {
    rules: Vec<RuleState>,
    /// The turns whose recording rules must still be evaluated.
    missed: BTreeSet<i64>,
    /// The time before which `missed` is left alone, after a failure or while inputs are missing.
    catch_up_from_ms: i64,
    /// Whether the alerts of the last turn are stored, so that its checkpoint may be written.
    is_stored: bool,
    took_ms: i64,
}

impl Runner {
    /// `started_ms` is the time at which the node began to serve.
    pub fn new(group: Arc<Group>, started_ms: i64, now_ms: i64) -> Runner {
        Runner {
            group,
            created_ms: now_ms,
            progress: None,
            state: None,
            unavailable_ms: started_ms,
            paused_until_ms: 0,
            waiting_since_ms: None,
            renewed_ms: 0,
            problem: None,
            counts: Counts::default(),
        }
    }

    /// Switches to a new version of the group. Rules keep their state if their name and labels are unchanged.
    pub fn update(&mut self, group: Arc<Group>) -> Ending {
        let old = std::mem::replace(&mut self.group, group);
        let mut removed = BTreeMap::new();
        if let Some(State { rules, .. }) = &mut self.state {
            removed.extend(old.rules.iter().map(|rule| rule.key).zip(rules.drain(..)));
            rules.extend(self.group.rules.iter().map(|rule| removed.remove(&rule.key).unwrap_or_default()));
        }
        Ending {
            interval_ms: old.interval_ms,
            written: removed.into_values().filter_map(|rule| rule.written).collect(),
        }
    }

    /// Forgets the series whose last sample `is_deleted`, so that no stale marker or state brings them back.
    pub fn forget(&mut self, is_deleted: impl Fn(&Labels, i64) -> bool) {
        let (Some(state), Some(Checkpoint { turn_ms, .. })) = (&mut self.state, self.progress) else {
            return;
        };
        for (rule, RuleState { alerts, written, .. }) in self.group.rules.iter().zip(&mut state.rules) {
            if let Some(Written { at_ms, series }) = written {
                series.retain(|labels| !is_deleted(labels, *at_ms));
            }
            for (labels, alert) in &mut alerts.0 {
                alert.is_deleted |=
                    is_deleted(&stored::alert_labels(&self.group, rule, labels, alert), turn_ms)
                        || alert.series(labels).iter().any(|(series, _)| is_deleted(series, turn_ms));
            }
        }
    }

    /// Ends a group that was deleted.
    pub fn finish(self) -> Ending {
        let written = self.state.into_iter().flat_map(|state| state.rules).filter_map(|rule| rule.written);
        Ending { interval_ms: self.group.interval_ms, written: written.collect() }
    }

    /// Returns the time from which [`Runner::run`] has work to do.
    pub fn due_ms(&self, role: Role) -> i64 {
        let due_ms = match (role, &self.state, self.progress) {
            (Role::Standby, ..) => self.takeover_ms(),
            (Role::Owner, Some(state), Some(progress)) => {
                let catch_up_ms = if state.missed.is_empty() { i64::MAX } else { state.catch_up_from_ms };
                self.group.next_turn(progress.turn_ms).min(catch_up_ms)
            }
            (Role::Owner, ..) => 0,
        };
        due_ms.max(self.paused_until_ms)
    }

    /// Returns the time from which the standby evaluates, unless the owner has made progress.
    fn takeover_ms(&self) -> i64 {
        let overdue_ms =
            self.progress.map_or(self.created_ms, |progress| self.group.next_turn(progress.turn_ms));
        if planted(Mistake::SkipTakeover) {
            i64::MAX
        } else {
            overdue_ms + self.group.interval_ms.clamp(15_000, 60_000)
        }
    }

    /// Evaluates the turns that are due, unless another node has done so.
    pub async fn run(&mut self, host: &impl Host, role: Role) -> Counts {
        if let Err(failure) = self.advance(host, role).await {
            let now_ms = host.now_ms();
            (self.unavailable_ms, self.paused_until_ms) = (now_ms, now_ms + RETRY_MS);
            self.problem = Some(format!("the group's state cannot be read: {failure}"));
            if now_ms - self.renewed_ms >= RESEND_MS / 2 && !planted(Mistake::SkipRenewal) {
                self.renewed_ms = now_ms;
                self.notify(host, now_ms, true);
            }
        }
        std::mem::take(&mut self.counts)
    }

    async fn advance(&mut self, host: &impl Host, role: Role) -> Result<(), Failure> {
        let (group, began_ms) = (self.group.clone(), host.now_ms());
        self.synchronize(host, began_ms).await?;
        self.problem = None;
        if role == Role::Standby && began_ms < self.takeover_ms() {
            return Ok(());
        }
        if self.state.is_none() {
            self.restore(host, began_ms).await?;
        }
        let outage_ms =
            self.progress.map_or(0, |progress| self.unavailable_ms - group.next_turn(progress.turn_ms));
        let resume_ms = self.unavailable_ms + outage_ms.min(RECOVERY_MAX_MS);
        if outage_ms >= OUTAGE_MIN_MS && began_ms < resume_ms && !planted(Mistake::SkipRecovery) {
            self.waiting_since_ms = None;
            self.paused_until_ms = resume_ms.min(began_ms + RESEND_MS / 2);
            let until = common::time::print_rfc3339(resume_ms);
            self.problem =
                Some(format!("paused until {until}, so that senders can catch up after an outage"));
        } else if let Some(input) = self.await_inputs(host, began_ms).await? {
            self.paused_until_ms = began_ms + RETRY_MS;
            self.problem = Some(format!("waiting for the group {:?} to record its missed turns", input.name));
        } else {
            self.evaluate(host, began_ms).await;
        }
        let now_ms = host.now_ms();
        if now_ms - began_ms >= FENCE_MS && !planted(Mistake::SkipFence) {
            self.synchronize(host, now_ms).await?;
        }
        self.notify(host, now_ms, false);
        Ok(())
    }

    /// Holds a group back that is behind, until the groups whose series it reads have caught up. Otherwise alerts would
    /// resolve and recorded series would get holes. Returns the awaited group if the current turn must wait too.
    async fn await_inputs(&mut self, host: &impl Host, now_ms: i64) -> Result<Option<Arc<Group>>, Failure> {
        let (group, Some(state)) = (&self.group, &mut self.state) else { return Ok(None) };
        let is_late =
            self.progress.is_some_and(|last| now_ms - group.next_turn(last.turn_ms) >= OUTAGE_MIN_MS);
        let is_behind = (is_late || !state.missed.is_empty()) && !planted(Mistake::SkipInputWait);
        self.waiting_since_ms = is_behind.then(|| self.waiting_since_ms.unwrap_or(now_ms));
        // An input that never catches up must leave time for the missed turns.
        let wait_max_ms = INPUT_WAIT_MAX_MS.max(host.options().catch_up_ms / 4);
        let Some(since_ms) = self.waiting_since_ms.filter(|since_ms| now_ms - since_ms < wait_max_ms) else {
            return Ok(None);
        };
        // Groups that read each other's series do not wait.
        for input in host.groups().into_iter().filter(|other| group.reads(other) && !other.reads(group)) {
            let needed_ms = input.last_turn(group.last_turn(since_ms));
            let stored = Checkpoint::read(host, &input, needed_ms, now_ms + CLOCK_SKEW_MS).await?;
            if stored.is_none_or(|stored| stored.recorded_ms < needed_ms) {
                state.catch_up_from_ms = state.catch_up_from_ms.max(now_ms + RETRY_MS);
                return Ok((is_late && now_ms - since_ms < INPUT_WAIT_MAX_MS).then_some(input));
            }
        }
        self.waiting_since_ms = None;
        Ok(None)
    }

    /// Reads the checkpoint, and drops the state if another node has evaluated a later turn.
    async fn synchronize(&mut self, host: &impl Host, now_ms: i64) -> Result<(), Failure> {
        let oldest_ms = now_ms - self.group.interval_ms - SEARCH_MS;
        let from_ms = self.progress.map_or(oldest_ms, |progress| progress.turn_ms.max(oldest_ms));
        // A day has many checkpoints, so look at the last turns first.
        let recent_ms = from_ms.max(now_ms - 2 * self.group.interval_ms - OUTAGE_MIN_MS);
        let mut stored = Checkpoint::read(host, &self.group, recent_ms, now_ms + CLOCK_SKEW_MS).await?;
        if stored.is_none() && from_ms < recent_ms {
            stored = Checkpoint::read(host, &self.group, from_ms, recent_ms).await?;
        }
        let turn = |checkpoint: Option<Checkpoint>| checkpoint.map(|checkpoint| checkpoint.turn_ms);
        if turn(stored) > turn(self.progress) && !planted(Mistake::KeepOldState) {
            self.state = None;
        }
        if let (Some(state), Some(stored)) = (&mut self.state, stored) {
            state.missed = state.missed.split_off(&(stored.recorded_ms + 1));
        }
        self.progress = self.progress.max(stored);
        Ok(())
    }

    async fn restore(&mut self, host: &impl Host, now_ms: i64) -> Result<(), Failure> {
        let group = self.group.clone();
        let mut rules: Vec<RuleState> = group.rules.iter().map(|_| RuleState::default()).collect();
        let is_recent =
            |progress: &Checkpoint| now_ms - group.next_turn(progress.turn_ms) <= OUTAGE_TOLERANCE_MS;
        if let Some(Checkpoint { turn_ms, .. }) = self.progress.filter(is_recent) {
            let all = match stored::read_alerts(host, &group, turn_ms).await {
                _ if planted(Mistake::SkipRestore) => Vec::new(),
                // The state exceeds a limit. Starting afresh is better than never evaluating again.
                Err(Failure::Permanent(_)) => Vec::new(),
                all => all?,
            };
            let at_ms = turn_ms - group.query_offset_ms(host.options());
            for (rule, alerts) in rules.iter_mut().zip(all).filter(|(_, alerts)| !alerts.0.is_empty()) {
                rule.written =
                    Some(Written { at_ms, series: alerts.series().map(|(labels, _)| labels).collect() });
                rule.alerts = alerts;
                if rule.reserve(host, rule.memory()).is_err() {
                    *rule = RuleState::default();
                }
            }
        }
        self.state =
            Some(State { rules, missed: BTreeSet::new(), catch_up_from_ms: 0, is_stored: true, took_ms: 0 });
        if let Some(Checkpoint { turn_ms, recorded_ms }) = self.progress {
            self.miss(recorded_ms, turn_ms, now_ms - host.options().catch_up_ms);
        }
        Ok(())
    }

    /// Marks the turns in `after_ms + 1..=until_ms` as missed, and gives up those until `oldest_ms`.
    fn miss(&mut self, after_ms: i64, until_ms: i64, oldest_ms: i64) {
        let (group, Some(state)) = (&self.group, &mut self.state) else { return };
        if group.rules.iter().all(|rule| rule.alerting.is_some()) || planted(Mistake::SkipCatchUp) {
            return;
        }
        let given_up_ms = oldest_ms.min(until_ms).max(after_ms);
        let kept = state.missed.split_off(&(oldest_ms + 1));
        let skipped = (group.last_turn(given_up_ms) - group.last_turn(after_ms)) / group.interval_ms;
        self.counts.turns_lost += skipped as u64 + std::mem::replace(&mut state.missed, kept).len() as u64;
        state.missed.extend((group.next_turn(given_up_ms)..=until_ms).step_by(group.interval_ms as usize));
    }

    /// Records missed turns for a while, evaluates the current turn if it is new, and stores the progress.
    async fn evaluate(&mut self, host: &impl Host, began_ms: i64) {
        let (group, before) = (self.group.clone(), self.progress);
        let current_ms = group.last_turn(began_ms);
        let last_ms = before.map_or(current_ms - 1, |progress| progress.turn_ms);
        self.counts.turns_skipped +=
            ((current_ms - group.next_turn(last_ms)) / group.interval_ms).max(0) as u64;
        self.miss(last_ms, current_ms - 1, began_ms - host.options().catch_up_ms);
        let Runner { state: Some(state), counts, .. } = self else { return };

        let slice_end_ms = began_ms + (group.interval_ms / 2).min(CATCH_UP_SLICE_MS);
        while let Some(&turn_ms) = state.missed.first().filter(|_| began_ms >= state.catch_up_from_ms) {
            let is_overtaken = turn_ms < last_ms && !state.missed.contains(&group.next_turn(turn_ms));
            state.turn(host, &group, turn_ms, Kind::Missed { is_overtaken }, counts).await;
            if state.missed.contains(&turn_ms) || host.now_ms() >= slice_end_ms {
                break;
            }
        }

        let mut stored = Ok(());
        if current_ms > last_ms && (before.is_some() || began_ms - current_ms <= FIRST_TURN_AGE_MAX_MS) {
            state.adopt_alerts(host, &group, last_ms).await;
            let kind = Kind::Current { gap_ms: state.missed.first().copied() };
            state.turn(host, &group, current_ms, kind, counts).await;
            let rules = group.rules.iter().zip(&state.rules);
            let samples: Vec<_> = rules
                .flat_map(|(rule, state)| stored::alert_samples(&group, rule, &state.alerts, current_ms))
                .collect();
            if !samples.is_empty() {
                stored = host.write_state(&samples).await;
            }
            state.is_stored = !stored.as_ref().is_err_and(Failure::is_temporary);
        }
        let turn_ms = current_ms.max(last_ms);
        let progress =
            Checkpoint { turn_ms, recorded_ms: state.missed.first().map_or(turn_ms, |first| first - 1) };
        if Some(progress) > before && (state.is_stored || planted(Mistake::CheckpointWithoutState)) {
            stored = stored.and(host.write_state(&[progress.sample(&group)]).await);
        }
        self.problem = stored.err().map(|failure| format!("the group's state cannot be stored: {failure}"));
        self.progress = Some(progress);
    }

    /// Sends the alerts that have changed or were not sent recently. A renewal sends all firing alerts.
    fn notify(&mut self, host: &impl Host, now_ms: i64, is_renewal: bool) {
        let (group, options, Some(state)) = (&self.group, host.options(), &mut self.state) else { return };
        // Runs do not begin exactly on time, and must not miss the resend by a millisecond.
        let sent_before_ms = now_ms - RESEND_MS + group.interval_ms.min(RESEND_MS) / 2;
        let mut notifications = Vec::new();
        for (rule, RuleState { alerts, last, .. }) in group.rules.iter().zip(&mut state.rules) {
            // A stored alert may have fired again since, if its former owner could not store that.
            let may_resolve = !is_renewal && last.as_ref().is_some_and(|last| last.is_computed);
            for (labels, alert) in &mut alerts.0 {
                let is_due = is_renewal || alert.sent_ms.is_none_or(|sent_ms| sent_ms <= sent_before_ms);
                let Some(starts_ms) = alert.fired_ms.filter(|_| is_due && (alert.is_firing() || may_resolve))
                else {
                    continue;
                };
                alert.sent_ms = if is_renewal { alert.sent_ms } else { Some(now_ms) };
                let external = options.external_labels.iter().filter(|(name, _)| labels.get(name).is_none());
                notifications.push(Notification {
                    labels: external.fold(labels.clone(), |labels, (name, value)| labels.with(name, value)),
                    annotations: alert.annotations.clone(),
                    starts_ms,
                    ends_ms: alert.resolved_ms.unwrap_or(now_ms + 4 * group.interval_ms.max(RESEND_MS)),
                    generator_url: options.external_url.clone() + &template::table_link(&rule.expr),
                    expires_ms: now_ms + LIFETIME_MS,
                    is_renewal: is_renewal && !planted(Mistake::RenewBlindly),
                });
            }
        }
        if !notifications.is_empty() {
            host.notify(notifications);
        }
    }

    /// Returns the state for users, or `None` if this node knows nothing that is worth showing.
    pub fn report(&self) -> Option<GroupReport> {
        let mut report = GroupReport { problem: self.problem.clone(), ..GroupReport::default() };
        let Some(state) = &self.state else { return self.problem.is_some().then_some(report) };
        report.turn_ms = self.progress.map(|progress| progress.turn_ms);
        (report.took_ms, report.turns_missed) = (state.took_ms, state.missed.len() as u64);
        let rules = self.group.rules.iter().zip(&state.rules);
        report.rules = rules.map(|(rule, state)| (rule.key, RuleReport::new(state))).collect();
        Some(report)
    }

    /// Returns an estimate of the memory of the state and of its report, in bytes.
    pub fn memory(&self) -> u64 {
        let rule = |rule: &RuleState| 512 + rule.memory();
        self.state
            .iter()
            .map(|state| 16 * state.missed.len() as u64 + state.rules.iter().map(rule).sum::<u64>())
            .sum()
    }
}

impl State {
    /// Adopts the changes that another node stored for the turn `turn_ms`, if an alerting rule failed on this node.
    async fn adopt_alerts(&mut self, host: &impl Host, group: &Group, turn_ms: i64) {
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

    /// Evaluates one turn. It counts as missed if a recording rule fails temporarily.
    async fn turn(&mut self, host: &impl Host, group: &Group, turn_ms: i64, kind: Kind, counts: &mut Counts) {
        let began_ms = host.now_ms();
        let outcomes = turn::evaluate(host, group, &mut self.rules, turn_ms, kind).await;
        let (now_ms, failed) = (host.now_ms(), |outcome: &&Outcome| outcome.failure.is_some());
        counts.evaluations += outcomes.iter().flatten().count() as u64;
        counts.failures += outcomes.iter().flatten().filter(failed).count() as u64;
        let recordings = group.rules.iter().zip(&outcomes).filter(|(rule, _)| rule.alerting.is_none());
        let mut failures = recordings.filter_map(|(_, outcome)| outcome.as_ref()?.failure.as_ref());
        if failures.any(Failure::is_temporary) && !planted(Mistake::SkipCatchUp) {
            self.missed.insert(turn_ms);
            // Retries of a rule that always times out take at most a fifth of the time.
            self.catch_up_from_ms = now_ms + RETRY_MS.max(4 * (now_ms - began_ms).min(RECOVERY_MAX_MS));
        } else if self.missed.remove(&turn_ms) {
            counts.turns_recovered += 1;
        }
        if let Kind::Current { .. } = kind {
            self.took_ms = now_ms - began_ms;
            self.rules.iter_mut().zip(outcomes).for_each(|(rule, outcome)| rule.last = outcome);
        }
    }
}
