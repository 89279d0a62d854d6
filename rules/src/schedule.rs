//! Decides which turn of a group is evaluated next, and when. No I/O.
//!
//! A [`Cause`] postpones a whole turn, but never beyond its *deadline*: the time of the turn plus `rule_wait_max`. The
//! deadline depends on nothing else, so no sequence of causes, restarts or inputs can move it.

use crate::stored::Checkpoint;
use crate::{Group, Options};
use database::Arrivals;
use planted::plant;

/// Maximum age of the first turn of a new group. An older one would alert on conditions that are over.
const FIRST_TURN_AGE_MAX_MS: i64 = 60_000;
/// Maximum part of an outage before a turn that counts towards its length.
const LEAD_MAX_MS: i64 = 60_000;
/// Time for which a turn may wait for an input without being reported. Groups that are due together always wait briefly.
const INPUT_PATIENCE_MS: i64 = 10_000;
/// Limits on the interval at which a postponed turn is checked.
const POLL_MIN_MS: i64 = 250;
const POLL_MAX_MS: i64 = 5_000;

/// A fact in the cluster's own record for which a turn is postponed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Outage,
    Refusal,
    Failover,
    Restore,
    Input,
}

impl Cause {
    pub fn text(self) -> &'static str {
        match self {
            Cause::Outage => "the cluster was down",
            Cause::Refusal => "writes were refused",
            Cause::Failover => "a pair of senders fails over",
            Cause::Restore => "a restore is running",
            Cause::Input => "a rule that it reads has failed or is behind",
        }
    }
}

/// The reason why a group's turns are postponed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub cause: Cause,
    /// The time at which the first postponed turn would have begun.
    pub since_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// No turn is due.
    Idle,
    /// A turn is due, and the decision is repeated at this time.
    Postpone {
        until_ms: i64,
    },
    Evaluate {
        turn_ms: i64,
        was_postponed: bool,
    },
}

/// The start of a group that has no earlier turns.
#[derive(Clone, Copy)]
struct Start {
    loaded_ms: i64,
    /// The time up to which turns were due then.
    due_ms: i64,
}

impl Start {
    fn first_turn(self, group: &Group) -> i64 {
        let newest_ms = group.last_turn(self.due_ms);
        if self.due_ms - newest_ms <= FIRST_TURN_AGE_MAX_MS { newest_ms } else { group.next_turn(newest_ms) }
    }
}

#[derive(Default)]
pub struct Schedule {
    start: Option<Start>,
    /// The time by which turns begin late, so that their samples have arrived.
    delay_ms: i64,
    /// The cause for which senders may still retry, and the end of the time that they get for it.
    retries: Option<(Cause, i64)>,
    wait: Option<Wait>,
    /// The newest turn that was due during a wait.
    postponed_ms: i64,
    /// The age of the oldest due turn when the group began to catch up.
    lag_ms: Option<i64>,
}

impl Schedule {
    pub fn delay_ms(&self) -> i64 {
        self.delay_ms
    }

    pub fn wait(&self) -> Option<Wait> {
        self.wait
    }

    /// Adopts the usual delay of the senders.
    pub fn set_delay(&mut self, group: &Group, options: &Options, usual_ms: i64) {
        plant!(IgnoreLatency, return);
        self.delay_ms = (usual_ms - group.query_offset_ms(options)).clamp(0, options.wait_ms);
    }

    /// Returns whether the group has started on this node, as opposed to being taken over.
    pub fn has_started(&self) -> bool {
        self.start.is_some()
    }

    /// Starts a new group, unless it has already started.
    pub fn start(&mut self, now_ms: i64) {
        self.start.get_or_insert(Start { loaded_ms: now_ms, due_ms: now_ms - self.delay_ms });
    }

