//! State shared by all requests: configuration, the lifecycle phase, the database and metrics.

use crate::acts::Acts;
use crate::config::{Bytes, Config, OtlpDelta};
use crate::metrics::{Metrics, NodeState};
use crate::pool::Pool;
use crate::problems::released::Conditions;
use crate::problems::{Overview, ProblemLog};
use crate::process::cpus;
use crate::reload::LiveConfig;
use crate::security::Security;
use crate::{clock, memory, systemd};
use database::{Database, Gate, Resources, Settings, Supervisor};
use ingest::remote_write::Seen;
use model::{Account, Ledger, Share};
use parking_lot::RwLock;
use rules::ruler::Ruler;
use rules::ruler::status::Failures;
use std::sync::{Arc, OnceLock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const RULE_FAILURES_INTERVAL: std::time::Duration = std::time::Duration::from_secs(3);
/// Length of a round of metadata expiry.
const METADATA_INTERVAL: std::time::Duration = std::time::Duration::from_secs(3600);

/// The startup step until the first report of progress.
const FIRST_STEP: &str = "opening";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The HTTP listener is up, but the database is not open yet.
    Starting {
        step: String,
        done_bytes: u64,
        /// Total bytes of this step, or 0 if unknown.
        total_bytes: u64,
    },
    /// The HTTP listener is up, and the node is waiting for a cluster to join or for a request to create one.
    Waiting {
        /// Result of the attempts to reach the join addresses.
        why: String,
    },
    Ready,
    /// The node serves only reads. Writes resume only after a restart on a healthy disk.
    DiskFailed {
        why: String,
    },
    /// The node cannot serve requests, although other nodes can.
    CutOff {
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
            Phase::CutOff { .. } => "cut_off",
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
            Phase::Waiting { why } | Phase::CutOff { why } => why.clone(),
            Phase::DiskFailed { why } => format!("the disk failed: {why}"),
            Phase::Ready => "accepting reads and writes".to_string(),
            Phase::Drained => "drained: this node is about to stop; use another node".to_string(),
            Phase::Stopping => "shutting down".to_string(),
        }
    }
}

pub struct App {
    /// The current configuration, which a reload may replace.
    pub config: Arc<LiveConfig>,
    pub security: Arc<Security>,
    pub clock: model::Clock,
    pub resources: Arc<Resources>,
    pub buffers: Pool,
    /// Cache from label bytes to series ids, for series that remote write senders repeat.
    pub seen: Seen,
    pub metrics: Metrics,
    pub overview: Overview,
    pub problem_log: ProblemLog,
    pub acts: Acts,
    pub started: Instant,
    /// Start time in Unix milliseconds.
    pub started_at: i64,
    phase: RwLock<Phase>,
    node: OnceLock<cluster_node::Handle>,
    database: OnceLock<Arc<Database>>,
    /// Set just before the database is open.
    pub ruler: OnceLock<Arc<Ruler>>,
    pub(crate) rule_failures: parking_lot::Mutex<Failures>,
    /// Set just before the database is open.
    pub backups: OnceLock<Arc<backup::Service>>,
    pub cold: OnceLock<Arc<backup::cold::Tier>>,
}

impl App {
    pub fn new(config: Config) -> App {
        let config = Arc::new(LiveConfig::new(config));
        let (limits, live) = (&config.limits, config.clone());
        let writers = limits.write_concurrency_max.or(|| 4 * cpus());
        let ledger = memory::ledger(limits);
        let shared = ledger.clone();
        let clock = clock::machine(limits.future_max);
        let resources = Resources {
            supervisor: Supervisor::new(clock.clone()),
            settings: Box::new(move || settings(&live, &shared)),
            queries: Gate::new(
                limits.query_concurrency_max.or(|| (2 * cpus()).max(4)),
                limits.query_queue_timeout,
                "too many concurrent queries",
                "limits.query_concurrency_max",
            )
            .with_slice(std::time::Duration::from_millis(10)),
            writes: Gate::new(
                writers,
                limits.write_queue_timeout,
                "too many concurrent writes",
                "limits.write_concurrency_max",
            ),
            ledger: ledger.clone(),
            cached_samples_min: database::CACHED_SAMPLES_MIN,
            query_log: Default::default(),
            metrics: Default::default(),
            rejections: Default::default(),
        };
        App {
            clock,
            buffers: Pool::new(count(writers), ledger.clone()),
            seen: Seen::new(ledger),
            security: Arc::default(),
            metrics: Metrics::new(&resources),
            resources: Arc::new(resources),
            overview: Overview::default(),
            problem_log: ProblemLog::default(),
            acts: Acts::default(),
            started: Instant::now(),
            started_at: crate::time::now().0,
            phase: RwLock::new(Phase::Starting {
                step: FIRST_STEP.to_string(),
                done_bytes: 0,
                total_bytes: 0,
            }),
            node: OnceLock::new(),
            database: OnceLock::new(),
            ruler: OnceLock::new(),
            rule_failures: Default::default(),
            backups: OnceLock::new(),
            cold: OnceLock::new(),
            config,
        }
    }

    /// Returns the current phase. `Waiting`, `DiskFailed` and `CutOff` are derived from the cluster node and the engine.
    pub fn phase(&self) -> Phase {
        let phase = self.phase.read().clone();
        let waits = || self.node().is_some_and(|node| node.facts().waits);
        match phase {
            // The search for a cluster has begun only once it has reported a step.
            Phase::Starting { step, .. } if step != FIRST_STEP && waits() => Phase::Waiting { why: step },
            Phase::Ready => {
                let failed =
                    self.opened().and_then(|db| db.local.disk_failure()).map(|why| Phase::DiskFailed { why });
                let cut_off = || self.opened()?.cluster.cut_off().map(|why| Phase::CutOff { why });
                failed.or_else(cut_off).unwrap_or(Phase::Ready)
            }
            phase => phase,
        }
    }

