//! Recording and alerting rules with the semantics of Prometheus. `docs/decisions/0014-rules.md` has the reasons.
//!
//! ```text
//! YAML ─► GroupSpec ─► Group ─► Runner ─┬─ reads the group's checkpoint, and restores the alerts if another node wrote it
//!         (stored)   (compiled)         ├─ records the missed turns, then evaluates the current turn
//!                                       ├─ writes the results, the alerts' state, and last the checkpoint
//!                                       └─ notifies
//! ```
//!
//! Evaluation does no I/O: it reaches time, data and Alertmanagers through a [`Host`]. The [`ruler`] runs it on a node.
//!
//! Invariants:
//!
//! * An alert resolves only after a complete answer to its query.
//! * A rule sees stored samples and nothing else, and its result always counts.
//! * Only the cluster's own record postpones a turn, and never beyond the turn's deadline.
//! * A checkpoint is written after everything that it vouches for is durable.
//! * Several nodes may evaluate one turn. Its time is the same on all of them, so their samples merge.

mod alert;
mod backfill;
mod ending;
mod group;
mod host;
mod inputs;
mod notification;
pub mod report;
mod role;
pub mod ruler;
mod runner;
mod schedule;
pub mod spec;
mod state;
mod stored;
mod template;
#[cfg(test)]
mod tests;
mod turn;

pub use backfill::backfill;
pub use ending::Ending;
pub use group::{Alerting, Group, Rule};
pub use host::{Failure, Host, Options, Read, Sample};
pub use notification::Notification;
pub use role::Role;
pub use runner::{Counts, Runner};
pub use spec::{GroupSpec, Invalid};
