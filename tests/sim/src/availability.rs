//! Decides from the faults that really occurred whether the cluster had to serve a request.
//!
//! It had to if the asked node ran, and a majority of each shard's copies worked and exchanged messages with that node.
//! A fault of a minority, a move, or a fault that has ended excuses no failure.

use super::checks::Check;
use super::clients::Attempt;
use super::network::Machine;
use super::program::WRITE_TIMEOUT;
use super::world::World;
use cluster_core::placement::{NodeId, Placement, ReplicaState};
use cluster_core::view::View;
use model::{Busy, Pressure, Replica, Shard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of reads that a query of a history makes in turn, for its metrics, their rollups and their tiers.
const QUERY_READS_MAX: u64 = 5;
/// Interval between inspections of the processes and disks.
const INSPECT_MS: u64 = 50;
/// Time after its end for which a fault still counts.
const RETURN_MS: u64 = 2 * INSPECT_MS;

/// Time in which the nodes learn and store a new placement. Until then, the previous one counts too.
const PLACEMENT_MS: u64 = 1_000;

/// A part of the cluster that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Fails while it does not serve, is paused, lacks memory, or cannot learn or store the newest placement.
    Process(Machine),
    /// The copies on a machine. They fail while its disk is full, stalled, failing or damaged, or its log's queue is full.
    Copies(Machine),
    /// Fails while it is so far behind that current samples seem to come from the future.
    Clock(Machine),
    /// Fails while [`Part::Leader`] fails on a node that does not know that its cluster has data.
    FirstWrite(Machine),
    /// Fails while a node knows no leader, cannot exchange messages with the one that it knows, or cannot store the
    /// leader's decisions because a sync stalls.
    Leader(Machine),
    /// The link from one machine to another. It fails when it loses or cuts a message, or delays it beyond the longest round trip.
    Link(Machine, Machine),
}

/// The history of failures and placements.
#[derive(Default)]
pub struct Failures {
    /// The time at which the processes and disks were last inspected.
    inspected_ms: u64,
    /// The last time at which each part was failing.
    until_ms: BTreeMap<Part, u64>,
    /// The delay of the last timely message on each link.
    delays_ms: BTreeMap<(Machine, Machine), u64>,
    /// The placement of each epoch, with the last time at which it was the newest.
    placements: BTreeMap<u64, (u64, Arc<View>)>,
}

impl Failures {
    /// Records that `part` fails until `until_ms`.
    pub fn note(&mut self, part: Part, until_ms: u64) {
        let known = self.until_ms.entry(part).or_default();
        *known = until_ms.max(*known);
    }

    pub fn note_delay(&mut self, from: Machine, to: Machine, delay_ms: u64) {
        self.delays_ms.insert((from, to), delay_ms);
    }

    /// Returns the time that a request may need for its attempts: two round trips under each placement that it met.
    fn attempts_ms(&self, &Attempt { machine, since_ms }: &Attempt) -> u64 {
        let delays_ms = self.delays_ms.range((machine, 0)..(machine + 1, 0)).map(|(_, delay_ms)| *delay_ms);
        let placements = self.placements.values().filter(|(until_ms, _)| *until_ms >= since_ms).count();
        2 * 2 * delays_ms.max().unwrap_or(0) * placements as u64
    }

    /// Returns the placements under which a request that began at `since_ms` may have run.
    fn placements_since(&self, since_ms: u64) -> impl Iterator<Item = &Placement> {
        let used = self.placements.values().filter(move |(until_ms, _)| until_ms + PLACEMENT_MS >= since_ms);
        used.map(|(_, view)| &view.placement)
    }

    fn has_failed(&self, part: Part, since_ms: u64) -> bool {
        self.until_ms.get(&part).is_some_and(|until_ms| until_ms + RETURN_MS >= since_ms)
    }
}

impl World {
    /// Inspects the processes and disks if that is due.
    pub(crate) fn watch_failures(&mut self) {
        if self.env.schedule.now_ms() >= self.env.failures.inspected_ms + INSPECT_MS {
            self.note_failures();
        }
    }

