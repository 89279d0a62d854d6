//! The scenario of the seeds from [`FIRST_SEED`] on: shards behave as if they were large.
//!
//! Flushes and merges end in several files, and each scan for a peer takes longer than any timeout, also after the faults
//! have ended. Everything else is as in any run.

use super::swarm::Swarm;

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
pub fn delays_clients(swarm: &Swarm) -> bool {
    let mut factors = swarm.replication.iter().map(|(_, factor)| *factor).chain([swarm.replication_factor]);
    swarm.has_large_shards && factors.any(|factor| factor == 2)
}
