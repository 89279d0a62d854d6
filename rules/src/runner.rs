//! Decides when one node evaluates a group, which turns it evaluates, and when it notifies.

use crate::notification::{LIFETIME_MS, RESEND_MS};
use crate::report::{GroupReport, RuleReport};
use crate::state::{RETRY_MS, State};
use crate::stored::{self, Checkpoint};
use crate::turn::{Kind, RuleState, Written};
use crate::wait::{Cause, Causes, OUTAGE_MAX_MS, OUTAGE_MIN_MS, Wait, Waits};
use crate::{Ending, Failure, Group, Host, Notification, Role, template};
use database::Arrivals;
use model::Labels;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Time before the last turn within which a checkpoint is looked for.
const SEARCH_MS: i64 = OUTAGE_MAX_MS;
/// Allowance for the clock of the node that wrote a checkpoint.
const CLOCK_SKEW_MS: i64 = 60_000;
/// Maximum interruption after which alerts are restored, as in Prometheus.
const OUTAGE_TOLERANCE_MS: i64 = 3_600_000;
/// Maximum delay of a turn for a wait that has just begun. Most waits are shorter, and then cost alerts no turn.
const PATIENCE_MAX_MS: i64 = 15_000;
/// Maximum age of the first turn of a new group. An older one would alert on conditions that are over.
const FIRST_TURN_AGE_MAX_MS: i64 = 60_000;
/// Duration of a run from which the checkpoint is read again before notifying.
const FENCE_MS: i64 = 5_000;

/// The work of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Evaluations of single rules, and the failed ones among them.
    pub evaluations: u64,
    pub failures: u64,
    /// Evaluations that had to wait for samples.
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
    /// The time by which turns begin late, so that their samples have arrived, and the time at which it was measured.
    latency_ms: i64,
    measured_ms: i64,
    /// The time of the last renewal.
    renewed_ms: i64,
    /// The reason why the last run could not evaluate or store its turn.
    problem: Option<String>,
    counts: Counts,
}

