//! Moves the horizon of a downsampled namespace: the time up to which summaries replace its samples.

use super::{Error, Node, ReadOptions};
use cluster_core::details::DetailsPatch;
use cluster_core::quorum::Consistency;
use cluster_core::state::Command;
use cluster_replication::read::{self, Executor};
use model::TimeRange;

impl Node {
    /// Returns whether the horizon may pass `days`: a majority of every shard's replicas has the same samples in them,
    /// and has summarized these under the downsampling settings with the hash `settings`.
    pub async fn is_summarized_on(&self, executor: impl Executor, days: TimeRange, settings: u64) -> bool {
        let options = ReadOptions { consistency: Some(Consistency::Majority), ..ReadOptions::default() };
        match self.cluster_source(options) {
            Some(source) => source.is_summarized_on(executor, days, settings).await,
            None => read::is_summarized_locally(&*self.data().replica, days, settings),
        }
    }

    /// Like [`Node::is_summarized_on`], but blocks.
    pub fn is_summarized(&self, days: TimeRange, settings: u64) -> bool {
        read::block_on(async |executor| self.is_summarized_on(executor, days, settings).await)
    }

    /// Moves the horizon of a namespace forward over days that are [summarized](Node::is_summarized).
    ///
    /// # Errors
    /// Fails if the change is not known to be committed.
    pub async fn move_horizon(&self, namespace: &str, horizon: i64) -> Result<(), Error> {
        let patch =
            DetailsPatch { namespace: namespace.to_owned(), horizon: Some(horizon), ..Default::default() };
        self.propose(Command::PatchDetails { patch }).await.map(drop)
    }
}
