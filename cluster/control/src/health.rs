//! The failure detector, which combines heartbeats to the leader with each node's own observations.

use super::event::{NodeReport, TICK_MS};
use crate::event::{ASK_AFTER_TICKS, DOWN_MS, HEARTBEAT_MS, SILENT_TICKS, SUSPECT_MS};
use cluster_core::health;
use cluster_core::jobs::CopyProgress;
use cluster_core::placement::NodeId;
use cluster_core::probe::Evidence;
use cluster_core::view::Health;
use model::{Occupancy, Shard};
use planted::plant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The heartbeat that a node sends to the leader every second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// Start count of the node's data directory.
    pub starts: u64,
    /// Random id of the process.
    pub boot: u128,
    /// Last applied log index.
    pub applied: u64,
    /// The placement epoch that the node has accepted. It never returns to an earlier one.
    pub epoch: u64,
    /// Whether the node is shutting down, so that peers should prefer other replicas.
    pub leaving: bool,
    pub report: NodeReport,
}

/// Extra heartbeat data for the leader only. Unlike [`Heartbeat`], it is not passed on to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatDetails {
    pub copies: Copies,
    /// Peers that the node has heard from recently.
    pub sees: Vec<NodeId>,
}

/// A node's entry in the health table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthEntry {
    pub health: Health,
    /// Time since the node's last heartbeat.
    pub age_ms: u64,
    /// The node's last heartbeat.
    pub beat: Heartbeat,
    pub heard: Heard,
}

impl HealthEntry {
    /// Returns whether a peer has heard from the node since its heartbeats ceased.
    pub(super) fn is_still_heard(&self) -> bool {
        // A dead node counts as heard for a while: it dies up to a heartbeat after its last one, a peer lists it for
        // `DOWN_MS`, that list is used for `SUSPECT_MS`, and the count lasts another heartbeat.
        self.heard.by > 0 && self.age_ms > DOWN_MS + SUSPECT_MS + 2 * HEARTBEAT_MS
    }
}

/// The number of peers that have recently heard from a node. Only the leader and nodes that are up count as peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// Number of peers that have heard from the node.
    pub by: u32,
    /// Total number of peers.
    pub of: u32,
}

/// The status of the shard copies that a node is receiving.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// Completed copies, each with the epoch of the shard's last change.
    pub complete: Vec<(Shard, u64)>,
    /// Progress of each copy. At most [`COPIES_MAX`] entries are sent.
    pub progress: Vec<CopyProgress>,
}

/// Maximum number of copy progress entries in a heartbeat.
pub const COPIES_MAX: usize = 1024;

/// Interval between measurements of the round trip to each peer, in ticks. It is a prime, so that the pings do not
/// follow a peer's periodic pauses.
const MEASURE_TICKS: u64 = 13;
/// Number of measurements whose minimum is the distance to a peer, and number of the recent ones.
const DISTANCE_SAMPLES: usize = 64;
const LATENCY_SAMPLES: usize = 7;
/// Number of the slowest recent measurements that are ignored. One pause delays no more before they time out.
const OUTLIERS: usize = 2;

/// This node's liveness information about all nodes.
#[derive(Default)]
pub(super) struct FailureDetector {
    nodes: BTreeMap<NodeId, Liveness>,
    /// Time at which this node last became leader.
    since_ms: u64,
    /// Ticks of this process. Counting silence in ticks avoids suspecting peers while this process is paused.
    ticks: u64,
    /// Times of the last periodic pings.
    measured_ms: [u64; OUTLIERS],
    laggard: Option<NodeId>,
}

