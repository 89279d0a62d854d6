//! A deterministic simulator that runs a whole cluster in one thread, with simulated time and injected faults.
//!
//! ```text
//!                 Swarm::of(seed): how many nodes, what fails, how badly
//!                                   │
//!   Schedule ── the next event ──► World ──┬─► Process at a machine ── Out ──► messages, timers, answers ──► Schedule
//!    (time, order of planning)             │     `cluster_node` and the engine, as they ship
//!                                          ├─► Clients: writes and reads whose answers the Ledger checks
//!                                          └─► Faults: kill, power loss, partition, pause, clocks, disks, bit rot
//! ```
//!
//! [`node`] replaces the production `cluster::runtime`, and [`program`] stands in for the server around the node.
//! The simulated disks can lose power ([`disk::CrashVfs`]) and return errors ([`disk::FaultVfs`]).
//!
//! A run first injects faults and checks safety. It then ends all faults and checks liveness: within a time limit,
//! clients must get responses, and replicas and views must converge. Some runs end with one of the [`drills`].
//! Higher seeds run another [`scenario`], or a [`history`] of the whole database.
//! `docs/design/simulation.md` lists the checks and explains how to replay a run.
//!
//! A seed determines every event. Nothing may depend on threads, real clocks, other randomness or hash map order.

pub mod availability;
pub mod capacity;
pub mod careless;
pub mod checks;
pub mod clients;
pub mod departures;
pub mod drills;
pub mod errand;
pub mod faults;
mod full;
pub mod ghost;
pub mod history;
pub mod large;
pub mod ledger;
pub mod loss;
pub mod machine;
pub mod network;
pub mod node;
pub mod operator;
pub mod outage;
pub mod outside;
pub mod program;
pub mod random;
pub mod regressions;
pub mod rot;
pub mod rules;
pub mod safe;
pub mod scenario;
pub mod schedule;
pub mod sick;
pub mod suite;
pub mod swarm;
pub mod trace;
pub mod values;
pub mod world;

#[cfg(feature = "planted-bugs")]
pub mod planted;
#[cfg(test)]
mod tests;

use checks::{Check, Violation};
use clients::ClientRequest;
use scenario::Scenario;
use std::collections::BTreeSet;
use swarm::Swarm;
use world::World;

/// Time for which clients keep sending new requests after the faults end.
const AFTERMATH_MS: u64 = 15_000;
/// Timeout for all pending requests to complete after the clients stop.
const ANSWERS_MS: u64 = 25_000;
/// Timeout for the cluster to converge after the last request completes.
const REPAIR_MS: u64 = 240_000;

/// The result and statistics of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub seed: u64,
    /// The first failed check, if any.
    pub violation: Option<Violation>,
    /// Number of trace lines.
    pub events: u64,
    /// Number of acknowledged rows.
    pub acknowledged: u64,
    /// Number of completed requests and of failed attempts.
    pub answered: (u64, u64),
    /// Number of injected faults.
    pub faults: u64,
    /// Number of blocks copied from peers as files.
    pub imported: u64,
    /// Number of results of fragments that went into an answer.
    pub delegated: u64,
    /// The buffers that were full at some time.
    pub filled: BTreeSet<capacity::Buffer>,
    /// Number of notifications that reached the Alertmanager.
    pub notifications: u64,
    /// Number of times that another node took over the rules of a failed one.
    pub takeovers: u64,
    /// How often each operation and check of a [`history`] took effect.
    pub effects: history::Effects,
    /// Number of runs and excuses of each check of a history.
    pub verdicts: history::Verdicts,
    /// The class of the violation, if the model of a history has found it.
    pub problem: Option<history::Problem>,
    /// The steps of a history that were refused or had no effect.
    pub remarks: Vec<String>,
    /// Number of nodes removed by departures.
    pub removed: u64,
    /// Number of acknowledged rows that were lost with an [accepted loss](loss), or in a [gap](rot).
    pub excused: u64,
    /// Number of gaps recorded.
    pub gaps: u64,
    pub operated: operator::Operated,
    /// The final placement epoch.
    pub epochs: u64,
    pub simulated_ms: u64,
    /// The trace text, if requested.
    pub trace: Option<String>,
}

