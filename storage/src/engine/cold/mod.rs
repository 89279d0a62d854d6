//! The engine's part in the cold tier: it exchanges blocks and [stubs](crate::block::cold), when the caller says so.
//!
//! ```text
//! block ── swap, if it equals an object ──▶ stub ── thaw, by reading the object ──▶ block
//! stub from a peer + own blocks ── subtract ──▶ stub + a block with the rows that the stub lacks
//! ```
//!
//! A stub is in its shard's list like any block. Reads, digests, deletions, expiry and copies between nodes need no
//! special case. Merges leave stubs alone, and cleaning rewrites only the stub.
//!
//! Invariants:
//! * No step changes the shard's rows, so none needs agreement with other replicas. Only discarding a stub does.
//! * A local row is dropped only if an object has it, and has just answered.
//! * Maintenance, which flushes, never waits for the bucket.

mod faults;
mod locations;
mod ripe;
mod settings;
mod stubs;
mod subtract;
mod walk;

pub use ripe::Ripe;
pub(super) use settings::Settings;
pub use stubs::Stub;
