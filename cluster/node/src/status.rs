//! The status that a node reports about itself and its cluster.

use super::hints::HintStatus;
use cluster_control::{CopyStatus, HealthEntry};
use cluster_core::jobs::Outlook;
use cluster_core::peer::{Queues, Snapshot};
use cluster_core::placement::NodeId;
use cluster_core::usage::Usage;
use cluster_core::view::View;
use cluster_replication::repair;
use model::{Damage, Shard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The status of the cluster and of one node, as seen by that node.
#[derive(Clone, Debug)]
pub struct Status {
    /// Nodes, placement and epoch, leader, and namespaces.
    pub view: Arc<View>,
    /// Each node's last heartbeat to the leader, and its time.
    pub health: Arc<Vec<(NodeId, HealthEntry)>>,
    /// Progress of replica copying and jobs, as last reported by the leader.
    pub outlook: Arc<Outlook>,
    /// Total time since startup during which this node saw an under-replicated shard.
    pub short_ms: u64,
    /// Copy progress of each moving shard. Empty except on the leader.
    pub copies: Arc<BTreeMap<Shard, CopyStatus>>,
    /// How full each node is.
    pub usage: Arc<Usage>,
    /// The latency of this node's disk.
    pub disk: disk::timed::Latency,
    /// The rate at which clients send samples to each node that reports it.
    pub samples_per_s: BTreeMap<NodeId, u64>,
    /// This node's traffic counters.
    pub transport: Snapshot,
    /// Send queue depths, by peer.
    pub queues: BTreeMap<NodeId, Queues>,
    /// This node's repair statistics.
    pub repair: repair::Progress,
    /// Statistics of the hints that this node stores for peers that missed writes.
    pub hints: HintStatus,
    /// Ranges in which this node's replicas are damaged and may lack samples.
    pub damage: Vec<Damage>,
    /// Number of control plane messages that were rejected.
    pub control_refused: u64,
}