/// Runs one seed. Keeps the trace text if `with_text` is set.
pub fn run(seed: u64, with_text: bool) -> Report {
    if seed >= history::FIRST_SEED {
        return history::run(&history::generate(seed), with_text);
    }

    let scenario = Scenario::of(seed);
    let mut world = World::new((scenario.swarm)(seed), with_text);
    world.begin();
    (scenario.act)(&mut world);

    let (faults, removed, answered) = (world.fault_count(), world.removed(), world.answered());
    let env = world.into_env();
    Report {
        seed,
        events: env.trace.lines(),
        acknowledged: env.ledger.acknowledged_count(),
        answered,
        faults,
        imported: env.imported,
        delegated: env.delegated,
        filled: env.filled,
        notifications: env.notifications,
        takeovers: env.takeovers,
        removed,
        excused: env.excused,
        gaps: env
            .newest
            .as_ref()
            .and_then(|(_, view)| view.details.gaps.as_ref())
            .map_or(0, |gaps| gaps.given),
        operated: env.operated,
        epochs: env.newest.map_or(0, |(_, view)| view.epoch()),
        simulated_ms: env.schedule.now_ms(),
        violation: env.violation,
        trace: env.trace.into_text(),
        ..Report::default()
    }
}

/// Runs the fault phase, which checks safety, and then the recovery phase, which checks liveness.
fn act(world: &mut World) {
    let faults_ms = world.env.swarm.faults_ms.max(world.env.schedule.now_ms());
    world.run_until(faults_ms);
    if world.env().violation.is_some() {
        return;
    }
    world.heal();
    world.run_until(faults_ms + AFTERMATH_MS);
    world.stop_clients();
    let timeout_ms =
        if large::delays_clients(&world.env) { large::repair_ms(&world.env.swarm) } else { ANSWERS_MS };
    let answered =
        world.run_until_it(faults_ms + AFTERMATH_MS + timeout_ms, |world| world.waiting().is_empty());
    if !answered {
        let waiting = world.waiting();
        world.env().violated(
            Check::Liveness,
            format!("all faults have ended, and clients wait for answers: {waiting:?}"),
        );
        return;
    }
    await_repair(world);
    // Only an administrator can close the gap of a disk that is lost. The checks below still expect every row.
    if checks::has_only_gaps_of_lost_disks(world) {
        let machine = world.serving().next().unwrap_or_default();
        if let Err(why) = world.demand(vec![(machine, ClientRequest::AcceptGaps)]) {
            return world.env().violated(Check::Liveness, why);
        }
        await_repair(world);
    }
    if let Some(what) = checks::unequal(world) {
        world.env().violated(Check::Convergence, what);
        return;
    }
    if let Err(what) = checks::content(world) {
        world.env().violated(Check::Content, what);
        return;
    }
    let now_ms = world.env.schedule.now_ms();
    world.run_until_it(now_ms + ANSWERS_MS, |world| checks::memory_of_requests(world).is_none());
    if let Some(what) = checks::memory_of_requests(world) {
        return world.env().violated(Check::Memory, what);
    }
    let read =
        ClientRequest::Read { which: 0, range: (i64::MIN, i64::MAX), consistency: None, partial: false };
    if let Err(why) = world.demand(world.serving().map(|machine| (machine, read.clone())).collect()) {
        world.env().violated(
            Check::Liveness,
            format!("all faults have ended, but a read of all data failed: {why}"),
        );
    } else if let Some(drill) = world.env().swarm.drill {
        drill.run(world);
    }
}

/// Returns the timeout for the cluster to converge.
fn repair_ms(swarm: &Swarm) -> u64 {
    if swarm.has_large_shards { large::repair_ms(swarm) } else { REPAIR_MS }
}

/// Runs until the replicas are equal, for at most [`repair_ms`].
fn await_repair(world: &mut World) {
    let now = world.env().schedule.now_ms();
    world.run_until_it(now + repair_ms(&world.env.swarm), |world| checks::unequal(world).is_none());
}
