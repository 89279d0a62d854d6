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

pub mod block;
pub mod codec;
pub mod critical;
pub mod engine;
pub mod error;
pub mod faults;
mod head;
pub mod identity;
mod note;
pub mod postings;
mod shard;
mod wal;

pub use engine::{
    Amount, Cardinality, Compacted, Durability, Engine, Lowered, Maintained, Options, Progress,
    ScrubProgress, Shortened, Snapshot, Stats, pace,
};
pub use error::{Error, Result};
pub use identity::Identity;
pub use model::merge;
