//! Periodic tasks of the database on the async runtime.

use crate::latency::LatencyTracker;
use crate::limits::{self, SERIES};
use crate::tenant::has_several;
use crate::workers::MAINTENANCE_INTERVAL;
use crate::write_rules::has_write_rules;
use crate::{Database, namespaces};
use cluster::view::Namespace;
use std::sync::Arc;
use std::time::Duration;
use storage::NamespaceOptions;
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
        let (db, default) = (self.clone(), self.default_namespace());
        self.apply_to_engine();
        self.apply_size_limit();
        self.answer_peers();
        tokio::spawn(async move {
            tokio::select! {
                () = stopped => {}
                () = db.follow_namespaces(default) => {}
                () = db.follow_load() => {}
                () = db.maintain_usage() => {}
                () = db.delete_expired_samples() => {}
                () = db.move_horizons() => {}
                () = db.limit_series_creation() => {}
                () = db.report_latency() => {}
                () = db.record_history() => {}
                () = db.count_hidden_samples() => {}
                () = db.follow_elections() => {}
                () = db.store_held_samples() => {}
                () = db.detect_pairs() => {}
            }
            db.save_reads().await;
        })
    }

    /// Passes the settings of the namespaces to the engine, and drops the state of the settings that are gone.
    pub(crate) fn apply_to_engine(&self) {
        let mut applied = self.applied.lock();
        let view = self.cluster.view();
        if applied.replace(view.clone()).is_some_and(|applied| Arc::ptr_eq(&applied, &view)) {
            return;
        }
        let held = view.held_by(view.me).len() as f64 / f64::from(view.shards());
        let options = |(name, namespace): (&str, &Namespace)| {
            let series_max =
                SERIES.of(&view.details.of(name).settings).map(|max| limits::series_on_node(max, held));
            (name.to_owned(), NamespaceOptions { series_max, fsync: namespace.fsync })
        };
        self.engine.set_namespaces(view.namespaces_in_use().map(options).collect());
        self.engine.set_downsampling(namespaces::downsampling(&view));
        let (retention_ms, durability) = namespaces::storage_settings(&view.shared_settings());
        self.engine.set_retention_and_durability(retention_ms, durability);
        self.tenants.write().retain(|name, tenant| {
            tenant.write_rules.lock().take_if(|_| !has_write_rules(&view.details.of(name).settings));
            view.namespaces.contains_key(name)
        });
    }

    pub(crate) fn apply_size_limit(&self) {
        let view = self.cluster.view();
        self.engine.set_replicated(namespaces::is_replicated(&view));
        self.engine.set_size_limit(self.settings().size_limit(&view));
    }

    /// Keeps the engine in sync with the namespaces, and logs the changes of `default`.
    async fn follow_namespaces(&self, mut applied: Namespace) {
        let text = |namespace: &Namespace| {
            namespaces::SETTINGS
                .map(|setting| format!("{setting}={}", namespaces::get(namespace, setting)))
                .join(" ")
        };
        loop {
            sleep(INTERVAL).await;
            self.apply_to_engine();
            let now = self.cluster.view().namespace();
            if now != applied {
                tracing::info!(
                    was = text(&applied),
                    is = text(&now),
                    "the settings of the namespace `default` changed"
                );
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
                let (db, name) = (
                    self.clone(),
                    if has_several(&self.cluster.view()) { "NAME" } else { namespaces::DEFAULT },
                );
                // The panic hook logs a panic.
                let _ = tokio::task::spawn_blocking(move || db.shortening.count(&db.engine, name)).await;
            }
            sleep(INTERVAL).await;
        }
    }
}
