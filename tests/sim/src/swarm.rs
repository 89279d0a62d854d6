//! Derives the configuration of a run from its seed: cluster size, workload, operations and faults.
//!
//! Most seeds omit most faults, because a bug that needs one fault in isolation is masked when all faults are active
//! ("Swarm Testing", Groce et al., 2012).

use super::capacity::Capacities;
use super::drills::Drill;
use super::errand::{self, Errand, Ground, Step};
use super::network::Machine;
use crate::random::{Random, mix};

/// The random configuration of a run.
#[derive(Clone, Debug)]
pub struct Swarm {
    pub seed: u64,
    pub capacities: Capacities,
    /// Memory budget of each node, or `None` if it is unlimited.
    pub memory_bytes: Option<u64>,
    /// Number of machines, including those used only as replacements.
    pub nodes: usize,
    /// Failure domain of each machine.
    pub zones: Vec<usize>,
    /// First start time of each machine, or `None` for a machine used only as a replacement.
    pub starts_ms: Vec<Option<u64>>,
    /// Initial replication factor.
    pub replication_factor: u8,
    pub shards: u32,
    /// Duration of the fault phase.
    pub faults_ms: u64,
    pub network: NetworkWeather,
    pub disk: DiskWeather,
    /// Enabled faults, each with its mean interval in milliseconds.
    pub faults: Vec<(FaultKind, u64)>,
    pub departures: Vec<Departure>,
    /// Scenarios for the simulated operator.
    pub errands: Vec<Errand>,
    /// Whether the operator holds the healing lease, which stops the leader from declaring nodes lost.
    pub holds_lease: bool,
    /// Replication factor changes, as (time in milliseconds, new factor).
    pub replication: Vec<(u64, u8)>,
    /// Silence after which a node is declared lost and its replicas are rebuilt elsewhere.
    pub loss_grace_ms: u64,
    /// Maximum initial offset of a wall clock from the true time.
    pub skew_ms: u64,
    /// Retention period. Exceeds the true age of every row that clients write.
    pub retention_ms: Option<i64>,
    pub work: Work,
    pub drill: Option<Drill>,
    /// Whether the faults hit more copies than the cluster tolerates, so that it may record gaps.
    pub exceeds_tolerance: bool,
    /// See [`crate::large`].
    pub has_large_shards: bool,
    /// The series limit of each machine. Empty unless the scenario is [`crate::full`].
    pub series_limits: Vec<u64>,
}

/// Baseline behaviour of the network, apart from injected faults.
#[derive(Clone, Copy, Debug)]
pub struct NetworkWeather {
    pub delay_least_ms: u64,
    /// Maximum delay of a message that is not late.
    pub delay_most_ms: u64,
    /// Lost messages per 10,000.
    pub lost: u64,
    /// Duplicated messages per 10,000.
    pub doubled: u64,
    /// Messages delayed by seconds, per 10,000.
    pub late: u64,
    /// Whether messages can be reordered.
    pub overtaking: bool,
    /// Percentage of block transfer responses with a flipped bit.
    pub flipped: u64,
}

/// Baseline sync latency of the disks.
#[derive(Clone, Copy, Debug)]
pub struct DiskWeather {
    pub sync_least_ms: u64,
    /// Maximum duration of a sync that does not stall.
    pub sync_most_ms: u64,
    /// Percentage of syncs that stall for seconds.
    pub stalls: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize)]
