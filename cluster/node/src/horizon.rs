//! Moves the horizon of a downsampled namespace: the time up to which summaries replace its samples.

use super::{Error, Node, ReadOptions};
use cluster_control::ControlError;
use cluster_core::Feature;
use cluster_core::details::DetailsPatch;
use cluster_core::quorum::Consistency;
use cluster_core::state::{Command, Fault};
use cluster_core::view::View;
use cluster_replication::read;
use model::TimeRange;
use planted::plant;
use std::collections::BTreeMap;

/// A move of a horizon that was due.
#[derive(Clone, Debug)]
pub struct HorizonMove {
    pub namespace: String,
    pub retention_ms: i64,
    pub from: i64,
    pub to: i64,
    /// Whether it was committed. Otherwise the days in between are not summarized yet.
    pub is_done: bool,
}

impl Node {
    /// Returns whether the horizon may pass `days`: a majority of every shard's replicas has the same samples in them,
    /// and has summarized these under the downsampling settings with the hash `settings`. Blocks.
    pub fn is_summarized(&self, days: TimeRange, settings: u64) -> bool {
        let options = ReadOptions { consistency: Some(Consistency::Majority), ..ReadOptions::default() };
        plant!(AgreeAlone, let options = ReadOptions { consistency: Some(Consistency::One), ..options });
        match self.cluster_source(options) {
            Some(source) => source.is_summarized(days, settings),
            None => read::is_summarized_locally(&*self.data().replica, days, settings),
        }
    }

    /// Moves the horizon of each namespace in `view` to the time that `due` returns for its name and retention, if the
    /// days up to it are [summarized](Node::is_summarized). A namespace with rollups that has changed since `view` is
    /// skipped, so that it does not hold up the others.
    ///
    /// # Errors
    /// Fails if `is_summarized` does, or if a move is not known to be committed.
    pub async fn move_horizons<E: From<Error>, F: Future<Output = Result<bool, E>>>(
        &self,
        view: &View,
        due: impl Fn(&str, i64) -> Option<i64>,
        is_summarized: impl Fn(TimeRange) -> F,
    ) -> Result<Vec<HorizonMove>, E> {
        let (mut agreed, mut moves) = (BTreeMap::new(), Vec::new());
        for (name, from, retention_ms) in view.expiring_horizons() {
            let Some(to) = due(name, retention_ms).filter(|to| *to > from) else { continue };
            let is_done = match agreed.get(&(from, to)).copied() {
                Some(known) => known,
                None => is_summarized(TimeRange::new(from + 1, to)).await?,
            };
            agreed.insert((from, to), is_done);
            if is_done {
                let patch =
                    DetailsPatch { namespace: name.to_owned(), horizon: Some(to), ..Default::default() };
                // A rollup that is committed meanwhile may have written samples that the summaries lack.
                let outcome = match view.details.of(name).has_rollups() {
                    true => self.patch_if_unchanged(view, patch).await,
                    false => self.propose(Command::PatchDetails { patch }).await.map(drop),
                };
                match outcome {
                    Err(Error::Control(ControlError::Refused(refusal)))
                        if refusal.fault == Fault::Conflict =>
                    {
                        continue;
                    }
                    outcome => outcome?,
                }
            }
            moves.push(HorizonMove { namespace: name.to_owned(), retention_ms, from, to, is_done });
        }
        Ok(moves)
    }

    /// Applies `patch`, unless its namespace has lost the [fingerprint](View::fingerprint) that it has in `view`.
    ///
    /// # Errors
    /// Fails with a conflict if it has, and otherwise like [`Node::propose`].
    pub async fn patch_if_unchanged(&self, view: &View, patch: DetailsPatch) -> Result<(), Error> {
        let namespace = patch.namespace.clone();
        let fingerprint = view.fingerprint(&namespace);
        self.propose(Command::IfUnchanged { namespace, fingerprint, patch: Some(patch), deletion: None })
            .await?;
        Ok(())
    }

    /// Removes the horizon of a namespace that is no longer downsampled, after its summaries have been deleted. New tiers
    /// would otherwise revive it. If a node may lack this feature, the horizon stays until the grace period ends.
    ///
    /// # Errors
    /// Fails if the control plane does not accept the change.
    pub async fn clear_horizon(&self, name: &str) -> Result<(), Error> {
        let view = self.view();
        let details = view.details.of(name);
        if details.horizon != details.current_horizon() && self.enable_feature(Feature::AtomicChanges).await {
            let patch =
                DetailsPatch { namespace: name.to_owned(), clears_horizon: true, ..Default::default() };
            self.propose(Command::PatchDetails { patch }).await?;
        }
        Ok(())
    }
}
