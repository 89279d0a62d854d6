//! The autopilot: commands and voter changes that the leader proposes on its own, one at a time.

use super::controller::Controller;
use super::event::Effect;
use super::loss::{self, Brake, Sickness, Verdict};
use super::proposal::{Owner, Waiting};
use crate::event::{HEARTBEAT_MS, PROPOSE_TIMEOUT_MS};
use crate::raft::{self, Candidate, choose_voters};
use cluster_core::health::Problem;
use cluster_core::placement::{
    Change, Move, NodeId, NodeState, Phase, Placement, Plan, Replica, ReplicaState,
};
use cluster_core::quorum::{blocking, is_available};
use cluster_core::state::{Command, Node, State};
use cluster_core::view::{Health, View};
use model::Shard;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};

/// Minimum interval between placement changes. Each new epoch forces requests to retry, so moves are batched.
const MOVES_EVERY_MS: u64 = 1_000;
/// Maximum number of concurrent moves to or from one node. Each move adds a replica to the shard's writes, a node's
/// failure wastes its unfinished copies, and the limit lets the most urgent shards go first.
const MOVES_PER_NODE: usize = 16;

/// The autopilot's in-memory state.
#[derive(Default)]
pub(super) struct Autopilot {
    /// The reason why an overdue node is not being declared lost, if any.
    pub held: Option<Brake>,
    /// The sickness of each node since this one became leader.
    sickness: BTreeMap<NodeId, Sickness>,
    /// The lease's latest renewal counter, and the time when this node first saw it.
    lease: Option<(u64, u64)>,
    /// Earliest time of the next placement change.
    moves_due_ms: u64,
    /// Applied log index at which the last check found that the placement need not be replaced with the target.
    settled_at: Option<u64>,
    /// Restarts that peers announced but the Raft log has not recorded yet: (time first seen, start count, boot id).
    pub unregistered: BTreeMap<NodeId, (u64, u64, u128)>,
}

impl Controller {
    pub(super) fn drive_autopilot(&mut self) {
        self.count_sickness();
        let busy = self.pending.proposals().any(|(owner, _)| owner == Owner::Own);
        if !busy && let Some(command) = self.next_command() {
            self.propose(command, Owner::Own, Some(self.now_ms + PROPOSE_TIMEOUT_MS));
        }
        self.drive_voters();
    }

    fn count_sickness(&mut self) {
        // Without a spare node nothing could be moved.
        let has_spare = |view: &View| view.nodes.len() > usize::from(view.replication_factor);
        let Some(view) = self.view().filter(|view| self.leads() && has_spare(view)).cloned() else {
            return self.autopilot.sickness.clear();
        };
        self.autopilot.sickness.retain(|id, _| view.nodes.contains_key(id));
        for id in view.nodes.keys() {
            self.autopilot.sickness.entry(*id).or_default().tick(view.is_sick(*id), &self.options.loss);
        }
    }

    /// Returns the nodes that have been sick for the grace period, and are not lost yet.
    pub(super) fn overdue(&self, state: &State) -> Vec<NodeId> {
        let is_up = |id: &NodeId| state.nodes().get(id).is_some_and(|node| node.state == NodeState::Up);
        let overdue =
            self.autopilot.sickness.iter().filter(|(_, sickness)| sickness.is_overdue(&self.options.loss));
        overdue.map(|(id, _)| *id).filter(is_up).collect()
    }

    /// Returns the problem that keeps a node from taking a new replica, if any.
    pub(super) fn hindrance(&self, node: NodeId) -> Option<Problem> {
        let peer = self.view()?.nodes.get(&node)?;
        // New replicas do not depend on the damaged ones.
        let sickness = peer.sickness().filter(|sickness| *sickness != Problem::Damaged);
        // Writes to a moving shard may need the new replica at once.
        sickness.or_else(|| {
            peer.problems().find(|problem| matches!(problem, Problem::NotConnected | Problem::Starting))
        })
    }

    pub(super) fn drive_voters(&mut self) {
        if self.leads() && !self.pending.is_changing_voters() {
            self.next_change();
        }
    }

    /// Returns a command that retires a deletion record. A node has applied all deletions if it has accepted the latest
    /// epoch and reports a disk size, which shows that its storage is open.
    fn old_deletion(&self, state: &State) -> Option<Command> {
        let epoch = state.placement().epoch();
        let accepted = |node: NodeId| match node == self.file.node {
            true => self.accepted() >= epoch && self.status.report.disk_total > 0,
            false => self
                .detector
                .last_beat(node)
                .is_some_and(|beat| beat.epoch >= epoch && beat.report.disk_total > 0),
        };
        state.retire_deletion(accepted, |node| self.is_down(node))
    }

