//! Starts the database, its rules and its backups on a node, and lets a scenario call them.

use super::{DATA, READ_TIMEOUT, WRITE_TIMEOUT};
use crate::network::Machine;
use crate::node::{Process, blocking};
use crate::outside::Connection;
use crate::world::World;
use cluster_node::Node;
use cluster_node::performer::Pending;
use database::{Database, Error, Gate, Origin, Reader, Resources, Rows, Scope, Settings, Supervisor};
use ingest::{Limits, Stored, otlp, remote_write};
use model::{Batch, Clock, Labels, Ledger, Share};
use parking_lot::Mutex;
use prost::encoding::{bytes, double, int64};
use rules::ruler::Ruler;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The value of `retention_grace`.
pub const GRACE_MS: i64 = 12_000;
/// Number of places in each gate.
pub const GATE_SIZE: u64 = 8;
const GATE_TIMEOUT: Duration = Duration::from_millis(100);

pub struct Server {
    pub node: Arc<Node>,
    pub db: Arc<Database>,
    pub ruler: Arc<Ruler>,
    pub rule_metrics: rules::ruler::Metrics,
    pub backups: Arc<backup::Service>,
    pub cold: Arc<backup::cold::Tier>,
    seen: remote_write::Seen,
    stop: watch::Sender<bool>,
    stop_loops: Mutex<Option<Pending<()>>>,
}

pub(super) fn settings() -> Settings {
    Settings {
        ingest: Limits::default(),
        query: query::Options { threads: 1, summary_samples_min: 0, ..Default::default() },
        write_bytes_in_flight_max: 1 << 30,
        write_queue_timeout: WRITE_TIMEOUT,

        // A write waits for several seconds during the failover of a pair.
        write_timeout: 2 * WRITE_TIMEOUT,
        query_timeout: READ_TIMEOUT,
        query_fetch_bytes_max: 1 << 30,
        query_cold_bytes_max: 1 << 30,
        cold_cache_bytes_max: 256 << 10,
        lookup_names_max: 100_000,
        series_created_rate_max: 100_000,
        series_created_burst_max: 100_000,
        retention_bytes: 0,
        retention_bytes_in_cluster: false,
        retention_grace: Duration::from_millis(GRACE_MS as u64),
        scrub_period: Duration::from_secs(120),
        sums_deltas: true,
    }
}

pub(super) fn resources(clock: Clock, ledger: Ledger) -> Arc<Resources> {
    Arc::new(Resources {
        settings: Box::new(settings),
        queries: Gate::new(GATE_SIZE, GATE_TIMEOUT, "too many queries", "queries"),
        writes: Gate::new(GATE_SIZE, GATE_TIMEOUT, "too many writes", "writes"),
        ledger,
        cached_samples_min: 1,
        query_log: Default::default(),
        metrics: Default::default(),
        rejections: Default::default(),
        supervisor: Supervisor::new(clock),
    })
}

impl Process {
    pub(super) fn start_server(&mut self, node: Arc<Node>, connection: Connection) {
        let engine = self.replica().expect("BUG: a node serves without an engine").clone();
        let db = Database::new(node.clone(), engine.clone(), self.program.resources.clone());
        for chore in db.chores() {
            let env = db.env.clone();
            let engine = engine.clone();
            self.spawn(async move {
                loop {
                    env.sleep(chore.interval).await;
                    if let Err(error) = (chore.work)(&engine, &mut || true) {
                        tracing::error!(%error, work = chore.name, "a chore failed");
                    }
                }
            });
        }
        let stop_loops = Mutex::new(Some(Box::pin(db.start_loops()) as _));
        let (stop, stopped) = watch::channel(false);
        let connection = Arc::new(connection);
        let rule_metrics = rules::ruler::Metrics::default();
        let ruler = Ruler::new(rules::ruler::Parts {
            database: db.clone(),
            cluster: node.clone(),
            config: connection.clone(),
            metrics: rule_metrics.clone(),
            turns_max: 4,
            stopped: stopped.clone(),
        });
        let backups = backup::Service::new(backup::Parts {
            database: db.clone(),
            cluster: node.clone(),
            clock: self.clock().clone(),
            access: backup::Access { connect: Arc::new(move |_| Ok(connection.clone())), key_file: None },
            threads: 2,
            // A few of the smallest frames.
            batch_bytes: 16 << 10,
            scratch: Path::new(DATA).join("backup.tmp"),
            stopped,
        });
        let cold = backup::cold::Tier::new(backups.clone());
        self.spawn(cold.clone().run());
        self.spawn(ruler.clone().run());
        self.spawn(backups.clone().run());
        let seen = Default::default();
        self.program.server =
            Some(Rc::new(Server { node, db, ruler, rule_metrics, backups, cold, seen, stop, stop_loops }));
    }
}

