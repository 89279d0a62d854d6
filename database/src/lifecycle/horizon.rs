//! Replaces the expired samples of downsampled namespaces with their summaries, by moving their horizons.

use super::Retention;
use super::expiry::last_step;
use crate::Error;
use crate::namespace::tiers::print_retention;
use cluster_core::view::View;
use cluster_node::HorizonMove;
use common::time::print_rfc3339;
use model::downsample::{DAY_MS, Tier, floor_day, held_from};
use model::{Deletion, Lane, TimeRange};
use std::sync::Arc;
use std::time::Duration;

/// Minimum and maximum interval between attempts to move the horizons.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Size of a summary, in multiples of the size of a sample in a block.
const SUMMARY_SAMPLES: f64 = 15.0;

impl Retention {
    pub(super) fn horizon_interval(&self) -> Duration {
        (self.env.settings().retention_grace / 24).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Moves the horizons that are due, while this node leads.
    pub(crate) async fn move_horizons(self: Arc<Self>) {
        let mut logged = None;
        loop {
            self.env.sleep(self.horizon_interval()).await;
            let view = self.env.cluster.view();
            let may_move =
                view.leader == Some(view.me) && !view.backup_holds_horizons(self.env.clock().now().0);
            let Some(round) = view.details.round.as_ref().filter(|_| may_move) else {
                continue;
            };
            let due = |name: &str, retention_ms| round.horizon_due(name, retention_ms);
            let problem =
                self.move_horizons_to(&view, due).await.unwrap_or_else(|error| Some(error.to_string()));
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!("expired samples are kept for now: {problem}");
            }
            logged = problem;
        }
    }

    /// Moves the horizon of each namespace to the time that `due` returns for its name and retention, if the days up to
    /// it are summarized. Describes a namespace that is more than a day behind.
    pub(super) async fn move_horizons_to(
        &self,
        view: &View,
        due: impl Fn(&str, i64) -> Option<i64>,
    ) -> Result<Option<String>, Error> {
        // The summaries of a partly restored day would replace samples that are yet to come.
        let due = |name: &str, retention_ms| {
            let due = due(name, retention_ms).filter(|_| view.restore_of(name).is_none())?;
            let namespace = self.catalog.find(name).filter(|one| !one.config.has_unknown_tiers())?;
            Some(due.min(floor_day(namespace.released_by_rollups())))
        };
        let moves = self.env.cluster.move_horizons(view, due, |days| self.is_summarized(days)).await?;
        let mut expiries = Vec::new();
        let mut problem = None;
        for &HorizonMove { ref namespace, retention_ms, from, to, is_done } in &moves {
            let (name, until) = (namespace.as_str(), print_rfc3339(to));
            if is_done {
                tracing::info!(namespace = name, until, "summaries have replaced samples");
                // Storage itself removes only what the longest retention has expired, and the oldest horizon has passed.
                let is_left = view.retention_ms() != Some(retention_ms)
                    || view.details.held_from() < Some(held_from(from));
                let [before, end] = [from, to].map(|horizon| last_step(held_from(horizon), retention_ms));
                let expiry = Deletion::expiry_of_samples(vec![vec![model::namespace::matcher(name)]], end);
                expiries.extend((before < end && is_left).then_some(expiry));
            } else if to.saturating_sub(from) > DAY_MS {
                problem = Some(format!(
                    "no majority of copies has summarized the same samples of `{name}` up to {until}; this takes a while after a change, and waits for moves, repair and damage"
                ));
            }
        }
        self.expire(expiries).await?;
        Ok(problem)
    }

    async fn is_summarized(&self, days: TimeRange) -> Result<bool, Error> {
        // Summaries that were made under earlier settings do not count.
        self.env.cluster.catch_up().await?;
        self.catalog.apply_to_engine();
        let cluster = self.env.cluster.clone();
        let settings = self.env.engine.downsampling_hash();
        self.env.blocking("horizons", move || cluster.is_summarized(days, settings)).await
    }

    /// Returns whether a majority has made each tier from the finer one, where the samples are gone.
    pub(crate) async fn are_tiers_complete(&self) -> Result<bool, Error> {
        let all = self.catalog.snapshot().downsampling();
        let horizon = all.values().filter(|one| one.tiers.len() > 1).map(|one| one.horizon).max();
        match horizon.filter(|horizon| *horizon > i64::MIN) {
            Some(horizon) => self.is_summarized(TimeRange::new(i64::MIN + 1, horizon)).await,
            None => Ok(true),
        }
    }

    /// Returns the average size of a sample in this node's blocks.
    pub(crate) fn bytes_per_sample(&self) -> f64 {
        let blocks =
            self.env.engine.blocks().into_iter().filter(|block| Lane::of(block.span) == Lane::Samples);
        // The index dominates small blocks. Until there are enough samples, assume the usual byte each.
        let blocks = blocks.filter(|block| block.samples >= 100 * block.series);
        let (bytes, samples) = blocks.fold((1, 1), |sum, block| (sum.0 + block.bytes, sum.1 + block.samples));
        bytes as f64 / samples as f64
    }

    /// Estimates the size of a namespace's `tiers`, from this node's active series and the size of its samples.
    pub(crate) fn estimate_summaries(&self, namespace: &str, tiers: &[Tier]) -> Vec<api::TierEstimate> {
        let series = self.env.engine.active_series_by_namespace().get(namespace).copied().unwrap_or(0);
        let summary_bytes = SUMMARY_SAMPLES * self.bytes_per_sample();
        let estimate = |tier: &Tier| {
            let period_ms = if tier.retention_ms == i64::MAX { 365 * DAY_MS } else { tier.retention_ms };
            api::TierEstimate {
                namespace: namespace.to_owned(),
                resolution: tier.resolution.to_string(),
                period: print_retention(period_ms),
                bytes: (summary_bytes * series as f64 * (period_ms / tier.resolution.ms()) as f64) as u64,
            }
        };
        tiers.iter().map(estimate).collect()
    }
}
