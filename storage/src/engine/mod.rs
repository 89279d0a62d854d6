//! The engine of one node.
//!
//! ```text
//! append ─▶ head of each shard ─▶ log record, under the shard's lock ─▶ fsync by the thread of the commit loop
//! maintain ─▶ cut: new generation, carry over ─▶ flush: write blocks ─▶ delete log segments before the cut
//! select ─▶ head and blocks of each shard, in one consistent view per shard
//! ```
//!
//! Each field of [`Engine`] is a part that owns its state and locks, and knows nothing of the engine. Operations that
//! span several parts, such as a flush or a deletion, are methods of the engine; [`crate::shard`] has their lock order.
//!
//! An open engine has no threads or clock of its own. The server passes in the clock and calls [`Engine::commit_loop`],
//! [`Engine::maintain`] and [`Engine::relieve`].
//!
//! Invariants:
//! * A sample leaves the head only in the step that makes its block visible. Its WAL segment is deleted only after that
//!   block is durable.
//! * A series' definition precedes its use in the WAL, because records are appended under the shard's lock.
//! * Replay is idempotent, because the conflict rule resolves duplicates.

mod append;
mod blocks;
mod catalogs;
mod cold;
mod damage;
mod deletion;
mod exemplars;
mod limits;
mod metadata;
mod options;
mod parts;
mod read;
mod recovery;
mod replica;
mod retention;
mod snapshots;
mod statistics;
mod summaries;

pub(crate) use blocks::additions::Additions;
pub use blocks::compact::Compacted;
pub use blocks::flush::Maintained;
pub use cold::{Ripe, Stub};
pub(crate) use damage::list::{DamageList, SNAPSHOT};
pub use damage::scrub::{ScrubProgress, pace};
pub use limits::admission::SeriesLimit;
pub(crate) use limits::admission::Tenure;
pub(crate) use limits::budget::Counted;
pub use limits::namespaces::{NamespaceOptions, NamespaceRefusal};
pub use options::{Cardinality, Durability, Options, PastDeletions, Progress, Stats};
pub use parts::Engine;
pub(crate) use replica::digests::Digests;
pub use retention::expiry::{Amount, Lowered, LoweredLimits};
pub use snapshots::{KeptSnapshot, Snapshot, describe_snapshots};
pub use statistics::explosion::{Explosion, Growth};
pub use statistics::removal::{Loss, Removal};
pub use statistics::usage::Usage;
pub(crate) use summaries::summarized::Summarized;
