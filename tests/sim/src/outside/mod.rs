//! The services that a database uses: a bucket and an Alertmanager. They outlive its nodes.

mod alertmanager;
mod bucket;

pub use alertmanager::Alerts;
pub use bucket::{Bucket, BucketFault, COLD};

use crate::machine::EPOCH_MS;
use crate::node::Host;
use cluster_node::performer::Performer;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub struct Outside {
    pub bucket: Bucket,
    pub alerts: Mutex<Alerts>,
    /// Overrides the default of `rule_wait_max`.
    pub rule_wait_ms: Option<i64>,
    /// The time that the run has [skipped](crate::world::World::skip).
    pub skipped_ms: AtomicU64,
    /// Number of fragments that nodes have evaluated for their peers.
    pub fragments: AtomicU64,
}

/// One process's connection to the services.
#[derive(Clone)]
pub struct Connection {
    pub host: Host,
    pub outside: Arc<Outside>,
}

impl Outside {
    /// Converts a time of the schedule to the true Unix time.
    pub fn unix_ms(&self, now_ms: u64) -> i64 {
        EPOCH_MS + (now_ms + self.skipped_ms.load(Relaxed)) as i64
    }
}

impl Connection {
    fn unix_ms(&self) -> i64 {
        self.outside.unix_ms(self.host.now_ms())
    }
}