pub enum FaultKind {
    /// A process is killed. Its files are kept.
    Kill,
    /// A machine loses power. Unsynced data is kept, lost or torn.
    PowerLoss,
    /// All machines lose power at once.
    PowerLossOfAll,
    /// A process is suspended for a while.
    Pause,
    /// The network is partitioned in both directions, in one direction, or into a ring.
    Partition,
    /// Messages from one machine to another are delayed.
    SlowLink,
    /// A wall clock jumps by up to an hour.
    ClockJump,
    /// One wall clock, or sometimes all, is a year off for a while, possibly across a restart.
    WrongClock,
    /// A write or sync fails.
    DiskError,
    /// A bit flips in a block file.
    BitFlip,
    /// Some or all log or block files vanish across a restart.
    MissingParts,
    /// Syncs take seconds for a while.
    SlowDisk,
    /// All machines of a failure domain are killed, powered off or partitioned for a while.
    ZoneOutage,
    /// A disk is full for a while.
    FullDisk,
    /// A graceful rolling restart, as in an upgrade.
    Rollout,
    /// A node can call its peers, but they cannot call it.
    Unreachable,
    /// Round trips between failure domains take up to a second.
    Distance,
    /// The disks of all machines return the same error for a while, possibly across restarts.
    DiskOutage,
    /// Other work takes most or all of a node's memory budget for a while.
    LowMemory,
}

/// A permanent departure of nodes, and their replacements.
#[derive(Clone, Debug)]
pub struct Departure {
    /// Earliest time of the departure. It is postponed until it is safe.
    pub at_ms: u64,
    /// The departing machines. More than one only for [`How::Lost`].
    pub machines: Vec<Machine>,
    pub how: How,
    /// Machines, wiped or new, on which nodes join after the removal. May be fewer than `machines`.
    pub instead: Vec<Machine>,
}

/// The kind of a departure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub enum How {
    /// The node loses its disk and is then removed.
    Lost,
    /// The node loses its disk and is never removed.
    Abandoned,
    /// The node is drained and then removed.
    Drained,
    /// The node is removed without draining, and keeps running until it learns of its removal.
    Removed,
    /// The node is removed while it hears at most one peer, and later reconnects unaware of its removal.
    Banished,
    /// The node holds the only replica of a shard. Its removal is requested once and must be refused.
    Needed,
}

impl FaultKind {
    /// The basic faults, which any seed may enable. [`Swarm::of`] chooses the others separately.
    pub const ALL: [FaultKind; 10] = [
        FaultKind::Kill,
        FaultKind::PowerLoss,
        FaultKind::PowerLossOfAll,
        FaultKind::Pause,
        FaultKind::Partition,
        FaultKind::SlowLink,
        FaultKind::ClockJump,
        FaultKind::DiskError,
        FaultKind::BitFlip,
        FaultKind::SlowDisk,
    ];
}

/// The client workload.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    pub series: u16,
    pub writers: usize,
    pub readers: usize,
    /// Mean delay between a client's requests.
    pub interval_ms: u64,
    /// Maximum number of series per write.
    pub batch_series: u64,
    /// Percentage of rows with a timestamp up to ten hours old.
    pub old: u64,
    /// Percentage of rows that reuse the newest timestamp of their series, possibly with a different value.
    pub conflicting: u64,
    /// Percentage of writer requests that change a namespace.
    pub administration: u64,
    /// Percentage of writer requests that delete samples.
    pub deletions: u64,
    /// Number of namespaces. With several, their retentions also expire samples.
    pub namespaces: u16,
    /// Percentage of values that are histograms.
    pub histograms: u64,
    /// Percentage of reader requests that look up series or labels.
    pub lookups: u64,
    /// Percentage of reader requests that are aggregations.
    pub queries: u64,
    /// Percentage of sample reads that accept a partial response.
    pub partial: u64,
}

/// Independent random streams, so that disabling one part of the simulation does not shift the others.
pub struct Streams {
    /// Message delays and losses.
    pub network: Random,
    /// Crash outcomes, sync latencies and bit flips.
    pub disk: Random,
    /// Client requests.
    pub work: Random,
    /// Fault targets and timing.
    pub faults: Random,
}

impl Streams {
    pub fn new(seed: u64) -> Streams {
        let stream = |n: u64| Random::new(mix(seed ^ mix(n)));
        Streams { network: stream(1), disk: stream(2), work: stream(3), faults: stream(4) }
    }
}

