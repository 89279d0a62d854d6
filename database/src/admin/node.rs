//! Operations on this node alone: statistics, snapshots and draining.

use super::Shards;
use crate::Error;
use crate::lifecycle::flush_for_stop;
use crate::resources::{Environment, random};
use api::{Problem, ProblemKind};
use common::time::print_rfc3339;
use model::{Digest, Replica, Shard, TimeRange};
use std::sync::Arc;
use std::time::Duration;
use storage::{ScrubProgress, Stats, block};

const SNAPSHOTS_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn snapshot_totals(
    model::SnapshotTotals { count, bytes }: model::SnapshotTotals,
) -> api::SnapshotTotals {
    api::SnapshotTotals { count, own_bytes: bytes }
}

fn kept(
    storage::KeptSnapshot { name, bytes, own_bytes, is_complete }: storage::KeptSnapshot,
) -> api::KeptSnapshot {
    api::KeptSnapshot { name, bytes, own_bytes, complete: is_complete }
}

pub struct LocalNode {
    pub(crate) env: Arc<Environment>,
    pub(crate) unclaimed: parking_lot::Mutex<Unclaimed>,
}

/// The data of a snapshot that queries cannot see until the settings for it exist.
#[derive(Default)]
pub(crate) struct Unclaimed {
    namespaces: Vec<String>,
    has_summaries: bool,
    has_rollups: bool,
}

impl LocalNode {
    pub fn shards(&self) -> Shards {
        Shards { engine: self.env.engine.clone(), cluster: Some(self.env.cluster.clone()) }
    }

    /// Looks for data that lacks its settings, on a node that was started on a snapshot.
    pub async fn check_snapshot(&self) -> Result<(), Error> {
        let shards = self.shards();
        let find = move || Ok::<_, model::Error>((shards.namespaces()?, shards.has_rollups()?));
        let (namespaces, has_rollups) = self.env.blocking("snapshot", find).await??;
        let has_summaries =
            self.blocks().iter().any(|block| model::Lane::of(block.span) == model::Lane::Summaries);
        *self.unclaimed.lock() = Unclaimed { namespaces, has_summaries, has_rollups };
        Ok(())
    }

    /// Warns while the data that [`LocalNode::check_snapshot`] has found is hidden. Clients without credentials can read
    /// the warning, so it names no namespace.
    pub(crate) fn missing_settings(&self) -> Option<Problem> {
        let view = self.env.cluster.view();
        let Unclaimed { namespaces, has_summaries, has_rollups } = &mut *self.unclaimed.lock();
        namespaces.retain(|name| view.namespace_named(name).is_none());
        *has_summaries &= view.details.namespaces.values().all(|one| one.horizon.is_none());
        *has_rollups &= view.details.namespaces.values().all(|one| one.rollups.is_empty());
        let hidden = [
            (!namespaces.is_empty()).then_some("namespaces"),
            has_summaries.then_some("summaries"),
            has_rollups.then_some("rollups"),
        ];
        let hidden = hidden.into_iter().flatten().collect::<Vec<_>>().join(" and ");
        (!hidden.is_empty()).then(|| {
            Problem::new(
                ProblemKind::SettingsMissing,
                format!(
                    "this node was started on a snapshot, which has no settings, so its {hidden} are hidden"
                ),
                "repeat the original's `sarsen ns apply` commands",
            )
        })
    }

    /// Returns the text that [`LocalNode::save_acts`] has stored, unless it is missing or damaged.
    pub async fn saved_acts(&self) -> Option<String> {
        self.env.with_engine(|engine| Ok(engine.saved_acts())).await.ok()?
    }

    /// Stores the record of what administrators have done.
    pub async fn save_acts(&self, text: String) -> Result<(), Error> {
        self.env.with_engine(move |engine| engine.save_acts(&text)).await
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

    /// Returns the totals of the snapshots in the data directory, which are at most a few seconds old.
    pub fn snapshot_totals(&self) -> api::SnapshotTotals {
        snapshot_totals(self.env.engine.snapshot_totals())
    }

    /// Measures and lists the snapshots in the data directory.
    pub async fn snapshots(&self) -> Result<api::Snapshots, Error> {
        let snapshots = self.env.with_engine(|engine| engine.snapshots()).await?;
        Ok(api::Snapshots {
            totals: self.snapshot_totals(),
            snapshots: snapshots.into_iter().map(kept).collect(),
        })
    }

    /// Keeps the totals of the snapshots current. They grow as the engine removes blocks.
    pub(crate) async fn watch_snapshots(self: Arc<Self>) {
        loop {
            if let Err(error) = self.snapshots().await {
                tracing::debug!(%error, "cannot measure the snapshots");
            }
            self.env.sleep(SNAPSHOTS_INTERVAL).await;
        }
    }

    pub async fn delete_snapshot(&self, name: &str) -> Result<api::KeptSnapshot, Error> {
        let wanted = name.to_owned();
        let deleted = self.env.blocking("snapshot", {
            let engine = self.env.engine.clone();
            move || engine.delete_snapshot(&wanted)
        });
        match deleted.await? {
            Ok(Some(snapshot)) => {
                tracing::info!(name, bytes = snapshot.own_bytes, "deleted a snapshot");
                Ok(kept(snapshot))
            }
            Ok(None) => Err(Error::NotFound(format!(
                "this node has no snapshot {name:?}; `sarsen snapshots list` shows them"
            ))),
            Err(error @ storage::Error::Refused { .. }) => Err(Error::Conflict(error.to_string())),
            Err(error) => Err(model::Error::from(error).into()),
        }
    }

    /// Copies this node's data to a new directory among its snapshots, named after the time and a random suffix.
    pub async fn snapshot(&self, with_head: bool) -> Result<api::Snapshot, Error> {
        let second = print_rfc3339(self.env.clock().now().0);
        let second: String = second.chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
        let name = format!("{second}Z-{:08x}", random() as u32);
        let to = self.env.engine.snapshots_dir().join(&name);
        let path = std::path::absolute(&to).as_ref().unwrap_or(&to).display().to_string();
        let view = self.env.cluster.view();
        let covered = view.readable_at(view.me);
        let shards = covered.iter().map(|shard| shard.0).collect();
        let storage::Snapshot { blocks, bytes, .. } =
            self.env.with_engine(move |engine| engine.snapshot_covering(&covered, &to, with_head)).await?;
        tracing::info!(%path, blocks, bytes, "took a snapshot");
        // The snapshot exists even if it cannot be measured now.
        let _ = self.snapshots().await;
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
