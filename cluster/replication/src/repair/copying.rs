//! Decides when this node's copy of a moving shard is complete.
//!
//! The copy is complete when it holds every row acknowledged before writes started to include this node. Later rows are
//! on a majority of the new replicas anyway. An old replica stored such a row before it accepted the placement with the
//! move, so one full *pass* over that replica, started after it accepted, fetches the row. A pass compares every window
//! of all time, fetches the differences and makes them durable. Every acknowledged row is on a majority of the old
//! replicas, so it suffices to pass over a set of them that intersects every majority ([`blocking`]).
//!
//! If a move only removes a replica, the remaining replicas do the same, each counting itself. For example, before
//! {A, B, C} shrinks to {B, C}, a row acknowledged by A and B must also be on C.
//!
//! Matching rows may exist only in memory, so a pass counts only after all local data present at its end is on disk.
//!
//! A pass survives placement changes for other shards: while the move is the same, its requests are retried under the
//! new epoch. A pass does not count if it fails, if the old replica reports damage, or if listed rows do not arrive.
//! After a restart the passes start over, but are fast because the data is on disk. Files from [`crate::bootstrap`]
//! arrive before the passes and guarantee nothing: the passes find any rows that the files lack.

use super::pair::back_off;
use cluster_core::placement::NodeId;
use cluster_core::quorum::blocking;
use cluster_core::view::View;
use model::Shard;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};

/// The progress of one shard copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Copying {
    /// The epoch at which the move began, which identifies the move.
    pub since: u64,
    /// Old replicas from which a full repair pass has fetched everything.
    pub passed: BTreeSet<NodeId>,
    /// Old replicas whose repair pass is waiting for the local fsync, with the token of that operation.
    pub syncing: BTreeMap<NodeId, u64>,
    /// Old replicas whose repair pass failed, with the number of consecutive failures and the time of the next attempt.
    pub failed: BTreeMap<NodeId, (u32, u64)>,
    /// The reason why passes fail repeatedly, if they do.
    pub failure: Option<String>,
}

/// Initial and maximum delay before retrying a failed repair pass over an old replica.
const RETRY_MS: u64 = 1_000;
const RETRY_MAX_MS: u64 = 30_000;

impl Copying {
    /// Returns the copies that this node must complete under `view`, keeping the `known` progress of unchanged moves.
    pub fn of(view: &View, mut known: BTreeMap<Shard, Copying>) -> BTreeMap<Shard, Copying> {
        let (placement, me) = (&view.placement, view.me);
        let mine = placement.moving().filter(|shard| placement.completing(*shard).contains(&me));
        mine.map(|shard| {
            let since = placement.changed(shard);
            let begun = Copying { since, ..Copying::default() };
            (shard, known.remove(&shard).filter(|copying| copying.since == since).unwrap_or(begun))
        })
        .collect()
    }

    /// Returns the old replicas over which a repair pass can start now. Healthy ones without a failed pass come
    /// first.
    pub fn sources(&self, view: &View, shard: Shard, now_ms: u64) -> Vec<NodeId> {
        let due = |node: &NodeId| self.failed.get(node).is_none_or(|(_, due_ms)| *due_ms <= now_ms);
        let mut all = view.placement.old_replicas(shard);
        let begun = |node: &NodeId| self.passed.contains(node) || self.syncing.contains_key(node);
        all.retain(|node| *node != view.me && !begun(node) && due(node));
        all.sort_by_key(|node| (self.failed.contains_key(node), !view.is_prompt(*node)));
        all
    }

    /// Handles the result of the fsync that ends a repair pass. `well` is whether it succeeded.
    pub fn synced(&mut self, now_ms: u64, token: u64, well: bool) {
        let source = self.syncing.iter().find(|(_, work)| **work == token).map(|(node, _)| *node);
        if let Some(source) = source {
            self.syncing.remove(&source);
            self.ended(now_ms, source, well);
        }
    }

    /// Records the repair pass over `source` as completed if `whole`, and otherwise schedules a retry.
    pub fn ended(&mut self, now_ms: u64, source: NodeId, whole: bool) {
        if whole {
            self.passed.insert(source);
            return;
        }
        let (times, due_ms) = self.failed.entry(source).or_default();
        *times = times.saturating_add(1);
        *due_ms = now_ms + back_off(RETRY_MS, *times, RETRY_MAX_MS);
    }

    /// Discards all progress. Needed after local damage, which may affect rows that were already fetched.
    pub fn restart(&mut self) {
        self.passed.clear();
        self.syncing.clear();
        self.failed.clear();
        self.failure = None;
    }

    /// Returns whether enough old replicas have been fully compared, and every healthy one has been tried.
    pub fn is_complete(&self, view: &View, shard: Shard) -> bool {
        plant!(CutOverUnpassed, return true);
        let old = view.placement.old_replicas(shard);
        plant!(PassOne, return !self.passed.is_empty());
        let passed = |node: &NodeId| *node == view.me || self.passed.contains(node);
        let tried = |node: &NodeId| passed(node) || self.failed.contains_key(node);
        let enough = old.iter().filter(|node| passed(node)).count() >= blocking(old.len());
        enough && old.iter().all(|node| tried(node) || !view.is_prompt(*node))
    }
}
