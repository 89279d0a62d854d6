//! Bootstrap fills a new replica of a shard by copying sealed block files from the other replicas.
//!
//! ```text
//!              this node fetches                                          a peer responds (`serve`)
//!  list blocks ─────────────────────────────────────────────────────────► every live replica: its block list,
//!                                                                         one of them after flushing the shard
//!     group the blocks into time windows; take each window's most complete offer, spreading ties over the peers;
//!     skip data that is already here, by digest or by block id
//!  read a block's tail ─────────────────────────────────────────────────► the checksums of all its pages
//!     begin the import; verify and keep the pages from before a restart
//!  read the missing pieces, concurrently, from any peer with the file ──► bytes
//!     verify each page before writing it; when complete, sync, rename and make visible
//! ```
//!
//! The view determines the shards: those in [`cluster_core::placement::Phase::Copying`] to this node. The transfer for one
//! shard is called a *fill*. When a fill ends, successfully or not, [`crate::repair`] makes passes that compare and
//! pull rows. Only those passes prove that the replica is complete; bootstrap merely leaves them little to pull.
//! Repair also starts a fill for a [`Period`] that a complete replica has missed.
//!
//! [`Bootstrap`] does no I/O. It takes time, views, responses and the results of [`perform`], and returns [`Effect`]s.
//! `docs/format/bootstrap.md` describes the messages.
//!
//! Bootstrap also deletes the local data of a shard that this node has given up, once the shard is no longer moving, a
//! delay of some minutes has passed, and all its replicas are up and report no damage. The node may get the shard back
//! at any time and then rely on its local data, so no view may be accepted between the last check and the deletion
//! ([`Report::Forget`]).
//! Everything deleted was therefore written under an older placement, and any new work as a replica comes afterwards.
//! Rows that arrive late under an old placement belong to no replica, and the next periodic deletion removes them.
//!
//! Invariants:
//!
//! * A block becomes visible only after every page has passed its checksum, regardless of which peer sent the page
//!   ([`model::SealedBlocks`]).
//! * If a peer fails, loses a block or sends wrong bytes, another peer is used. This costs time, never data.
//! * Shards with the fewest live replicas are filled first.
//! * Every fill terminates unless bootstrap is paused, because retries and listing rounds without progress are bounded.
//! * At most [`Options::under_way_max`] pieces are in flight or being written. Concurrent imports and block lists are
//!   also bounded.

mod budget;
mod event;
mod fill;
mod given_up;
mod machine;
mod message;
#[cfg(test)]
mod tests;
mod window;
mod work;

pub use event::{Effect, Event, Filled, Notice, Options, Period, Progress, Report};
pub use given_up::is_given_up;
pub use machine::Bootstrap;
pub use message::{BlockQuery, BlockRequest, PIECE_BYTES_MAX, Reply};
pub use work::{BootstrapWork, Done, perform, serve};
