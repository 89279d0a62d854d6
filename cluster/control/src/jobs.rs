//! The leader's supervision of jobs: it measures progress, withholds the moves of paused jobs and ends finished jobs.
//!
//! Everything derives from the replicated state and from heartbeats, so a new leader continues seamlessly. Only the
//! rates have to be measured again.

use super::controller::Controller;
use super::event::NodeReport;
use cluster_core::health::Problem;
use cluster_core::jobs::{self, Filling, Job, Kind, Outlook, Pace, Progress, Stage, Step};
use cluster_core::placement::{Move, NodeId, NodeState, Plan, Shortage, plan};
use cluster_core::state::{Command, Constraints, State};
use cluster_core::usage::{Measured, Usage};
use cluster_core::view::{Health, Peer};
use model::Shard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Fraction of a copy's work that is assumed to remain, for the repair passes, after all its files have arrived.
const COMPARED: f64 = 0.05;

/// A cached plan from the current placement to the target.
pub(super) struct CachedPlan {
    /// Cache key: the applied index, the condition of the nodes, and those that were sick for the grace period.
    at: (u64, Constraints, Vec<NodeId>),
    pub plan: Plan,
    /// The new replicas that have no room.
    blocked: BTreeSet<(Shard, NodeId)>,
    shortage: Option<Shortage>,
    /// The nodes that were sick for the grace period, and whose replicas the others can take.
    pub can_be_emptied: Vec<NodeId>,
    /// Message for the user if there are too few nodes for the replication factor.
    shortfall: Option<String>,
}

impl CachedPlan {
    fn lacks_room(&self, step: &Move) -> bool {
        step.to.is_some_and(|node| self.blocked.contains(&(step.shard, node)))
    }
}

/// In-memory state for tracking progress.
#[derive(Default)]
pub(super) struct ProgressTracker {
    pub ahead: Option<Arc<CachedPlan>>,
    /// Overall copy rate.
    pace: Pace,
    /// Copy rate of each job.
    paces: BTreeMap<u64, Pace>,
    /// Copy rate of each destination node.
    fillings: BTreeMap<NodeId, Pace>,
    /// The latest progress estimates, computed by this node as leader or received from the leader.
    pub outlook: Arc<Outlook>,
}

impl Controller {
    /// Returns how full the nodes are.
    pub fn usage(&self) -> Usage {
        let Some(view) = self.view() else { return Usage::default() };
        let under_way = self.copies();
        Usage::new(view, |node| {
            let NodeReport { disk_free, disk_total, data_bytes, .. } = self.reported(node);
            let received = under_way.values().filter(|copy| copy.node == node).map(|copy| copy.bytes_done);
            let occupancy = self.detector.occupancy(node);
            Measured { disk_free, disk_total, data_bytes, received_bytes: received.sum(), occupancy }
        })
    }

    /// Returns the condition of the nodes, as far as it matters to placement.
    pub fn constraints(&self) -> Constraints {
        let Some((state, view)) = self.state.as_ref().zip(self.view()) else { return Constraints::default() };
        let is_readable =
            |peer: &Peer| peer.state == NodeState::Lost && !peer.problems().any(Problem::blocks_reads);
        Constraints {
            away: state.nodes().keys().copied().filter(|id| self.is_down(*id)).collect(),
            readable: view.nodes.iter().filter(|(_, peer)| is_readable(peer)).map(|(id, _)| *id).collect(),
            room: self.usage().room(),
        }
    }

    /// Returns the plan towards the target, recomputing it if the state or the condition of the nodes has changed.
    pub(super) fn ahead(&mut self) -> Option<Arc<CachedPlan>> {
        let state = self.state.as_ref()?;
        let at = (state.applied(), self.constraints(), self.overdue(state));
        if let Some(ahead) = self.tracker.ahead.as_ref().filter(|ahead| ahead.at == at) {
            return Some(ahead.clone());
        }
        let (_, constraints, overdue) = &at;
        let target = state.target_under(constraints)?;
        let ahead = Arc::new(CachedPlan {
            plan: plan(state.placement(), &target, |_| 0),
            can_be_emptied: overdue
                .iter()
                .copied()
                .filter(|node| state.can_empty(*node, constraints))
                .collect(),
            shortfall: target.shortfall(),
            blocked: target.blocked,
            shortage: target.shortage,
            at,
        });
        self.tracker.ahead = Some(ahead.clone());
        Some(ahead)
    }

