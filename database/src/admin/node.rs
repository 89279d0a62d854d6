//! Operations on this node alone: statistics, snapshots and draining.

use super::Shards;
use crate::Error;
use crate::lifecycle::flush_for_stop;
use crate::resources::{Environment, random};
use common::time::print_rfc3339;
use model::{Digest, Replica, Shard, TimeRange};
use std::path::Path;
use std::sync::Arc;
use storage::{ScrubProgress, Stats, block};

pub struct LocalNode {
    pub(crate) env: Arc<Environment>,
}

impl LocalNode {
    pub fn shards(&self) -> Shards {
        Shards { engine: self.env.engine.clone(), cluster: Some(self.env.cluster.clone()) }
    }

    /// Returns the error after which this node's disk accepts no more writes.
    pub fn disk_failure(&self) -> Option<String> {
        self.env.engine.failed()
    }

    /// Returns this node's storage statistics. Visits every series in memory.
    pub fn stats(&self) -> Stats {
        self.env.engine.stats()
    }

    pub fn series_count(&self) -> u64 {
        self.env.engine.series_count()
    }

    pub fn damage_count(&self) -> usize {
        self.env.engine.damage().len()
    }

    pub fn scrub_progress(&self) -> ScrubProgress {
        self.env.engine.scrub_progress()
    }

    pub fn blocks(&self) -> Vec<block::Meta> {
        self.env.engine.blocks()
    }

    /// Returns a digest of the samples in `range` for each shard that this node holds. Blocks.
    pub fn digests(&self, range: TimeRange) -> Result<Vec<(Shard, Digest)>, Error> {
        let view = self.env.cluster.view();
        // Exclude expired samples, which different nodes delete at different times.
        let range = self.env.engine.visible(range);
        view.held_by(view.me).iter().map(|shard| Ok((shard, self.env.engine.digest(shard, range)?))).collect()
    }

    /// Copies this node's data to a new directory in `parent`, named after the current time and a random suffix.
    pub async fn snapshot(&self, parent: &Path, with_head: bool) -> Result<api::Snapshot, Error> {
        let second = print_rfc3339(self.env.clock().now().0);
        let second: String = second.chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
        let name = format!("{second}Z-{:08x}", random() as u32);
        let to = parent.join(&name);
        let path = to.display().to_string();
        let view = self.env.cluster.view();
        let covered = view.readable_at(view.me);
        let shards = covered.iter().map(|shard| shard.0).collect();
        let storage::Snapshot { blocks, bytes, .. } =
            self.env.with_engine(move |engine| engine.snapshot_covering(&covered, &to, with_head)).await?;
        tracing::info!(%path, blocks, bytes, "took a snapshot");
        Ok(api::Snapshot { name, path, blocks, bytes, shards, shards_total: view.shards() })
    }

    /// Prepares for a stop. The node becomes the last choice of its peers, hands over control plane leadership, and
    /// flushes the head to blocks, so that the next start has little to replay.
    pub async fn drain(&self) -> Result<api::Drained, Error> {
        self.env.cluster.leave().await;
        let warning =
            self.env.with_engine(|engine| Ok(flush_for_stop(engine))).await?.map(|error| error.to_string());
        let leader = self.env.cluster.view().leader.map(|leader| leader.to_string());
        Ok(api::Drained { drained: true, leader, warning })
    }
}
