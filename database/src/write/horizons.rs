//! Keeps writes ahead of the horizons of summaries and rollups. A sample behind one would never be read.
//!
//! A confirmed clock rejects old samples a grace period before a horizon can pass them. Any other clock admits them, so
//! their write must ask the leader whether a horizon has overtaken it.

use super::origin::Stage;
use super::{Origin, Pipeline};
use crate::Error;
use crate::namespace::Namespace;
use model::Batch;
use model::clock::ClockTrust;

/// The horizons as a write knew them when it began.
#[derive(Clone, Copy)]
pub(super) struct KnownHorizons {
    closed_until: i64,
    /// The time up to which a confirmed clock would reject samples.
    expired_until: i64,
}

fn summarized_after_ms(namespace: &Namespace) -> Option<i64> {
    namespace.config.retention_ms().filter(|_| !namespace.config.downsample.is_empty())
}

impl Pipeline {
    /// Returns the horizon of the summaries, or the time to which it may move at any moment.
    pub(super) fn due_horizon(&self, namespace: &Namespace) -> Option<i64> {
        let due = |retention_ms| {
            self.env.cluster.view().details.round.as_ref()?.horizon_due(namespace.name(), retention_ms)
        };
        namespace.horizon.max(summarized_after_ms(namespace).and_then(due))
    }

    /// Returns the latest time that is closed to any series.
    fn closed_until(&self, origin: Origin, namespace: &Namespace) -> i64 {
        let by_rollups = self.closed_times(origin, namespace).into_iter().map(|(_, times)| times.max.0);
        by_rollups.chain(self.due_horizon(namespace)).max().unwrap_or(i64::MIN)
    }

    /// Returns `None` if no horizon can overtake the write.
    pub(super) fn known_horizons(&self, origin: Origin, namespace: &Namespace) -> Option<KnownHorizons> {
        let keep_raw = namespace.config.rollups.iter().filter_map(|setting| setting.keep_raw_ms);
        let kept_ms = keep_raw.chain(summarized_after_ms(namespace)).min()?;
        let clock = self.env.clock();
        (origin.passes(Stage::CheckClock) && clock.standing() != ClockTrust::Confirmed).then(|| {
            KnownHorizons {
                closed_until: self.closed_until(origin, namespace),
                expired_until: clock.now().0.saturating_sub(kept_ms),
            }
        })
    }

    /// Fails if a horizon may have passed samples of `batch` before they were durable. Their retry is then rejected.
    pub(super) async fn confirm_horizons(
        &self,
        origin: Origin,
        name: &str,
        known: KnownHorizons,
        batch: &Batch,
    ) -> Result<(), Error> {
        let has_samples_until = |end: i64| {
            let mut times = batch.timestamps.iter().chain(batch.histograms.iter().map(|row| &row.timestamp));
            times.any(|time| *time <= end)
        };
        if !has_samples_until(known.expired_until) {
            return Ok(());
        }
        let retry = |message| Error::Overloaded { message, key: "busy", retry_after_s: 1 };
        self.env.cluster.catch_up().await.map_err(|error| {
            retry(format!(
                "samples of this age need a leader until current ones have confirmed the clock: {error}"
            ))
        })?;
        let closed_until = self.catalog.find(name).map(|namespace| self.closed_until(origin, &namespace));
        if closed_until.is_some_and(|end| end > known.closed_until && has_samples_until(end)) {
            return Err(retry(format!("a horizon of `{name}` has moved during this write of old samples")));
        }
        Ok(())
    }
}
