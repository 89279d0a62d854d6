//! The sources of rows, and the stages that each passes.

use crate::namespace::Tenant;
use crate::namespace::limits::RateLimiter;
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Client,
    /// A copy of another database, which may include that database's state.
    Import,
    /// The summaries in an export.
    Summaries,
    /// The totals of a client's deltas, which are already relabelled.
    Delta,
    /// The helper series of deltas.
    DeltaState,
    /// Samples of a replica that fill gaps while their sender waits.
    Failover,
    /// Held samples of a standby replica that fill gaps.
    Standby,
    Rule,
    RuleState,
    /// Rows of a backup. Their labels are valid and name their namespaces.
    Restore,
    /// The groups of a rollup. Their labels are valid and name their namespace.
    Rollup,
    /// The node's own metrics.
    Own,
}

/// A condition for starting a write.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Admission {
    /// Creates a missing namespace if the tenancy allows it.
    Create,
    /// Applies `samples_per_second_max`.
    Throttle,
    /// Takes a place in the write gate.
    Queue,
}

/// A step between decoding a batch and appending it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Stage {
    AddLabels,
    /// Compares the timestamps with this node's clock.
    CheckClock,
    /// Requires summaries of the namespace's tiers.
    CheckTiers,
    Relabel,
    /// Records the rollups that an export describes.
    AdoptRollups,
    /// Rejects the samples that a rollup would miss, and the groups that only the database may write.
    ProtectRollups,
    /// Rejects series that would overwrite the database's state.
    ProtectState,
    /// Takes out the samples of replicas that cannot be stored without a check.
    SplitPairs,
    /// Applies `series_max` to old samples.
    LimitLate,
    /// Adds the samples to the namespace's usage and rate.
    Charge,
    /// Moves the batch into its namespace.
    Assign,
    /// Drops the rows that were deleted after the ticket was taken.
    DropDeleted,
    /// Fails if there are such rows, so that their sender retries.
    RefuseDeleted,
}

impl Origin {
    /// Returns whether the rows are those that a sender delivers at this moment.
    pub(super) fn is_sender(self) -> bool {
        matches!(self, Origin::Client | Origin::Delta | Origin::Failover)
    }

    /// Returns the limiter that admits writes of this origin.
    pub(super) fn rate(self, tenant: &Tenant) -> &Mutex<RateLimiter> {
        if self == Origin::Rule { &tenant.rate_of_rules } else { &tenant.rate }
    }

    /// Returns the conditions and the stages, in order.
    pub(super) fn route(self) -> (&'static [Admission], &'static [Stage]) {
        use {Admission::*, Stage::*};
        const SENDER: &[Admission] = &[Create, Throttle, Queue];
        match self {
            Origin::Client => (
                SENDER,
                &[
                    AddLabels,
                    CheckClock,
                    Relabel,
                    ProtectState,
                    ProtectRollups,
                    SplitPairs,
                    LimitLate,
                    Charge,
                    Assign,
                ],
            ),
            Origin::Import => (
                SENDER,
                &[
                    AddLabels,
                    CheckClock,
                    AdoptRollups,
                    Relabel,
                    ProtectRollups,
                    SplitPairs,
                    LimitLate,
                    Charge,
                    Assign,
                ],
            ),
            Origin::Summaries => (SENDER, &[AddLabels, CheckTiers, Relabel, Charge, Assign]),
            Origin::Delta => (
                &[Queue],
                &[CheckClock, ProtectRollups, SplitPairs, LimitLate, Charge, Assign, RefuseDeleted],
            ),
            Origin::DeltaState => (&[Queue], &[CheckClock, Assign, RefuseDeleted]),
            Origin::Failover => (&[], &[ProtectRollups, Assign, RefuseDeleted]),
            Origin::Standby => (&[], &[ProtectRollups, Assign, DropDeleted]),
            Origin::Rule => (&[Throttle, Queue], &[ProtectRollups, LimitLate, Charge, Assign, DropDeleted]),
            Origin::RuleState => (&[Queue], &[Charge, Assign, DropDeleted]),
            Origin::Restore => (&[], &[DropDeleted]),
            Origin::Rollup => (&[Queue], &[RefuseDeleted]),
            Origin::Own => (&[], &[]),
        }
    }

    pub(super) fn needs(self, admission: Admission) -> bool {
        self.route().0.contains(&admission)
    }

    pub(super) fn passes(self, stage: Stage) -> bool {
        self.route().1.contains(&stage)
    }
}