/// Liveness information about one node.
#[derive(Default)]
struct Liveness {
    /// Time at which this node first saw the node among the members.
    member_since_ms: Option<u64>,
    /// Arrival time and content of the last heartbeat that this node received as leader.
    beat: Option<(u64, Heartbeat)>,
    /// The part of the last heartbeat that only the leader receives.
    details: HeartbeatDetails,
    /// Number of peers that hear from the node, as of the last [`FailureDetector::count`].
    heard: Heard,
    /// The node's entry in the leader's latest health table.
    told: Option<HealthEntry>,
    /// Time of the last direct contact, and whether the connection has been lost since.
    seen: Option<(u64, bool)>,
    /// Tick of the last direct contact.
    heard_at: Option<u64>,
    /// The result of the last probe over the current connection.
    evidence: Option<Evidence>,
    /// The last reported occupancy. It outlasts a restart of the node, so that the plan does not change meanwhile.
    occupancy: Option<Occupancy>,
    /// The last two round trips of pings, in milliseconds.
    round_trips_ms: [Option<u64>; 2],
    /// The round trips of the periodic pings over the current connection, newest first.
    measurements: VecDeque<u64>,
    /// The boot id of another process that claims to be this node, and the time of its first claim.
    claim: Option<(u128, u64)>,
}

/// The default for a node with no information.
static NO_SIGNS: Liveness = Liveness {
    member_since_ms: None,
    beat: None,
    details: HeartbeatDetails {
        copies: Copies { complete: Vec::new(), progress: Vec::new() },
        sees: Vec::new(),
    },
    heard: Heard { by: 0, of: 0 },
    told: None,
    seen: None,
    heard_at: None,
    evidence: None,
    occupancy: None,
    round_trips_ms: [None; 2],
    measurements: VecDeque::new(),
    claim: None,
};

impl FailureDetector {
    fn of(&self, node: NodeId) -> &Liveness {
        self.nodes.get(&node).unwrap_or(&NO_SIGNS)
    }

    fn of_mut(&mut self, node: NodeId) -> &mut Liveness {
        self.nodes.entry(node).or_default()
    }

    /// Resets the heartbeat state on becoming leader, so that every peer gets the full timeout.
    pub fn lead(&mut self, now_ms: u64) {
        self.since_ms = now_ms;
        for signs in self.nodes.values_mut() {
            (signs.beat, signs.details, signs.heard) = Default::default();
        }
    }

    /// Records the current members, so that a new one gets the full timeout for its first heartbeat.
    pub fn expect(&mut self, now_ms: u64, members: impl Iterator<Item = NodeId>) {
        for node in members {
            self.of_mut(node).member_since_ms.get_or_insert(now_ms);
        }
    }

    pub fn beat(&mut self, now_ms: u64, from: NodeId, beat: Heartbeat, details: HeartbeatDetails) {
        let signs = self.of_mut(from);
        (signs.beat, signs.details) = (Some((now_ms, beat)), details);
        self.seen(now_ms, from);
    }

    pub fn last_beat(&self, node: NodeId) -> Option<&Heartbeat> {
        self.of(node).beat.as_ref().map(|(_, beat)| beat)
    }

    /// Returns whether a node has reported its copy of a shard as complete, for the phase that began at epoch `since`.
    pub fn has_copied(&self, node: NodeId, shard: Shard, since: u64) -> bool {
        self.of(node).details.copies.complete.contains(&(shard, since))
    }

    /// Returns the progress that a node has reported for its copy of a shard.
    pub fn copy_of(&self, node: NodeId, shard: Shard) -> Option<CopyProgress> {
        self.of(node).details.copies.progress.iter().find(|copy| copy.shard == shard).copied()
    }

    /// Returns the peers that this node has heard from recently.
    pub fn sees(&self, now_ms: u64) -> Vec<NodeId> {
        let lately = |(at, lost): (u64, bool)| !lost && now_ms.saturating_sub(at) < DOWN_MS;
        self.nodes.iter().filter(|(_, signs)| signs.seen.is_some_and(lately)).map(|(node, _)| *node).collect()
    }

    /// Returns a peer that is up by its heartbeats and has recently heard from `node`, if any.
    pub fn seen_by(&self, now_ms: u64, node: NodeId) -> Option<NodeId> {
        let sees = |signs: &Liveness| {
            signs.details.sees.contains(&node) && self.by_beat(now_ms, signs) == Health::Up
        };
        self.nodes.iter().find(|(_, signs)| sees(signs)).map(|(from, _)| *from)
    }

    pub fn adopt_table(&mut self, table: Vec<(NodeId, HealthEntry)>) {
        self.nodes.values_mut().for_each(|signs| signs.told = None);
        table.into_iter().for_each(|(node, sighting)| self.of_mut(node).told = Some(sighting));
    }

