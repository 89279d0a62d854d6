//! The verdict on each node's health: a pure function of the nodes' [reports](crate::probe).
//!
//! ```text
//!   own disk, placement ─► Report ─ probes ─► verdicts ─► Peer::problems ─┬─► reads, writes, moves: avoid
//!   peers' latency, errors ─┘                                             ├─► readiness, status, metrics
//!                                                                         └─► autopilot: empty it after a grace
//! ```
//!
//! A node is slow only in comparison with the others. A shared cause therefore blames no node. Under overload the
//! busiest node does lag behind the others, so it reports that its own work is the cause.

use crate::placement::{NodeId, Placement};
use crate::probe::{Evidence, Measurements, Report};
use crate::quorum::is_available;
use crate::view::Health;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};

/// Factor by which a slow node's latency exceeds that of the others.
const SLOW_FACTOR: u64 = 4;
/// Lowest latency of a slow sync, a slow read, and a slow response beyond the distance to the node.
const SLOW_SYNC_MS: u64 = 250;
const SLOW_READ_MS: u64 = 100;
const SLOW_RESPONSE_MS: u64 = 200;

macro_rules! problems {
    ($($(#[doc = $doc:literal])* $name:ident = $word:literal, $singular:literal, $plural:literal;)+) => {
        /// A reason why a node's replicas do not count as spare ones. The variants are ordered from most to least severe.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Problem {
            $($(#[doc = $doc])* $name,)+
        }

        impl Problem {
            pub const ALL: &[Problem] = &[$(Problem::$name,)+];

            /// Returns the name in JSON and metrics.
            pub fn word(self) -> &'static str {
                match self {
                    $(Problem::$name => $word,)+
                }
            }

            /// Returns the problem as a verb phrase in singular and plural, such as "is down" and "are down".
            pub fn predicates(self) -> (&'static str, &'static str) {
                match self {
                    $(Problem::$name => ($singular, $plural),)+
                }
            }
        }
    };
}

problems! {
    Down = "down", "is down", "are down";
    Silent = "silent", "does not answer", "do not answer";
    /// The probes of most nodes fail.
    Unreachable = "unreachable",
        "cannot be reached at its address (check `--cluster-advertise` and firewalls)",
        "cannot be reached at their addresses (check `--cluster-advertise` and firewalls)";
    /// This node's last probe has failed, or its first one is pending.
    NotConnected = "not_connected", "is not connected to this node", "are not connected to this node";
    Starting = "starting", "is starting", "are starting";
    Behind = "behind", "has not accepted the current placement", "have not accepted the current placement";
    Stalled = "stalled", "has a disk that completes no writes", "have disks that complete no writes";
    /// The disk is nearly full, or has failed.
    ReadOnly = "read_only", "takes no writes", "take no writes";
    /// See [`is_isolated`].
    Isolated = "isolated",
        "cannot reach enough other nodes to serve requests (check firewalls)",
        "cannot reach enough other nodes to serve requests (check firewalls)";
    Stopping = "stopping", "is about to stop", "are about to stop";
    SlowDisk = "slow_disk", "has a much slower disk than the other nodes", "have much slower disks than the other nodes";
    /// Most nodes find it their [`laggard`], and its own work does not explain that.
    Slow = "slow",
        "answers much more slowly than the other nodes (check its CPU and network)",
        "answer much more slowly than the other nodes (check their CPU and network)";
    /// Most nodes find it their [`laggard`], because of its own work. Emptying it would overload the others.
    Overloaded = "overloaded",
        "has more work than its CPUs can do (add CPU or nodes)",
        "have more work than their CPUs can do (add CPU or nodes)";
    SeriesLimit = "series_limit",
        "is at its series limit (`limits.series_max`) and refuses some or all new series",
        "are at their series limit (`limits.series_max`) and refuse some or all new series";
    /// The probes of a minority of the nodes fail.
    PartlyUnreachable = "partly_unreachable", "cannot be reached by all nodes", "cannot be reached by all nodes";
    /// Samples are damaged or unreadable, apart from those in [gaps](crate::gaps).
    Damaged = "damaged", "has damaged samples", "have damaged samples";
}

impl Problem {
    pub fn blocks_reads(self) -> bool {
        self <= Problem::Behind
    }

    pub fn blocks_writes(self) -> bool {
        self <= Problem::ReadOnly
    }

    /// Returns whether the fault lies with the running node or its machine, so that another node would do better.
    pub fn is_sickness(self) -> bool {
        use Problem::*;
        matches!(self, Unreachable | Behind | Stalled | ReadOnly | Isolated | SlowDisk | Slow | Damaged)
    }

    /// Returns whether the node may keep a request waiting.
    pub fn delays(self) -> bool {
        self.blocks_reads() || matches!(self, Problem::Stalled | Problem::SlowDisk | Problem::Slow)
    }
}

/// This node's evidence about a node, which may be itself.
pub struct Observation<'a> {
    pub health: Health,
    pub evidence: Option<&'a Evidence>,
}

impl Observation<'_> {
    fn report(&self) -> Option<&Report> {
        self.evidence?.report()
    }
}

