//! Passes the settings of the namespaces to the storage engine.

use super::config::LIFETIMES;
use super::limits::series_on_node;
use super::{Catalog, Config, Snapshot};
use crate::resources::Settings;
use cluster_core::cold::Cold;
use cluster_core::view::{Namespace, View};
use common::setting::Durability;
use planted::plant;
use std::sync::Arc;
use std::time::Duration;
use storage::NamespaceOptions;

const INTERVAL: Duration = Duration::from_secs(1);

impl Catalog {
    /// Brings the engine's settings up to date, and logs the changes.
    pub(crate) fn apply_to_engine(&self) {
        let mut applied = self.applied.lock();
        let snapshot = self.snapshot();
        let view = &snapshot.view;
        if applied.as_ref().is_some_and(|applied| Arc::ptr_eq(applied, &snapshot)) {
            return;
        }
        let held = view.held_by(view.me).len() as f64 / f64::from(view.shards());
        let options = snapshot.namespaces.iter().map(|one| {
            let series_max = one.config.series_max.map(|max| series_on_node(max, held));
            plant!(RejectBelowLimit, let series_max = series_max.and(Some(1)));
            plant!(IgnoreLimitInCluster if view.nodes.len() > 1, let series_max = None);
            (
                one.name().to_owned(),
                NamespaceOptions { series_max, fsync: one.config.durability == Durability::Fsync },
            )
        });
        self.env.engine.set_namespaces(options.collect());
        self.env.engine.set_downsampling(snapshot.downsampling());
        self.env.engine.set_cold_after(view.details.cold.as_ref().and_then(Cold::after_ms));
        let (retention_ms, durability) = storage_settings(&view.shared_settings());
        self.env.engine.set_retention_and_durability(retention_ms, durability);
        let Some(before) = applied.replace(snapshot.clone()) else { return };
        for (old, new) in view
            .namespaces_changed_since(&before.view)
            .into_iter()
            .filter_map(|name| before.get(name).zip(snapshot.get(name)))
        {
            if old.id != new.id {
                continue;
            }
            let changed = Vec::from_iter(old.config.differences(&new.config));
            let text = |config: &Config| {
                Vec::from_iter(changed.iter().map(|name| format!("{name}={}", config.get(name)))).join(" ")
            };
            if !changed.is_empty() {
                tracing::info!(
                    was = text(&old.config),
                    is = text(&new.config),
                    "the settings of the namespace `{}` changed",
                    new.name()
                );
            }
            if changed.iter().any(|name| LIFETIMES.contains(name)) {
                new.tenant.former.lock().push((old.config.clone(), self.env.clock().running_ms()));
            }
        }
    }

    pub(crate) async fn follow_settings(self: Arc<Self>) {
        loop {
            self.env.sleep(INTERVAL).await;
            self.apply_to_engine();
        }
    }
}

pub fn storage_settings(namespace: &Namespace) -> (Option<i64>, storage::Durability) {
    let interval = storage::Durability::Interval(Duration::from_millis(200));
    (namespace.retention(), if namespace.fsync { storage::Durability::Fsync } else { interval })
}

/// Sets the options of an engine that depend on the cluster. They must be right before it opens, because a replica with
/// a shorter retention than its peers would drop samples.
pub fn configure_engine(options: &mut storage::Options, view: &Arc<View>, settings: &Settings) {
    (options.retention_ms, options.durability) = storage_settings(&view.shared_settings());
    options.retention_grace_ms = u64::try_from(settings.retention_grace.as_millis()).unwrap_or(u64::MAX);
    options.retention_bytes = settings.size_limit(view);
    options.is_replicated = is_replicated(view);
    options.alone = !options.is_replicated;
    options.past_deletions = past_deletions(view);
    options.downsampling = Snapshot::new(Default::default(), view.clone()).downsampling();
}

/// Returns what `view` proves about the deletions in this node's data directory.
pub fn past_deletions(view: &View) -> storage::PastDeletions {
    match view.deleted {
        0 => storage::PastDeletions::None,
        _ if view.is_past_retired_deletion() => storage::PastDeletions::Applied,
        _ => storage::PastDeletions::Unknown,
    }
}

/// Returns whether other nodes have copies of this node's data.
pub fn is_replicated(view: &View) -> bool {
    view.nodes.len() > 1 && view.replication_factor > 1
}
