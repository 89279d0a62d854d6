//! Whether "safe" is true: what a node's view says of itself is held against what runs.
//!
//! A node notices only after a while that another one is gone. So "any one node can be lost this second" means: of the copies that the node counts on, none
//! is silent for longer than [`KNOWN_MS`]; and one more may go at any moment. What is acknowledged is then on another
//! copy, too, since each majority has it ([`super::checks::unreadable`]).

use super::network::Machine;
use super::world::Out;
use cluster::placement::{NodeId, ReplicaState};
use cluster::safety::{Safety, assess};
use cluster::view::View;
use model::Shard;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// After such a silence every running node knows that another one is not there. It notices that itself within three seconds, or the leader does, and tells
/// it with its answer to the next heartbeat; an election may come between.
pub const KNOWN_MS: u64 = 9_000;

/// When the simulator, which sees every message, last saw each node at work.
#[derive(Default)]
pub struct Signs {
    /// When something of a node last arrived, anywhere.
    heard_ms: BTreeMap<NodeId, u64>,
    /// Since when the process of a machine runs without having stood still.
    awake_ms: BTreeMap<Machine, u64>,
}

impl Signs {
    /// Something that this node sent arrives.
    pub fn note_sign(&mut self, node: NodeId, now_ms: u64) {
        self.heard_ms.insert(node, now_ms);
    }

    /// A process starts, or goes on after it stood still.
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

/// What a process says of its cluster under one view.
#[derive(Default)]
pub struct Claim {
    /// Assessed on first use, since most views end before a node is silent for long.
    is_safe: OnceCell<bool>,
}

impl Claim {
    /// Why the claim is not true, if it says "safe" and is not.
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
                        "says that any one node can go, and {gone:?} of {all:?}, who hold {shard:?}, are silent for more than {KNOWN_MS} ms"
                    )
                })
            })
        })
    }
}
