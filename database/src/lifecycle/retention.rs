//! The retentions that storage cannot apply by itself: those shorter than the longest, and a size limit on replicas.
//!
//! Reads hide the expired samples at once. Deletions remove them later, so that all replicas stay equal.
//! [`cluster_core::expiry`] has the grace period.

use super::expiry;
use crate::Error;
use crate::namespace::{Catalog, is_replicated};
use crate::read::Queries;
use crate::resources::Environment;
use crate::write::Pipeline;
use cluster_core::expiry::Pacer;
use cluster_core::state::Command;
use cluster_core::view::View;
use model::{Deletion, Lane, namespace};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Retention {
    pub(super) env: Arc<Environment>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) queries: Arc<Queries>,
    pub(super) writes: Arc<Pipeline>,
    /// The warning about hidden data, after its causes.
    pub(super) warning: Mutex<Option<(super::shortened::Causes, String)>>,
}

impl Retention {
    pub(crate) fn new(
        env: Arc<Environment>,
        catalog: Arc<Catalog>,
        queries: Arc<Queries>,
        writes: Arc<Pipeline>,
    ) -> Arc<Retention> {
        let retention = Arc::new(Retention { env, catalog, queries, writes, warning: Mutex::default() });
        retention.answer_peers();
        retention
    }

    pub(crate) fn apply_size_limit(&self) {
        let view = self.env.cluster.view();
        self.env.engine.set_replicated(is_replicated(&view));
        self.env.engine.set_size_limit(self.env.settings().size_limit(&view));
    }

    /// Deletes expired rows on all nodes.
    pub(crate) async fn expire(&self, expiries: Vec<Deletion>) -> Result<(), Error> {
        let deletions = expiry::combine(expiries);
        self.env.cluster.delete_all(&deletions).await?;
        for deletion in deletions.iter().filter(|one| Lane::of(one.range) == Lane::Samples) {
            let before = common::time::print_rfc3339(deletion.range.max.0.saturating_add(1));
            tracing::info!(rules = deletion.selectors.len(), before, "deleted expired samples");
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
        let longest_ms = |view: &View| view.retention_ms().unwrap_or(i64::MAX);
        let longest = longest_ms(view);
        let leads = view.leader == Some(view.me)
            && snapshot.namespaces.iter().any(|one| {
                one.config.rollup_rules().next().is_some() || !expiry::at(one, longest, 0).is_empty()
            });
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
            let longest = longest_ms(&snapshot.view);
            let mut due: Vec<_> = snapshot
                .namespaces
                .iter()
                .flat_map(|one| expiry::due(one, longest, round, step.now_ms))
                .collect();
            let must_wait =
                |one: &mut Deletion| !are_tiers_complete && Lane::of(one.range) == Lane::Summaries;
            step.postpones = due.extract_if(.., must_wait).count() > 0;
            if step.postpones {
                tracing::warn!(
                    "expired summaries are kept for now: no majority of copies has made the coarser tiers from them"
                );
            }
            self.expire(due).await?;
        }
        self.env.cluster.propose(Command::AdvanceExpiry { step }).await?;
        Ok(())
    }
}
