//! The grace period of the retentions that are shorter than the longest one.
//!
//! Storage removes only what the longest retention has expired. Other expired samples are removed by deletions, which
//! all replicas apply alike. The leader counts running time in *rounds* of one grace period. At the end of a round, it
//! deletes the samples that were expired throughout it.

use crate::layout;
use crate::wire::Plain;
use prost::Message;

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
                *round = Round { previous_ms: Some(round.earliest_ms), skipped, ..begun };
            }
            Some(round) if step.after == round.steps => {
                (round.steps, round.ran_ms) = (begun.steps, round.ran_ms.saturating_add(step.elapsed_ms));
                round.earliest_ms = round.earliest_ms.min(step.now_ms);
            }
            _ => {}
        }
    }

    /// Records that the retention of `namespace` has changed.
    pub fn mark(&mut self, namespace: &str) {
        if let Err(at) = self.changed.binary_search_by(|name| name.as_str().cmp(namespace)) {
            self.changed.insert(at, namespace.to_owned());
        }
    }
}

layout! {
    Step as Plain: |step, out| out.message(step), |input| input.message();
}
