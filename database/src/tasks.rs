//! Periodic tasks of the database on the async runtime.

use crate::latency::LatencyTracker;
use crate::workers::MAINTENANCE_INTERVAL;
use crate::{Database, namespaces};
use cluster::view::Namespace;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Interval of the tasks, except for the series creation limit.
const INTERVAL: Duration = Duration::from_secs(1);

impl Database {
    /// Applies the namespace's settings to the engine, and spawns the periodic tasks, which run until `stopped` resolves.
    pub fn spawn_tasks(
        self: &Arc<Self>,
        stopped: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let (db, view) = (self.clone(), self.cluster.view());
        self.apply_to_engine(&view.namespace());
        self.engine.set_size_limit(namespaces::size_limit(self.settings().retention_bytes, &view));
        tokio::spawn(async move {
            tokio::select! {
                () = stopped => {}
                () = db.follow_namespace(view.namespace()) => {}
                () = db.limit_series_creation() => {}
                () = db.report_latency() => {}
                () = db.record_history() => {}
                () = db.count_hidden_samples() => {}
                () = db.follow_elections() => {}
                () = db.store_held_samples() => {}
                () = db.detect_pairs() => {}
            }
        })
    }

    fn apply_to_engine(&self, namespace: &Namespace) {
        let (retention_ms, durability) = namespaces::storage_settings(namespace);
        self.engine.set_retention_and_durability(retention_ms, durability);
    }

    /// Keeps the engine's retention and durability in sync with the namespace.
    async fn follow_namespace(&self, mut applied: Namespace) {
        let text = |namespace: &Namespace| {
            namespaces::SETTINGS
                .map(|setting| format!("{setting}={}", namespaces::get(namespace, setting)))
                .join(" ")
        };
        loop {
            sleep(INTERVAL).await;
            let now = self.cluster.view().namespace();
            if now != applied {
                tracing::info!(
                    was = text(&applied),
                    is = text(&now),
                    "the settings of the namespace `default` changed"
                );
                self.apply_to_engine(&now);
                applied = now;
            }
        }
    }

    /// Limits the series creation rate with a leaky bucket. While the bucket overflows, new series must wait. The level is
    /// only updated every few seconds, so the burst limit can be exceeded by the series created in between.
    async fn limit_series_creation(&self) {
        let (mut level, mut created, mut last) = (0.0, 0, Instant::now());
        loop {
            sleep(MAINTENANCE_INTERVAL).await;
            let (settings, now, so_far) = (self.settings(), Instant::now(), self.engine.series_created());
            let leaked = settings.series_created_rate_max as f64 * (now - last).as_secs_f64();
            level = (level - leaked).max(0.0) + (so_far - created) as f64;
            (created, last) = (so_far, now);
            self.engine.pause_new_series(level > settings.series_created_burst_max as f64);
        }
    }

    /// Reports write latency to the cluster node, so that shard copying can back off.
    async fn report_latency(&self) {
        let mut tracker = LatencyTracker::default();
        loop {
            sleep(INTERVAL).await;
            // Count moves to other nodes too, because this node may be their source.
            let is_copying = self.cluster.view().placement.moving().next().is_some();
            if let Some((latency, baseline)) = tracker.update(&self.latencies, is_copying) {
                self.cluster.tell_latency(latency, baseline).await;
            }
        }
    }

    /// Counts the samples that a lowered retention or size limit hides.
    async fn count_hidden_samples(self: &Arc<Self>) {
        loop {
            if self.engine.shortened().is_some() {
                let db = self.clone();
                // The panic hook logs a panic.
                let _ = tokio::task::spawn_blocking(move || db.shortening.count(&db.engine)).await;
            }
            sleep(INTERVAL).await;
        }
    }
}
