//! Replaces the expired samples of downsampled namespaces with their summaries, by moving their horizons.

use super::Retention;
use super::expiry::last_step;
use super::retention::Pass;
use super::steps::{Stage, Wait};
use crate::Error;
use cluster_core::view::View;
use cluster_node::HorizonMove;
use common::time::print_rfc3339;
use model::downsample::{DAY_MS, held_from};
use model::{Deletion, TimeRange};
use std::collections::BTreeMap;

impl Retention {
    /// Moves the horizon of each namespace to its `due` time, if the days up to it are summarized.
    pub(super) async fn move_horizons(
        &self,
        view: &View,
        mut due: BTreeMap<String, i64>,
        pass: &mut Pass,
    ) -> Result<(), Error> {
        let due_of = |name: &str, _| due.get(name).copied();
        let moves = self.env.cluster.move_horizons(view, due_of, |days| self.is_summarized(days)).await?;
        let mut expiries = Vec::new();
        for &HorizonMove { ref namespace, retention_ms, from, to, is_done } in &moves {
            let (name, until) = (namespace.as_str(), print_rfc3339(to));
            if is_done {
                due.remove(name);
                tracing::info!(namespace = name, until, "summaries have replaced samples");
                // Storage itself removes only what the longest retention has expired, and the oldest horizon has passed.
                let is_left = view.retention_ms() != Some(retention_ms)
                    || view.details.held_from() < Some(held_from(from));
                let [before, end] = [from, to].map(|horizon| last_step(held_from(horizon), retention_ms));
                let expiry = Deletion::expiry_of_samples(vec![vec![model::namespace::matcher(name)]], end);
                expiries.extend((before < end && is_left).then_some(expiry));
            } else if to.saturating_sub(from) > DAY_MS {
                due.remove(name);
                pass.problems.push(format!(
                    "no majority of copies has summarized the same samples of `{name}` up to {until}; this takes a while after a change, and waits for moves, repair and damage"
                ));
            }
        }
        pass.waits.extend(due.into_keys().map(|name| (name, Stage::MoveHorizon, Wait::Summaries)));
        self.expire(expiries).await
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
}
