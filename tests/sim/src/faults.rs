//! Fault generation: the actions that start and end each fault.

use super::drills::ROUND_TRIP_MS_MAX;
use super::network::{Machine, partition};
use super::outage::Outage;
use super::swarm::{FaultKind, Swarm};
use crate::random::Random;
use cluster_core::placement::NodeId;

/// A fault, a recovery or an administrative action.
#[derive(Clone, Debug)]
pub enum Action {
    /// Kills the process. Its files are kept.
    Kill(Machine),
    /// Stops the process gracefully and restarts it.
    Terminate(Machine),
    /// Makes the disk full (`true`) or frees it (`false`).
    FillDisk(Machine, bool),
    PowerOff(Machine),
    /// Starts the process unless it is running.
    Start(Machine),
    Pause(Machine),
    Resume(Machine),
    /// Drops all messages on the given `(from, to)` links. The string names the partition in the trace.
    Cut(&'static str, Vec<(Machine, Machine)>),
    /// Undoes a `Cut`.
    Join(Vec<(Machine, Machine)>),
    /// Drops the requests from one machine to another, but not the replies.
    BlockRequests(Machine, Machine),
    /// Undoes a `BlockRequests`.
    AllowRequests(Machine, Machine),
    /// Adds a delay in milliseconds to a link.
    Slow(Machine, Machine, u64),
    /// Undoes a `Slow`.
    SpeedUp(Machine, Machine),
    /// Shifts a wall clock by the given milliseconds.
    Jump(Machine, i64),
    /// Makes an upcoming write or sync fail.
    FailDisk(Machine),
    /// Flips a bit in a block file.
    Flip(Machine),
    /// Deletes log or block files, or their directory, unless the process is running.
    LoseParts(Machine),
    /// Starts a new node on the machine.
    Enter(Machine),
    /// Carries out the entry of [`Swarm::departures`] with this index, as soon as that is safe.
    Depart(usize),
    /// Asks the cluster to remove a node of the departure with this index.
    Dismiss(NodeId, usize),
    /// Attempts the operator's next step.
    Operate,
    /// Acquires or renews the operator's healing lease.
    HoldLease,
    /// Changes the replication factor.
    Replicate(u8),
    /// Makes syncs slow (`true`) or normal (`false`).
    SlowDisk(Machine, bool),
    /// Sets the memory that no reservation of a process explains, in sixteenths of its budget.
    UseMemory(Machine, u64),
    /// Makes all disks return an error, or ends that.
    Outage(Option<Outage>),
}

const YEAR_MS: i64 = 365 * 86_400_000;

/// A generator of random faults.
pub struct Faults {
    rng: Random,
    nodes: usize,
    zones: Vec<usize>,
    /// The only machine with bit rot, so that an intact replica of all data remains.
    rots: Option<Machine>,
    /// The only machine with disk errors.
    fails: Machine,
}

impl Faults {
    pub fn new(swarm: &Swarm, mut rng: Random) -> Faults {
        let rots = (swarm.replication_factor >= 3).then(|| rng.below(swarm.nodes as u64) as Machine);
        let fails = rng.below(swarm.nodes as u64) as Machine;
        Faults { rng, nodes: swarm.nodes, zones: swarm.zones.clone(), rots, fails }
    }

    /// Returns a random delay before the next fault, with a mean of `every_ms`.
    pub fn pause_ms(&mut self, every_ms: u64) -> u64 {
        self.rng.between(every_ms / 4, every_ms * 7 / 4)
    }

    /// Returns the actions that start and end a fault, each with its delay in milliseconds.
    pub fn draw(&mut self, kind: FaultKind) -> Vec<(u64, Action)> {
        let one = self.rng.below(self.nodes as u64) as Machine;
        self.draw_at(kind, one)
    }

    /// Like [`Faults::draw`], but independent of earlier faults, so that a script can omit those.
    pub fn draw_from(&mut self, seed: u64, kind: FaultKind, one: Machine) -> Vec<(u64, Action)> {
        self.rng = Random::new(seed);
        self.draw_at(kind, one)
    }

