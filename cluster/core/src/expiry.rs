//! The grace period of the retentions that are shorter than the longest one.
//!
//! Storage removes only what the longest retention has expired. Other expired samples are removed by deletions, which
//! all replicas apply alike. The leader counts running time in *rounds* of one grace period. At the end of a round, it
//! deletes the samples that were expired throughout it.

use crate::layout;
use crate::wire::Plain;
use model::downsample::floor_day;
use planted::plant;
use prost::Message;

/// Maximum running time between the steps of a round. A restart loses that much.
const STEP_MS_MAX: u64 = 15 * 60_000;
/// Number of steps per grace period while a change of a retention waits for it.
const STEPS: u64 = 24;

/// The current round. Times are wall-clock times of leaders whose clocks were not in doubt.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Round {
    /// Number of steps so far, in all rounds.
    #[prost(uint64, tag = "1")]
    pub steps: u64,
    /// Running time since the round began.
    #[prost(uint64, tag = "2")]
    pub ran_ms: u64,
    /// The earliest time that was read in this round.
    #[prost(sint64, tag = "3")]
    pub earliest_ms: i64,
    /// `earliest_ms` of the previous round.
    #[prost(sint64, optional, tag = "4")]
    pub previous_ms: Option<i64>,
    /// The namespaces that were created or got another retention in this round, sorted. It deletes nothing of them.
    #[prost(string, repeated, tag = "5")]
    pub changed: Vec<String>,
    /// `changed` of the previous round.
    #[prost(string, repeated, tag = "6")]
    pub skipped: Vec<String>,
    /// [`Step::postpones`] of the previous round's end.
    #[prost(bool, tag = "7")]
    pub is_postponed: bool,
}

/// Advances the round, or begins the first.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Step {
    /// The current [`Round::steps`], or 0. Otherwise the step is ignored, so that no time is counted twice.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    #[prost(uint64, tag = "2")]
    pub elapsed_ms: u64,
    #[prost(sint64, tag = "3")]
    pub now_ms: i64,
    /// Whether the round's deletions are committed, and the next round begins.
    #[prost(bool, tag = "4")]
    pub ends: bool,
    /// Whether expired summaries were left for the next round, because a coarser tier may still need them.
    #[prost(bool, tag = "5")]
    pub postpones: bool,
}

impl Round {
    /// Applies `step` to the current round, if there is one.
    pub fn advance(round: &mut Option<Round>, step: &Step) {
        let begun =
            Round { steps: step.after.saturating_add(1), earliest_ms: step.now_ms, ..Round::default() };
        match round {
            None if step.after == 0 => *round = Some(begun),
            Some(round) if step.after == round.steps && step.ends => {
                let skipped = std::mem::take(&mut round.changed);
                *round = Round {
                    previous_ms: Some(round.earliest_ms),
                    skipped,
                    is_postponed: step.postpones,
                    ..begun
                };
            }
            Some(round) if step.after == round.steps => {
                (round.steps, round.ran_ms) = (begun.steps, round.ran_ms.saturating_add(step.elapsed_ms));
                round.earliest_ms = round.earliest_ms.min(step.now_ms);
            }
            _ => {}
        }
    }

    /// Returns the horizon that a namespace may have once its samples are summarized: the end of the last day that was
    /// expired throughout the previous round.
    pub fn horizon_due(&self, namespace: &str, retention_ms: i64) -> Option<i64> {
        Some(floor_day(self.expired_at(namespace)?.saturating_sub(retention_ms)))
    }

    /// Returns a time that is a whole grace period ago, unless the settings of `namespace` have changed since.
    pub fn expired_at(&self, namespace: &str) -> Option<i64> {
        let time_ms = self.previous_ms?.min(self.earliest_ms);
        plant!(SkipHorizonGrace, return Some(time_ms));
        (!self.is_waiting(namespace)).then_some(time_ms)
    }

    /// Returns whether data of `namespace` may be waiting for the grace period of a change.
    pub fn is_waiting(&self, namespace: &str) -> bool {
        let lists = |names: &[String]| names.binary_search_by(|name| name.as_str().cmp(namespace)).is_ok();
        self.previous_ms.is_none() || lists(&self.changed) || lists(&self.skipped)
    }

    /// Records that the retention of `namespace` has changed.
    pub fn mark(&mut self, namespace: &str) {
        if let Err(at) = self.changed.binary_search_by(|name| name.as_str().cmp(namespace)) {
            self.changed.insert(at, namespace.to_owned());
        }
    }
}

/// Measures the running time between steps on the leader.
#[derive(Debug, Default)]
pub struct Pacer {
    /// The current [`Round::steps`], and the running time when this node first saw it.
    counting: Option<(u64, u64)>,
}

impl Pacer {
    /// Returns the step that is due. `now_ms` is `None` unless this node leads and its clock is not in doubt.
    pub fn next(
        &mut self,
        round: Option<&Round>,
        now_ms: Option<i64>,
        running_ms: u64,
        grace_ms: u64,
    ) -> Option<Step> {
        let after = round.map_or(0, |round| round.steps);
        self.counting.take_if(|(step, _)| *step != after || now_ms.is_none());
        let step = Step { after, now_ms: now_ms?, ..Step::default() };
        let since_ms = self.counting.get_or_insert((after, running_ms)).1;
        let Some(round) = round else { return Some(step) };
        let is_awaited = round.previous_ms.is_none() || round.changed.len() + round.skipped.len() > 0;
        let elapsed_ms = if is_awaited { (grace_ms / STEPS).clamp(1000, STEP_MS_MAX) } else { STEP_MS_MAX };
        let ends = round.ran_ms >= grace_ms.max(1);
        (ends || running_ms >= since_ms + elapsed_ms).then_some(Step { elapsed_ms, ends, ..step })
    }
}

layout! {
    Step as Plain: |step, out| out.message(step), |input| input.message();
}
