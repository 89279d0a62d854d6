//! Anti-entropy repair: replicas compare their data and fetch the differences.
//!
//! ```text
//!              this node pulls                                          a peer responds (`Server`)
//!  request digests of a few time ranges of a shard ─────────────────────► range digests
//!     equal: done    different: split the range, down to 2 h windows, and to their minutes
//!     nothing here: copy the files of that period
//!  request the window's per-series digests ─────────────────────────────► series digests, in pages
//!     find the series that differ locally
//!  request their rows, with labels ─────────────────────────────────────► rows, in chunks
//!     append the missing rows and make them durable
//! ```
//!
//! Every node pulls, so all replicas converge on the union of their data. A replica that is asked for a window's series
//! learns that the two copies differ, and starts its own comparison. The order of priority is: local damage, shards
//! moving to this node, observed differences, recent windows, older windows. Within a pull, the newest data comes
//! first. A long pull yields to more urgent work between two windows. Observed differences delay a round of the recent
//! windows by at most one interval. After that delay, one round of the older windows runs beside the other pulls.
//!
//! [`Repair`] does no I/O. It takes the time, the view, responses and the results of [`perform`], and returns
//! [`Effect`]s. `docs/format/repair.md` describes the messages.
//!
//! Invariants:
//!
//! * Rows are accepted only if they were requested, only under an id that this node computed from their labels, and
//!   only as [`model::AppendOrigin::Repair`]. Repairing twice, late or from a stale peer is harmless.
//! * The samples of a window are scanned a fixed number of times, however many pages its series fill.
//! * Rows that already exist locally are not written again, either to the log or to the head.
//! * A window is not pulled from the same peer again while the peer's digest is unchanged. A peer that lacks local rows
//!   therefore costs one comparison per round until it has pulled them.
//! * A peer whose rows do not match its digests is retried with increasing backoff, and a warning is logged.
//! * Damage is marked as repaired once its range has been pulled, after it was detected, from a majority of the other
//!   replicas that are undamaged there ([`damaged_range`]). An unreachable peer never counts as pulled.
//! * The copy of a shard that moves to this node is complete only after full passes over enough of the old replicas
//!   ([`copying`]). The passes start after [`crate::bootstrap`], which copies whole files instead of single rows.
//! * At most one pull runs per shard and few run in total, each with one request in flight. A chunk of rows is limited
//!   to about [`EXPORT_BYTES_MAX`].

mod copying;
mod damaged_range;
mod event;
mod machine;
mod message;
mod outline;
pub mod pages;
mod pair;
mod pull;
mod server;
#[cfg(test)]
mod tests;
mod windows;
mod work;

pub use event::{Effect, Event, Notice, Options, Progress, Report};
pub use machine::Repair;
pub use message::{EXPORT_BYTES_MAX, RepairRequest, Reply};
pub use server::Server;
pub use work::{Done, RepairWork, perform};