    pub fn seen(&mut self, now_ms: u64, node: NodeId) {
        let ticks = self.ticks;
        let signs = self.of_mut(node);
        (signs.seen, signs.heard_at) = (Some((now_ms, false)), Some(ticks));
    }

    pub fn tick(&mut self, now_ms: u64) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(MEASURE_TICKS) {
            self.measured_ms = [now_ms, self.measured_ms[0]];
        }
    }

    /// Returns whether a node should be pinged on this tick: if it is silent, or to measure its round trip.
    pub fn needs_ping(&self, node: NodeId) -> bool {
        let silence = self.ticks - self.of(node).heard_at.unwrap_or(0);
        (silence > 0 && silence.is_multiple_of(ASK_AFTER_TICKS)) || self.ticks.is_multiple_of(MEASURE_TICKS)
    }

    /// Returns whether a node has been silent for long enough to be shown as suspect.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.of(node).heard_at.is_none_or(|at| self.ticks - at >= SILENT_TICKS)
    }

    /// Returns the nodes that have been silent for less than [`DOWN_MS`] of this process's running time: those among
    /// `members`, and any other that was heard.
    pub fn not_down(&self, members: impl Iterator<Item = NodeId>) -> BTreeSet<NodeId> {
        let silent_ms = |node: &NodeId| (self.ticks - self.of(*node).heard_at.unwrap_or(0)) * TICK_MS;
        members.chain(self.nodes.keys().copied()).filter(|node| silent_ms(node) < DOWN_MS).collect()
    }

    /// Records the reply to a ping that was sent at `sent_ms`.
    pub fn pinged(&mut self, now_ms: u64, node: NodeId, sent_ms: u64) {
        // A silent peer gets more pings, which would give one pause too much weight.
        let is_periodic = self.measured_ms.contains(&sent_ms);
        let Liveness { round_trips_ms, measurements, .. } = self.of_mut(node);
        *round_trips_ms = [Some(now_ms - sent_ms), round_trips_ms[0]];
        if is_periodic {
            measurements.push_front(now_ms - sent_ms);
            measurements.truncate(DISTANCE_SAMPLES);
        }
        self.seen(now_ms, node);
    }

    /// Updates and returns the [`health::laggard`]. Pings do not queue behind writes, so a backlog of those does not count.
    pub fn laggard(&mut self) -> Option<NodeId> {
        let delays_ms = self.nodes.iter().filter_map(|(node, signs)| {
            let mut all = Vec::from(signs.measurements.clone());
            let distance_ms = *all.iter().min()?;
            let recent = all.get_mut(..LATENCY_SAMPLES)?;
            recent.sort_unstable();
            Some((*node, recent[LATENCY_SAMPLES - 1 - OUTLIERS] - distance_ms))
        });
        self.laggard = health::laggard(self.laggard, delays_ms);
        self.laggard
    }

    /// Returns the shorter of the last two round trips to a node, so that a single pause has no effect.
    pub fn round_trip_ms(&self, node: NodeId) -> Option<u64> {
        self.of(node).round_trips_ms.into_iter().flatten().min()
    }

    /// Records the result of a probe, and returns whether it differs from the previous one.
    pub fn probed(&mut self, node: NodeId, evidence: Evidence) -> bool {
        let known = &mut self.of_mut(node).evidence;
        let differs = known.as_ref() != Some(&evidence);
        *known = Some(evidence);
        differs
    }

    pub fn evidence(&self, node: NodeId) -> Option<&Evidence> {
        self.of(node).evidence.as_ref()
    }

    pub fn measured(&mut self, node: NodeId, occupancy: Occupancy) {
        self.of_mut(node).occupancy = Some(occupancy);
    }

    pub fn occupancy(&self, node: NodeId) -> Option<&Occupancy> {
        self.of(node).occupancy.as_ref()
    }

    /// Records that the process `boot` claims to be `node`, and returns the time of its first claim.
    pub fn claimed(&mut self, now_ms: u64, node: NodeId, boot: u128) -> u64 {
        let claim = &mut self.of_mut(node).claim;
        claim.take_if(|(known, _)| *known != boot);
        claim.get_or_insert((boot, now_ms)).1
    }

    pub fn lost(&mut self, now_ms: u64, node: NodeId) {
        let signs = self.of_mut(node);
        signs.seen.get_or_insert((now_ms, true)).1 = true;
        // The next connection may lead to a new process.
        signs.evidence = None;
        signs.measurements.clear();
    }

    /// Drops the information about unknown nodes, and the stop announcements of nodes that have restarted since.
    /// `starts` returns the registered start count of a node.
    pub fn drop_outdated(&mut self, starts: impl Fn(NodeId) -> Option<u64>) {
        self.nodes.retain(|node, signs| {
            let Some(starts) = starts(*node) else { return false };
            // The new process sends no heartbeat that replaces the old one if the leader cannot reach it.
            let direct = signs.beat.iter_mut().map(|(_, beat)| beat);
            for beat in direct.chain(signs.told.iter_mut().map(|told| &mut told.beat)) {
                beat.leaving &= beat.starts >= starts;
            }
            true
        });
    }

    /// Builds a node's entry for the leader's health table.
    pub fn sighting(&self, now_ms: u64, node: NodeId) -> HealthEntry {
        let signs = self.of(node);
        HealthEntry {
            health: self.by_beat(now_ms, signs),
            age_ms: self.age_ms(now_ms, signs),
            beat: signs.beat.map(|(_, beat)| beat).unwrap_or_default(),
            heard: signs.heard,
        }
    }

    /// Returns the age of a node's last heartbeat, or the time for which this leader has awaited its first.
    fn age_ms(&self, now_ms: u64, signs: &Liveness) -> u64 {
        let last_ms = signs.beat.map(|(at, _)| at).or(signs.member_since_ms);
        now_ms.saturating_sub(last_ms.unwrap_or(0).max(self.since_ms))
    }

    /// Returns a node's health based only on its heartbeats.
    fn by_beat(&self, now_ms: u64, signs: &Liveness) -> Health {
        let is_leaving = signs.beat.is_some_and(|(_, beat)| beat.leaving);
        by_age(self.age_ms(now_ms, signs)).max(if is_leaving { Health::Suspect } else { Health::Up })
    }

    /// Returns the number of peers that hear from a node, as of the last [`FailureDetector::count`].
    pub fn heard_of(&self, node: NodeId) -> Heard {
        self.of(node).heard
    }

    /// Recounts the peers that hear from each node. The result is cached, because this examines every pair of nodes.
    pub fn count(&mut self, now_ms: u64, me: NodeId, nodes: &[NodeId]) {
        let own = self.sees(now_ms);
        let is_up = |node: &NodeId| *node == me || self.by_beat(now_ms, self.of(*node)) == Health::Up;
        let listeners: Vec<NodeId> = nodes.iter().copied().filter(is_up).collect();
        let mut by: BTreeMap<NodeId, u32> = BTreeMap::new();
        for listener in &listeners {
            let seen = if *listener == me { &own } else { &self.of(*listener).details.sees };
            seen.iter().filter(|seen| *seen != listener).for_each(|seen| *by.entry(*seen).or_default() += 1);
        }
        self.nodes.values_mut().for_each(|signs| signs.heard = Heard::default());
        for node in nodes {
            let of = listeners.iter().filter(|listener| *listener != node).count() as u32;
            self.of_mut(*node).heard = Heard { by: by.get(node).copied().unwrap_or(0).min(of), of };
        }
    }

    /// Returns the report in a node's last heartbeat.
    pub fn report_of(&self, node: NodeId, leads: bool) -> NodeReport {
        self.of(node).said(leads).map(|beat| beat.report).unwrap_or_default()
    }

    /// Returns a node's entry in the leader's latest health table.
    pub fn told_of(&self, node: NodeId) -> Option<&HealthEntry> {
        self.of(node).told.as_ref()
    }

    /// Returns a node's health for the view. Unlike [`FailureDetector::health`], this shows a node as
    /// suspect after only [`SILENT_TICKS`].
    pub fn shown(&self, now_ms: u64, node: NodeId, leads: bool) -> Health {
        let signs = self.of(node);
        let least = if self.is_silent(node) { Health::Suspect } else { Health::Up };
        let shown = self.judge(now_ms, signs, leads).max(least);
        plant!(CountSuspect if shown == Health::Suspect, return Health::Up);
        shown
    }

    /// Returns a node's health. Direct observation overrides the leader's table, because it reflects this node's link.
    pub fn health(&self, now_ms: u64, node: NodeId, leads: bool) -> Health {
        self.judge(now_ms, self.of(node), leads)
    }

    fn judge(&self, now_ms: u64, signs: &Liveness, leads: bool) -> Health {
        match signs.seen.map(|(at, lost)| (now_ms.saturating_sub(at), lost)) {
            // A working connection does not reveal that the peer is shutting down, so check its heartbeat.
            Some((age, false)) if age < SUSPECT_MS => match signs.said(leads) {
                Some(beat) if beat.leaving => Health::Suspect,
                _ => Health::Up,
            },
            Some((age, true)) if age < DOWN_MS => Health::Suspect,
            Some((_, true)) => Health::Down,
            _ if leads => self.by_beat(now_ms, signs),
            _ => signs.told.map_or(Health::Up, |told| told.health),
        }
    }
}

