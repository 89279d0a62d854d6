//! Decides when one node evaluates a group, which turns it evaluates, and when it notifies.

use crate::inputs::Inputs;
use crate::notification::{LIFETIME_MS, RESEND_MS};
use crate::report::{GroupReport, RuleReport};
use crate::schedule::{Cause, Decision, Schedule};
use crate::state::{RETRY_MS, State, TAKEOVER_MAX_MS, TAKEOVER_MIN_MS};
use crate::stored::{self, CLOCK_SKEW_MS, Checkpoint};
use crate::turn::{Kind, RuleState, Written};
use crate::{Ending, Failure, Group, Host, Notification, Role, template};
use model::Labels;
use planted::plant;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time before the last turn within which a checkpoint is looked for.
const SEARCH_MS: i64 = 86_400_000;
/// Maximum interruption after which alerts are restored, as in Prometheus.
const OUTAGE_TOLERANCE_MS: i64 = 3_600_000;
/// Duration of a run from which the checkpoint is read again before notifying.
const FENCE_MS: i64 = 5_000;

/// The work of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Evaluations of single rules, and the failed ones among them.
    pub evaluations: u64,
    pub failures: u64,
    /// Turns that were evaluated after a postponement, and their evaluations.
    pub turns_postponed: u64,
    pub incomplete: u64,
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
    /// The time before which no run is due.
    paused_until_ms: i64,
    schedule: Schedule,
    /// The time before which the next turn is postponed.
    postponed_until_ms: i64,
    /// Whether a restore postpones the turns.
    pub(crate) awaits_restore: bool,
    /// The time of the last renewal.
    renewed_ms: i64,
    /// The reason why the last run could not evaluate or store its turn.
    problem: Option<String>,
    counts: Counts,
}

/// Returns the time after which an Alertmanager resolves an alert that is not sent again.
fn lifetime_ms(group: &Group) -> i64 {
    4 * group.interval_ms.max(RESEND_MS)
}