impl World {
    /// Starts `work`, which may block, on a machine. The channel closes if the node does not serve, or stops meanwhile.
    pub fn request<T: 'static>(
        &mut self,
        machine: Machine,
        work: impl AsyncFnOnce(&Server) -> T + 'static,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        if !self.is_paused(machine) {
            self.with(machine, |process, _| {
                if let Some(server) = process.program.server.clone() {
                    process.spawn(blocking(move || {
                        drop(done.send(server.node.performer().block_on(work(&server))))
                    }));
                }
            });
        }
        result
    }
}

impl Server {
    pub(super) async fn stop(&self) {
        self.stop.send_replace(true);
        let stop_loops = self.stop_loops.lock().take();
        if let Some(stop_loops) = stop_loops {
            stop_loops.await;
        }
    }

    pub fn scope(&self, namespace: &str, share: Share) -> Scope {
        Scope {
            namespace: namespace.to_owned().into(),
            account: self.db.catalog.account(namespace, share),
            ..Scope::default()
        }
    }

    pub async fn read<T: Send + 'static>(
        &self,
        namespace: &str,
        work: impl FnOnce(&Reader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let scope = self.scope(namespace, Share::Queries);
        let record = api::QueryRecord { namespace: namespace.to_owned(), ..Default::default() };
        self.db.queries.track(scope.account.clone(), record, self.db.queries.run(scope, work)).await
    }

    /// Sends samples by remote write.
    pub async fn write(
        &self,
        namespace: &str,
        origin: Origin,
        samples: &[(Labels, i64, f64)],
    ) -> Result<Stored, Error> {
        let mut body = Vec::new();
        for samples in samples.chunk_by(|a, b| a.0 == b.0) {
            let mut series = samples[0].0.as_bytes().to_vec();
            for (_, time, value) in samples {
                let mut sample = Vec::new();
                double::encode(1, value, &mut sample);
                int64::encode(2, time, &mut sample);
                bytes::encode(2, &sample, &mut series);
            }
            bytes::encode(1, &series, &mut body);
        }
        let fill = &mut |batch: &mut Batch, key, limits: &Limits| {
            batch.bytes.clone_from(&body);
            remote_write::decode(remote_write::Protocol::V1, batch, key, &self.seen, limits)
        };
        let ticket = self.db.writes.ticket(origin, self.scope(namespace, Share::Writes));
        self.db.writes.write(&ticket, Rows::new(&mut Arc::default(), fill)).await
    }

    /// Sends an OTLP request in JSON that has only deltas.
    pub async fn write_deltas(&self, namespace: &str, body: &str) -> Result<Stored, Error> {
        let options = otlp::Options { delta: otlp::DeltaPolicy::Sum, ..Default::default() };
        let mut export = otlp::Export::default();
        let fill = &mut |batch: &mut Batch, key, limits: &Limits| {
            let decoded;
            (decoded, export) =
                otlp::decode(body.as_bytes(), otlp::Format::Json, &options, batch, key, limits)?;
            Ok(decoded)
        };
        let ticket = self.db.writes.ticket(Origin::Client, self.scope(namespace, Share::Writes));
        self.db.writes.write(&ticket, Rows::new(&mut Arc::default(), fill)).await?;
        self.db.writes.write_deltas(&ticket, export.deltas).await
    }
}
