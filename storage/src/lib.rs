//! The storage engine of one node.
//!
//! ```text
//! location                          contents                                    module
//! <dir>/identity  lock              owner of the data                           identity
//! <dir>/wal/                        write-ahead log segments                    wal
//! <dir>/blocks/default/<shard>/     immutable block files                       block
//! <dir>/damage  quarantine/  scrub  known damage, bad files, scrub progress     engine
//! memory                            recent samples of active series             head
//! ```
//!
//! [`Engine`] combines these and implements [`model::Sink`] and [`model::Source`]. All I/O is synchronous and goes
//! through [`disk::Vfs`]. The caller provides the clock, randomness and background threads.

pub mod coverage;
pub mod critical;
mod decimal;
mod directory;
pub mod engine;
mod head;
pub mod identity;
mod mirror;
mod note;
mod shard;
mod wal;

pub use ::block::{self, Error, Result, codec};
pub use directory::print_size;
pub use engine::{
    Amount, Cardinality, Compacted, Durability, Engine, Explosion, Growth, KeptSnapshot, Loss, Lowered,
    LoweredLimits, Maintained, NamespaceOptions, NamespaceRefusal, Options, PastDeletions, Progress, Removal,
    Ripe, ScrubProgress, SeriesLimit, Snapshot, Stats, Stub, Usage, describe_snapshots, pace,
};
pub use identity::Identity;

use ::block::postings;
use model::merge;
