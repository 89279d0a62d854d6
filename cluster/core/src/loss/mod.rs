//! Accepting the permanent loss of more nodes than the cluster tolerates (`docs/decisions/0016-accept-loss.md`).
//!
//! ```text
//!   a Survey of each remaining node ── plan ──┬─ most voters remain ──► the Loss is committed like any command
//!                                             └─ most voters are lost ► one node installs a Recovery as its snapshot
//! ```
//!
//! Invariants:
//! * Every member is either named as lost or takes part, and none that takes part has recently heard a lost one.
//! * No remaining node goes back to an earlier state, or gives up a replica.
//! * Concurrent recoveries choose the same node, which accepts at most one of them.

mod message;
mod plan;

pub use message::{Compared, Loss, Position, Recovery, Survey};
pub use plan::{AffectedShard, Plan, Surveys};

#[cfg(test)]
mod tests;
