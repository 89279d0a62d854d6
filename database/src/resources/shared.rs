//! The limits and counters that all requests share. They exist before the database is open.

use super::metrics::Metrics;
use super::query_log::QueryLog;
use super::rejections::Rejections;
use super::{Gate, Supervisor};
use cluster_core::view::View;
use model::Ledger;
use std::sync::Arc;
use std::time::Duration;

/// A snapshot of the node's configuration. The fields are named after their configuration keys.
#[derive(Clone, Debug)]
pub struct Settings {
    pub ingest: ingest::Limits,
    pub query: query::Options,
    pub write_bytes_in_flight_max: u64,
    pub write_queue_timeout: Duration,
    pub write_timeout: Duration,
    pub query_timeout: Duration,
    pub query_fetch_bytes_max: u64,
    pub query_cold_bytes_max: u64,
    pub cold_cache_bytes_max: u64,
    pub lookup_names_max: usize,
    pub series_created_rate_max: u64,
    pub series_created_burst_max: u64,
    pub retention_bytes: u64,
    pub retention_bytes_in_cluster: bool,
    pub retention_grace: Duration,
    pub scrub_period: Duration,
    /// Whether `otlp_delta` is `sum`.
    pub sums_deltas: bool,
}

impl Settings {
    /// Returns the limit of this node's blocks in bytes, if one applies. It removes the oldest blocks, so it would give up
    /// the whole cold tier to free the little space that its stubs take.
    pub fn size_limit(&self, view: &View) -> Option<u64> {
        self.configured_size_limit(view).filter(|_| !view.has_cold_blocks())
    }

    pub(crate) fn configured_size_limit(&self, view: &View) -> Option<u64> {
        let applies = view.nodes.len() == 1 || self.retention_bytes_in_cluster;
        (applies && self.retention_bytes > 0).then_some(self.retention_bytes)
    }
}

pub struct Resources {
    /// Returns the current settings, which a reload may change.
    pub settings: Box<dyn Fn() -> Settings + Send + Sync>,
    /// Limits concurrent queries and lookups.
    pub queries: Gate,
    /// Limits the writes that are decoded and appended concurrently.
    pub writes: Gate,
    /// The node's memory budget.
    pub ledger: Ledger,
    /// Number of samples that a range query must read for its result to be cached.
    pub cached_samples_min: u64,
    pub query_log: QueryLog,
    pub metrics: Metrics,
    pub rejections: Rejections,
    pub supervisor: Arc<Supervisor>,
}

/// Returns the delay before the next attempt of a write that has waited for `elapsed`, or `None` after `timeout`.
pub fn retry_delay(elapsed: Duration, timeout: Duration) -> Option<Duration> {
    let delay = elapsed.clamp(Duration::from_millis(2), Duration::from_millis(250));
    (elapsed < timeout).then(|| delay.min(timeout - elapsed))
}
