//! The scenario of the seeds from [`FIRST_SEED`] on: shards behave as if they were large.
//!
//! Flushes and merges end in several files, and each scan for a peer takes longer than any timeout, also after the faults
//! have ended. Everything else is as in any run.

use super::swarm::Swarm;
use super::world::Env;
use cluster_core::placement::NodeId;
use model::Shard;

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 28_000_000_000;
/// Duration of a scan.
pub const SCAN_MS: u64 = 40_000;
/// Timeout for the cluster to converge.
pub const REPAIR_MS: u64 = 200 * SCAN_MS;

pub fn swarm(swarm: Swarm) -> Swarm {
    // The deadlines of the drills are for small shards.
    Swarm { has_large_shards: true, drill: None, ..swarm }
}

/// Returns whether clients may have to wait for scans: with two copies, a lost one takes the majority until it is rebuilt.
pub fn delays_clients(env: &Env) -> bool {
    let swarm = &env.swarm;
    let mut factors = swarm.replication.iter().map(|(_, factor)| *factor).chain([swarm.replication_factor]);
    swarm.has_large_shards && (factors.any(|factor| factor == 2) || has_lost_one_of_two_copies(env))
}

/// Returns whether a shard has lost one of its two copies, as while a growing cluster still fills the third.
fn has_lost_one_of_two_copies(env: &Env) -> bool {
    let Some((_, view)) = &env.newest else { return false };
    let is_lost = |node: &NodeId| env.lost.contains_key(node) || view.gone.contains_key(node);
    (0..view.shards()).any(|shard| {
        let copies = view.placement.old_replicas(Shard(shard as u16));
        copies.len() == 2 && copies.iter().any(is_lost)
    })
}
