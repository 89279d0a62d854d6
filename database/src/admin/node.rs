//! Operations on this node alone: snapshots and draining.

use crate::workers::flush_for_stop;
use crate::{Database, Error};
use common::time::print_rfc3339;
use std::path::Path;

impl Database {
    /// Copies this node's data to a new directory in `parent`, named after the current time and a random suffix.
    pub async fn snapshot(&self, parent: &Path, with_head: bool) -> Result<api::Snapshot, Error> {
        let second = print_rfc3339(self.engine.clock().now().0);
        let second: String = second.chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
        let name = format!("{second}Z-{:08x}", crate::random() as u32);
        let to = parent.join(&name);
        let path = to.display().to_string();
        let view = self.cluster.view();
        let covered = view.readable_at(view.me);
        let shards = covered.iter().map(|shard| shard.0).collect();
        let storage::Snapshot { blocks, bytes, .. } =
            self.with_engine(move |engine| engine.snapshot_covering(&covered, &to, with_head)).await?;
        tracing::info!(%path, blocks, bytes, "took a snapshot");
        Ok(api::Snapshot { name, path, blocks, bytes, shards, shards_total: view.shards() })
    }

    /// Prepares for a stop. The node becomes the last choice of its peers, hands over control plane leadership, and
    /// flushes the head to blocks, so that the next start has little to replay.
    pub async fn drain(&self) -> Result<api::Drained, Error> {
        self.cluster.leave().await;
        let warning =
            self.with_engine(|engine| Ok(flush_for_stop(engine))).await?.map(|error| error.to_string());
        let leader = self.cluster.view().leader.map(|leader| leader.to_string());
        Ok(api::Drained { drained: true, leader, warning })
    }
}
