//! The single entry point to a node's data: writes, queries, lookups and administration. It has no HTTP.
//!
//! ```text
//! resources ◄─ namespace ◄─ read ◄─ write ◄─ lifecycle ◄─ usage ◄─ admin ◄─ Database
//! ```
//!
//! A folder imports only those to its left. Callers never see the storage engine, a sink or a source, so they cannot
//! bypass a [`Scope`] or a limit.

mod admin;
mod database;
mod error;
mod lifecycle;
pub mod namespace;
mod problems;
mod read;
mod resources;
mod usage;
mod write;

pub use admin::{LocalNode, Shards, Wanted};
pub use cluster_core::quorum::Consistency;
pub use database::Database;
pub use error::Error;
pub use lifecycle::{Chore, Workers};
pub use namespace::selector::parse as parse_selector;
pub use namespace::{Arrivals, NamespaceId, Tenancy};
pub use read::{CACHED_SAMPLES_MIN, Export, Reader, Scan, Summaries, fragment_runner, retry_after_damage};
pub use resources::{
    Environment, Gate, Prefetch, Purpose, Resources, Scope, Settings, Supervisor, block_if, query_log,
    random, retry_delay,
};
pub use storage::{Cardinality, Stats};
pub use write::{Fill, Origin, Rows, Ticket};
