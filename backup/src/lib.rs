//! Backups to a folder or an object store, and restores from them or from snapshots.
//!
//! ```text
//! request ─► service ─► control plane ─► job, on every node ─► save ────► repository ─► store ─► object_store
//!                                                           ├► restore ◄──┤
//!                                                           └► prune ─────┘
//! ```
//!
//! [`cold`] keeps old blocks at such a location instead of on the nodes.
//!
//! `docs/format/backup.md` has the layout, and `docs/decisions/0015-backups.md` the reasons. Everything below `service`
//! blocks, on threads of its own.
//!
//! Invariants:
//! * An object's name states its content, so writing it again, from any node, changes no backup.
//! * A backup exists once its manifest does, and that is written after everything that it refers to.
//! * No row is restored before the digest of its object has been recomputed.

mod cipher;
pub mod cold;
mod compat;
mod conflicts;
mod control;
mod error;
mod fit;
mod format;
mod job;
mod lineage;
mod location;
mod prune;
mod ranges;
mod repository;
mod restore;
mod rollups;
mod save;
mod scratch;
mod service;
mod settings;
mod snapshots;
mod store;
mod summarize;
#[cfg(test)]
mod tests;
mod transfer;

pub use error::Error;
pub use location::{Access, Bucket, Connect};
pub use restore::BATCH_BYTES;
pub use service::{Parts, Service};

type Result<T, E = Error> = std::result::Result<T, E>;