    fn next_command(&mut self) -> Option<Command> {
        let state = self.state.as_ref()?;
        // Any node may propose `NoteData` and `NoteStart`. Only the leader proposes the other commands.
        if self.status.report.has_data && !state.has_data() {
            return Some(Command::NoteData);
        }
        let is_news = |node: &NodeId, starts: &u64| {
            state.member(*node).is_some_and(|known| known.profile.starts < *starts)
        };
        self.autopilot.unregistered.retain(|node, (_, starts, _)| is_news(node, starts));
        // Give the peer one heartbeat interval to register its own start, which also updates its addresses.
        let dead = |(since, ..): &(u64, u64, u128)| self.now_ms >= since + HEARTBEAT_MS;
        if let Some((node, (_, starts, boot))) =
            self.autopilot.unregistered.iter().find(|(_, start)| dead(start))
        {
            return Some(Command::NoteStart { node: *node, starts: *starts, boot: *boot });
        }
        if !self.leads() {
            return None;
        }
        let joins = |node: &Node| node.state == NodeState::Joining && !node.profile.standby;
        let mut joining = state.nodes().iter().filter(|(_, node)| joins(node));
        if let Some((id, _)) = joining.find(|(id, node)| self.follows(**id, node)) {
            return Some(Command::SetNodeState { id: *id, state: NodeState::Up });
        }
        if let Some(found) = self.next_loss() {
            return Some(found);
        }
        if let Some(over) = self.old_deletion(self.state.as_ref()?) {
            return Some(over);
        }
        if let Some(change) = self.next_job_change() {
            return Some(change);
        }
        if let Some(changes) = self.next_moves() {
            return Some(changes);
        }
        let state = self.state.as_ref()?;
        let applied = state.applied();
        if self.autopilot.settled_at == Some(applied) {
            return None;
        }
        let adoption = state.adoption();
        if adoption.is_none() {
            self.autopilot.settled_at = Some(applied);
        }
        adoption
    }

    /// Returns a command that ends an expired lease, declares a node lost, or marks a lost node as up again.
    fn next_loss(&mut self) -> Option<Command> {
        let is_lost = |state: &State| state.nodes().values().any(|node| node.state == NodeState::Lost);
        let needs_plan =
            self.state.as_ref().is_some_and(|state| is_lost(state) || !self.overdue(state).is_empty());
        let ahead = if needs_plan { self.ahead() } else { None };
        let state = self.state.as_ref()?;
        let (now_ms, settings) = (self.now_ms, state.settings());
        let lease = settings.lease.as_ref();
        if self.autopilot.lease.map(|(renewals, _)| renewals) != lease.map(|lease| lease.renewals) {
            self.autopilot.lease = lease.map(|lease| (lease.renewals, now_ms));
        }
        if let (Some((renewals, at_ms)), Some(lease)) = (self.autopilot.lease, lease)
            && now_ms.saturating_sub(at_ms) >= lease.ttl_ms
        {
            return Some(Command::EndLease { renewals });
        }
        let brake = match lease {
            _ if settings.autopilot_paused => Some(Brake::Paused),
            Some(lease) => Some(Brake::Lease(lease.holder.clone())),
            None => None,
        };
        let moves = ahead.iter().flat_map(|ahead| &ahead.plan.moves);
        // Ignore moves blocked by their destination, because that node may be the next to be declared lost.
        let advances = |step: &&Move| {
            !step.waits && !step.to.and_then(|to| self.hindrance(to)).is_some_and(Problem::is_sickness)
        };
        let healing: BTreeSet<NodeId> = moves.filter(advances).filter_map(|step| step.from).collect();
        let member = |(id, node): (NodeId, &Node)| {
            let sighting = self.detector.sighting(now_ms, id);
            let is_silent = id != self.file.node && sighting.health == Health::Down;
            let silent = is_silent.then_some(sighting.age_ms);
            loss::Member {
                id,
                domain: node.profile.zone.clone(),
                state: node.state,
                silent_ms: silent,
                seen_by: silent.and_then(|_| self.detector.seen_by(now_ms, id)),
                sickness: self.autopilot.sickness.get(&id).copied().unwrap_or_default(),
                can_be_emptied: ahead.as_ref().is_some_and(|ahead| ahead.can_be_emptied.contains(&id)),
                follows: self.follows(id, node),
                is_healing: healing.contains(&id),
            }
        };
        let members: Vec<loss::Member> = state.members().map(member).collect();
        let verdict = loss::judge(&members, &self.options.loss, brake);
        let held = match &verdict {
            Verdict::Held(brake) => Some(brake.clone()),
            _ => None,
        };
        if self.autopilot.held != held {
            self.autopilot.held.clone_from(&held);
            self.out.push(Effect::Held(held));
        }
        match verdict {
            Verdict::Lost(id) => Some(Command::SetNodeState { id, state: NodeState::Lost }),
            Verdict::Back(id) => Some(Command::SetNodeState { id, state: NodeState::Up }),
            Verdict::Wait | Verdict::Held(_) => None,
        }
    }