    /// Returns whether a move belongs to a paused job and therefore must not start.
    pub(super) fn is_paused(&self, step: &Move) -> bool {
        let jobs = self.state.iter().flat_map(|state| state.jobs().values());
        jobs.filter(|job| job.stage == Stage::Paused).any(|job| job.kind.owns(step))
    }

    /// Returns a command that starts a heal job for a lost node, or that marks a job as done or failed.
    pub(super) fn next_job_change(&mut self) -> Option<Command> {
        let running = |job: &&Job| job.stage == Stage::Running;
        let state = self.state.as_ref()?;
        let lost = state.nodes().values().any(|node| node.state == NodeState::Lost);
        if !lost && state.jobs().values().find(running).is_none() {
            return None;
        }
        let ahead = self.ahead()?;
        let state = self.state.as_ref()?;
        if let Some(heal) = self.next_healing(state, &ahead.plan) {
            return Some(heal);
        }
        let voters = &self.membership().voters;
        let votes = |node: NodeId| state.member(node).is_some_and(|node| voters.contains(&node.member));
        let step = |(id, job): (&u64, &Job)| {
            // Finish a removal only after the node is demoted. Once gone, it could not help to commit its own demotion.
            let votes = match job.kind {
                Kind::Remove(node) | Kind::Replace { old: node, .. } => votes(node),
                _ => false,
            };
            let step = outcome(state, &ahead, &job.kind).filter(|step| *step != Step::Finish || !votes)?;
            Some(Command::ChangeJob { id: *id, revision: job.revision, step, at_ms: self.wall_ms })
        };
        state.jobs().iter().filter(|(_, job)| running(job)).find_map(step)
    }

    fn next_healing(&self, state: &State, plan: &Plan) -> Option<Command> {
        let active: Vec<&Kind> =
            state.jobs().values().filter(|job| job.is_active()).map(|job| &job.kind).collect();
        let mut lost = state.nodes().iter().filter(|(_, node)| node.state == NodeState::Lost);
        let unhealed = |node: NodeId| {
            let kind = Kind::Heal(node);
            let conflicts = active.iter().any(|other| kind.conflicts_with(other).is_some());
            !conflicts && active.len() < jobs::ACTIVE_MAX && plan.moves.iter().any(|step| kind.owns(step))
        };
        let (node, _) = lost.find(|(node, _)| unhealed(**node))?;
        let kind = Kind::Heal(*node);
        let sizes = jobs::sizes(state.placement(), |node| self.reported(node).data_bytes);
        let own: Vec<&Move> = plan.moves.iter().filter(|step| step.to.is_some() && kind.owns(step)).collect();
        let size = |step: &&Move| sizes.get(usize::from(step.shard.0)).copied().unwrap_or(0);
        Some(Command::StartJob {
            kind,
            lost: false,
            epoch: None,
            at_ms: self.wall_ms,
            by: "autopilot".into(),
            copies: own.len() as u64,
            bytes: own.iter().map(size).sum(),
        })
    }

