//! The order of all removals, and their preconditions. No I/O.
//!
//! ```text
//! roll up ─► move the horizon of the summaries ─► delete hidden samples ─► delete hidden summaries
//! ```
//!
//! Invariant: each stage removes only what the earlier ones no longer need, so a stage that waits holds up no later one.

use super::expiry;
use crate::namespace::Namespace;
use cluster_core::view::View;
use model::downsample::floor_day;
use model::{Deletion, Lane};
use storage::Removal;

/// The authority for removals.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// The leader removes the data that was due for a whole grace period. It deletes when the round is ending, which
    /// has this number of steps.
    Grace { ending: Option<u64> },
    /// An administrator removes everything that is due now.
    Purge,
    /// Like a purge in which every step succeeds.
    Preview,
}

#[derive(Clone, Copy)]
pub(super) struct Order {
    pub mode: Mode,
    pub now_ms: i64,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Stage {
    RollUp,
    MoveHorizon,
    DeleteSamples,
    DeleteSummaries,
}

pub(super) const STAGES: [Stage; 4] =
    [Stage::RollUp, Stage::MoveHorizon, Stage::DeleteSamples, Stage::DeleteSummaries];

#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub stage: Stage,
    /// Whether a majority has made each tier from the finer one.
    pub are_tiers_complete: bool,
}

pub(super) enum Step {
    /// Replaces the raw samples that were due at the time of this order with groups.
    RollUp(Order),
    /// Replaces the samples up to this time with summaries, once a majority has made them.
    MoveHorizon(i64),
    Delete(Vec<Deletion>),
}

/// The reason why data stays for now.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Wait {
    #[error("a grace period is running")]
    Grace,
    #[error("a backup is running")]
    Backup,
    #[error("a restore is running")]
    Restore,
    #[error("a rollup still needs it")]
    Rollup,
    #[error("no majority of copies has summarized it yet")]
    Summaries,
}

impl Order {
    /// Returns the time by which it is decided which samples may be replaced.
    pub fn replaces_at(self, view: &View, name: &str) -> Result<i64, Wait> {
        match self.mode {
            // The replacement of a partly restored day would hide samples that are yet to come.
            _ if view.restore_of(name).is_some() => Err(Wait::Restore),
            Mode::Purge | Mode::Preview => Ok(self.now_ms),
            Mode::Grace { .. } if view.backup_holds_horizons(self.now_ms) => Err(Wait::Backup),
            Mode::Grace { .. } => {
                view.details.round.as_ref().and_then(|round| round.expired_at(name)).ok_or(Wait::Grace)
            }
        }
    }

    /// Returns the step of a namespace in the current stage.
    pub fn next(self, view: &View, namespace: &Namespace, progress: Progress) -> Result<Option<Step>, Wait> {
        let name = namespace.name();
        let lane = match progress.stage {
            Stage::RollUp if namespace.config.rollup_rules().next().is_none() => return Ok(None),
            Stage::RollUp => {
                return Ok(Some(Step::RollUp(Order { now_ms: self.replaces_at(view, name)?, ..self })));
            }
            Stage::MoveHorizon => return self.next_horizon(view, namespace),
            Stage::DeleteSamples => Lane::Samples,
            Stage::DeleteSummaries => Lane::Summaries,
        };
        let lifetimes = || namespace.lifetimes(Some(self.now_ms));
        let mut hidden = match (self.mode, &view.details.round) {
            (Mode::Preview, _) => lifetimes().hidden(),
            (Mode::Purge, _) => lifetimes().for_removal().hidden(),
            (Mode::Grace { ending }, Some(round)) if ending == Some(round.steps) => {
                expiry::due(namespace, view.retention_ms().unwrap_or(i64::MAX), round, self.now_ms)
            }
            (Mode::Grace { .. }, _) => return Err(Wait::Grace),
        };
        hidden.retain(|one| Lane::of(one.range) == lane);
        match lane {
            _ if hidden.is_empty() => Ok(None),
            Lane::Summaries if !progress.are_tiers_complete => Err(Wait::Summaries),
            _ => Ok(Some(Step::Delete(hidden))),
        }
    }

    fn next_horizon(self, view: &View, namespace: &Namespace) -> Result<Option<Step>, Wait> {
        let config = &namespace.config;
        let horizon =
            view.details.of(namespace.name()).current_horizon().filter(|_| !config.has_unknown_tiers());
        let Some((horizon, retention_ms)) = horizon.zip(config.retention_ms()) else { return Ok(None) };
        let due = floor_day(self.replaces_at(view, namespace.name())?.saturating_sub(retention_ms));
        let released = if self.mode == Mode::Preview {
            due
        } else {
            floor_day(namespace.tenant.rollups.lock().released(&config.rollups))
        };
        match due.min(released) {
            _ if due <= horizon => Ok(None),
            to if to <= horizon => Err(Wait::Rollup),
            to => Ok(Some(Step::MoveHorizon(to))),
        }
    }

    /// Returns the data that the steps of a namespace would take.
    pub fn preview(self, view: &View, namespace: &Namespace) -> Removal {
        let lifetimes = namespace.lifetimes(Some(self.now_ms));
        let next =
            |stage| self.next(view, namespace, Progress { stage, are_tiers_complete: true }).ok().flatten();
        let mut removal = Removal { horizon: i64::MAX, ..Removal::default() };
        for step in STAGES.into_iter().filter_map(next) {
            match step {
                Step::RollUp(_) => removal.replaced.extend(lifetimes.due_for_rollups(|_| true)),
                Step::MoveHorizon(_) => removal = lifetimes.with_due_horizon(removal),
                Step::Delete(deletions) => removal.after.extend(deletions),
            }
        }
        removal
    }
}