    /// Checks that a client's request has failed for one of the reasons that guarantee F9 allows.
    pub(crate) fn check_failure(&mut self, attempt: &Attempt, why: &str) {
        if !self.may_fail(attempt, why) {
            let Attempt { machine, since_ms } = attempt;
            let message = format!("{machine} had a majority since {since_ms} ms, and answers: {why}");
            self.env.violated(Check::Availability, message);
        }
    }

    /// Returns whether guarantee F9 allows a request that ends now to fail with the error `why`.
    pub fn may_fail(&mut self, attempt: &Attempt, why: &str) -> bool {
        let Attempt { machine, since_ms } = *attempt;
        let elapsed_ms = self.env.schedule.now_ms() - since_ms;
        let is = |busy: Busy| why.contains(&busy.to_string());
        !self.had_majority(machine, since_ms)
            || is(Busy::NoLeaderForFirstWrite)
            || is(Busy::NoLeaderForFirstRead)
            // A leader that comes just before the timeout leads to another error.
            || self.env.failures.has_failed(Part::FirstWrite(machine), since_ms)
            || is(Busy::ClockUncertain) && self.env.failures.has_failed(Part::Clock(machine), since_ms)
            || (WRITE_TIMEOUT.as_millis() as u64..=self.env.failures.attempts_ms(attempt)).contains(&elapsed_ms)
            || why.contains("query timed out") && elapsed_ms <= QUERY_READS_MAX * self.env.failures.attempts_ms(attempt)
            || self.env.swarm.capacities.explain(why)
    }

    /// Records the parts that are failing now. Lost messages, stalls, pauses and stops are recorded when they occur.
    fn note_failures(&mut self) {
        let now_ms = self.env.schedule.now_ms();
        self.env.failures.inspected_ms = now_ms;
        for (machine, slot) in self.slots.iter().enumerate() {
            let process = slot.process.as_ref();
            let serves = process
                .is_some_and(|process| process.serves() && process.ledger().pressure() == Pressure::None);
            if !serves || self.is_paused(machine) {
                self.env.failures.note(Part::Process(machine), now_ms);
            }

            let engine = process.and_then(|process| process.replica());
            let is_impaired = engine.is_some_and(|engine| {
                Replica::is_read_only(&**engine) || !Replica::damage(&**engine).is_empty()
            });
            if is_impaired || slot.disk.is_failing() {
                self.env.failures.note(Part::Copies(machine), now_ms);
            }

            if slot.clock.is_behind() {
                self.env.failures.note(Part::Clock(machine), now_ms);
            }

            let view = process.and_then(|process| process.view());
            let leader = view.and_then(|view| view.leader).filter(|leader| self.is_leading(Some(*leader)));
            if !leader.is_some_and(|leader| self.has_answered(leader, machine, now_ms)) {
                self.env.failures.note(Part::Leader(machine), now_ms);
            }

            let lacks_leader = self.env.failures.has_failed(Part::Leader(machine), now_ms);
            if lacks_leader && view.is_some_and(|view| !view.has_data) {
                self.env.failures.note(Part::FirstWrite(machine), now_ms);
            }

            // A node stores each placement and deletion before it uses them.
            let is_behind = view.zip(self.env.newest.as_ref());
            let is_behind = is_behind.is_some_and(|(own, (_, newest))| own.epoch() < newest.epoch());
            if is_behind && self.env.failures.has_failed(Part::Copies(machine), now_ms) {
                self.env.failures.note(Part::Process(machine), now_ms);
            }

            // Only a leader can tell it a placement that it has missed, and only a known member can tell it the leader.
            let reaches_known = |view: &Arc<View>| {
                view.nodes.keys().any(|&node| node != view.me && self.has_answered(node, machine, now_ms))
            };
            if is_behind && !(self.reaches_leader(machine, now_ms) && view.is_some_and(reaches_known)) {
                self.env.failures.note(Part::Process(machine), now_ms + PLACEMENT_MS);
            }
        }

        if let Some((_, view)) = &self.env.newest {
            self.env.failures.placements.insert(view.epoch(), (now_ms, view.clone()));
        }
    }

