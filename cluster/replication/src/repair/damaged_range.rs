//! Decides when the damage of this node's copy is repaired, and when the other replicas cannot repair it.
//!
//! A row that this replica acknowledged is on at least a majority minus one of the other replicas. Any majority of the
//! others therefore includes one that has it, unless that one is damaged there too. Nothing less closes the damage.
//!
//! Without that proof, all other nodes are asked too, because one may still have a copy that has moved away.

use super::pair::back_off;
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::quorum::Consistency;
use cluster_core::view::{Peer, View};
use model::Damage;
use planted::plant;
use std::collections::BTreeMap;

/// Initial and maximum delay before the damaged peers are pulled again.
const AGAIN_MS: u64 = 5_000;
const AGAIN_MAX_MS: u64 = 60_000;
/// Number of rounds without a proof after which the peers are exhausted. The delay before the second round lets them
/// repair their own damage.
const ROUNDS: u32 = 2;

/// The repair state of one damaged range.
pub(super) struct DamagedRange {
    pub damage: Damage,
    /// The peers pulled from in this round, and whether each was undamaged in the range. Undamaged ones stay.
    pub pulled: BTreeMap<NodeId, bool>,
    /// Whether a [`super::RepairWork::CloseDamage`] is in progress.
    pub is_closing: bool,
    /// Earliest time of the next round, or of another attempt to close the damage.
    pub not_before_ms: u64,
    /// Number of times that all obtainable peers were pulled without a proof.
    rounds: u32,
}

impl DamagedRange {
    pub fn new(damage: Damage) -> DamagedRange {
        DamagedRange { damage, pulled: BTreeMap::new(), is_closing: false, not_before_ms: 0, rounds: 0 }
    }

    /// Returns whether the range should be pulled from `peer` now.
    pub fn wants(&self, peer: NodeId, now_ms: u64) -> bool {
        !self.is_closing && self.not_before_ms <= now_ms && !self.pulled.contains_key(&peer)
    }

    /// Returns whether every acknowledged row is back, given the `others` that have a complete copy.
    pub fn is_repaired(&self, others: &[NodeId]) -> bool {
        let undamaged = others.iter().filter(|peer| self.pulled.get(peer) == Some(&true)).count();
        plant!(MarkRepairedEarly, let undamaged = others.len());
        plant!(TrustDamagedPeers if self.rounds > 0, let undamaged = others.len());
        !others.is_empty() && undamaged >= Consistency::Majority.need(others.len())
    }

    /// Returns the nodes to pull from in this round: the `others` that the cluster has not given up, and after the first
    /// round also all other nodes that answer.
    pub fn sources<'a>(&'a self, view: &'a View, others: &'a [NodeId]) -> impl Iterator<Item = NodeId> + 'a {
        let is_source = move |(node, peer): &(&NodeId, &Peer)| match others.contains(node) {
            true => peer.state != NodeState::Lost || view.answers(**node),
            false => self.rounds > 0 && **node != view.me && view.answers(**node),
        };
        view.nodes.iter().filter(is_source).map(|(node, _)| *node)
    }

    /// Ends the round if all its sources have been pulled.
    pub fn end_round(&mut self, view: &View, others: &[NodeId], now_ms: u64) {
        if self.sources(view, others).all(|peer| self.pulled.contains_key(&peer)) {
            self.rounds = if view.nodes.len() == 1 { ROUNDS } else { self.rounds.saturating_add(1) };
            self.pulled.retain(|_, is_undamaged| *is_undamaged);
            self.not_before_ms = now_ms + back_off(AGAIN_MS, self.rounds, AGAIN_MAX_MS);
        }
    }

    /// Returns whether the other replicas have given what they have, and that may not be everything.
    pub fn is_exhausted(&self) -> bool {
        self.rounds >= ROUNDS && !self.is_closing
    }
}
