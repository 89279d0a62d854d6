//! The retentions that storage cannot apply by itself: those shorter than the longest, and a size limit on replicas.
//!
//! Reads hide the expired samples at once. Deletions remove them later, so that all replicas stay equal.
//! [`cluster::expiry`] has the grace period.

mod horizon;
mod rules;
pub(crate) mod tiers;

pub(crate) use rules::{RETENTION_RULES, Rule, all_of, expiries, is_shorter, parse};

use crate::confined::Expired;
use crate::tenant::{Resolved, has_several};
use crate::{Database, Error, namespaces};
use cluster::expiry::Pacer;
use cluster::state::Command;
use cluster::view::View;
use model::{Deletion, namespace};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the rules that are shorter than the retention of the storage.
pub(crate) fn shorter_than_storage(view: &View) -> impl Iterator<Item = (&str, Rule)> {
    let longest = view.retention_ms().unwrap_or(i64::MAX);
    view.namespaces_in_use().flat_map(move |(name, namespace)| {
        let details = view.details.of(name);
        // The samples of a downsampled namespace expire with its horizon. Storage expires none of its summaries.
        let applies = move |rule: &Rule| match details.current_horizon() {
            Some(_) => !rule.selector.is_empty(),
            None => rule.retention_ms < longest,
        };
        all_of(namespace, &details.settings).into_iter().filter(applies).map(move |rule| (name, rule))
    })
}

impl Database {
    /// Returns the samples of a namespace that reads must hide. While the clock is in doubt, there are none.
    pub(crate) fn expired(&self, namespace: &Resolved) -> Expired {
        let (text, clock) = (namespace.values().get(RETENTION_RULES.name), self.engine.clock());
        let downsampling = tiers::of(namespace.view.details.of(&namespace.name));
        let own =
            namespace.settings.retention().filter(|_| has_several(&namespace.view) && downsampling.is_none());
        let tiers = downsampling.map(|one| one.visible(clock.cut_off(Some(0)))).unwrap_or_default();
        let oldest = own.and_then(|retention_ms| clock.cut_off(Some(retention_ms)));
        let Some(text) = text else { return Expired { oldest, tiers, ..Expired::default() } };
        let mut parsed = namespace.tenant.retention_rules.lock();
        if parsed.0 != *text {
            *parsed = (text.clone(), parse(text).unwrap_or_default().into());
        }
        let expiry = |rule: &Rule| {
            Some(Deletion::expiry(vec![rule.selector.clone()], clock.cut_off(Some(rule.retention_ms))?))
        };
        Expired { oldest, rules: parsed.1.iter().filter_map(expiry).collect(), tiers }
    }

    /// Deletes expired samples on all nodes.
    pub(crate) async fn expire(&self, expiries: Vec<Deletion>) -> Result<(), Error> {
        for Deletion { selectors, range, .. } in expiries {
            let (rules, before) =
                (selectors.len(), common::time::print_rfc3339(range.max.0.saturating_add(1)));
            self.cluster.delete(None, selectors, range).await?;
            tracing::info!(rules, before, "deleted expired samples");
        }
        Ok(())
    }

    /// Returns the deletion of the oldest samples of all namespaces, if this replica is over its size limit.
    pub(crate) fn size_expiry(&self) -> Option<Deletion> {
        let view = self.cluster.view();
        let applies = self.settings().size_limit(&view).is_some() && namespaces::is_replicated(&view);
        Some(Deletion::expiry(vec![vec![namespace::any()]], applies.then(|| self.engine.size_excess())??))
    }

    pub(crate) async fn delete_expired_samples(&self) {
        let (mut pacer, mut failure) = (Pacer::default(), None);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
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
        let (view, clock) = (self.cluster.view(), self.engine.clock());
        let has_summaries = || view.details.namespaces.values().any(|details| details.horizon.is_some());
        let leads =
            view.leader == Some(view.me) && (shorter_than_storage(&view).next().is_some() || has_summaries());
        let grace_ms = common::time::millis(self.settings().retention_grace).unsigned_abs();
        let (round, now_ms) = (view.details.round.as_ref(), clock.cut_off(Some(0)).filter(|_| leads));
        let Some(mut step) = pacer.next(round, now_ms, clock.running_ms(), grace_ms) else { return Ok(()) };
        if step.ends {
            let are_tiers_complete = self.are_tiers_complete().await?;
            // A longer retention may just have been committed.
            self.cluster.catch_up().await?;
            let view = self.cluster.view();
            let Some(round) = view.details.round.as_ref().filter(|round| round.steps == step.after) else {
                return Ok(());
            };
            let due = |name: &str, retention_ms| rules::due(round, step.now_ms, name, retention_ms);
            let due = expiries(shorter_than_storage(&view), due);
            self.expire(due).await?;
            let due = tiers::due(&view.details, round, step.now_ms);
            step.postpones = !self.expire_summaries(due, are_tiers_complete).await?;
        }
        self.cluster.propose(Command::AdvanceExpiry { step }).await?;
        Ok(())
    }
}
