//! Heartbeats and pings: this node's status goes to the leader, and the leader's health table comes back.

use super::controller::{Controller, removed, replaced};
use super::event::{CopyStatus, Effect, NodeReport, Target};
use super::health::{Copies, HealthEntry, Heartbeat, HeartbeatDetails};
use super::message::{Answer, Call};
use super::proposal::Purpose;
use crate::event::HEARTBEAT_MS;
use cluster_core::health::Problem;
use cluster_core::jobs::{CopyProgress, Outlook};
use cluster_core::placement::{NodeId, NodeState, Phase};
use cluster_core::state::{Node, State};
use cluster_core::view::Health;
use model::Shard;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The status that this node reports in its heartbeats.
#[derive(Default)]
pub(super) struct OwnStatus {
    pub report: NodeReport,
    pub copies: Copies,
    /// The epoch at which the node remains because it could not accept the last view.
    stays_under: Option<u64>,
    /// Whether the node is shutting down. It then transfers leadership, and peers prefer other replicas.
    leaving: bool,
    next_beat_ms: u64,
}

impl OwnStatus {
    /// Announces the shutdown with the next tick.
    pub fn leave(&mut self) {
        (self.leaving, self.next_beat_ms) = (true, 0);
    }
}

impl Controller {
    /// Returns the nodes that are not removed, including this one.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.state.iter().flat_map(State::members).map(|(id, _)| id)
    }

    /// Returns the health of each node. A follower combines the leader's table with its own observations.
    pub fn health(&self) -> Vec<(NodeId, HealthEntry)> {
        let leads = self.leads();
        let told = |id: NodeId| self.detector.told_of(id).copied().unwrap_or_default();
        let sighting = |id: &NodeId| match leads {
            _ if *id == self.file.node => {
                let heard = if leads { self.detector.heard_of(*id) } else { told(*id).heard };
                HealthEntry { health: Health::Up, age_ms: 0, beat: self.beat(), heard }
            }
            true => self.detector.sighting(self.now_ms, *id),
            false => {
                let told = told(*id);
                HealthEntry { health: self.detector.health(self.now_ms, *id, false), ..told }
            }
        };
        self.members().map(|id| (id, sighting(&id))).collect()
    }

    /// Returns the copy progress of moving shards, as reported by their destinations. Empty on a follower.
    pub fn copies(&self) -> BTreeMap<Shard, CopyStatus> {
        let placement = self.state.as_ref().filter(|_| self.leads()).map(State::placement);
        let of = |shard: Shard| {
            let Phase::Copying(node) = placement?.phase(shard) else { return None };
            let copy = match node == self.file.node {
                true => self.status.copies.progress.iter().find(|copy| copy.shard == shard).copied(),
                false => self.detector.copy_of(node, shard),
            };
            let CopyProgress { bytes_done, bytes_total, .. } = copy?;
            Some((shard, CopyStatus { node, bytes_done, bytes_total }))
        };
        placement.into_iter().flat_map(|placement| placement.moving()).filter_map(of).collect()
    }

    fn beat(&self) -> Heartbeat {
        let state = self.state.as_ref();
        Heartbeat {
            starts: self.profile.starts,
            boot: self.profile.boot,
            applied: state.map_or(0, State::applied),
            epoch: self.accepted(),
            leaving: self.status.leaving,
            report: self.status.report,
        }
    }

    pub(super) fn encode_heartbeat(&self) -> Vec<u8> {
        let sees = self.detector.sees(self.now_ms);
        Call::Heartbeat(self.beat(), HeartbeatDetails { copies: self.status.copies.clone(), sees })
            .encode(self.file.cluster)
    }

    /// Returns the placement epoch that this node has accepted. It never decreases.
    pub(super) fn accepted(&self) -> u64 {
        self.status.stays_under.or(self.view().map(|view| view.epoch())).unwrap_or(0)
    }

    /// Reports that the node could not accept the last view and remains at `epoch`. Pass `None` once it has accepted.
    pub fn stay_under(&mut self, epoch: Option<u64>) {
        self.status.stays_under = epoch;
    }

    /// Returns the peer that responds far more slowly than all others, if any.
    pub fn laggard(&mut self) -> Option<NodeId> {
        self.detector.laggard()
    }

    /// Sends the heartbeat if it is due. A leader that is stopping, draining or slow also transfers its leadership.
    pub(super) fn drive_heartbeats(&mut self) {
        let own = self.state.as_ref().and_then(|state| state.nodes().get(&self.file.node));
        let leaves = self.status.leaving || own.is_some_and(|own| own.state == NodeState::Draining);
        if leaves || self.is_slow(self.file.node) {
            self.hand_over(leaves);
        }
        if self.now_ms >= self.status.next_beat_ms {
            self.status.next_beat_ms = self.now_ms + HEARTBEAT_MS;
            self.send_beat();
            self.update_room();
        }
    }

    /// Pings the peers, more often while they are silent; any response counts. An open connection proves
    /// nothing, because it can outlive a frozen process by seconds.
    pub(super) fn ping(&mut self) {
        let due = self.members().filter(|id| *id != self.file.node && self.detector.needs_ping(*id));
        for id in due.collect::<Vec<_>>() {
            self.call(Target::Node(id), Call::Whose.encode(self.file.cluster), Purpose::Greeting(id));
        }
    }

    fn is_slow(&self, node: NodeId) -> bool {
        let has = |problem| self.view().is_some_and(|view| view.has(node, problem));
        [Problem::Stalled, Problem::SlowDisk, Problem::Slow].into_iter().any(has)
    }

    /// Transfers leadership to a caught-up voter that is up, if there is one. A slow one gets it only if this node `leaves`.
    fn hand_over(&mut self, leaves: bool) {
        let (Some(member), Some(state)) = (&self.member, &self.state) else { return };
        if !member.leads() {
            return;
        }
        let voters = &member.membership().voters;
        let fit = |(id, node): &(&NodeId, &Node)| {
            **id != self.file.node
                && node.state == NodeState::Up
                && voters.contains(&node.member)
                && member.is_caught_up(node.member)
                && self.detector.sighting(self.now_ms, **id).health == Health::Up
        };
        let best = state.nodes().iter().filter(fit).min_by_key(|(id, _)| self.is_slow(**id));
        if let Some((_, node)) = best.filter(|(id, _)| leaves || !self.is_slow(**id)) {
            let to = node.member;
            self.with_member(|member| member.hand_over(to));
        }
    }

    fn send_beat(&mut self) {
        let (_, leader) = self.leader();
        match leader {
            Some(leader) if leader == self.file.node => {
                let members = Vec::from_iter(self.members());
                self.detector.count(self.now_ms, self.file.node, &members);
                self.update_outlook();
                self.emit_health();
            }
            Some(leader) if !self.pending.has_call(|purpose| *purpose == Purpose::Heartbeat) => {
                let body = self.encode_heartbeat();
                self.call(Target::Node(leader), body, Purpose::Heartbeat);
            }
            _ => {}
        }
    }

    fn emit_health(&mut self) {
        let table = Arc::new(self.health());
        self.out.push(Effect::Health(table));
        self.out.push(Effect::Outlook(self.tracker.outlook.clone()));
    }

    pub(super) fn receive_beat(
        &mut self,
        from: Option<NodeId>,
        id: u64,
        beat: Heartbeat,
        details: HeartbeatDetails,
    ) {
        let node = from.and_then(|from| Some((from, self.state.as_ref()?.nodes().get(&from)?)));
        // Answer an unidentified or unknown node with an empty health table, and do not record its heartbeat.
        let Some((from, node)) = node else {
            return self.respond(id, Answer::Health(Vec::new(), Outlook::default()));
        };
        let known = &node.profile;
        let stop = if node.state == NodeState::Gone {
            Some(removed(from))
        } else if beat.starts < known.starts || (beat.starts == known.starts && beat.boot != known.boot) {
            Some(replaced(from, beat.starts, known.starts))
        } else {
            None
        };
        match stop {
            Some(refusal) => self.respond(id, Answer::Stop(refusal)),
            None => {
                self.detector.beat(self.now_ms, from, beat, details);
                let table = self.health();
                let outlook = Outlook::clone(&self.tracker.outlook);
                self.respond(id, Answer::Health(table, outlook));
            }
        }
    }

    pub(super) fn tell(&mut self, table: Vec<(NodeId, HealthEntry)>, outlook: Outlook) {
        self.detector.adopt_table(table);
        self.tracker.outlook = Arc::new(outlook);
        self.emit_health();
    }
}
