//! Tracks the shards that this node no longer replicates, and schedules the deletion of their local data.

use super::event::Options;
use cluster_core::health::Problem;
use cluster_core::placement::Phase;
use cluster_core::view::{Peer, View};
use model::Shard;
use std::collections::BTreeMap;

/// Interval at which a shard's deletion is repeated, to remove rows that arrived late or that a restart brought back.
const AGAIN_MS: u64 = 60_000;

/// Whether only other nodes hold `shard` in this view, no move is in progress, and the shard's placement last changed
/// at epoch `since`.
pub fn is_given_up(view: &View, shard: Shard, since: u64) -> bool {
    let placement = &view.placement;
    let replicas = placement.replicas(shard);
    placement.changed(shard) == since
        && placement.phase(shard) == Phase::Settled
        && !replicas.is_empty()
        && replicas.iter().all(|replica| replica.node != view.me)
}

/// Returns whether a node has opened its data, answers probes and reports no damage.
///
/// A full disk does not count against it, because full nodes would wait for each other to free space.
fn is_intact(peer: &Peer) -> bool {
    use Problem::*;
    peer.problems().all(|problem| {
        matches!(problem, ReadOnly | SlowDisk | Slow | Overloaded | SeriesLimit | PartlyUnreachable)
    })
}

/// A shard that was given up.
#[derive(Clone, Copy)]
struct Wait {
    /// The epoch of that change.
    since: u64,
    /// Time at which this node learned of it.
    known_ms: u64,
    /// Time before which the deletion is not repeated.
    again_ms: u64,
}

#[derive(Default)]
pub(super) struct GivenUp(BTreeMap<Shard, Wait>);

impl GivenUp {
    pub fn see(&mut self, now_ms: u64, view: &View) {
        let shards = (0..view.shards()).map(|shard| Shard(shard as u16));
        let given_up = shards.filter_map(|shard| {
            let since = view.placement.changed(shard);
            is_given_up(view, shard, since).then(|| {
                let known = self.0.get(&shard).filter(|wait| wait.since == since);
                (shard, known.copied().unwrap_or(Wait { since, known_ms: now_ms, again_ms: 0 }))
            })
        });
        self.0 = given_up.collect();
    }

    /// Returns the shards that are due for deletion, and reschedules them. A shard is kept unless all its holders are
    /// [intact](is_intact) and it has no open gap, because this copy may have rows that they have lost.
    pub fn due(&mut self, now_ms: u64, view: &View, options: &Options) -> Vec<(Shard, u64)> {
        let is_held = |shard: Shard| {
            let mut nodes =
                view.placement.replicas(shard).iter().map(|replica| view.nodes.get(&replica.node));
            nodes.all(|node| node.is_some_and(is_intact)) && view.open_gaps().all(|gap| gap.shard() != shard)
        };
        let after_ms = match view.headroom.short_of_disk.contains(&view.me) {
            true => options.forget_soon_ms.min(options.forget_after_ms),
            false => options.forget_after_ms,
        };

        let mut due = Vec::new();
        for (&shard, wait) in &mut self.0 {
            if now_ms >= wait.again_ms.max(wait.known_ms + after_ms) && is_held(shard) {
                wait.again_ms = now_ms + options.forget_after_ms.min(AGAIN_MS);
                due.push((shard, wait.since));
            }
        }
        due
    }
}