    fn draw_at(&mut self, kind: FaultKind, one: Machine) -> Vec<(u64, Action)> {
        let rng = &mut self.rng;
        let other = (one + rng.between(1, self.nodes.max(2) as u64 - 1) as usize) % self.nodes;
        let short = rng.between(50, 3_000);
        let long = rng.between(500, 12_000);
        match kind {
            FaultKind::Kill => vec![(0, Action::Kill(one)), (short, Action::Start(one))],
            FaultKind::PowerLoss => vec![(0, Action::PowerOff(one)), (long, Action::Start(one))],
            FaultKind::PowerLossOfAll => {
                let off = (0..self.nodes).map(|machine| (0, Action::PowerOff(machine)));
                let mut actions: Vec<_> = off.collect();
                actions
                    .extend((0..self.nodes).map(|machine| (rng.between(100, 4_000), Action::Start(machine))));
                actions
            }
            FaultKind::Pause => vec![(0, Action::Pause(one)), (long, Action::Resume(one))],
            FaultKind::Partition if self.nodes == 1 => Vec::new(),
            FaultKind::Partition => {
                let (name, cuts) = partition(rng, self.nodes);
                vec![(0, Action::Cut(name, cuts.clone())), (long, Action::Join(cuts))]
            }
            FaultKind::SlowLink => {
                let by = rng.between(100, 2_000);
                vec![(0, Action::Slow(one, other, by)), (long, Action::SpeedUp(one, other))]
            }
            FaultKind::Unreachable => (0..self.nodes)
                .filter(|from| *from != one)
                .flat_map(|from| {
                    [(0, Action::BlockRequests(from, one)), (2 * long, Action::AllowRequests(from, one))]
                })
                .collect(),
            FaultKind::Distance => {
                let by = rng.between(50, ROUND_TRIP_MS_MAX / 2);
                let links = (0..self.nodes).flat_map(|a| (0..self.nodes).map(move |b| (a, b)));
                let far = links.filter(|(a, b)| self.zones[*a] != self.zones[*b]);
                far.flat_map(|(a, b)| [(0, Action::Slow(a, b, by)), (2 * long, Action::SpeedUp(a, b))])
                    .collect()
            }
            FaultKind::ClockJump => {
                let hour = rng.between(1_000, 3_600_000) as i64;
                vec![(0, Action::Jump(one, if rng.percent(50) { hour } else { -hour }))]
            }
            FaultKind::WrongClock => {
                let off = if rng.percent(60) { YEAR_MS } else { -YEAR_MS };
                let all = rng.percent(20);
                let wrong = (0..self.nodes).filter(|machine| all || *machine == one);
                let mut actions: Vec<_> = wrong
                    .flat_map(|machine| {
                        [(0, Action::Jump(machine, off)), (long, Action::Jump(machine, -off))]
                    })
                    .collect();
                if rng.percent(50) {
                    actions.extend([(0, Action::Kill(one)), (short.min(long / 2), Action::Start(one))]);
                }
                actions
            }
            // The engine is read-only after a disk error, so the administrator restarts the process.
            FaultKind::DiskError => vec![
                (0, Action::FailDisk(self.fails)),
                (2_000 + long, Action::Kill(self.fails)),
                (2_000 + long + short, Action::Start(self.fails)),
            ],
            FaultKind::BitFlip => self.rots.map(|machine| (0, Action::Flip(machine))).into_iter().collect(),
            FaultKind::MissingParts => match self.rots {
                Some(machine) => vec![
                    (0, Action::Kill(machine)),
                    (short / 2, Action::LoseParts(machine)),
                    (short, Action::Start(machine)),
                ],
                None => Vec::new(),
            },
            FaultKind::SlowDisk => {
                vec![(0, Action::SlowDisk(one, true)), (long, Action::SlowDisk(one, false))]
            }
            FaultKind::FullDisk => {
                vec![(0, Action::FillDisk(one, true)), (2 * long, Action::FillDisk(one, false))]
            }
            FaultKind::LowMemory => {
                vec![(0, Action::UseMemory(one, rng.between(12, 16))), (long, Action::UseMemory(one, 0))]
            }
            FaultKind::Rollout => (0..self.nodes)
                .map(|machine| (machine as u64 * (2_000 + short), Action::Terminate(machine)))
                .collect(),
            FaultKind::ZoneOutage => self.zone_outage(one, long),
            FaultKind::DiskOutage => {
                let end = long * rng.between(2, 4);
                let mut actions =
                    vec![(0, Action::Outage(Some(Outage::random(rng)))), (end, Action::Outage(None))];
                let restarts = *rng.pick(&[0, 0, 50, 100]);
                for machine in (0..self.nodes).filter(|_| rng.percent(restarts)) {
                    actions.extend([(long, Action::Kill(machine)), (long + short, Action::Start(machine))]);
                }
                actions
            }
        }
    }

    /// Returns an outage of all machines in the failure domain of machine `one`.
    fn zone_outage(&mut self, one: Machine, long: u64) -> Vec<(u64, Action)> {
        let rng = &mut self.rng;
        let (inside, outside): (Vec<Machine>, Vec<Machine>) =
            (0..self.nodes).partition(|machine| self.zones[*machine] == self.zones[one]);
        let across = || inside.iter().flat_map(|&x| outside.iter().map(move |&y| (x, y)));
        let back = |(x, y)| (y, x);
        let (name, cuts) = match rng.below(6) {
            0 | 1 => ("zone", across().chain(across().map(back)).collect::<Vec<_>>()),
            2 if rng.percent(50) => ("zone is not heard", across().collect()),
            2 => ("zone does not hear", across().map(back).collect()),
            kind => {
                let off = |machine: &Machine| match kind {
                    3 => (0, Action::Kill(*machine)),
                    _ => (0, Action::PowerOff(*machine)),
                };
                let mut actions: Vec<_> = inside.iter().map(off).collect();
                let on = inside.iter().map(|machine| (long + rng.between(0, 2_000), Action::Start(*machine)));
                actions.extend(on);
                return actions;
            }
        };
        vec![(0, Action::Cut(name, cuts.clone())), (long, Action::Join(cuts))]
    }
}
