//! The retentions that storage cannot apply by itself: those shorter than the longest, and a size limit on replicas.
//!
//! Reads hide the expired samples at once. Deletions remove them later, so that all replicas stay equal.
//! [`cluster_core::expiry`] has the grace period.

use super::shortened::Shortening;
use super::{rules, tiers};
use crate::Error;
use crate::namespace::retention::Rule;
use crate::namespace::{Catalog, Snapshot, is_replicated};
use crate::resources::Environment;
use cluster_core::expiry::Pacer;
use cluster_core::state::Command;
use model::{Deletion, namespace};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the rules that are shorter than the retention of the storage.
pub(super) fn shorter_than_storage(snapshot: &Snapshot) -> impl Iterator<Item = (&str, Rule)> {
    let longest = snapshot.view.retention_ms().unwrap_or(i64::MAX);
    snapshot.namespaces.iter().flat_map(move |namespace| {
        // The samples of a downsampled namespace expire with its horizon. Storage expires none of its summaries.
        let applies = move |rule: &Rule| match snapshot.view.details.of(namespace.name()).current_horizon() {
            Some(_) => !rule.selector.is_empty(),
            None => rule.retention_ms < longest,
        };
        namespace.config.retentions().into_iter().filter(applies).map(|rule| (namespace.name(), rule))
    })
}

pub struct Retention {
    pub(super) env: Arc<Environment>,
    pub(super) catalog: Arc<Catalog>,
    shortening: Shortening,
}

impl Retention {
    pub(crate) fn new(env: Arc<Environment>, catalog: Arc<Catalog>) -> Arc<Retention> {
        Arc::new(Retention { env, catalog, shortening: Shortening::default() })
    }

    /// Returns the warning about a lowered retention or size limit.
    pub(crate) fn condition(&self) -> Option<String> {
        self.shortening.message(&self.env.engine)
    }

    /// Counts the samples that a lowered retention or size limit hides.
    pub(crate) async fn count_hidden_samples(self: Arc<Self>) {
        loop {
            if self.env.engine.shortened().is_some() {
                let name = if self.catalog.snapshot().has_several() { "NAME" } else { namespace::DEFAULT };
                let retention = self.clone();
                let count = move || retention.shortening.count(&retention.env.engine, name);
                let _ = self.env.blocking("hidden samples", count).await;
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn apply_size_limit(&self) {
        let view = self.env.cluster.view();
        self.env.engine.set_replicated(is_replicated(&view));
        self.env.engine.set_size_limit(self.env.settings().size_limit(&view));
    }

    /// Deletes expired samples on all nodes.
    pub(crate) async fn expire(&self, expiries: Vec<Deletion>) -> Result<(), Error> {
        for Deletion { selectors, range, .. } in expiries {
            let (rules, before) =
                (selectors.len(), common::time::print_rfc3339(range.max.0.saturating_add(1)));
            self.env.cluster.delete(None, selectors, range).await?;
            tracing::info!(rules, before, "deleted expired samples");
        }
        Ok(())
    }

    /// Returns the deletion of the oldest samples of all namespaces, if this replica is over its size limit.
    pub(crate) fn size_expiry(&self) -> Option<Deletion> {
        let view = self.env.cluster.view();
        let applies = self.env.settings().size_limit(&view).is_some() && is_replicated(&view);
        Some(Deletion::expiry(vec![vec![namespace::any()]], applies.then(|| self.env.engine.size_excess())??))
    }

    pub(crate) async fn delete_expired_samples(self: Arc<Self>) {
        let mut pacer = Pacer::default();
        let mut failure = None;
        loop {
            self.env.sleep(POLL_INTERVAL).await;
            let by_size = self.expire(self.size_expiry().into_iter().collect()).await;
            let error =
                by_size.and(self.advance_round(&mut pacer).await).err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != failure) {
                tracing::warn!(%error, "cannot delete expired samples yet");
            }
            failure = error;
        }
    }

    /// Takes the next step if this node leads.
    async fn advance_round(&self, pacer: &mut Pacer) -> Result<(), Error> {
        let snapshot = self.catalog.snapshot();
        let view = &snapshot.view;
        let clock = self.env.clock();
        let has_summaries = || !snapshot.summarized().is_empty();
        let leads = view.leader == Some(view.me)
            && (shorter_than_storage(&snapshot).next().is_some() || has_summaries());
        let grace_ms = common::time::millis(self.env.settings().retention_grace).unsigned_abs();
        let round = view.details.round.as_ref();
        let now_ms = clock.cut_off(Some(0)).filter(|_| leads);
        let Some(mut step) = pacer.next(round, now_ms, clock.running_ms(), grace_ms) else { return Ok(()) };
        if step.ends {
            let are_tiers_complete = self.are_tiers_complete().await?;
            // A longer retention may just have been committed.
            self.env.cluster.catch_up().await?;
            let snapshot = self.catalog.snapshot();
            let Some(round) = snapshot.view.details.round.as_ref().filter(|round| round.steps == step.after)
            else {
                return Ok(());
            };
            let due = |name: &str, retention_ms| rules::due(round, step.now_ms, name, retention_ms);
            let due = rules::expiries(shorter_than_storage(&snapshot), due);
            self.expire(due).await?;
            let due = tiers::due(&snapshot.summarized(), round, step.now_ms);
            step.postpones = !self.expire_summaries(due, are_tiers_complete).await?;
        }
        self.env.cluster.propose(Command::AdvanceExpiry { step }).await?;
        Ok(())
    }
}
