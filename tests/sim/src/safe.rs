//! Checks a node's SAFE status against the nodes that are really alive.
//!
//! Failure detection takes time. SAFE therefore means that every shard keeps a majority after one more failure, where a
//! replica counts as alive until it has replied to no request for [`KNOWN_MS`].
//! Every majority has all acknowledged rows
//! ([`super::checks::unreadable`]), so none are lost.

use super::network::Machine;
use super::world::Out;
use cluster_core::placement::{NodeId, ReplicaState};
use cluster_core::safety::{Safety, assess};
use cluster_core::view::View;
use model::Shard;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// Silence after which every running node must have detected a peer's failure (guarantee C10). The node or the leader detects it within
/// three seconds, the leader reports it in its next heartbeat response, and an election may come in between.
pub const KNOWN_MS: u64 = 9_000;

/// Signs of life of each node, as observed by the simulator, which sees every message.
#[derive(Default)]
pub struct Signs {
    /// Time at which a reply from each node last arrived at any machine.
    heard_ms: BTreeMap<NodeId, u64>,
    /// Time at which each machine's process last started or resumed.
    awake_ms: BTreeMap<Machine, u64>,
}

impl Signs {
    /// Records the arrival of a reply from `node`.
    pub fn note_sign(&mut self, node: NodeId, now_ms: u64) {
        self.heard_ms.insert(node, now_ms);
    }

    /// Records that a process started or resumed.
    pub fn wakes(&mut self, machine: Machine, now_ms: u64) {
        self.awake_ms.insert(machine, now_ms);
    }

    fn has_listened(&self, machine: Machine, now_ms: u64) -> bool {
        self.awake_ms.get(&machine).is_some_and(|at| now_ms - at > KNOWN_MS)
    }

    fn is_silent(&self, node: NodeId, now_ms: u64) -> bool {
        self.heard_ms.get(&node).is_some_and(|at| now_ms - at > KNOWN_MS)
    }
}

/// The cached safety status of one view.
#[derive(Default)]
pub struct Claim {
    /// Whether the view's status is SAFE. Computed lazily, since most views are replaced before this is needed.
    is_safe: OnceCell<bool>,
}

impl Claim {
    /// Describes the violation if the view's status is SAFE but the cluster is not.
    pub fn is_wrong(&self, out: &Out<'_>, view: &View) -> Option<String> {
        let (now_ms, signs) = (out.now_ms(), &out.env.signs);
        let is_gone = |node: NodeId| node != view.me && signs.is_silent(node, now_ms);
        let is_safe = || *self.is_safe.get_or_init(|| view.has_data && assess(view).0 == Safety::Safe);
        if !(signs.has_listened(out.me, now_ms) && view.nodes.keys().any(|node| is_gone(*node)) && is_safe())
        {
            return None;
        }
        (0..view.shards()).find_map(|number| {
            let shard = Shard(number as u16);
            let stays = view.placement.replicas(shard).iter().filter(|r| r.state != ReplicaState::Leaving);
            let new: Vec<NodeId> = stays.map(|replica| replica.node).collect();
            [view.placement.old_replicas(shard), new].into_iter().find_map(|all| {
                let gone: Vec<NodeId> = all.iter().copied().filter(|node| is_gone(*node)).collect();
                (all.len() - gone.len() <= all.len() / 2 + 1).then(|| {
                    format!(
                        "reports SAFE, but {gone:?} of {all:?}, which hold {shard:?}, are silent for more than {KNOWN_MS} ms"
                    )
                })
            })
        })
    }
}