    /// Returns the next batch of placement changes towards the target. An unreachable node causes no moves until it is
    /// [`NodeState::Lost`] or [`NodeState::Gone`].
    fn next_moves(&mut self) -> Option<Command> {
        let state = self.state.as_ref()?;
        if !state.has_data()
            || self.now_ms < self.autopilot.moves_due_ms
            || !self.member.as_ref()?.is_settled()
        {
            return None;
        }
        self.autopilot.moves_due_ms = self.now_ms + MOVES_EVERY_MS;
        let ahead = self.ahead()?;
        let (state, plan) = (self.state.as_ref()?, &ahead.plan);
        let placement = state.placement();
        let mut changes: Vec<Change> = plan
            .cancel
            .iter()
            .map(|&shard| Change::Cancel { shard, since: placement.changed(shard) })
            .collect();
        let goes_on = |shard: &Shard| !plan.cancel.contains(shard);
        for shard in placement.moving().filter(goes_on) {
            changes.extend(match self.blocks_its_shard(placement, shard) {
                true => Some(Change::Cancel { shard, since: placement.changed(shard) }),
                false => self.next_step(placement, shard),
            });
        }
        self.begin_moves(state, plan, &mut changes);
        let from_epoch = placement.epoch();
        (!changes.is_empty()).then_some(Command::MoveShards { from_epoch, changes })
    }

    pub(super) fn is_down(&self, node: NodeId) -> bool {
        node != self.file.node && self.detector.health(self.now_ms, node, self.leads()) == Health::Down
    }

    fn is_gone(&self, node: NodeId) -> bool {
        self.state.as_ref().is_none_or(|state| state.member(node).is_none())
    }

