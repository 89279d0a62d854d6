//! Explains why new series are refused, and slows down backfills that outrun the flushes.

use crate::Database;
use ingest::{Reason, Stored};
use model::{Batch, RejectReason};
use std::time::Duration;
use storage::SeriesLimit;
use tokio::time::{Instant, sleep};

/// Maximum delay of the answer to a backfill. It stays below the timeouts of senders.
const BACKFILL_DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Database {
    /// Returns the metric whose new series this node refuses.
    pub fn explosion(&self) -> Option<api::Explosion> {
        let storage::Explosion { metric, label, series } = self.engine.explosion()?;
        Some(api::Explosion { metric, label, series })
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
    pub(crate) async fn finish_write(&self, stored: &mut Stored, batch: &Batch) {
        if stored.problems.tally(Reason::Rejected(RejectReason::SeriesLimit)).problems > 0 {
            stored.problems.cause = self.refusal_cause();
        }
        if self.engine.is_outrunning_flushes(batch) {
            let until = Instant::now() + BACKFILL_DELAY_MAX;
            while self.engine.is_outrunning_flushes(batch) && Instant::now() < until {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn refusal_cause(&self) -> Option<String> {
        let SeriesLimit { active, key, .. } = self.engine.series_limit()?;
        Some(match self.engine.explosion() {
            Some(storage::Explosion { metric, label, series }) => format!(
                "too many series: the metric {metric:?} has {series} series on this node and grows by its label {label:?}; drop that label at the sender and delete the metric's series, or raise `{key}`"
            ),
            None => {
                format!("too many series: this node has {active} active series; raise `{key}`, or send fewer")
            }
        })
    }
}