impl Swarm {
    /// Returns whether the operator starts the machine's node as a standby.
    pub fn is_fetched(&self, machine: Machine) -> bool {
        let mut steps = self.errands.iter().flatten();
        steps.any(|(_, step)| matches!(step, Step::Fetch(fetched) if *fetched == machine))
    }

    /// Returns whether frames are so small that a write is sent in several parts, one after the other.
    pub fn has_small_frames(&self) -> bool {
        mix(self.seed ^ mix(11)).is_multiple_of(4) && self.series_limits.is_empty()
    }

    /// Returns a cluster without clients, operations or scheduled faults. The seed chooses its network and disks.
    pub fn idle(seed: u64, nodes: usize) -> Swarm {
        let random = Swarm::of(seed);
        Swarm {
            nodes,
            zones: (0..nodes).map(|machine| machine % ZONES).collect(),
            starts_ms: vec![Some(0); nodes],
            replication_factor: 3,
            faults: Vec::new(),
            departures: Vec::new(),
            errands: Vec::new(),
            replication: Vec::new(),
            loss_grace_ms: NEVER_MS,
            skew_ms: random.skew_ms.min(1_000),
            retention_ms: None,
            drill: None,
            // These scenarios require that a healthy node refuses nothing.
            capacities: Capacities::default(),
            memory_bytes: None,
            work: Work { writers: 0, readers: 0, ..random.work },
            ..random
        }
    }