    /// Returns the oldest turn that has not been evaluated, or `None` before the start.
    pub fn next_turn(&self, group: &Group, progress: Option<Checkpoint>) -> Option<i64> {
        let first_ms = self.start.map(|start| start.first_turn(group));
        progress.map(|progress| group.next_turn(progress.turn_ms)).max(first_ms)
    }

    /// Returns the reason why the cluster lacks samples of the namespace's senders, if there is one.
    ///
    /// After an outage or refusals, senders get as much time to retry as these lasted.
    pub fn cause(
        &mut self,
        group: &Group,
        options: &Options,
        progress: Checkpoint,
        arrivals: &Arrivals,
        now_ms: i64,
    ) -> Option<Cause> {
        // After a restart of all nodes, only the checkpoint tells when they stopped.
        let earliest_ms = (group.next_turn(progress.recorded_ms) - LEAD_MAX_MS)
            .max(progress.recorded_ms)
            .max(self.start.map_or(0, |start| start.loaded_ms));
        // A later time than the longest wait was set by a wrong clock.
        self.retries.take_if(|(_, until_ms)| !(1..=options.wait_ms).contains(&(*until_ms - now_ms)));
        for (cause, times) in [(Cause::Outage, arrivals.outage()), (Cause::Refusal, arrivals.refusals())] {
            plant!(ForgetOutages, continue);
            let length_ms = (times.end - times.start.max(earliest_ms)).clamp(0, options.wait_ms);
            let until_ms = times.end.min(now_ms) + length_ms;
            if until_ms > self.retries.map_or(now_ms, |(_, until_ms)| until_ms) {
                self.retries = Some((cause, until_ms));
            }
        }

        let refusal = arrivals.awaits_retry(now_ms).then_some(Cause::Refusal);
        let failover = arrivals.is_failing_over(now_ms).then_some(Cause::Failover);
        self.retries.map(|(cause, _)| cause).or(refusal).or(failover)
    }

    /// Decides about the turns from `next_ms` on. `cause` returns the reason for postponing a turn.
    pub fn decide(
        &mut self,
        group: &Group,
        options: &Options,
        next_ms: i64,
        now_ms: i64,
        cause: impl Fn(i64) -> Option<Cause>,
    ) -> Decision {
        let earlier_wait = self.wait.take();
        let earlier_lag_ms = self.lag_ms.take();
        let newest_ms = group.last_turn(now_ms - self.delay_ms);
        if newest_ms < next_ms {
            return Decision::Idle;
        }

        // Several turns are past their deadline only if the cluster could not answer. The newest stands for all.
        let mut turn_ms = next_ms.max(group.last_turn(now_ms - options.wait_ms));
        if let Some(cause) = cause(turn_ms) {
            let deadline_ms = turn_ms + options.wait_ms;
            let since_ms = earlier_wait.map_or(turn_ms + self.delay_ms, |wait| wait.since_ms);
            let is_reported = cause != Cause::Input || now_ms - since_ms >= INPUT_PATIENCE_MS;
            if is_reported && now_ms < newest_ms + options.wait_ms {
                self.wait = Some(Wait { cause, since_ms });
                self.postponed_ms = newest_ms;
            }
            if now_ms < deadline_ms {
                let poll_ms = ((now_ms - since_ms) / 4).clamp(POLL_MIN_MS, POLL_MAX_MS);
                return Decision::Postpone { until_ms: deadline_ms.min(now_ms + poll_ms) };
            }
        } else if turn_ms < newest_ms {
            self.lag_ms = earlier_lag_ms.or(Some(now_ms - turn_ms));
            // As in Prometheus, a group that takes longer than its interval skips turns instead of paging ever later.
            let is_too_slow = Some(now_ms - turn_ms - group.interval_ms) > self.lag_ms;
            if is_too_slow && cause(newest_ms).is_none() {
                self.lag_ms = Some(0);
                turn_ms = newest_ms;
            }
        }
        Decision::Evaluate { turn_ms, was_postponed: turn_ms <= self.postponed_ms }
    }
}
