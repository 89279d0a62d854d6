//! Accepts the permanent loss of more nodes than the cluster tolerates ([`cluster::loss`]).

use super::jobs::find;
use crate::{Database, Error};
use cluster::loss::{AffectedShard, Plan};
use cluster::placement::NodeId;
use cluster::view::View;
use std::collections::BTreeSet;

impl Database {
    /// Describes what may be lost with some nodes and, unless it is a dry run, continues without them.
    pub async fn accept_loss(&self, request: &api::AcceptLoss) -> Result<api::Loss, Error> {
        let lost = lost_nodes(&self.cluster.view(), request)?;
        if request.dry_run {
            return Ok(describe(&self.cluster.plan_loss(&lost).await?));
        }
        let loss = describe(&self.cluster.accept_loss(&lost).await?);
        if !loss.is_empty() {
            // A repeated request cannot tell any more what may be missing.
            tracing::warn!(loss = %serde_json::json!(loss), "accepted the loss of nodes");
        }
        Ok(loss)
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

fn describe(plan: &Plan) -> api::Loss {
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
    }
}