    /// Derives the configuration from a seed.
    pub fn of(seed: u64) -> Swarm {
        let mut rng = Random::new(mix(seed ^ mix(5)));
        let nodes = *rng.pick(&[3, 3, 3, 3, 4, 5, 6]);
        let delay_most_ms = *rng.pick(&[2, 5, 20, 80]);
        let sync_most_ms = *rng.pick(&[1, 5, 20, 60]);
        let rough = rng.percent(60);
        let network = NetworkWeather {
            delay_least_ms: 1,
            delay_most_ms,
            lost: if rough { *rng.pick(&[0, 20, 100, 500]) } else { 0 },
            doubled: if rough { *rng.pick(&[0, 50, 500]) } else { 0 },
            late: if rough { *rng.pick(&[0, 10, 50]) } else { 0 },
            overtaking: rng.percent(70),
            flipped: if mix(seed ^ mix(7)) % 100 < 30 { 5 } else { 0 },
        };
        let stalls = *rng.pick(&[0, 0, 1]);
        let mut faults = Vec::new();
        for kind in FaultKind::ALL {
            let every_ms = rng.between(4_000, 25_000);
            if rng.percent(35) {
                faults.push((kind, every_ms));
            }
        }
        let (zones, replication_factor) =
            (*rng.pick(&[1, 2, 3, 3, nodes]), *rng.pick(&[1, 2, 3, 3, 3, 3, 3]));
        let shards = *rng.pick(&[4, 8]);
        let faults_ms = rng.between(20_000, 90_000);
        let mut operator = Random::new(mix(seed ^ mix(10)));
        let is_operated = operator.percent(70);
        // Bit rot combined with the loss of a node could destroy the last intact replica.
        let rots = faults.iter().any(|(kind, _)| *kind == FaultKind::BitFlip);
        // With bit rot, the other replicas are known to be intact only if no shard moves, so never declare a node lost.
        let loss_grace_ms = *Random::new(mix(seed ^ mix(8))).pick(&[6_000, 12_000, 25_000, NEVER_MS]);
        let loss_grace_ms = if rots { NEVER_MS } else { loss_grace_ms };
        let Machines { mut zones, mut starts_ms, departures, replication_factor } = {
            let mut wide = Random::new(mix(seed ^ mix(7)));
            if wide.percent(60) {
                if wide.percent(40) {
                    faults.push((FaultKind::ZoneOutage, wide.between(8_000, 30_000)));
                }
                wide_cluster(&mut wide, faults_ms, rots, loss_grace_ms < NEVER_MS)
            } else {
                let late_ms = if rng.percent(20) { rng.between(3_000, 15_000) } else { 0 };
                // A separate random stream keeps the other choices of existing seeds unchanged.
                let mut moves = Random::new(mix(seed ^ mix(6)));
                let alone_ms = if moves.percent(20) { moves.between(4_000, 15_000) } else { 0 };
                let loses = moves.percent(35) && replication_factor >= 2 && !rots;
                let machine = moves.below(nodes as u64) as Machine;
                let at_ms = moves.between(6_000, faults_ms);
                let (machines, instead) = (vec![machine], vec![machine]);
                let loss = Departure { at_ms, machines, how: How::Lost, instead };
                let late = |machine| if machine + 1 == nodes { late_ms } else { 0 };
                let start = |machine| if machine > 0 { alone_ms + late(machine) } else { 0 };
                Machines {
                    zones: (0..nodes).map(|machine| machine % zones).collect(),
                    starts_ms: (0..nodes).map(|machine| Some(start(machine))).collect(),
                    departures: loses.then_some(loss).into_iter().collect(),
                    replication_factor,
                }
            }
        };
        let (mut errands, holds_lease) = (Vec::new(), operator.percent(50));
        let mut faults_ms = faults_ms;
        if is_operated && starts_ms.len() >= 5 && replication_factor >= 2 && !rots {
            // Leave enough time for failure detection.
            faults_ms = faults_ms.max(60_000);
            let mut ground = ground(&mut zones, &mut starts_ms, &departures, replication_factor);
            for _ in 0..operator.between(1, 2) {
                errands.extend(errand::draw(&mut operator, &mut ground));
            }
        }
        // A separate random stream keeps seeds without these faults unchanged.
        let mut more = Random::new(mix(seed ^ mix(11)));
        let jumps = faults.iter().any(|(kind, _)| *kind == FaultKind::ClockJump);
        let retention_ms = (jumps && more.percent(50)).then_some(RETENTION_MS);
        if retention_ms.is_some() {
            faults.push((FaultKind::WrongClock, more.between(8_000, 25_000)));
        }
        if rots && more.percent(50) {
            faults.push((FaultKind::MissingParts, more.between(8_000, 25_000)));
        }
        if more.percent(25) {
            faults.push((FaultKind::FullDisk, more.between(8_000, 25_000)));
        }
        if more.percent(20) {
            faults.push((FaultKind::Rollout, more.between(15_000, 40_000)));
        }
        for kind in [FaultKind::Unreachable, FaultKind::Distance] {
            if more.percent(15) {
                faults.push((kind, more.between(15_000, 40_000)));
            }
        }
        let mut memory = Random::new(mix(seed ^ mix(22)));
        let memory_bytes = memory.percent(15).then(|| *memory.pick(&MEMORY_BYTES));
        if memory_bytes.is_some() {
            faults.push((FaultKind::LowMemory, memory.between(4_000, 15_000)));
        }
        let drill = more.percent(50).then(|| *more.pick(&Drill::ALL));
        // With a retention, the rows of the old-clock scenario would be rejected.
        let drill = drill.filter(|drill| *drill != Drill::OldClock || retention_ms.is_none());
        let first_nodes = starts_ms.iter().flatten().count();
        // Bit rot requires three replicas of every shard, so such runs keep their replication factor.
        let mut wishes = Random::new(mix(seed ^ mix(9)));
        let mut replication = Vec::new();
        // A drain needs a destination for every replica, and the operator's scenarios may leave only three nodes.
        let fitting = |factor: u8| if errands.is_empty() { factor } else { factor.min(3) };
        if zones.len() >= 4 && replication_factor >= 2 && !rots && wishes.percent(30) {
            let first = *wishes.pick(&[2, 2, 4]);
            let at_ms = wishes.between(6_000, faults_ms);
            replication.push((at_ms, fitting(first)));
            if wishes.percent(60) {
                let (later_ms, then) = (wishes.between(500, 15_000), *wishes.pick(&[3, 3, 5]));
                replication.push((at_ms + later_ms, fitting(then)));
            }
        }
        Swarm {
            seed,
            capacities: Capacities::of(seed),
            memory_bytes,
            nodes: zones.len(),
            zones,
            starts_ms,
            replication_factor,
            shards,
            faults_ms,
            departures,
            errands,
            holds_lease,
            replication,
            loss_grace_ms,
            network,
            disk: DiskWeather { sync_least_ms: 1, sync_most_ms, stalls },
            faults,
            skew_ms: *rng.pick(&[0, 50, 5_000]),
            retention_ms,
            drill,
            exceeds_tolerance: false,
            has_large_shards: false,
            series_limits: Vec::new(),
            work: Work {
                series: rng.between(8, 40) as u16,
                writers: rng.between(1, 3) as usize,
                readers: rng.between(1, 2) as usize,
                // Send fewer requests in large clusters: finding their bugs takes simulated time rather than load.
                interval_ms: *rng.pick(if first_nodes >= 5 { &[300, 500, 900] } else { &[100, 300, 700] }),
                batch_series: rng.between(3, 15),
                old: *rng.pick(&[0, 5, 30]),
                conflicting: *rng.pick(&[0, 5, 30]),
                administration: *rng.pick(&[0, 0, 2]),
                deletions: if mix(seed ^ mix(12)).is_multiple_of(4) { 3 } else { 0 },
                namespaces: if mix(seed ^ mix(430)).is_multiple_of(6) { 3 } else { 1 },
                histograms: *rng.pick(&[0, 0, 10, 50]),
                lookups: *rng.pick(&[0, 20, 50]),
                queries: if mix(seed ^ mix(853_788)).is_multiple_of(4) { 40 } else { 0 },
                partial: *rng.pick(&[0, 10, 40]),
            },
        }
    }
}

