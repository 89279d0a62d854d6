//! The facade: connects the components, and starts their background work.

use crate::admin::{Cluster, Deletions, LocalNode, Namespaces};
use crate::lifecycle::{Chore, Retention, Workers};
use crate::namespace::Catalog;
use crate::read::Queries;
use crate::resources::{Environment, Resources};
use crate::usage::Usage;
use crate::write::{PairDetector, Pairs, Pipeline, SeriesLimiter};
use cluster_node::Node;
use std::sync::Arc;
use storage::Engine;

pub struct Database {
    pub env: Arc<Environment>,
    pub catalog: Arc<Catalog>,
    pub queries: Arc<Queries>,
    pub writes: Arc<Pipeline>,
    pub retention: Arc<Retention>,
    pub usage: Arc<Usage>,
    pub namespaces: Namespaces,
    pub deletions: Deletions,
    pub cluster: Arc<Cluster>,
    pub local: Arc<LocalNode>,
}

impl Database {
    /// Combines a started cluster node with its engine.
    pub fn new(cluster: Arc<Node>, engine: Arc<Engine>, resources: Arc<Resources>) -> Arc<Database> {
        let env = Arc::new(Environment { cluster, engine, resources });
        let catalog = Catalog::new(env.clone());
        let queries = Queries::new(env.clone(), catalog.clone());
        let writes = Pipeline::new(env.clone(), catalog.clone(), queries.clone());
        writes.answer_about_arrivals();
        let retention = Retention::new(env.clone(), catalog.clone(), queries.clone(), writes.clone());
        Arc::new(Database {
            writes,
            usage: Usage::new(env.clone(), catalog.clone()),
            namespaces: Namespaces {
                env: env.clone(),
                catalog: catalog.clone(),
                queries: queries.clone(),
                retention: retention.clone(),
            },
            deletions: Deletions { env: env.clone(), catalog: catalog.clone(), queries: queries.clone() },
            cluster: Cluster::new(env.clone()),
            local: Arc::new(LocalNode { env: env.clone(), unclaimed: Default::default() }),
            env,
            catalog,
            queries,
            retention,
        })
    }

    /// Starts the engine's threads. Writes become durable only while they run.
    pub fn start_workers(&self) -> Workers {
        Workers::start(&self.env, self.chores())
    }

    /// Returns the periodic work of the engine's threads.
    pub fn chores(&self) -> [Chore; 5] {
        Chore::all(self.retention.clone(), self.queries.clone())
    }

    /// Applies the namespaces' settings to the engine, and starts the loops. Awaiting the result stops them.
    pub fn start_loops(&self) -> impl Future<Output = ()> + use<> {
        let Database { env, catalog, writes, retention, usage, cluster, local, .. } = self;
        catalog.apply_to_engine();
        retention.apply_size_limit();
        let loops = [
            env.supervised("namespaces", catalog, Catalog::follow_settings),
            env.supervised("elections", &writes.pairs, Pairs::follow_elections),
            env.supervised("held samples", writes, Pipeline::store_held_samples),
            env.supervised("pair detection", &writes.detector, PairDetector::run),
            env.supervised("series rate", &writes.series, SeriesLimiter::limit_creation),
            env.supervised("latency", writes, Pipeline::report_latency),
            env.supervised("uptime", writes, Pipeline::follow_uptime),
            env.supervised("expiry", retention, Retention::remove_old_data),
            env.supervised("hidden samples", retention, Retention::count_hidden_samples),
            env.supervised("load", usage, Usage::follow_load),
            env.supervised("usage", usage, Usage::maintain),
            env.supervised("history", cluster, Cluster::record_history),
            env.supervised("snapshots", local, LocalNode::watch_snapshots),
        ];
        let tasks = loops.map(|work| env.task(work));
        let usage = usage.clone();
        let writes = writes.clone();
        async move {
            writes.finish_held_samples().await;
            drop(tasks);
            usage.save_reads().await;
        }
    }
}