impl Liveness {
    /// Returns the node's last heartbeat, received directly on the leader or from the health table on a follower.
    fn said(&self, leads: bool) -> Option<&Heartbeat> {
        if leads {
            self.beat.as_ref().map(|(_, beat)| beat)
        } else {
            self.told.as_ref().map(|told| &told.beat)
        }
    }
}

fn by_age(age_ms: u64) -> Health {
    match age_ms {
        age if age < SUSPECT_MS => Health::Up,
        age if age < DOWN_MS => Health::Suspect,
        _ => Health::Down,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn laggard_is_often_slower_than_its_distance() {
        let laggard = |round_trips_ms: &[u64]| {
            let mut detector = FailureDetector::default();
            for (sent_ms, ms) in (0..).step_by(1_300).zip(round_trips_ms) {
                (0..MEASURE_TICKS).for_each(|_| detector.tick(sent_ms));
                detector.pinged(sent_ms + 1, NodeId(1), sent_ms);
                detector.pinged(sent_ms + ms, NodeId(2), sent_ms);
            }
            detector.laggard()
        };
        assert_eq!(laggard(&[1, 800, 2, 500, 300, 1, 600, 400]), Some(NodeId(2)));
        assert_eq!(laggard(&[1, 1, 1, 1, 1, 1_900, 1_500, 1]), None, "a pause");
        assert_eq!(laggard(&[900; 8]), None, "a distant zone");
    }

    #[test]
    fn who_is_heard_by_how_many_counts_those_only_that_are_heard_themselves() {
        let [one, two, three, four] = [1, 2, 3, 4].map(NodeId);
        let mut detector = FailureDetector::default();
        detector.lead(0);
        let sees = |sees: &[NodeId]| HeartbeatDetails { sees: sees.to_vec(), ..HeartbeatDetails::default() };
        // Node 4's heartbeat is stale, so its list of peers does not count.
        detector.beat(1_000, four, Heartbeat::default(), sees(&[one, two, three]));
        detector.beat(20_000, two, Heartbeat::default(), sees(&[one, three, four]));
        detector.beat(20_000, three, Heartbeat::default(), sees(&[one, two, three]));
        detector.count(20_000, one, &[one, two, three, four]);
        let heard = |node| (detector.heard_of(node).by, detector.heard_of(node).of);
        assert_eq!([one, two, three, four].map(heard), [(2, 2), (2, 2), (2, 2), (1, 3)]);
        assert_eq!(detector.sighting(20_000, four).heard, Heard { by: 1, of: 3 });
    }

    #[test]
    fn new_member_is_down_only_after_the_full_timeout() {
        let mut detector = FailureDetector::default();
        detector.lead(0);
        let mut health_at = |now_ms| {
            detector.expect(now_ms, [NodeId(2)].into_iter());
            detector.sighting(now_ms, NodeId(2)).health
        };
        assert_eq!(health_at(5 * DOWN_MS), Health::Up);
        assert_eq!(health_at(6 * DOWN_MS), Health::Down);
    }
}
