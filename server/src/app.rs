//! State shared by all requests: configuration, the open database, concurrency gates and metrics.

use crate::config::{Auto, Bytes, Config};
use crate::gate::Gate;
use crate::http::Rejected;
use crate::http::body;
use crate::http::error::ApiError;
use crate::http::retention::Shortening;
use crate::latency::Writes;
use crate::metrics::Metrics;
use crate::pool::Pool;
use crate::process;
use crate::query_log::QueryLog;
use crate::reload::InForce;
use crate::security::Security;
use crate::systemd;
use ingest::remote_write::Seen;
use model::Batch;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Handles to the open database.
pub struct Database {
    /// Routes reads and writes to the replicas.
    pub cluster: Arc<cluster::node::Node>,
    /// The local storage engine, for status and node-local operations.
    pub engine: Arc<storage::Engine>,
}

/// Lifecycle phase of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The HTTP listener is up, but the database is not open yet.
    Starting {
        /// Description of the current startup step.
        step: String,
        /// Bytes processed so far in this step.
        done_bytes: u64,
        /// Total bytes of this step, or 0 if unknown.
        total_bytes: u64,
    },
    /// The HTTP listener is up, and the node is waiting for a cluster to join or for a request to create one.
    Waiting {
        /// Result of the attempts to reach the join addresses.
        why: String,
    },
    /// The node serves reads and writes.
    Ready,
    /// The node serves only reads. Writes resume only after a restart on a healthy disk.
    DiskFailed {
        /// The disk error.
        why: String,
    },
    /// The process is about to stop. It still serves requests, but reports that it is not ready.
    Drained,
    /// The process exits once in-flight requests have finished.
    Stopping,
}

impl Phase {
    /// Returns the phase's name in the API.
    pub fn word(&self) -> &'static str {
        match self {
            Phase::Starting { .. } => "starting",
            Phase::Waiting { .. } => "waiting",
            Phase::DiskFailed { .. } => "disk_failed",
            Phase::Ready => "ready",
            Phase::Drained => "drained",
            Phase::Stopping => "stopping",
        }
    }

    /// Returns a one-line description for users.
    pub fn reason(&self) -> String {
        match self {
            Phase::Starting { step, total_bytes: 0, .. } => format!("starting: {step}"),
            Phase::Starting { step, done_bytes, total_bytes } => {
                let percent = *done_bytes as f64 * 100.0 / *total_bytes as f64;
                format!("starting: {step}, {percent:.0} % of {total_bytes} bytes")
            }
            Phase::Waiting { why } => why.clone(),
            Phase::DiskFailed { why } => format!("the disk failed: {why}"),
            Phase::Ready => "reads and writes are taken".to_string(),
            Phase::Drained => "drained: this node is about to be stopped, ask another one".to_string(),
            Phase::Stopping => "shutting down".to_string(),
        }
    }
}

/// State shared by all request handlers.
pub struct App {
    /// The current configuration, which a reload may replace.
    pub config: InForce,
    pub security: Arc<Security>,
    pub clock: model::Clock,
    /// Limits concurrent queries and lookups.
    pub queries: Gate,
    pub query_log: QueryLog,
    /// Limits the writes that are decoded and appended concurrently.
    pub writes: Gate,
    /// Limits the memory of write request bodies, in units of [`body::STEP`].
    pub bodies: Gate,
    /// Whether the series creation rate currently exceeds its limit.
    pub creating_too_fast: AtomicBool,
    /// Pool of reusable body buffers and batches.
    pub buffers: Pool<(Vec<u8>, Arc<Batch>)>,
    /// Cache of the series that senders repeat.
    pub seen: Seen,
    /// Names of the background work whose last run panicked.
    pub panicked_work: Mutex<BTreeSet<&'static str>>,
    pub shortening: Shortening,
    pub metrics: Metrics,
    /// Histogram of recent write latencies.
    pub latency: Writes,
    /// Start time on the monotonic clock.
    pub started: Instant,
    /// Start time in Unix milliseconds.
    pub started_at: i64,
    phase: RwLock<Phase>,
    node: OnceLock<cluster::node::Handle>,
    database: OnceLock<Arc<Database>>,
}

/// Maximum size of a pooled buffer and its batch. Larger ones are freed, so a huge request cannot pin its memory.
const BUFFER_BYTES_MAX: usize = 16 << 20;

/// Returns the number of CPUs available to this process. Cached, because the lookup reads several files.
pub fn cpus() -> u64 {
    static CPUS: OnceLock<u64> = OnceLock::new();
    *CPUS.get_or_init(|| std::thread::available_parallelism().map_or(1, |n| n.get() as u64))
}

/// Returns the memory available to this process divided by `parts`, in bytes, or `u64::MAX` if it is unknown.
pub fn memory_share(parts: u64) -> u64 {
    process::memory_bytes().map_or(u64::MAX, |bytes| bytes / parts)
}

