//! The scenario of the seeds from [`FIRST_SEED`] on: shards behave as if they were large.
//!
//! Flushes and merges end in several files, and each scan for a peer takes longer than any timeout, also after the faults
//! have ended. Everything else is as in any run.

use super::availability::copies;
use super::swarm::Swarm;
use super::world::Env;
use cluster_core::placement::NodeId;
use model::Shard;

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 28_000_000_000;
/// Duration of a scan.
pub const SCAN_MS: u64 = 40_000;
/// Timeout for the cluster to converge. Each comparison of two copies takes a few scans, and each move several comparisons.
const REPAIR_MS: u64 = 60 * SCAN_MS;

pub fn swarm(swarm: Swarm) -> Swarm {
    Swarm { has_large_shards: true, ..swarm }
}

/// Returns the timeout for the cluster to converge. A node that runs one pull at a time compares its shards in turn.
pub fn repair_ms(swarm: &Swarm) -> u64 {
    if swarm.capacities.pulls == Some(1) { 2 * REPAIR_MS } else { REPAIR_MS }
}

/// Returns whether clients may have to wait for scans: with two copies, a lost one takes the majority until it is rebuilt.
pub fn delays_clients(env: &Env) -> bool {
    env.swarm.has_large_shards && has_lost_one_of_two_copies(env)
}

/// Returns whether a shard has lost one of the two copies that it has before or after its move.
fn has_lost_one_of_two_copies(env: &Env) -> bool {
    let Some((_, view)) = &env.newest else { return false };
    let is_lost = |node: &NodeId| env.lost.contains_key(node) || view.gone.contains_key(node);
    let mut sets = (0..view.shards()).flat_map(|shard| copies(&view.placement, Shard(shard as u16)));
    sets.any(|copies| copies.len() == 2 && copies.iter().any(is_lost))
}
