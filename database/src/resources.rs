//! The limits and counters that all requests share. They exist before the database is open.

use crate::metrics::Metrics;
use crate::query_log::QueryLog;
use crate::{Error, Gate};
use cluster::view::View;
use model::{Busy, Ledger, Reservation, Share};
use std::time::Duration;
use tokio::time::Instant;

/// Size up to which a body is exempt from `limits.write_bytes_in_flight_max`, so that large uploads cannot delay it.
const SMALL_BODY_BYTES: u64 = 1 << 20;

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
    pub lookup_names_max: usize,
    pub series_created_rate_max: u64,
    pub series_created_burst_max: u64,
    pub retention_bytes: u64,
    pub retention_bytes_in_cluster: bool,
    pub retention_grace: Duration,
    pub scrub_period: Duration,
}

impl Settings {
    /// Returns the limit of this node's blocks in bytes, if one applies.
    pub fn size_limit(&self, view: &View) -> Option<u64> {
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
    pub query_log: QueryLog,
    pub metrics: Metrics,
}

impl Resources {
    /// Resizes the reservation of a write's body, and waits for the memory if necessary.
    pub async fn reserve_body(&self, body: &mut Reservation, bytes: u64) -> Result<(), Error> {
        if bytes <= body.bytes() {
            return Ok(body.resize(bytes)?);
        }
        let Settings { write_bytes_in_flight_max, write_queue_timeout, .. } = (self.settings)();
        // Bodies never take the whole share, or none of them could be decoded.
        let (max, key) = match bytes <= SMALL_BODY_BYTES {
            true => (self.ledger.limit(Share::Writes) / 16 * 15, model::memory::KEY),
            false => (write_bytes_in_flight_max, "limits.write_bytes_in_flight_max"),
        };
        let mut backoff = Backoff::new(write_queue_timeout);
        loop {
            let others = self.ledger.used(Share::Writes).saturating_sub(body.bytes());
            // A body of any size gets its turn once half of the limit is free.
            let fits = |others: u64, max: u64| others + bytes.min(max / 2) <= max;
            // One of several namespaces leaves a third to the others.
            let own = body.owner_used().map_or(0, |own| own.saturating_sub(body.bytes()));
            let error = match (fits(others, max) && fits(own, max / 3 * 2)).then(|| body.resize(bytes)) {
                Some(Err(error @ model::Error::Busy(Busy::Memory))) => error.into(),
                Some(outcome) => return Ok(outcome?),
                None => {
                    let message = format!("other writes are using {others} bytes of memory (`{key}`)");
                    Error::Overloaded { message, key, retry_after_s: 5 }
                }
            };
            if !backoff.wait().await {
                return Err(error);
            }
        }
    }
}

/// Growing delays between the attempts of a write to get memory.
pub(crate) struct Backoff {
    until: Instant,
    delay: Duration,
}

impl Backoff {
    pub fn new(timeout: Duration) -> Backoff {
        Backoff { until: Instant::now() + timeout, delay: Duration::from_millis(2) }
    }

    /// Waits for the next attempt. Returns false if the timeout has passed.
    pub async fn wait(&mut self) -> bool {
        let now = Instant::now();
        tokio::time::sleep_until(self.until.min(now + self.delay)).await;
        self.delay = (2 * self.delay).min(Duration::from_millis(250));
        now < self.until
    }
}