/// The knowledge of one run about the samples that are still to come.
struct Input {
    wait: Option<Wait>,
    /// The metrics of other groups that lack a turn before the current one.
    behind: BTreeSet<String>,
    /// The time up to which those groups have recorded the input of the turns.
    recorded_ms: i64,
    /// Whether no group lacks a turn, even if the wait for it is over.
    is_recorded: bool,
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
            latency_ms: 0,
            measured_ms: now_ms,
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
        let due_ms = match (role, &self.state, self.progress) {
            (Role::Standby, ..) => self.takeover_ms(),
            (Role::Owner, Some(state), Some(progress)) => {
                let catch_up_ms = if state.missed.is_empty() {
                    i64::MAX
                } else {
                    state.catch_up_from_ms.max(state.retry_ms)
                };
                catch_up_ms.min(self.group.next_turn(progress.turn_ms) + self.latency_ms)
            }
            (Role::Owner, ..) => 0,
        };
        due_ms.max(self.paused_until_ms)
    }

    /// Returns the time from which the standby evaluates, unless the owner has made progress.
    fn takeover_ms(&self) -> i64 {
        let overdue_ms =
            self.progress.map_or(self.created_ms, |progress| self.group.next_turn(progress.turn_ms));
        plant!(SkipTakeover, return i64::MAX);
        overdue_ms + self.latency_ms + self.group.interval_ms.clamp(15_000, 60_000)
    }

    /// Evaluates the turns that are due, unless another node has done so.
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
        let arrivals = host.arrivals().await;
        self.follow_latency(host, arrivals.latency_ms(), began_ms);
        if role == Role::Standby && began_ms < self.takeover_ms() {
            return Ok(());
        }
        if self.state.is_none() {
            self.restore(host, &arrivals, began_ms).await?;
        }
        let current_ms = self.group.last_turn(began_ms - self.latency_ms);
        let input = self.input(host, &arrivals, began_ms, current_ms).await?;
        let patience_ms = (self.group.interval_ms / 2).min(PATIENCE_MAX_MS);
        let since_ms = input.wait.map(|wait| wait.since_ms.min(current_ms + self.latency_ms));
        if self.progress.is_some_and(|progress| progress.turn_ms < current_ms)
            && since_ms.is_some_and(|since_ms| began_ms - since_ms < patience_ms)
        {
            self.paused_until_ms = began_ms + (patience_ms / 4).min(RETRY_MS / 2);
            return Ok(());
        }
        self.evaluate(host, began_ms, current_ms, input).await;
        let now_ms = host.now_ms();
        plant!(SkipFence, let began_ms = now_ms);
        if now_ms - began_ms >= FENCE_MS {
            self.synchronize(host, now_ms).await?;
        }
        self.notify(host, now_ms);
        Ok(())
    }

    /// Adopts the usual delay of the senders. It falls slowly, so that no turn is skipped.
    fn follow_latency(&mut self, host: &impl Host, usual_ms: i64, now_ms: i64) {
        plant!(IgnoreLatency, return);
        let wanted_ms =
            (usual_ms - self.group.query_offset_ms(host.options())).clamp(0, host.options().wait_ms);
        self.latency_ms = wanted_ms.max(self.latency_ms - (now_ms - self.measured_ms).max(0) / 2);
        self.measured_ms = now_ms;
    }

    /// Finds out whether the senders, or the groups whose series this one reads, still owe samples.
    async fn input(
        &mut self,
        host: &impl Host,
        arrivals: &Arrivals,
        now_ms: i64,
        current_ms: i64,
    ) -> Result<Input, Failure> {
        let group = &self.group;
        let options = host.options();
        let state = self.state.as_mut().expect("BUG: the state is not restored");
        let wait = state.causes.wait(arrivals, now_ms, group.interval_ms, options.wait_ms);
        let mut input = Input { wait, behind: BTreeSet::new(), recorded_ms: i64::MAX, is_recorded: true };
        // Groups that read each other's series do not wait.
        for other in host.groups().into_iter().filter(|other| group.reads(other) && !other.reads(group)) {
            let lead_ms = (group.query_offset_ms(options) - other.query_offset_ms(options)).max(0);
            let from_ms = other.last_turn(current_ms - lead_ms) - other.interval_ms - OUTAGE_MIN_MS;
            let stored = Checkpoint::read(host, &other, from_ms, now_ms + CLOCK_SKEW_MS).await?;
            let lacking_ms = stored.map_or(0, |stored| other.next_turn(stored.recorded_ms) + lead_ms);
            if lacking_ms <= current_ms {
                input.is_recorded = false;
                input.behind.extend(other.recorded.iter().cloned());
                input.recorded_ms = input.recorded_ms.min(lacking_ms - 1);
            }
        }
        // The other groups wait for the senders too, so the bound for them begins afterwards.
        let is_behind = wait.is_none() && !(input.behind.is_empty() && state.missed.is_empty());
        match state.causes.bound(Cause::Input, is_behind.then_some(now_ms), now_ms, options.wait_ms) {
            Some(since_ms) if !input.behind.is_empty() => {
                input.wait = Some(Wait { cause: Cause::Input, since_ms, is_blind: true })
            }
            None if is_behind => input = Input { behind: BTreeSet::new(), recorded_ms: i64::MAX, ..input },
            _ => {}
        }
        Ok(input)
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

    async fn restore(&mut self, host: &impl Host, arrivals: &Arrivals, now_ms: i64) -> Result<(), Failure> {
        let group = self.group.clone();
        let mut rules: Vec<RuleState> = group.rules.iter().map(|_| RuleState::default()).collect();
        let is_recent =
            |progress: &Checkpoint| now_ms - group.next_turn(progress.turn_ms) <= OUTAGE_TOLERANCE_MS;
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
        let mut causes = Causes::default();
        if let Some(Checkpoint { turn_ms, .. }) = self.progress {
            let from_ms = turn_ms - host.options().wait_ms.min(SEARCH_MS) - group.interval_ms;
            let mut all = Checkpoint::read_all(host, &group, from_ms, turn_ms).await?;
            if all.first().is_some_and(|first| first.turn_ms > from_ms + group.interval_ms) {
                all.splice(..0, Checkpoint::read(host, &group, from_ms - SEARCH_MS, from_ms).await?);
            }
            for one in all {
                causes.serve(one.turn_ms + self.latency_ms, group.interval_ms);
            }
            causes.resume(arrivals, now_ms);
        }
        self.state = Some(State { rules, causes, is_stored: true, ..State::default() });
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

    /// Records missed turns for a while, evaluates the current turn if it is new, and stores the progress.
    async fn evaluate(&mut self, host: &impl Host, began_ms: i64, current_ms: i64, input: Input) {
        let group = self.group.clone();
        let before = self.progress;
        let is_recent = began_ms - self.latency_ms - current_ms <= FIRST_TURN_AGE_MAX_MS;
        let last_ms = before.map_or(current_ms - 1, |progress| progress.turn_ms);
        self.counts.turns_skipped +=
            ((current_ms - group.next_turn(last_ms)) / group.interval_ms).max(0) as u64;
        self.miss(last_ms, current_ms - 1, began_ms - host.options().catch_up_ms);
        let Runner { state: Some(state), counts, .. } = self else { return };

        let namespace = input.wait.filter(|wait| wait.cause != Cause::Input);
        let complete_ms = if namespace.is_some() { i64::MIN } else { input.recorded_ms };
        state.catch_up(host, &group, last_ms, complete_ms, counts).await;
        if input.is_recorded && state.missed.is_empty() {
            state.causes.end(Cause::Input);
        }
        let mut stored = Ok(());
        if current_ms > last_ms && (before.is_some() || is_recent) {
            state.adopt_alerts(host, &group, last_ms).await;
            let mut waits = Waits { namespace, behind: input.behind };
            if namespace.is_none()
                && !state.missed.is_empty()
                && state
                    .causes
                    .bound(Cause::Input, Some(began_ms), began_ms, host.options().wait_ms)
                    .is_some()
            {
                waits.behind.extend(state.behind(&group));
            }
            let kind = Kind::Current { gap_ms: state.missed.first().copied() };
            state.turn(host, &group, current_ms, kind, waits, counts).await;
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
        assert!(progress.recorded_ms <= turn_ms, "BUG: a checkpoint vouches for a turn that has not run");
        plant!(CheckpointWithoutState, state.is_stored = true);
        if Some(progress) > before && state.is_stored {
            stored = stored.and(host.write_state(&[progress.sample(&group)]).await);
            if !stored.as_ref().is_err_and(Failure::is_temporary) {
                state.causes.serve(began_ms, group.interval_ms);
            }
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
