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
use cluster::expiry::Step;
use cluster::state::Command;
use cluster::view::View;
use model::{Deletion, namespace};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum running time between the steps of a round. A restart loses that much.
const STEP_MS_MAX: u64 = 15 * 60_000;
/// Number of steps per grace period while a change of a retention waits for it.
const STEPS: u64 = 24;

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
        let (mut counting, mut failure) = (None, None);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let by_size = self.expire(self.size_expiry().into_iter().collect()).await;
            let error =
                by_size.and(self.advance_round(&mut counting).await).err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != failure) {
                tracing::warn!(%error, "cannot delete expired samples yet");
            }
            failure = error;
        }
    }

    /// Takes the next step if this node leads. `counting` has the current step, and the running time when it was first seen.
    async fn advance_round(&self, counting: &mut Option<(u64, u64)>) -> Result<(), Error> {
        let (view, clock) = (self.cluster.view(), self.engine.clock());
        let has_summaries = || view.details.namespaces.values().any(|details| details.horizon.is_some());
        let leads =
            view.leader == Some(view.me) && (shorter_than_storage(&view).next().is_some() || has_summaries());
        let Some(now_ms) = clock.cut_off(Some(0)).filter(|_| leads) else {
            *counting = None;
            return Ok(());
        };
        let after = view.details.round.as_ref().map_or(0, |round| round.steps);
        counting.take_if(|(step, _)| *step != after);
        let since_ms = counting.get_or_insert((after, clock.running_ms())).1;
        let mut step = Step { after, elapsed_ms: 0, now_ms, ends: false };
        if let Some(round) = &view.details.round {
            let grace_ms = common::time::millis(self.settings().retention_grace).unsigned_abs().max(1);
            let is_awaited = round.previous_ms.is_none() || round.changed.len() + round.skipped.len() > 0;
            let step_ms = if is_awaited { (grace_ms / STEPS).clamp(1000, STEP_MS_MAX) } else { STEP_MS_MAX };
            (step.elapsed_ms, step.ends) = (step_ms, round.ran_ms >= grace_ms);
            if step.ends {
                // A longer retention may just have been committed.
                self.cluster.catch_up().await?;
                let view = self.cluster.view();
                let Some(round) = view.details.round.as_ref().filter(|round| round.steps == after) else {
                    return Ok(());
                };
                let due = |name: &str, retention_ms| rules::due(round, now_ms, name, retention_ms);
                let due = expiries(shorter_than_storage(&view), due);
                self.expire(due).await?;
                self.expire_summaries(tiers::due(&view.details, round, now_ms)).await?;
            } else if clock.running_ms() < since_ms + step_ms {
                return Ok(());
            }
        }
        self.cluster.propose(Command::AdvanceExpiry { step }).await?;
        Ok(())
    }
}