    /// Returns whether the nodes that must complete a move are ready. Ignores a minority of removed nodes.
    fn are_ready(&self, nodes: Vec<NodeId>, is_ready: impl Fn(NodeId) -> bool) -> bool {
        let (gone, rest): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| self.is_gone(*node));
        (gone.is_empty() || gone.len() < rest.len()) && rest.into_iter().all(is_ready)
    }

    /// Returns whether the shard is unavailable only because its move depends on a node that takes no writes. Such a move
    /// is cancelled and can be restarted later.
    fn blocks_its_shard(&self, placement: &Placement, shard: Shard) -> bool {
        let replicas = placement.replicas(shard);
        let takes_writes =
            |node| !self.is_down(node) && !self.hindrance(node).is_some_and(Problem::blocks_writes);
        let works = |replicas: &[Replica]| is_available(replicas, takes_writes);
        if placement.completing(shard).into_iter().all(takes_writes) || works(replicas) {
            return false;
        }
        let before: Vec<Replica> = placement
            .old_replicas(shard)
            .into_iter()
            .map(|node| Replica { node, state: ReplicaState::Available })
            .collect();
        works(&before)
    }

    /// Returns the change that advances a shard's move to its next phase, if the move is ready for it.
    fn next_step(&self, placement: &Placement, shard: Shard) -> Option<Change> {
        let since = placement.changed(shard);
        let copied = |node: &NodeId| match *node == self.file.node {
            true => self.status.copies.complete.contains(&(shard, since)),
            false => self.detector.has_copied(*node, shard, since),
        };
        // Ignore the last report of a node that is down.
        let complete = self.are_ready(placement.completing(shard), |id| copied(&id) && !self.is_down(id));
        match placement.phase(shard) {
            Phase::Settled => None,
            Phase::Copying(_) => {
                // Enough old replicas must be reachable to accept the cut-over afterwards.
                let old = placement.old_replicas(shard);
                let there = old.iter().filter(|node| !self.is_down(**node)).count() >= blocking(old.len());
                (complete && there).then_some(Change::CutOver { shard, since })
            }
            Phase::CutOver => {
                // A node that has accepted the cut-over serves no reads under the old placement. Do not wait for
                // removed nodes: once all others have accepted, only those that still run could serve such a read.
                let accepted = |node: &NodeId| match *node == self.file.node {
                    true => self.accepted() >= since,
                    false => self.detector.last_beat(*node).is_some_and(|beat| beat.epoch >= since),
                };
                let old = placement.old_replicas(shard);
                let enough = old.iter().filter(|node| accepted(node)).count() >= blocking(old.len())
                    || old.iter().all(|node| accepted(node) || self.is_gone(*node));
                plant!(FinishUnaccepted, let enough = true);
                (complete && enough).then_some(Change::Finish { shard, since })
            }
        }
    }

    /// Appends the moves that can start now to `changes`, most urgent first.
    fn begin_moves(&self, state: &State, plan: &Plan, changes: &mut Vec<Change>) {
        let placement = state.placement();
        let mut busy: BTreeMap<NodeId, usize> = BTreeMap::new();
        for replicas in placement.moving().map(|shard| placement.replicas(shard)) {
            let moves = replicas.iter().filter(|replica| replica.state != ReplicaState::Available);
            moves.for_each(|replica| *busy.entry(replica.node).or_default() += 1);
        }
        for step in plan.moves.iter().filter(|step| step.step == 0 && !step.under_way && !step.waits) {
            let Move { shard, from, to, .. } = *step;
            let free = placement.phase(shard) == Phase::Settled || plan.cancel.contains(&shard);
            let room = [from, to]
                .into_iter()
                .flatten()
                .all(|node| busy.get(&node).is_none_or(|n| *n < MOVES_PER_NODE));
            let is_healthy = |id: NodeId| {
                state.nodes().get(&id).is_some_and(|node| self.is_healthy(id, node))
                    && self.hindrance(id).is_none()
            };
            let holders = placement.replicas(shard).iter().map(|replica| replica.node);
            // A move that only drops a replica needs the remaining replicas to be healthy, since they must catch up.
            let there = match to {
                Some(to) => is_healthy(to) && !self.awaits_disk_size(to),
                None => self.are_ready(holders.filter(|node| Some(*node) != from).collect(), is_healthy),
            };
            if free && room && there && !self.is_paused(step) {
                [from, to].into_iter().flatten().for_each(|node| *busy.entry(node).or_default() += 1);
                changes.push(Change::Begin { shard, from, to });
            }
        }
    }

    /// Returns whether a probe has shown that a node's data is open, and the heartbeat with its disk is yet to come.
    fn awaits_disk_size(&self, node: NodeId) -> bool {
        self.detector.occupancy(node).is_some() && self.reported(node).disk_total == 0
    }

    /// Returns whether a node is up, is caught up with the log, and is running as its registered process.
    fn follows(&self, id: NodeId, node: &Node) -> bool {
        let own = id == self.file.node;
        let here = own || self.detector.last_beat(id).is_some_and(|beat| beat.boot == node.profile.boot);
        here && self.is_healthy(id, node)
    }

    pub(super) fn is_healthy(&self, id: NodeId, node: &Node) -> bool {
        let up = id == self.file.node || self.detector.health(self.now_ms, id, true) == Health::Up;
        up && self.member.as_ref().is_some_and(|member| member.is_caught_up(node.member))
    }

    /// Proposes the next change to the Raft membership, if any.
    fn next_change(&mut self) {
        let (Some(state), Some(member)) = (&self.state, &self.member) else { return };
        let candidate = |(id, node): (&NodeId, &Node)| Candidate {
            member: node.member,
            incarnation: node.incarnation,
            zone: node.profile.zone.clone(),
            gone: node.state == NodeState::Gone,
            lost: node.state == NodeState::Lost,
            leaves: node.state == NodeState::Draining && !state.placement().is_held_by(*id),
            well: self.is_healthy(*id, node),
        };
        let candidates: Vec<Candidate> = state.nodes().iter().map(candidate).collect();
        let Some(step) = choose_voters(&candidates, member.membership(), member.identity().member) else {
            return;
        };
        // Demote only when the log is fully applied. A pending removal of another voter could make this one essential.
        let takes_vote = matches!(step.change, raft::Change::AddLearner { member: id, .. } if member.membership().voters.contains(&id));
        if takes_vote && !member.is_settled() {
            return;
        }
        let token = self.pending.begin(Waiting::Change);
        self.with_member(|member| member.change(step.change, token));
    }
}