    /// Recomputes the progress estimates. The leader calls this at every heartbeat, and each node when a state of a node changes.
    pub(super) fn update_outlook(&mut self) {
        let Some(ahead) = self.ahead() else { return };
        let Some(state) = &self.state else { return };
        let sizes = jobs::sizes(state.placement(), |node| self.reported(node).data_bytes);
        let size = |shard: Shard| sizes.get(usize::from(shard.0)).copied().unwrap_or(0);
        // The remaining work of a move: the whole replica, minus any bytes already received.
        let under_way = self.copies();
        let left = |step: &Move| {
            let lacks_room = ahead.lacks_room(step);
            let whole = RemainingWork { copies: 1, parts: 1.0, bytes: size(step.shard), lacks_room };
            let copy = under_way.get(&step.shard).filter(|copy| step.under_way && Some(copy.node) == step.to);
            let Some(copy) = copy else { return whole };
            let bytes = copy.bytes_total.unwrap_or(whole.bytes).max(copy.bytes_done);
            let left = bytes - copy.bytes_done;
            // Repair passes still have to run after the files have arrived.
            let parts = (left as f64 / bytes.max(1) as f64).max(COMPARED);
            RemainingWork { bytes: left, parts, ..whole }
        };
        let copies: Vec<(&Move, RemainingWork)> =
            ahead.plan.moves.iter().filter(|step| step.to.is_some()).map(|step| (step, left(step))).collect();
        let sum = |of: &dyn Fn(&Move) -> bool| {
            copies
                .iter()
                .filter(|(step, _)| of(step))
                .fold(RemainingWork::default(), |sum, (_, one)| sum.plus(*one))
        };
        let mut waits = self.blockers(state, &ahead, &|_| true);
        waits.extend(ahead.shortfall.clone());
        let all = sum(&|_| true);
        let active: Vec<(u64, Kind, u64, RemainingWork, String)> = state
            .jobs()
            .iter()
            .filter(|(_, job)| job.is_active())
            .map(|(id, job)| {
                let owns = |step: &Move| job.kind.owns(step);
                let mut waits = self.blockers(state, &ahead, &owns);
                waits.extend(stays(state, &ahead, &job.kind));
                (*id, job.kind, job.copies, sum(&owns), waits.into_iter().next().unwrap_or_default())
            })
            .collect();
        let now_ms = self.now_ms;
        self.tracker.pace.note(now_ms, all.parts);
        self.tracker.paces.retain(|id, _| active.iter().any(|(active, ..)| active == id));
        let progress = active.into_iter().map(|(id, _, total, left, waits)| {
            let pace = self.tracker.paces.entry(id).or_default();
            pace.note(now_ms, left.parts);
            Progress {
                id,
                copies: left.copies,
                bytes: left.bytes,
                permille: left.permille(total),
                bytes_per_s: left.bytes_per_s(pace),
                eta_s: left.eta_s(pace),
                waits,
            }
        });
        let jobs = progress.collect();
        let mut to: BTreeMap<NodeId, RemainingWork> = BTreeMap::new();
        for (node, left) in copies.iter().filter_map(|(step, left)| Some((step.to?, left))) {
            let sum = to.entry(node).or_default();
            *sum = sum.plus(*left);
        }
        self.tracker.fillings.retain(|node, _| to.contains_key(node));
        let filling = to.into_iter().take(Outlook::FILLING_MAX).map(|(node, left)| {
            let pace = self.tracker.fillings.entry(node).or_default();
            pace.note(now_ms, left.parts);
            Filling { node, copies: left.copies, bytes: left.bytes, eta_s: left.eta_s(pace) }
        });
        let filling = filling.collect();
        waits.truncate(Outlook::WAITS_MAX);
        // The status derives the remaining time from this rate.
        let bytes_per_s = if all.lacks_room { 0 } else { all.bytes_per_s(&self.tracker.pace) };
        let held =
            self.autopilot.held.as_ref().map_or_else(String::new, |brake| jobs::cut(brake.to_string()));
        let outlook =
            Outlook { copies: all.copies, bytes: all.bytes, bytes_per_s, jobs, waits, held, filling };
        self.tracker.outlook = Arc::new(outlook);
    }

    /// Returns messages that explain why moves are blocked.
    fn blockers(&self, state: &State, ahead: &CachedPlan, owns: &dyn Fn(&Move) -> bool) -> Vec<String> {
        let CachedPlan { plan, shortage, .. } = ahead;
        let mut to: BTreeMap<NodeId, Vec<Shard>> = BTreeMap::new();
        let mut lacks_room = false;
        for step in plan.moves.iter().filter(|step| owns(step)) {
            match step.to {
                _ if ahead.lacks_room(step) => lacks_room = true,
                Some(node) => to.entry(node).or_default().push(step.shard),
                None => {}
            }
        }

        let shortage = shortage.iter().filter(|_| lacks_room);
        let mut waits =
            Vec::from_iter(shortage.map(|shortage| jobs::cut(format!("the cluster has {shortage}"))));
        for (id, shards) in to {
            let Some(node) = state.nodes().get(&id) else { continue };
            let how = match (self.detector.health(self.now_ms, id, true), self.hindrance(id)) {
                _ if self.is_down(id) => "is down: start it again, or replace it",
                (_, Some(problem)) => problem.predicates().0,
                _ if self.is_healthy(id, node) => continue,
                (Health::Suspect, _) => "has not answered for a moment",
                _ => "does not follow the control plane yet",
            };
            let what = match shards[..] {
                [shard] => format!("the copy of shard {} waits", shard.0),
                _ => format!("{} copies wait", shards.len()),
            };
            waits.push(jobs::cut(format!("{what} for node {id} ({}), which {how}", node.profile.address)));
        }
        if let [shard, ..] = plan.stranded[..] {
            waits.push(format!(
                "{} shards ({} and others) have no live copy to rebuild from; bring one of their nodes back, or run \
                 `sarsen cluster accept-loss`",
                plan.stranded.len(),
                shard.0
            ));
        }
        waits
    }
}

