//! Explains why new series are refused, and slows down backfills that outrun the flushes.

use crate::Database;
use crate::limits::SERIES;
use crate::tenant::Resolved;
use ingest::{Reason, Stored};
use model::namespace::DEFAULT;
use model::{Batch, RejectReason};
use std::time::Duration;
use storage::{NamespaceRefusal, SeriesLimit};
use tokio::time::{Instant, sleep};

/// Maximum delay of the answer to a backfill. It stays below the timeouts of senders.
const BACKFILL_DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Database {
    /// Returns the metric whose new series this node refuses.
    pub fn explosion(&self) -> Option<api::Explosion> {
        let storage::Explosion { namespace, metric, label, series } = self.engine.explosion()?;
        Some(api::Explosion { namespace: (namespace != DEFAULT).then_some(namespace), metric, label, series })
    }

    /// Returns the text of the condition. Clients without credentials can read it, so it names no metric.
    pub(crate) fn series_limit_condition(&self) -> Option<String> {
        let SeriesLimit { active, key, is_full } = self.engine.series_limit()?;
        let which = if is_full { "ones" } else { "series of fast growing metrics" };
        Some(format!(
            "this node has {active} active series and rejects new {which}; raise `{key}`, or send fewer (`sarsen status` names a metric that explodes)"
        ))
    }

    /// Completes a durable write: names the cause of refused series, and delays a backfill while flushes are behind.
    pub(crate) async fn finish_write(&self, namespace: &Resolved, stored: &mut Stored, batch: &Batch) {
        if !stored.problems.is_empty() {
            let rejected: u64 = stored.problems.tallies().map(|(_, tally)| tally.rows).sum();
            namespace.tenant.counters.lock().rejected_samples += rejected;
        }
        if stored.problems.tally(Reason::Rejected(RejectReason::SeriesLimit)).problems > 0 {
            let own = self.engine.namespace_refusal(&namespace.name);
            stored.problems.cause = self.refusal_cause(&namespace.name, own);
            // If this node refuses nothing, the replicas have most likely reached their part of the namespace's limit.
            let has_limit = SERIES.of(namespace.values()).is_some();
            if own == Some(NamespaceRefusal::Limit) || has_limit && stored.problems.cause.is_none() {
                stored.problems.cause = Some(SERIES.reached(namespace));
                stored.problems.reword(RejectReason::SeriesLimit, "too many series in the namespace");
            }
        }
        if self.engine.is_outrunning_flushes(batch) {
            let until = Instant::now() + BACKFILL_DELAY_MAX;
            while self.engine.is_outrunning_flushes(batch) && Instant::now() < until {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn refusal_cause(&self, namespace: &str, own: Option<NamespaceRefusal>) -> Option<String> {
        let explosion = self.engine.explosion().filter(|explosion| explosion.namespace == namespace);
        if explosion.is_none() && own == Some(NamespaceRefusal::Share) {
            return Some(format!(
                "too many series: the namespace `{namespace}` has most of this node's series, and the rest is kept for others; raise `limits.series_max` and `{}`, or send fewer",
                model::memory::KEY
            ));
        }
        let SeriesLimit { active, key, .. } = self.engine.series_limit()?;
        Some(match explosion {
            Some(storage::Explosion { metric, label, series, .. }) => format!(
                "too many series: the metric {metric:?} has {series} series on this node and grows by its label {label:?}; drop that label at the sender and delete the metric's series, or raise `{key}`"
            ),
            None => {
                format!("too many series: this node has {active} active series; raise `{key}`, or send fewer")
            }
        })
    }
}