    /// Returns whether the cluster had to serve a request to the machine `asked` that began at `since_ms` and ends now.
    pub fn had_majority(&mut self, asked: Machine, since_ms: u64) -> bool {
        self.note_failures();
        let is_member = self.env.tenants[asked].is_some_and(|node| self.is_member(node));
        if !is_member || self.env.failures.has_failed(Part::Process(asked), since_ms) {
            return false;
        }

        let has_answered = |node| self.has_answered(node, asked, since_ms);
        self.env.failures.placements_since(since_ms).all(|placement| has_majorities(placement, has_answered))
    }

    /// Returns whether every copy could answer the machine `asked` from `since_ms` until now. A removed node has its
    /// copies until they are rebuilt.
    pub fn had_all_copies(&mut self, asked: Machine, since_ms: u64) -> bool {
        self.note_failures();
        let placements = self.env.failures.placements_since(since_ms);
        let mut replicas = placements.flat_map(|placement| placement.shards().iter().flatten());
        replicas.all(|replica| self.has_answered(replica.node, asked, since_ms))
    }

    /// Returns whether the machine `asked` had a leader from `since_ms` until now.
    pub fn had_leader(&mut self, asked: Machine, since_ms: u64) -> bool {
        self.note_failures();
        !self.env.failures.has_failed(Part::Leader(asked), since_ms)
    }

    /// Returns whether every member could answer the machine `asked` from `since_ms` until now.
    pub fn had_all_nodes(&mut self, asked: Machine, since_ms: u64) -> bool {
        self.note_failures();
        let members = self.env.newest.iter().flat_map(|(_, view)| view.nodes.keys());
        { members }.all(|node| self.has_answered(*node, asked, since_ms))
    }

    /// Returns whether the `leader` that a view names runs, and still considers itself the leader.
    fn is_leading(&self, leader: Option<NodeId>) -> bool {
        let home = leader.and_then(|node| self.env.home(node));
        let view = home.and_then(|home| self.slots[home].process.as_ref()?.view());
        view.is_some_and(|view| view.leader == leader)
    }

    /// Returns whether any leader could answer the machine `asked` from `since_ms` until now.
    fn reaches_leader(&self, asked: Machine, since_ms: u64) -> bool {
        let mut views = self.processes().filter_map(|(_, process)| process.view());
        views.any(|view| view.leader == Some(view.me) && self.has_answered(view.me, asked, since_ms))
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.env.newest.as_ref().is_some_and(|(_, view)| view.nodes.contains_key(&node))
    }

    fn has_answered(&self, node: NodeId, asked: Machine, since_ms: u64) -> bool {
        let Some(home) = self.env.home(node).filter(|_| self.is_member(node)) else { return false };
        let parts =
            [Part::Process(home), Part::Copies(home), Part::Link(asked, home), Part::Link(home, asked)];
        !parts.into_iter().any(|part| self.env.failures.has_failed(part, since_ms))
    }
}

/// Returns whether `works` holds for a majority of each shard's copies, both before and after its move.
fn has_majorities(placement: &Placement, works: impl Fn(NodeId) -> bool) -> bool {
    let is_majority =
        |copies: Vec<NodeId>| 2 * copies.iter().filter(|node| works(**node)).count() > copies.len();
    (0..placement.shards().len()).flat_map(|shard| copies(placement, Shard(shard as u16))).all(is_majority)
}

/// Returns the nodes that hold a shard before its move, and those that hold it afterwards.
pub fn copies(placement: &Placement, shard: Shard) -> [Vec<NodeId>; 2] {
    let staying = placement.replicas(shard).iter().filter(|replica| replica.state != ReplicaState::Leaving);
    [placement.old_replicas(shard), staying.map(|replica| replica.node).collect()]
}