/// Returns the machines that remain available to the operator's scenarios, given the planned departures.
fn ground<'a>(
    zones: &'a mut Vec<usize>,
    starts_ms: &'a mut Vec<Option<u64>>,
    departures: &[Departure],
    replication_factor: u8,
) -> Ground<'a> {
    let all = || departures.iter().filter(|departure| departure.how != How::Needed);
    let going = |machine: &Machine| departures.iter().any(|departure| departure.machines.contains(machine));
    let staying: Vec<Machine> =
        (0..zones.len()).filter(|machine| starts_ms[*machine] == Some(0) && !going(machine)).collect();
    let count = |of: &dyn Fn(&Departure) -> usize| all().map(of).sum::<usize>();
    let there = starts_ms.iter().flatten().count() + count(&|departure| departure.instead.len());
    let left = there.saturating_sub(count(&|departure| departure.machines.len()));
    let spare = left.saturating_sub(usize::from(replication_factor).max(3));
    Ground { zones, starts_ms, staying, spare }
}

/// The machines of a run, with their joins and departures.
struct Machines {
    zones: Vec<usize>,
    starts_ms: Vec<Option<u64>>,
    departures: Vec<Departure>,
    replication_factor: u8,
}

/// The memory budgets of the runs that have one. A flush alone needs 5 MiB, and maintenance gets a quarter.
pub const MEMORY_BYTES: [u64; 2] = [24 << 20, 128 << 20];
/// Thirty days, so that all samples look expired to a clock that is a year ahead.
const RETENTION_MS: i64 = 30 * 86_400_000;
/// A grace period longer than any run.
pub const NEVER_MS: u64 = 900_000;
/// Number of failure domains in a wide cluster.
const ZONES: usize = 3;

