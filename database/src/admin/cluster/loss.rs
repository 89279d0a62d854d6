//! Accepts the permanent loss of more nodes than the cluster tolerates ([`cluster_core::loss`]).

use super::Cluster;
use super::jobs::find;
use crate::Error;
use cluster_core::backups::LOSS;
use cluster_core::details::{CLUSTER, DetailsPatch};
use cluster_core::loss::{AffectedShard, Plan};
use cluster_core::placement::NodeId;
use cluster_core::state::Command;
use cluster_core::view::View;
use common::time::print_rfc3339;
use std::collections::BTreeSet;

impl Cluster {
    /// Describes what may be lost with some nodes and, unless it is a dry run, continues without them.
    pub async fn accept_loss(&self, request: &api::AcceptLoss) -> Result<api::Loss, Error> {
        let lost = lost_nodes(&self.env.cluster.view(), request)?;
        let planned = describe(&self.env.cluster.plan_loss(&lost).await?, self.backups().last);
        if request.dry_run {
            return Ok(planned);
        }
        if !planned.is_empty() {
            // The loss can take effect although this request fails, and a repeated one cannot tell what may be missing.
            tracing::warn!(loss = %serde_json::json!(planned), "accepting the loss of nodes");
        }
        let plan = self.env.cluster.accept_loss(&lost).await?;
        // An empty plan may be that of a request which is repeated because this step failed.
        let may_lack = planned.is_empty() && !lost.is_empty()
            || plan.shards.iter().any(|shard| shard.missing_from.is_some());
        if may_lack {
            self.note_loss_for_backups().await?;
        }
        Ok(describe(&plan, self.backups().last))
    }

    /// Keeps the last backup so far from being pruned, because later ones may lack samples.
    pub(super) async fn note_loss_for_backups(&self) -> Result<(), Error> {
        let view = self.env.cluster.view();
        if view.details.backups.is_some() {
            let set = [(LOSS.to_owned(), view.epoch().to_string())].into();
            let patch = DetailsPatch { namespace: CLUSTER.to_owned(), set, ..DetailsPatch::default() };
            self.env.cluster.propose(Command::PatchDetails { patch }).await?;
        }
        Ok(())
    }
}

fn lost_nodes(view: &View, request: &api::AcceptLoss) -> Result<BTreeSet<NodeId>, Error> {
    match &request.nodes {
        Some(nodes) => nodes.split(',').map(|node| find(view, node.trim())).collect(),
        None if request.dry_run => {
            Ok(view.nodes.keys().copied().filter(|node| !view.answers(*node)).collect())
        }
        // Otherwise a repeated request could give up other nodes than the first did.
        None => Ok(BTreeSet::new()),
    }
}

fn describe(plan: &Plan, backup: Option<api::Backup>) -> api::Loss {
    let node =
        |(id, address): (&NodeId, &String)| api::LostNode { id: id.to_string(), address: address.clone() };
    let shard = |AffectedShard { shard, remaining, missing_from }: &AffectedShard| api::ShardLoss {
        shard: shard.0,
        remaining: remaining.iter().map(ToString::to_string).collect(),
        may_lack_samples: missing_from.is_some(),
        from_ms: missing_from.map(|from| from.0).filter(|from| *from > i64::MIN),
    };
    api::Loss {
        nodes: plan.nodes.iter().map(node).collect(),
        restarts_control_plane: plan.recovery.is_some(),
        shards: plan.shards.iter().map(shard).collect(),
        restore: backup.as_ref().and_then(|backup| restore(&plan.shards, backup)),
        backup,
    }
}

/// Returns the request that restores the missing samples, unless the remaining copies are newer than the backup.
fn restore(shards: &[AffectedShard], backup: &api::Backup) -> Option<api::RestoreBackup> {
    let started_ms = i64::try_from(backup.started_ms).unwrap_or(i64::MAX);
    let missing = shards.iter().filter_map(|one| Some((one.shard.0.to_string(), one.missing_from?.0)));
    let (shards, from): (Vec<String>, Vec<i64>) = missing.filter(|(_, from)| *from < started_ms).unzip();
    let from = from.into_iter().min()?;
    Some(api::RestoreBackup {
        location: Some(backup.location.clone()),
        backup: Some(backup.name.clone()),
        shards: Some(shards.join(",")),
        start: (from > i64::MIN).then(|| print_rfc3339(from)),
        merge: true,
        keep_deleted: true,
        ..api::RestoreBackup::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Shard, Timestamp};

    #[test]
    fn only_shards_and_times_that_the_backup_can_improve_are_restored() {
        let restored = |from: &[Option<i64>]| {
            let shard = |(number, from): (u16, &Option<i64>)| AffectedShard {
                shard: Shard(number),
                remaining: Vec::new(),
                missing_from: from.map(Timestamp),
            };
            let shards: Vec<_> = (0..).zip(from).map(shard).collect();
            let request = restore(&shards, &api::Backup { started_ms: 5_000, ..api::Backup::default() })?;
            Some((request.shards?, request.start.and_then(|start| common::time::parse_time(&start))))
        };
        assert_eq!(restored(&[None, Some(5_000)]), None);
        assert_eq!(restored(&[Some(3_000), Some(9_000), Some(2_500)]), Some(("0,2".into(), Some(2_500))));
        assert_eq!(restored(&[None, Some(i64::MIN), Some(2_500)]), Some(("1,2".into(), None)));
    }
}
