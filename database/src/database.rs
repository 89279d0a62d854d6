//! The open database, and the state of this node's copy of it.

use crate::admin::History;
use crate::latency::WriteLatencies;
use crate::pairs::{self, AllElections, HeldSamples, PairDetector};
use crate::result_cache::ResultCache;
use crate::shortened::Shortening;
use crate::tenant::Tenant;
use crate::usage::ReadLog;
use crate::workers::PanickedWork;
use crate::{Error, Resources, Settings};
use cluster::node::{Node, Status};
use cluster::view::View;
use model::{Digest, Replica, Shard, TimeRange};
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::sync::Arc;
use storage::{Engine, ScrubProgress, Stats, block};

pub struct Database {
    /// Routes reads and writes to the replicas.
    pub(crate) cluster: Arc<Node>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) resources: Arc<Resources>,
    pub(crate) results: ResultCache,
    pub(crate) latencies: WriteLatencies,
    pub(crate) shortening: Shortening,
    pub(crate) history: Mutex<History>,
    pub(crate) panicked_work: Arc<PanickedWork>,
    pub(crate) tenants: RwLock<HashMap<String, Arc<Tenant>>>,
    /// The view whose settings the engine has.
    pub(crate) applied: Mutex<Option<Arc<View>>>,
    pub(crate) reads: ReadLog,
    pub(crate) elections: AllElections,
    pub(crate) held: Mutex<HeldSamples>,
    pub(crate) detector: PairDetector,
}

impl Database {
    /// Combines a started cluster node with its engine. Writes become durable only while [`Workers`](crate::Workers) run.
    pub fn new(cluster: Arc<Node>, engine: Arc<Engine>, resources: Arc<Resources>) -> Arc<Database> {
        Arc::new(Database {
            history: Mutex::new(History::new(cluster.view())),
            results: ResultCache::new(resources.ledger.clone(), resources.metrics.query_cache_hits.clone()),
            tenants: RwLock::default(),
            applied: Mutex::default(),
            reads: ReadLog::open(&engine, &resources.ledger),
            elections: AllElections::default(),
            held: Mutex::new(pairs::held_samples(&resources.ledger)),
            detector: PairDetector::default(),
            cluster,
            engine,
            resources,
            latencies: WriteLatencies::default(),
            shortening: Shortening::default(),
            panicked_work: Arc::default(),
        })
    }

    pub fn settings(&self) -> Settings {
        (self.resources.settings)()
    }

    /// Returns the cluster view, updated with this node's current read-only and damage state.
    pub fn view(&self) -> View {
        let mut view = View::clone(&self.cluster.view());
        if let Some(own) = view.nodes.get_mut(&view.me) {
            own.is_read_only = self.engine.read_only().is_some();
            own.is_damaged = !self.engine.damage().is_empty();
        }
        view
    }

    /// Returns the cluster node's state and counters.
    pub fn node_status(&self) -> Status {
        self.cluster.status()
    }

    /// Returns the error after which this node's disk accepts no more writes.
    pub fn disk_failure(&self) -> Option<String> {
        self.engine.failed()
    }

    /// Returns this node's storage statistics. Visits every series in memory.
    pub fn stats(&self) -> Stats {
        self.engine.stats()
    }

    pub fn series_count(&self) -> u64 {
        self.engine.series_count()
    }

    pub fn damage_count(&self) -> usize {
        self.engine.damage().len()
    }

    pub fn scrub_progress(&self) -> ScrubProgress {
        self.engine.scrub_progress()
    }

    pub fn blocks(&self) -> Vec<block::Meta> {
        self.engine.blocks()
    }

    /// Returns a digest of the samples in `range` for each shard that this node holds. Blocks.
    pub fn digests(&self, range: TimeRange) -> Result<Vec<(Shard, Digest)>, Error> {
        let view = self.cluster.view();
        // Exclude expired samples, which different nodes delete at different times.
        let range = self.engine.visible(range);
        view.held_by(view.me).iter().map(|shard| Ok((shard, self.engine.digest(shard, range)?))).collect()
    }

    /// Runs `work` on a blocking thread.
    pub(crate) async fn with_engine<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine) -> storage::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let engine = self.engine.clone();
        let result = tokio::task::spawn_blocking(move || work(&engine)).await.map_err(|_| Error::Panicked)?;
        Ok(result.map_err(model::Error::from)?)
    }
}

/// Returns 128 random bits from the operating system.
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has no randomness");
    u128::from_le_bytes(bytes)
}
