//! The scenario of the seeds from [`FIRST_SEED`] on: the same disk error hits all nodes at once, and then ends.
//!
//! No byte on any disk is wrong, so every acknowledged row must be back afterwards. Everything else is as in any run.

use super::swarm::{FaultKind, Swarm};
use crate::random::{Random, mix};
use disk::fault::{Fault, Operation, Rule};

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 22_000_000_000;

/// Adds the outages to a swarm.
pub fn swarm(mut swarm: Swarm) -> Swarm {
    let mut rng = Random::new(mix(swarm.seed ^ mix(17)));
    swarm.faults.push((FaultKind::DiskOutage, rng.between(8_000, 30_000)));
    Swarm { exceeds_tolerance: true, ..swarm }
}

/// An error that the disks of all machines return for a while.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    operations: &'static [Operation],
    fault: Fault,
    /// Text that the paths of the affected files contain.
    path: &'static str,
    /// Percentage of the operations that fail.
    percent: u64,
}

impl Outage {
    pub fn random(rng: &mut Random) -> Outage {
        use Operation::*;
        let kinds: [(&[Operation], Fault); 9] = [
            (&[Read], Fault::Eio),
            (&[Read], Fault::Eio),
            (&[Read], Fault::Eio),
            (&[Open, Create], Fault::Eio),
            (&[Rename], Fault::Eio),
            (&[List], Fault::Eio),
            (&[Open, Create, List, SyncFolder], Fault::Emfile),
            (&[Create, Write, Allocate, CreateFolder, Rename], Fault::Enospc),
            (&[Open, Create, Rename, Remove, List, CreateFolder], Fault::Eacces),
        ];
        let (operations, fault) = *rng.pick(&kinds);
        let path = *rng.pick(&["/data", "/data/blocks", ".block", "/data/wal"]);
        Outage { operations, fault, path, percent: *rng.pick(&[100, 100, 60, 20]) }
    }

    pub fn rules(&self) -> impl Iterator<Item = Rule> {
        let rule =
            |operation: &Operation| Rule::new(*operation, self.fault).path(self.path).percent(self.percent);
        self.operations.iter().map(rule)
    }
}
