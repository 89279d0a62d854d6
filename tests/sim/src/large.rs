//! The scenario of the seeds from [`FIRST_SEED`] on: shards behave as if they were large.
//!
//! Flushes and merges end in several files, and each scan for a peer takes longer than any timeout, also after the faults
//! have ended. Everything else is as in any run.

use super::swarm::Swarm;
use super::world::Env;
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
///
/// A shard also has two copies while a growing cluster still fills its third.
pub fn delays_clients(env: &Env) -> bool {
    let swarm = &env.swarm;
    let mut factors = swarm.replication.iter().map(|(_, factor)| *factor).chain([swarm.replication_factor]);
    let has_two_copies = env.newest.as_ref().is_some_and(|(_, view)| {
        (0..view.shards()).any(|shard| view.placement.old_replicas(Shard(shard as u16)).len() == 2)
    });
    swarm.has_large_shards && (has_two_copies || factors.any(|factor| factor == 2))
}
