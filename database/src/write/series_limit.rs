//! Limits the rate of new series, explains why they are refused, and slows down backfills that outrun the flushes.

use crate::namespace::Namespace;
use crate::namespace::limits::SERIES;
use crate::resources::Environment;
use ingest::{Reason, Stored};
use model::namespace::DEFAULT;
use model::{Batch, RejectReason};
use std::sync::Arc;
use std::time::Duration;
use storage::{Growth, NamespaceRefusal, SeriesLimit};

/// Maximum delay of the answer to a backfill. It stays below the timeouts of senders.
const BACKFILL_DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between updates of the rate of new series.
const RATE_INTERVAL: Duration = Duration::from_secs(5);

pub struct SeriesLimiter {
    pub(super) env: Arc<Environment>,
}

impl SeriesLimiter {
    /// Limits the series creation rate with a leaky bucket. While the bucket overflows, new series must wait. The level is
    /// only updated every few seconds, so the burst limit can be exceeded by the series created in between.
    pub(crate) async fn limit_creation(self: Arc<Self>) {
        let mut level = 0.0;
        loop {
            let start = self.env.now();
            let before = self.env.engine.series_created();
            self.env.sleep(RATE_INTERVAL).await;
            let settings = self.env.settings();
            let leaked = settings.series_created_rate_max as f64 * (self.env.now() - start).as_secs_f64();
            level = (level - leaked).max(0.0) + (self.env.engine.series_created() - before) as f64;
            self.env.engine.pause_new_series(level > settings.series_created_burst_max as f64);
        }
    }

    /// Returns the metric whose new series this node refuses.
    pub fn explosion(&self) -> Option<api::Explosion> {
        let storage::Explosion { namespace, metric, label, series } = self.env.engine.explosion()?;
        Some(api::Explosion { namespace: (namespace != DEFAULT).then_some(namespace), metric, label, series })
    }

    /// Returns the text of the condition. Clients without credentials can read it, so it names no metric.
    pub(crate) fn condition(&self) -> Option<String> {
        let SeriesLimit { active, key, is_full } = self.env.engine.series_limit()?;
        let which = if is_full { "ones" } else { "series of fast growing metrics" };
        Some(format!(
            "this node has {active} active series and rejects new {which}; add nodes, raise `{key}`, or send fewer (`sarsen status` names a metric if one is the cause)"
        ))
    }

    /// Completes a durable write: names the cause of refused rows, and delays a backfill while flushes are behind.
    pub(crate) async fn finish_write(&self, namespace: &Namespace, stored: &mut Stored, batch: &Batch) {
        if !stored.problems.is_empty() {
            let rejected: u64 = stored.problems.tallies().map(|(_, tally)| tally.rows).sum();
            namespace.tenant.counters.lock().rejected_samples += rejected;
        }
        if let Some(horizon) = namespace.horizon.filter(|horizon| *horizon > i64::MIN)
            && stored.problems.tally(Reason::Rejected(RejectReason::TooOld)).problems > 0
        {
            stored.problems.cause = Some(format!(
                "out of bounds: summaries have replaced the samples of `{}` up to {}, whatever its `retention` is now. It keeps {}; write older samples to another namespace",
                namespace.name(),
                common::time::print_rfc3339(horizon),
                namespace.lifetimes(self.env.clock().cut_off(Some(0)))
            ));
            stored.problems.reword(
                RejectReason::TooOld,
                "out of bounds: timestamp is older than the retention or the horizon",
            );
        }
        if stored.problems.tally(Reason::Rejected(RejectReason::SeriesLimit)).problems > 0 {
            let own = self.env.engine.namespace_refusal(namespace.name());
            stored.problems.cause = self.refusal_cause(namespace.name(), own);
            // If this node refuses nothing, the replicas have most likely reached their part of the namespace's limit.
            let has_limit = namespace.config.series_max.is_some();
            if own == Some(NamespaceRefusal::Limit) || has_limit && stored.problems.cause.is_none() {
                stored.problems.cause = Some(SERIES.reached(namespace));
                stored.problems.reword(RejectReason::SeriesLimit, "too many series in the namespace");
            }
        }
        if self.env.engine.is_outrunning_flushes(batch) {
            let until = self.env.now() + BACKFILL_DELAY_MAX;
            while self.env.engine.is_outrunning_flushes(batch) && self.env.now() < until {
                self.env.sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn refusal_cause(&self, namespace: &str, own: Option<NamespaceRefusal>) -> Option<String> {
        let growth = self.env.engine.growth().filter(|growth| match growth {
            Growth::Explosion(storage::Explosion { namespace: name, .. })
            | Growth::Broad { namespace: name, .. } => name == namespace,
        });
        if !matches!(growth, Some(Growth::Explosion(_))) && own == Some(NamespaceRefusal::Share) {
            return Some(format!(
                "too many series: the namespace `{namespace}` has most of this node's series, and the rest is kept for others; raise `limits.series_max` and `{}`, or send fewer",
                resources::memory::KEY
            ));
        }
        let SeriesLimit { active, key, .. } = self.env.engine.series_limit()?;
        let remedy = match key {
            resources::memory::KEY => format!("add nodes or memory (`{key}`)"),
            _ => format!("add nodes, or raise `{key}`"),
        };
        Some(match growth {
            Some(Growth::Broad { label, .. }) => format!(
                "too many series: this node has {active} active series, and many metrics grow with the label {label:?}; {remedy}"
            ),
            Some(Growth::Explosion(storage::Explosion { metric, label, series, .. })) => format!(
                "too many series: the metric {metric:?} has {series} series on this node and grows by its label {label:?}; drop that label at the sender and delete the metric's series, or raise `{key}`"
            ),
            None => {
                format!("too many series: this node has {active} active series; {remedy}, or send fewer")
            }
        })
    }
}
