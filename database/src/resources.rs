//! The limits and counters that all requests share. They exist before the database is open.

use crate::Gate;
use crate::metrics::Metrics;
use crate::query_log::QueryLog;
use std::time::Duration;

/// Bytes of request bodies per unit of [`Resources::bodies`].
pub const BODY_UNIT_BYTES: u64 = 64 << 10;

/// A snapshot of the node's configuration. The fields are named after their configuration keys.
#[derive(Clone, Debug)]
pub struct Settings {
    pub ingest: ingest::Limits,
    pub query: query::Options,
    pub write_timeout: Duration,
    pub query_timeout: Duration,
    pub query_fetch_bytes_max: u64,
    pub lookup_names_max: usize,
    pub series_created_rate_max: u64,
    pub series_created_burst_max: u64,
    pub retention_bytes: u64,
    pub retention_grace: Duration,
    pub scrub_period: Duration,
}

pub struct Resources {
    /// Returns the current settings, which a reload may change.
    pub settings: Box<dyn Fn() -> Settings + Send + Sync>,
    /// Limits concurrent queries and lookups.
    pub queries: Gate,
    /// Limits the writes that are decoded and appended concurrently.
    pub writes: Gate,
    /// Limits the memory of write request bodies, in units of [`BODY_UNIT_BYTES`].
    pub bodies: Gate,
    pub query_log: QueryLog,
    pub metrics: Metrics,
}