/// Generates five to nine nodes in three failure domains, with late joins, departures and replacements.
fn wide_cluster(rng: &mut Random, faults_ms: u64, rots: bool, heals: bool) -> Machines {
    let nodes = *rng.pick(&[5, 5, 6, 6, 6, 7, 7, 8, 9]);
    let replication_factor = *rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3]);
    let mut zones: Vec<usize> = (0..nodes).map(|machine| machine % ZONES).collect();
    let mut starts_ms = vec![Some(0); nodes];
    let late = *rng.pick(&[0, 0, 1, 2, 3]);
    // The last machines join late, so that the first machines can form the cluster.
    for start in starts_ms.iter_mut().rev().take(late) {
        *start = Some(rng.between(3_000, faults_ms * 2 / 3));
    }
    let mut departures: Vec<Departure> = Vec::new();
    let count = if rots { 0 } else { *rng.pick(&[0, 1, 1, 2, 2, 3]) };
    // Number of nodes that may leave without a replacement.
    let mut spare = nodes.saturating_sub(usize::from(replication_factor).max(3));
    let mut staying: Vec<Machine> = (0..nodes).collect();
    let mut abandoned = false;
    for _ in 0..count {
        let kind = rng.below(100);
        let at_ms = match departures.last() {
            // Overlap with the recovery from the previous departure.
            Some(Departure { at_ms, .. }) if rng.percent(50) => at_ms + rng.between(1_000, 12_000),
            _ => rng.between(6_000, faults_ms),
        };
        let one = staying.remove(rng.below(staying.len() as u64) as usize);
        let how = match kind {
            0..60 if replication_factor == 1 => How::Needed,
            _ if replication_factor == 1 => How::Drained,
            // Abandon at most one node, so that the leader does not mistake the failures for a network partition.
            15..40 if heals && replication_factor == 3 && !abandoned => How::Abandoned,
            0..50 => How::Lost,
            50..65 => How::Drained,
            65..80 => How::Removed,
            _ => How::Banished,
        };
        abandoned |= how == How::Abandoned;
        let mut machines = vec![one];
        if kind < 15 && how == How::Lost && replication_factor == 3 {
            // Lose the whole failure domain.
            machines.extend(staying.iter().filter(|machine| zones[**machine] == zones[one]));
            staying.retain(|machine| zones[*machine] != zones[one]);
        }
        let mut instead = Vec::new();
        for machine in machines.iter().filter(|_| how != How::Needed) {
            match rng.below(100) {
                0..40 if spare > 0 => spare -= 1,
                // A node that lost its disk but was never removed is still a member, so its address cannot be reused.
                0..75 if how != How::Abandoned => instead.push(*machine),
                _ => {
                    instead.push(zones.len());
                    let same = rng.percent(50);
                    zones.push(if same { zones[*machine] } else { rng.below(ZONES as u64) as usize });
                    starts_ms.push(None);
                }
            }
        }
        departures.push(Departure { at_ms, machines, how, instead });
    }
    Machines { zones, starts_ms, departures, replication_factor }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn most_clusters_are_wide_and_keep_enough_nodes() {
        let (mut wide, mut kinds) = (0, BTreeSet::new());
        for swarm in (0..1_000).map(Swarm::of) {
            let Swarm { seed, nodes, zones, starts_ms, departures, .. } = &swarm;
            assert!(
                (zones.len(), starts_ms.len()) == (*nodes, *nodes) && starts_ms[0] == Some(0),
                "seed {seed}"
            );
            let first = starts_ms.iter().flatten().count();
            let domains: BTreeSet<usize> = zones.iter().copied().collect();
            wide += usize::from((5..=9).contains(&first) && domains.len() == 3);
            kinds.extend(departures.iter().map(|departure| format!("{:?}", departure.how)));

            let all = || departures.iter().filter(|departure| departure.how != How::Needed);
            let going: Vec<Machine> = all().flat_map(|departure| departure.machines.clone()).collect();
            let coming: BTreeSet<Machine> = all().flat_map(|departure| departure.instead.clone()).collect();
            let spared: BTreeSet<Machine> = going.iter().copied().collect();
            assert_eq!(going.len(), spared.len(), "seed {seed}: no machine goes twice");
            let left = first + coming.len() - going.len();
            assert!(left >= usize::from(swarm.replication_factor), "seed {seed}: {left} nodes are left");
        }
        assert!(wide > 500, "{wide} of 1,000 seeds are wide");
        assert_eq!(kinds.len(), 6, "{kinds:?}");
    }
}
