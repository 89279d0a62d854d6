//! The single entry point to a node's data: writes, queries, lookups and administration. It has no HTTP.
//!
//! ```text
//! Database::write   write gate ─► decode ─► cluster's sink ─► wait until durable
//! Database::track   query log, and the end of all work of a read request
//! Database::query   query gate ─► blocking thread ─► Reader ─► scope ─► namespace ─► cluster's source
//! ```
//!
//! Callers never see the storage engine, a sink or a source, so they cannot bypass a [`Scope`] or a limit.

mod admin;
mod cardinality;
pub mod conditions;
mod confined;
mod database;
mod dedup;
mod deltas;
mod error;
mod export;
mod federated;
mod fragment;
mod gate;
mod latency;
mod limits;
mod metrics;
pub mod namespaces;
mod pairs;
pub mod query_log;
mod read;
mod resources;
mod result_cache;
mod retention;
mod scan;
mod scope;
mod selector;
mod series_limit;
mod shards;
mod shortened;
mod tasks;
mod tenant;
mod text_settings;
mod usage;
mod workers;
mod write;
mod write_rules;

pub use cluster::quorum::Consistency;
pub use database::{Database, random};
pub use error::Error;
pub use export::Export;
pub use fragment::fragment_runner;
pub use gate::Gate;
pub use read::Reader;
pub use resources::{Resources, Settings};
pub use scan::{Scan, Summaries};
pub use scope::{Deadline, Scope};
pub use selector::parse as parse_selector;
pub use shards::Shards;
pub use storage::{Cardinality, Stats};
pub use tenant::Tenancy;
pub use workers::Workers;
pub use write::block_if;