/// The result of [`verdicts`] for one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// All problems except [`Problem::Down`] and [`Problem::Silent`], which follow from the node's [`Health`].
    pub problems: BTreeSet<Problem>,
    /// The other nodes that report that their writes do not reach the node.
    pub unreachable_from: Vec<NodeId>,
    /// Whether this node's last probe of it has failed.
    pub has_failed: bool,
    /// Whether the node is still receiving samples that it missed. That is no problem, since a majority has them.
    pub is_catching_up: bool,
    /// Whether another node has hints for it.
    pub has_hints: bool,
    /// See [`Report::copy_failure`].
    pub copy_failure: Option<String>,
}

/// Judges all nodes.
pub fn verdicts(me: NodeId, all: &BTreeMap<NodeId, Observation<'_>>) -> BTreeMap<NodeId, Verdict> {
    // The failed probes of an isolated node say nothing about their targets.
    let is_witness = |seen: &Observation<'_>| {
        seen.health == Health::Up && seen.report().is_none_or(|report| !report.has(Problem::Isolated))
    };
    let witnesses: Vec<(NodeId, Option<&Report>)> =
        all.iter().filter(|(_, seen)| is_witness(seen)).map(|(node, seen)| (*node, seen.report())).collect();
    let verdict = |(&node, seen): (&NodeId, &Observation<'_>)| {
        let others = || witnesses.iter().filter(move |(witness, _)| *witness != node);
        let is_majority = |count: usize| 2 * count > others().count();
        let measured = || others().filter_map(|(_, report)| (*report)?.measurements.as_ref());
        // This node's own report lags behind its probes, so those count instead.
        let blocked = others().filter(|(witness, report)| {
            *witness != me && report.is_some_and(|report| report.unreachable.contains(&node))
        });
        let unreachable_from: Vec<NodeId> = blocked.map(|(witness, _)| *witness).collect();
        let has_failed = seen.evidence == Some(&Evidence::Unreachable);
        let own = seen.report().and_then(|report| report.measurements.as_ref());
        let is_slower = |of: fn(&Measurements) -> u64, least_ms: u64| {
            own.map(of).filter(|ms| *ms >= least_ms).is_some_and(|ms| {
                let mut usual: Vec<u64> = measured().map(of).collect();
                usual.sort_unstable();
                usual.get(usual.len() / 2).is_some_and(|usual_ms| ms / SLOW_FACTOR >= *usual_ms)
            })
        };
        let is_overloaded = seen.report().is_some_and(|report| report.is_overloaded);
        let lag = if is_overloaded { Problem::Overloaded } else { Problem::Slow };
        let found = [
            (is_majority(unreachable_from.len() + usize::from(has_failed)), Problem::Unreachable),
            (has_failed || seen.evidence.is_none() && node != me, Problem::NotConnected),
            (!unreachable_from.is_empty(), Problem::PartlyUnreachable),
            (is_slower(|one| one.sync_ms, SLOW_SYNC_MS), Problem::SlowDisk),
            (is_slower(|one| one.read_ms, SLOW_READ_MS), Problem::SlowDisk),
            (is_majority(measured().filter(|one| one.laggard == Some(node)).count()), lag),
        ];
        let mut problems = seen.report().map(|report| report.problems.clone()).unwrap_or_default();
        problems.extend(found.into_iter().filter_map(|(applies, problem)| applies.then_some(problem)));
        plant!(CountUnreachable, problems.retain(|one| matches!(one, Problem::ReadOnly | Problem::Damaged)));
        plant!(CountSuspect, problems.retain(|one| matches!(one, Problem::ReadOnly | Problem::Damaged)));
        let has_hints = measured().any(|one| one.hinted.contains(&node));
        let is_catching_up = has_hints || seen.report().is_some_and(|report| report.is_repairing);
        let copy_failure = seen.report().and_then(|report| report.copy_failure.clone());
        (node, Verdict { problems, unreachable_from, has_failed, is_catching_up, has_hints, copy_failure })
    };
    all.iter().map(verdict).collect()
}