impl App {
    /// Creates the state of a node in the `Starting` phase.
    pub fn new(config: Config) -> App {
        let limits = &config.limits;
        let count = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let writers = limits.write_concurrency_max.or(|| 4 * cpus());
        let bodies = match limits.write_bytes_in_flight_max {
            Auto::Set(bytes) => bytes.0,
            Auto::Auto => (4 * cpus() * (16 << 20)).min(memory_share(8)),
        };
        // The budget must fit one maximum-size body, or such a body could never be received.
        let bodies = bodies.max(limits.write_body_bytes_max.0).div_ceil(body::STEP);
        App {
            clock: crate::clock::machine(limits.future_max),
            queries: Gate::new(
                limits.query_concurrency_max.or(|| (2 * cpus()).max(4)),
                limits.query_queue_timeout,
                "all places for queries are taken",
                "limits.query_concurrency_max",
            ),
            writes: Gate::new(
                writers,
                limits.write_queue_timeout,
                "all places for writes are taken",
                "limits.write_concurrency_max",
            ),
            bodies: Gate::new(
                bodies,
                limits.write_queue_timeout,
                "the bodies of writes under way fill their memory, in steps of 64 KiB",
                "limits.write_bytes_in_flight_max",
            ),
            creating_too_fast: AtomicBool::new(false),
            buffers: Pool::new(count(writers), |(body, batch): &(Vec<u8>, Arc<Batch>)| {
                let columns = batch.timestamps.capacity() + batch.values.capacity() + batch.starts.capacity();
                let series = batch.series.capacity() * size_of::<model::BatchSeries>();
                body.capacity() + batch.bytes.capacity() + columns * 8 + series <= BUFFER_BYTES_MAX
            }),
            seen: Seen::default(),
            query_log: QueryLog::default(),
            security: Arc::default(),
            panicked_work: Mutex::default(),
            shortening: Shortening::default(),
            metrics: Metrics::new(),
            latency: Writes::default(),
            started: Instant::now(),
            started_at: crate::time::now().0,
            phase: RwLock::new(Phase::Starting {
                step: "opening".to_string(),
                done_bytes: 0,
                total_bytes: 0,
            }),
            node: OnceLock::new(),
            database: OnceLock::new(),
            config: InForce::new(config),
        }
    }

    /// Returns the ingest limits from the current configuration.
    pub fn ingest(&self) -> ingest::Limits {
        let limits = &self.config.limits;
        let size = |bytes: Bytes| usize::try_from(bytes.0).unwrap_or(usize::MAX);
        let count = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        ingest::Limits {
            body_bytes_max: size(limits.write_body_bytes_max),
            decoded_bytes_max: size(limits.write_decoded_bytes_max),
            decoded_ratio_max: count(limits.write_decoded_ratio_max),
            batch_bytes_max: size(limits.write_batch_bytes_max),
            labels_max: count(limits.labels_per_series_max),
            label_name_bytes_max: size(limits.label_name_bytes_max),
            label_value_bytes_max: size(limits.label_value_bytes_max),
            metadata_bytes_max: size(limits.metadata_bytes_max),
            line_bytes_max: size(limits.import_line_bytes_max),
        }
    }

    /// Returns the current phase. `Waiting` and `DiskFailed` are derived from the cluster node and the engine.
    pub fn phase(&self) -> Phase {
        let phase = self.phase.read().clone();
        match phase {
            Phase::Starting { step, .. } if self.node().is_some_and(|node| node.facts().waits) => {
                Phase::Waiting { why: step }
            }
            Phase::Ready => match self.opened().and_then(|db| db.engine.failed()) {
                Some(why) => Phase::DiskFailed { why },
                None => Phase::Ready,
            },
            phase => phase,
        }
    }

    /// Stores the cluster node's handle once its identity is known. Panics if called twice.
    pub fn identified(&self, node: cluster::node::Handle) {
        assert!(self.node.set(node).is_ok(), "BUG: the node is started twice");
    }

    /// Returns the cluster node's handle, which is available before the database is open.
    pub fn node(&self) -> Option<&cluster::node::Handle> {
        self.node.get()
    }

    /// Records startup progress. Does nothing after the `Starting` phase.
    pub fn progress(&self, step: &str, done_bytes: u64, total_bytes: u64) {
        let mut phase = self.phase.write();
        if let Phase::Starting { step: before, .. } = &*phase {
            if before != step {
                systemd::notify(&[systemd::Status(step)]);
            }
            *phase = Phase::Starting { step: step.to_string(), done_bytes, total_bytes };
        }
    }

    /// Makes the database available to requests, and marks the node ready unless it is stopping.
    pub fn open(&self, database: Database) {
        assert!(self.database.set(Arc::new(database)).is_ok(), "BUG: the data was opened twice");
        let mut phase = self.phase.write();
        if *phase != Phase::Stopping {
            *phase = Phase::Ready;
        }
    }

    /// Moves a ready node to `Drained`, where it still serves requests. Returns whether the node is now drained.
    pub fn drain(&self) -> bool {
        let mut phase = self.phase.write();
        if *phase == Phase::Ready {
            *phase = Phase::Drained;
        }
        *phase == Phase::Drained
    }

    /// Moves the node to `Stopping`. It reports that it is not ready, but still serves requests.
    pub fn stop(&self) {
        *self.phase.write() = Phase::Stopping;
    }

    /// Returns the database if it is open.
    pub fn opened(&self) -> Option<&Arc<Database>> {
        self.database.get()
    }

    /// Returns the database, or a 503 error with the startup progress.
    pub fn database(&self) -> Result<Arc<Database>, ApiError> {
        self.database
            .get()
            .cloned()
            .ok_or_else(|| ApiError::busy(self.phase().reason(), 1).by(Rejected("starting")))
    }

    /// Returns a 503 error while the series creation rate exceeds its limit.
    pub fn check_creation(&self) -> Result<(), ApiError> {
        if self.creating_too_fast.load(Ordering::Relaxed) {
            let rate = self.config.limits.series_created_rate_max;
            return Err(ApiError::busy(
                format!("more than {rate} new series a second (`limits.series_created_rate_max`)"),
                1,
            )
            .by(Rejected::by("limits.series_created_rate_max")));
        }
        Ok(())
    }
}