/// The remaining work of a set of copies.
#[derive(Clone, Copy, Default)]
struct RemainingWork {
    copies: u64,
    /// Number of remaining shard copies, with a partly fetched copy counted as a fraction.
    parts: f64,
    bytes: u64,
    /// Whether a copy waits for room.
    lacks_room: bool,
}

impl RemainingWork {
    fn plus(self, other: RemainingWork) -> RemainingWork {
        RemainingWork {
            copies: self.copies + other.copies,
            parts: self.parts + other.parts,
            bytes: self.bytes.saturating_add(other.bytes),
            lacks_room: self.lacks_room || other.lacks_room,
        }
    }

    /// Returns the completed fraction in thousandths of `total`, or of the remaining copies if they exceed it.
    fn permille(self, total: u64) -> u32 {
        let total = total.max(self.copies).max(1) as f64;
        // Never report 100 % while a copy remains.
        let most = if self.copies == 0 { 1000 } else { 999 };
        ((1.0 - self.parts / total).clamp(0.0, 1.0) * 1000.0).min(f64::from(most)) as u32
    }

    /// Returns the estimated seconds until completion. Work that lacks room does not end by itself.
    fn eta_s(self, pace: &Pace) -> Option<u64> {
        pace.eta_s().filter(|_| !self.lacks_room)
    }

    fn bytes_per_s(self, pace: &Pace) -> u64 {
        let of_one = if self.parts > 0.0 { self.bytes as f64 / self.parts } else { 0.0 };
        pace.per_s().map_or(0, |copies| (copies * of_one) as u64)
    }
}

/// Returns the step that ends a job, if it is done or has failed.
fn outcome(state: &State, ahead: &CachedPlan, kind: &Kind) -> Option<Step> {
    let has_share = |node: NodeId| state.nodes().get(&node).is_some_and(|node| node.state.has_share());
    if let Kind::Add(node) = kind
        && !has_share(*node)
    {
        return Some(Step::Fail(format!("node {node} is being drained or was removed")));
    }
    let placement = state.placement();
    let is_up = |node: NodeId| state.nodes().get(&node).is_some_and(|node| node.state == NodeState::Up);
    let back = matches!(kind, Kind::Heal(node) if is_up(*node));
    let empty = kind.leaving().is_none_or(|node| back || !placement.is_held_by(node));
    let arrived = kind.coming().is_none_or(|node| !placement.is_moving_to(node));
    let left = ahead.plan.moves.iter().any(|step| kind.owns(step));
    // If the replication factor exceeds the number of nodes, the job waits for more nodes.
    let short = matches!(kind, Kind::ReplicationFactor { .. }) && ahead.shortfall.is_some();
    (empty && arrived && !left && !short && lost_heir(state, kind).is_none()).then_some(Step::Finish)
}

/// Returns the new node of a replacement, if it is lost and the old node can still be kept.
fn lost_heir(state: &State, kind: &Kind) -> Option<NodeId> {
    let Kind::Replace { old, new } = *kind else { return None };
    let state_of = |node: NodeId| state.nodes().get(&node).map(|node| node.state);
    (state_of(new) == Some(NodeState::Lost) && state_of(old) == Some(NodeState::Draining)).then_some(new)
}

/// Returns a message if the job cannot finish because a node is missing.
fn stays(state: &State, ahead: &CachedPlan, kind: &Kind) -> Option<String> {
    if let Kind::ReplicationFactor { .. } = kind {
        return ahead.shortfall.clone();
    }
    if let Some(new) = lost_heir(state, kind) {
        return Some(format!(
            "node {new} is lost: bring it back, repeat `replace` with another node, or cancel the job"
        ));
    }
    let node = kind.leaving()?;
    let held = state.placement().shards().iter().flatten().filter(|replica| replica.node == node).count();
    let short = ahead.shortfall.as_ref().filter(|_| held > 0)?;
    Some(format!("no node is left for {held} copies of node {node}: {short}"))
}