/// Returns the one peer that responds far more slowly than all others, given each peer's delay beyond its distance.
pub fn laggard(last: Option<NodeId>, delays_ms: impl Iterator<Item = (NodeId, u64)>) -> Option<NodeId> {
    let mut delays_ms: Vec<(u64, NodeId)> = delays_ms.map(|(node, ms)| (ms, node)).collect();
    delays_ms.sort_unstable();
    let [.., (second_ms, _), (ms, node)] = delays_ms[..] else { return None };
    // The last laggard stays one down to half the factor, so that the jitter of the others does not clear it.
    let factor = if last == Some(node) { SLOW_FACTOR / 2 } else { SLOW_FACTOR };
    (ms >= SLOW_RESPONSE_MS.max(factor * second_ms)).then_some(node)
}

/// Returns whether a node lacks a majority of some shard, and has proof that the fault is its own: a peer that it reaches
/// lacks none, or enough of the `unreachable` nodes are `callers`.
///
/// A node that hears nothing at all has no such proof. It may be the last survivor.
pub fn is_isolated<'a>(
    placement: &Placement,
    unreachable: &BTreeSet<NodeId>,
    callers: &BTreeSet<NodeId>,
    mut reports: impl Iterator<Item = &'a Report>,
) -> bool {
    let serves_without = |missing: &BTreeSet<NodeId>| {
        missing.is_empty()
            || placement
                .shards()
                .iter()
                .all(|replicas| is_available(replicas, |node| !missing.contains(&node)))
    };
    // A node that is starting has not probed its peers yet.
    !serves_without(unreachable)
        && (serves_without(&(unreachable - callers))
            || reports.any(|report| !report.has(Problem::Starting) && serves_without(&report.unreachable)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{Domain, Node, NodeState, Policy, compute};
    use Problem::*;
    use std::num::{NonZeroU8, NonZeroU32};

    fn ids<const N: usize>(numbers: [u128; N]) -> BTreeSet<NodeId> {
        numbers.map(NodeId).into()
    }

    fn measured(measurements: Measurements) -> Evidence {
        Evidence::Reported(Report { measurements: Some(measurements), ..Report::default() })
    }

    fn reaches_all_but<const N: usize>(numbers: [u128; N]) -> Report {
        Report { unreachable: ids(numbers), ..Report::default() }
    }

    /// Returns the most severe problem of the nodes 1, 2 and 3, as node 1 sees them.
    fn judge(evidence: [Evidence; 3]) -> Vec<Option<Problem>> {
        let seen = |evidence| Observation { health: Health::Up, evidence: Some(evidence) };
        let all = (1..).map(NodeId).zip(evidence.iter().map(seen)).collect();
        verdicts(NodeId(1), &all).into_values().map(|verdict| verdict.problems.first().copied()).collect()
    }

    #[test]
    fn disk_is_slow_only_beside_faster_ones() {
        let syncs = |all: [u64; 3]| {
            judge(all.map(|sync_ms| measured(Measurements { sync_ms, ..Default::default() })))
        };
        assert_eq!(syncs([0, 0, 500]), [None, None, Some(SlowDisk)]);
        assert_eq!(syncs([0, 0, 200]), [None; 3]);
        assert_eq!(syncs([900, 700, 2_000]), [None; 3]);
        let reads = [150, 0, 0].map(|read_ms| measured(Measurements { read_ms, ..Default::default() }));
        assert_eq!(judge(reads), [Some(SlowDisk), None, None]);
    }

    #[test]
    fn node_is_slow_only_if_most_peers_agree() {
        let blame = |all: [Option<u128>; 3]| {
            judge(all.map(|node| measured(Measurements { laggard: node.map(NodeId), ..Default::default() })))
        };
        assert_eq!(blame([Some(3), Some(3), None]), [None, None, Some(Slow)]);
        assert_eq!(blame([Some(3), None, Some(1)]), [None; 3]);
        let of = |last, ms: &[u64]| laggard(Some(NodeId(last)), (1..).map(NodeId).zip(ms.iter().copied()));
        assert_eq!([of(1, &[2, 450, 30]), of(2, &[2, 450, 200])], [Some(NodeId(2)); 2]);
        assert_eq!([of(1, &[450]), of(2, &[2, 150]), of(1, &[2, 450, 200]), of(2, &[300, 450])], [None; 4]);
    }

    #[test]
    fn laggard_that_is_behind_with_its_own_work_is_not_sick() {
        let witness = || measured(Measurements { laggard: Some(NodeId(3)), ..Default::default() });
        let busy = || Evidence::Reported(Report { is_overloaded: true, ..Report::default() });
        assert_eq!(judge([witness(), witness(), busy()]), [None, None, Some(Overloaded)]);
        assert_eq!(judge([busy(), busy(), busy()]), [None; 3]);
        assert!(!Overloaded.is_sickness());
    }

    #[test]
    fn failed_probes_blame_the_node_that_they_have_in_common() {
        let reports = |report: Report| Evidence::Reported(report);
        let healthy = || reports(Report::default());
        let no_way_in = [healthy(), reports(reaches_all_but([3])), Evidence::Unreachable];
        assert_eq!(judge(no_way_in), [None, None, Some(Unreachable)]);
        let one_link = [healthy(), healthy(), Evidence::Unreachable];
        assert_eq!(judge(one_link), [None, None, Some(NotConnected)]);
        let no_way_out = Report { problems: [Isolated].into(), ..reaches_all_but([1, 2]) };
        assert_eq!(judge([healthy(), healthy(), reports(no_way_out)]), [None, None, Some(Isolated)]);
    }

    #[test]
    fn node_is_isolated_only_with_proof_that_others_can_serve() {
        let node = |id| Node {
            id: NodeId(id),
            domain: Domain::default(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        let empty = Placement::empty(4).unwrap();
        let policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 4 };
        let placement = empty.adopt(&compute(&empty, &[1, 2, 3].map(node), &policy).unwrap());
        let is = |unreachable, callers, reports: &[Report]| {
            is_isolated(&placement, &unreachable, &callers, reports.iter())
        };
        assert!(is(ids([2, 3]), ids([2, 3]), &[]));
        assert!(is(ids([2, 3]), ids([]), &[reaches_all_but([3])]));
        assert!(!is(ids([3]), ids([3]), &[Report::default()]), "it has a majority");
        assert!(!is(ids([2, 3]), ids([]), &[reaches_all_but([2, 3])]), "no node has one");
        assert!(!is(ids([2, 3]), ids([]), &[Report { problems: [Starting].into(), ..Report::default() }]));
    }
}