    /// Like [`Phase::reason`], but tells which requests a ready node cannot answer.
    pub fn reason(&self, phase: &Phase, conditions: &Conditions) -> String {
        let read_only = conditions.get(&api::ProblemKind::ReadOnly);
        let read_only = read_only
            .map(|why| format!("read-only: queries are answered and writes are refused, since {why}"));
        let limit = self.opened().and_then(|db| db.cluster.outage()).or(read_only);
        limit.filter(|_| *phase == Phase::Ready).unwrap_or_else(|| phase.reason())
    }

    /// Stores the cluster node's handle once its identity is known. Panics if called twice.
    pub fn identified(&self, node: cluster_node::Handle) {
        assert!(self.node.set(node).is_ok(), "BUG: the node is started twice");
    }

    /// Returns the cluster node's handle, which is available before the database is open.
    pub fn node(&self) -> Option<&cluster_node::Handle> {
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
    pub fn open(&self, database: Arc<Database>) {
        assert!(self.database.set(database).is_ok(), "BUG: the data was opened twice");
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

    pub fn opened(&self) -> Option<&Arc<Database>> {
        self.database.get()
    }

    /// Spawns a loop that runs until it ends without a panic. The database need not be open.
    pub fn supervise<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<App>,
        name: &'static str,
        work: impl Fn(Arc<App>) -> F + Send + 'static,
    ) -> JoinHandle<()> {
        let app = self.clone();
        tokio::spawn(self.resources.supervisor.clone().run(name, sleep, move || work(app.clone())))
    }

    /// Regularly removes the metadata that is no longer used.
    pub async fn expire_metadata(self: Arc<App>) {
        while let Some(db) = self.opened() {
            sleep(METADATA_INTERVAL).await;
            match db.retention.expire_metadata().await {
                Ok(0) => {}
                Ok(families) => tracing::info!(families, "removed the metadata of metrics without series"),
                Err(error) => tracing::debug!(%error, "cannot expire metadata"),
            }
        }
    }

    /// Keeps the failures of rules current, which depend on other nodes.
    pub async fn follow_rule_failures(self: Arc<App>) {
        while let Some(ruler) = self.ruler.get() {
            let failures = ruler.failures().await;
            *self.rule_failures.lock() = failures;
            tokio::time::sleep(RULE_FAILURES_INTERVAL).await;
        }
    }

    /// Returns all metrics as OpenMetrics text.
    pub fn metrics_text(&self) -> String {
        let report = self.report();
        self.metrics.text(NodeState {
            is_ready: self.phase() == Phase::Ready,
            conditions: self.conditions_of(report.problems.as_deref().unwrap_or_default()),
            facts: self.overview.facts(&report, None),
            certificate_expiry: self.security.expiry(),
            clock: &self.clock,
            resources: &self.resources,
            database: self.opened(),
            overview: &self.overview,
            cold_traffic: self.cold.get().map(|tier| tier.traffic()).unwrap_or_default(),
        })
    }
}

fn count(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

fn settings(config: &Config, ledger: &Ledger) -> Settings {
    let (limits, size) = (&config.limits, |bytes: Bytes| count(bytes.0));
    Settings {
        ingest: ingest::Limits {
            body_bytes_max: size(limits.write_body_bytes_max),
            decoded_bytes_max: size(limits.write_decoded_bytes_max),
            decoded_ratio_max: count(limits.write_decoded_ratio_max),
            batch_bytes_max: size(limits.write_batch_bytes_max),
            labels_max: count(limits.labels_per_series_max),
            label_name_bytes_max: size(limits.label_name_bytes_max),
            label_value_bytes_max: size(limits.label_value_bytes_max),
            metadata_bytes_max: size(limits.metadata_bytes_max),
            line_bytes_max: size(limits.import_line_bytes_max),
            account: Account::default(),
        },
        query: query::Options {
            samples_max: limits.query_samples_max,
            series_max: count(limits.query_series_max),
            // Prometheus limits the intervals between points, but the engine counts the points.
            steps_max: limits.query_steps_max.saturating_add(1),
            subquery_steps_max: limits.query_subquery_steps_max,
            threads: count(cpus()),
            lookback_ms: 5 * 60_000,
            subquery_step_ms: 60_000,
            start_timestamps: config.query_start_timestamps,
            ..query::Options::default()
        },
        write_bytes_in_flight_max: limits
            .write_bytes_in_flight_max
            .or(|| Bytes(ledger.limit(Share::Writes) / 8 * 3))
            .0,
        write_queue_timeout: limits.write_queue_timeout,
        write_timeout: limits.write_timeout,
        query_timeout: limits.query_timeout,
        query_fetch_bytes_max: limits.query_fetch_bytes_max.0,
        query_cold_bytes_max: limits.query_cold_bytes_max.0,
        cold_cache_bytes_max: limits.cold_cache_bytes_max.0,
        lookup_names_max: count(limits.lookup_names_max),
        series_created_rate_max: limits.series_created_rate_max,
        series_created_burst_max: limits.series_created_burst_max,
        retention_bytes: config.retention_bytes.0,
        retention_bytes_in_cluster: config.retention_bytes_in_cluster,
        retention_grace: config.retention_grace,
        scrub_period: config.scrub_period,
        sums_deltas: config.otlp_delta == OtlpDelta::Sum,
    }
}