impl Runner {
    pub fn new(group: Arc<Group>, now_ms: i64) -> Runner {
        Runner {
            group,
            created_ms: now_ms,
            progress: None,
            state: None,
            paused_until_ms: 0,
            schedule: Schedule::default(),
            postponed_until_ms: 0,
            awaits_restore: false,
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
            // A rule with other labels ends the former series in its first turn, so that no sum has both.
            let by_name = BTreeMap::from_iter(
                old.rules
                    .iter()
                    .filter(|rule| removed.contains_key(&rule.key))
                    .map(|rule| (&rule.name, rule.key)),
            );
            for (rule, state) in
                self.group.rules.iter().zip(rules).filter(|(_, state)| state.written.is_none())
            {
                state.written = by_name.get(&rule.name).and_then(|key| removed.remove(key)?.written);
            }
        }
        Ending {
            interval_ms: old.interval_ms,
            written: removed.into_values().filter_map(|rule| rule.written).collect(),
            closed: None,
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
        let has_alerts = self.group.has_alerts();
        let turn_ms =
            self.progress.filter(|_| has_alerts).map(|progress| self.group.next_turn(progress.turn_ms));
        Ending {
            interval_ms: self.group.interval_ms,
            written: written.collect(),
            closed: Some(self.group).zip(turn_ms),
        }
    }

    /// Returns the time from which [`Runner::run`] has work to do.
    pub fn due_ms(&self, role: Role) -> i64 {
        let due_ms = match (role, &self.state) {
            (Role::Standby, _) => self.takeover_ms(),
            (Role::Owner, Some(state)) => {
                let catch_up_ms = if state.missed.is_empty() || self.awaits_restore {
                    i64::MAX
                } else {
                    state.catch_up_from_ms.max(state.retry_ms)
                };
                catch_up_ms.min(self.turn_due_ms())
            }
            (Role::Owner, None) => 0,
        };
        due_ms.max(self.paused_until_ms)
    }

    /// Returns the time at which the owner decides about the next turn.
    fn turn_due_ms(&self) -> i64 {
        self.postponed_until_ms.max(self.turn_start_ms())
    }

    /// Returns the time at which the next turn begins if nothing postpones it.
    fn turn_start_ms(&self) -> i64 {
        let next_ms = self.schedule.next_turn(&self.group, self.progress).unwrap_or(self.created_ms);
        next_ms + self.schedule.delay_ms()
    }

    /// Returns the time from which the standby evaluates, unless the owner has made progress.
    fn takeover_ms(&self) -> i64 {
        plant!(SkipTakeover, return i64::MAX);
        let patience_ms = self.group.interval_ms.clamp(TAKEOVER_MIN_MS, TAKEOVER_MAX_MS);

        // After a postponement the owner goes first, unless it has left the last turn to this node.
        match self.state {
            Some(_) => self.postponed_until_ms.max(self.turn_start_ms() + patience_ms),
            None => self.turn_due_ms() + patience_ms,
        }
    }

    /// Evaluates the oldest turn that is due, unless it is postponed or another node has done so.
    pub async fn run(&mut self, host: &impl Host, role: Role) -> Counts {
        if let Err(failure) = self.advance(host, role).await {
            let now_ms = host.now_ms();
            self.paused_until_ms = now_ms + RETRY_MS;
            self.problem = Some(format!("the group's state cannot be read: {failure}"));
            plant!(SkipRenewal, self.renewed_ms = now_ms);
            if now_ms - self.renewed_ms >= RESEND_MS / 2 {
                self.renewed_ms = now_ms;
                let alerting = self.group.rules.iter().filter(|rule| rule.alerting.is_some());
                host.renew(
                    alerting.map(|rule| template::table_link(&rule.expr)).collect(),
                    lifetime_ms(&self.group),
                );
                plant!(RenewBlindly, self.notify(host, now_ms));
            }
        }
        std::mem::take(&mut self.counts)
    }

    async fn advance(&mut self, host: &impl Host, role: Role) -> Result<(), Failure> {
        let began_ms = host.now_ms();
        self.synchronize(host, began_ms).await?;
        self.problem = None;
        let cause = self.observe(host, began_ms).await;
        if role == Role::Standby && began_ms < self.takeover_ms() {
            return Ok(());
        }

        let inputs = self.inputs(host, cause).await?;
        let next_ms =
            self.schedule.next_turn(&self.group, self.progress).expect("BUG: the group has not started");
        let cause_of = |turn_ms| cause.or(inputs.are_behind(turn_ms).then_some(Cause::Input));
        let decision = self.schedule.decide(&self.group, host.options(), next_ms, began_ms, cause_of);
        let mut current_ms = None;
        match decision {
            Decision::Idle => {}
            Decision::Postpone { until_ms } => self.postponed_until_ms = until_ms,
            Decision::Evaluate { turn_ms, was_postponed } => {
                current_ms = Some(turn_ms);
                self.state.take_if(|state| state.is_provisional);
                if was_postponed {
                    self.counts.turns_postponed += 1;
                    self.counts.incomplete += self.group.rules.len() as u64;
                }
            }
        }
        if self.state.is_none() {
            // The owner has postponed the turn too.
            if role == Role::Standby && current_ms.is_none() {
                return Ok(());
            }
            self.restore(host, began_ms, self.awaits_restore && current_ms.is_none()).await?;
        }

        // A new checkpoint would hide the one that a restore brings.
        if current_ms.is_some() || !self.awaits_restore {
            let recordable_ms = self.recordable_ms(host, cause, &inputs);
            self.evaluate(host, next_ms, current_ms, recordable_ms).await;
        }
        if let (Some(state), Some(progress)) = (&mut self.state, self.progress) {
            state.adopt_resolutions(host, &self.group, progress.turn_ms).await;
        }

        let now_ms = host.now_ms();
        plant!(SkipFence, let began_ms = now_ms);
        if now_ms - began_ms >= FENCE_MS {
            self.synchronize(host, now_ms).await?;
        }
        self.notify(host, now_ms);
        Ok(())
    }

    /// Updates the schedule. Returns the cause that postpones all turns, if there is one.
    async fn observe(&mut self, host: &impl Host, now_ms: i64) -> Option<Cause> {
        let arrivals = host.arrivals().await;
        let progress = self.progress.filter(|progress| !progress.is_closed());
        // A restart of all nodes forgets the usual delay, so a group from before it relies on the first writes.
        let is_resumed = progress.is_some() && !self.schedule.has_started();
        let usual_ms =
            arrivals.usual_delay_ms(now_ms).or(is_resumed.then(|| arrivals.recent_delay_ms(now_ms)));
        self.schedule.set_delay(&self.group, host.options(), usual_ms.unwrap_or(0));
        if progress.is_none() {
            self.schedule.start(now_ms);
        }
        if self.awaits_restore {
            return Some(Cause::Restore);
        }
        self.schedule.cause(&self.group, host.options(), progress?, &arrivals, now_ms)
    }

    /// Returns the progress of the rules that the group reads. It is not read if `cause` alone decides.
    async fn inputs(&self, host: &impl Host, cause: Option<Cause>) -> Result<Inputs, Failure> {
        let has_missed = self.state.as_ref().is_some_and(|state| !state.missed.is_empty());
        if cause.is_some() && !has_missed {
            return Ok(Inputs::new(host));
        }
        let mut inputs = Inputs::read(host, &self.group, self.created_ms).await?;
        if let Some(turn_ms) = self.state.as_ref().and_then(|state| state.missed_input(&self.group)) {
            inputs.expect(turn_ms);
        }
        Ok(inputs)
    }

    /// Returns the time up to which missed turns may be recorded.
    ///
    /// No alert is evaluated in them, and their samples cannot be corrected. So they wait first for the senders and
    /// then for their inputs, each for at most `rule_wait_max`.
    fn recordable_ms(&mut self, host: &impl Host, cause: Option<Cause>, inputs: &Inputs) -> i64 {
        let state = self.state.as_mut().expect("BUG: the state is not restored");
        if state.missed.is_empty() || cause == Some(Cause::Restore) {
            state.complete_ms = host.now_ms();
        }
        let waited_ms = host.now_ms() - state.complete_ms;
        let wait_ms = host.options().wait_ms;
        if cause.is_some() && waited_ms < wait_ms {
            i64::MIN
        } else if waited_ms / 2 < wait_ms {
            inputs.recorded_ms()
        } else {
            i64::MAX
        }
    }

    /// Reads the checkpoint, and drops the state if another node has evaluated a later turn.
    async fn synchronize(&mut self, host: &impl Host, now_ms: i64) -> Result<(), Failure> {
        let oldest_ms = now_ms - self.group.interval_ms - SEARCH_MS;
        let from_ms = self.progress.map_or(oldest_ms, |progress| progress.turn_ms.max(oldest_ms));
        // A day has many checkpoints, so look at the last turns first.
        let recent_ms = from_ms.max(now_ms - 2 * self.group.interval_ms - CLOCK_SKEW_MS);
        let mut stored = Checkpoint::read(host, &self.group, recent_ms, now_ms + CLOCK_SKEW_MS).await?;
        if stored.is_none() && from_ms < recent_ms {
            stored = Checkpoint::read(host, &self.group, from_ms, recent_ms).await?;
        }
        let turn = |checkpoint: Option<Checkpoint>| checkpoint.map(|checkpoint| checkpoint.turn_ms);
        plant!(KeepOldState, self.progress = self.progress.max(stored));
        if turn(stored) > turn(self.progress) {
            self.state = None;
        }
        if let (Some(state), Some(stored)) = (&mut self.state, stored) {
            state.missed = state.missed.split_off(&(stored.recorded_ms + 1));
        }
        self.progress = self.progress.max(stored);
        Ok(())
    }

    async fn restore(&mut self, host: &impl Host, now_ms: i64, is_provisional: bool) -> Result<(), Failure> {
        let group = self.group.clone();
        let mut rules: Vec<RuleState> = group.rules.iter().map(|_| RuleState::default()).collect();
        let tolerance_ms = OUTAGE_TOLERANCE_MS.max(2 * host.options().wait_ms);
        let is_recent = |progress: &Checkpoint| now_ms - group.next_turn(progress.turn_ms) <= tolerance_ms;
        if let Some(Checkpoint { turn_ms, .. }) = self.progress.filter(is_recent) {
            let all = match stored::read_alerts(host, &group, turn_ms).await {
                // The state exceeds a limit. Starting afresh is better than never evaluating again.
                Err(Failure::Permanent(_)) => Vec::new(),
                all => all?,
            };
            plant!(SkipRestore, let all = Vec::new());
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
            Some(State { rules, complete_ms: now_ms, is_provisional, is_stored: true, ..State::default() });
        if let Some(Checkpoint { turn_ms, recorded_ms }) = self.progress {
            self.miss(recorded_ms, turn_ms, now_ms - host.options().catch_up_ms);
        }
        Ok(())
    }

    /// Marks the turns in `after_ms + 1..=until_ms` as missed, and gives up those until `oldest_ms`.
    fn miss(&mut self, after_ms: i64, until_ms: i64, oldest_ms: i64) {
        let (group, Some(state)) = (&self.group, &mut self.state) else { return };
        plant!(SkipCatchUp, return);
        if group.rules.iter().all(|rule| rule.alerting.is_some()) {
            return;
        }
        let given_up_ms = oldest_ms.min(until_ms).max(after_ms);
        let kept = state.missed.split_off(&(oldest_ms + 1));
        let skipped = (group.last_turn(given_up_ms) - group.last_turn(after_ms)) / group.interval_ms;
        self.counts.turns_lost += skipped as u64 + std::mem::replace(&mut state.missed, kept).len() as u64;
        state.missed.extend((group.next_turn(given_up_ms)..=until_ms).step_by(group.interval_ms as usize));
    }

    /// Records missed turns for a while, evaluates the turn `current_ms` if there is one, and stores the progress.
    async fn evaluate(
        &mut self,
        host: &impl Host,
        next_ms: i64,
        current_ms: Option<i64>,
        recordable_ms: i64,
    ) {
        let group = self.group.clone();
        let before = self.progress;
        let last_ms = before.map_or(next_ms - group.interval_ms, |progress| progress.turn_ms);
        let turn_ms = current_ms.unwrap_or(last_ms);
        self.counts.turns_skipped += ((turn_ms - next_ms) / group.interval_ms).max(0) as u64;
        self.miss(last_ms, turn_ms - 1, host.now_ms() - host.options().catch_up_ms);
        let Runner { state: Some(state), counts, .. } = self else { return };

        state.catch_up(host, &group, last_ms, recordable_ms, counts).await;
        let mut stored = Ok(());
        if current_ms.is_some() {
            state.adopt_alerts(host, &group, last_ms).await;
            let kind = Kind::Current { gap_ms: state.missed.first().copied() };
            state.turn(host, &group, turn_ms, kind, counts).await;
            let rules = group.rules.iter().zip(&state.rules);
            let samples: Vec<_> = rules
                .flat_map(|(rule, state)| stored::alert_samples(&group, rule, &state.alerts, turn_ms))
                .collect();
            if !samples.is_empty() {
                stored = host.write_state(&samples).await;
            }
            state.is_stored = !stored.as_ref().is_err_and(Failure::is_temporary);
        }
        let progress =
            Checkpoint { turn_ms, recorded_ms: state.missed.first().map_or(turn_ms, |first| first - 1) };
        assert!(progress.recorded_ms <= turn_ms, "BUG: a checkpoint vouches for a turn that has not run");
        plant!(CheckpointWithoutState, state.is_stored = true);
        if Some(progress) > before && state.is_stored {
            stored = stored.and(host.write_state(&[progress.sample(&group)]).await);
        }
        self.problem = stored.err().map(|failure| format!("the group's state cannot be stored: {failure}"));
        self.progress = Some(progress);
    }

    /// Sends the alerts that have changed or were not sent recently.
    fn notify(&mut self, host: &impl Host, now_ms: i64) {
        let (group, options, Some(state)) = (&self.group, host.options(), &mut self.state) else { return };
        // Runs do not begin exactly on time, and must not miss the resend by a millisecond.
        let sent_before_ms = now_ms - RESEND_MS + group.interval_ms.min(RESEND_MS) / 2;
        let mut notifications = Vec::new();
        for (rule, RuleState { alerts, last, .. }) in group.rules.iter().zip(&mut state.rules) {
            // A stored alert may have fired again since, if its former owner could not store that.
            let may_resolve = last.as_ref().is_some_and(|last| last.is_computed);
            for (labels, alert) in &mut alerts.0 {
                let is_due = alert.sent_ms.is_none_or(|sent_ms| sent_ms <= sent_before_ms);
                let Some(starts_ms) = alert.fired_ms.filter(|_| is_due && (alert.is_firing() || may_resolve))
                else {
                    continue;
                };
                alert.sent_ms = Some(now_ms);
                let external = options.external_labels.iter().filter(|(name, _)| labels.get(name).is_none());
                notifications.push(Notification {
                    labels: external.fold(labels.clone(), |labels, (name, value)| labels.with(name, value)),
                    annotations: alert.annotations.clone(),
                    starts_ms,
                    ends_ms: alert.resolved_ms.unwrap_or(now_ms + lifetime_ms(group)),
                    generator_url: options.external_url.clone() + &template::table_link(&rule.expr),
                    expires_ms: now_ms + LIFETIME_MS,
                    is_renewal: false,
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
        report.rules =
            rules.map(|(rule, state)| (rule.key, RuleReport::new(state, self.schedule.wait()))).collect();
        report.delay_ms = self.schedule.delay_ms();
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
