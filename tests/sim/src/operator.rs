//! The simulated operator. It runs random scenarios ("errands") with the same requests as the Kubernetes operator.
//!
//! It bases each request on one node's possibly stale view, and binds it to that view's epoch. If a response is lost,
//! it repeats the request or builds a new request from a newer view. It sometimes repeats a successful request too. It
//! never causes data loss, because it applies the same safety rules as [`super::departures`].

use super::clients::{Answer, ClientRequest, Operation};
use super::errand::{Intent, Step};
use super::faults::Action;
use super::network::Machine;
use super::swarm::How;
use super::world::{Env, Event, Role, World};
use crate::checks::Check;
use crate::random::{Random, mix};
use cluster_core::jobs::{Job, Kind, Stage};
use cluster_core::placement::{NodeId, NodeState, Replica, ReplicaState};
use cluster_core::state::Command;
use cluster_core::view::{Health, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The operator's client number.
pub const OPERATOR: usize = usize::MAX - 1;
/// The operator's name in jobs and leases.
pub const NAME: &str = "operator";
/// Request timeout. A proposal may take longer, so a retry can overlap with the original request.
const PATIENCE_MS: u64 = 6_000;
/// Delay before retrying a step that is not possible yet.
const AGAIN_MS: u64 = 1_000;
/// Time to live of the operator's lease.
const LEASE_MS: u64 = 10_000;

/// An operator request, which may be sent several times.
#[derive(Clone, Copy, Debug)]
pub struct Order {
    /// Indexes of the scenario and of its step.
    pub step: (usize, usize),
    pub kind: Kind,
    /// Whether the departing node is unreachable.
    pub lost: bool,
    /// The placement epoch that the request is based on.
    pub epoch: u64,
}

/// Counters for the outcomes of operator requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operated {
    /// Accepted requests.
    pub granted: u64,
    /// Heal jobs started.
    pub heals: u64,
    /// Jobs that were cancelled or ended early because their node became unreachable.
    pub lost_under_way: u64,
    /// Replacements that superseded an earlier replacement or replaced its new node.
    pub replaced_again: u64,
    /// Requests rejected for a stale epoch.
    pub stale: u64,
    /// Successful requests for a job that an earlier request had already started.
    pub repeated: u64,
}

impl Operated {
    pub fn add(&mut self, other: &Operated) {
        self.granted += other.granted;
        self.heals += other.heals;
        self.lost_under_way += other.lost_under_way;
        self.replaced_again += other.replaced_again;
        self.stale += other.stale;
        self.repeated += other.repeated;
    }
}

/// The state of the simulated operator.
pub struct Operator {
    rng: Random,
    /// Indexes of the current scenario and of its current step.
    step: (usize, usize),
    /// Number of the pending request, or 0 if there is none.
    number: u64,
    requests: u64,
    order: Option<Order>,
    /// Whether the current request was already accepted and is being repeated on purpose.
    granted: bool,
    /// End time of the last [`Step::Away`] outage.
    away_until_ms: u64,
}

impl Operator {
    pub fn new(seed: u64) -> Operator {
        let rng = Random::new(mix(seed ^ mix(11)));
        Operator { rng, step: (0, 0), number: 0, requests: 0, order: None, granted: false, away_until_ms: 0 }
    }
}

impl World {
    /// Returns the operator's current step, or `None` if all scenarios are done.
    pub fn errand_left(&self) -> Option<&Step> {
        let (errand, step) = self.operator.step;
        self.env.swarm.errands.get(errand)?.get(step).map(|(_, step)| step)
    }

    /// Acquires or renews the healing lease, and schedules the next renewal.
    pub(crate) fn hold_lease(&mut self) {
        let machines: Vec<Machine> = self.processes().map(|(at, _)| at).collect();
        if !machines.is_empty() {
            let at = *self.operator.rng.pick(&machines);
            let lease = Command::HoldLease { holder: NAME.into(), ttl_ms: LEASE_MS };
            self.with(at, |process, _| process.command(lease));
        }
        self.env.schedule.after(3_000, Event::Act(Action::HoldLease));
    }

    /// Attempts the operator's current step.
    pub(crate) fn operate(&mut self) {
        let Some(step) = self.errand_left().cloned() else { return };
        let is_done = match step {
            Step::Destroy(_) | Step::Away { .. } if self.healed => return self.end_errand(),
            Step::Fetch(machine) => {
                if !self.slots[machine].entered {
                    self.enter(machine);
                }
                let joined = |node: NodeId| self.knows(node);
                self.env.tenants[machine].is_some_and(joined)
            }
            Step::Destroy(machine) => match self.tenant(machine) {
                Some(node) if self.knows(node) => {
                    let may = self.spares(&[node], How::Lost);
                    if may {
                        self.env.note(format_args!("{machine} is lost as {node}"));
                        self.wipe(machine);
                    }
                    may
                }
                // The node was meant to die during an operation that has already ended.
                _ => return self.end_errand(),
            },
            Step::Away { machines, ms, off } => {
                self.go_away(&machines, ms, off);
                true
            }
            Step::Ask(wish) => return self.consider(wish),
        };
        match is_done {
            true => self.proceed(),
            false => self.env.schedule.after(AGAIN_MS, Event::Act(Action::Operate)),
        }
    }

    fn proceed(&mut self) {
        let (errand, step) = self.operator.step;
        let is_last = step + 1 == self.env.swarm.errands[errand].len();
        self.turn_to(if is_last { (errand + 1, 0) } else { (errand, step + 1) });
    }

    /// Skips the remaining steps of the current scenario.
    fn end_errand(&mut self) {
        self.turn_to((self.operator.step.0 + 1, 0));
    }

    fn turn_to(&mut self, next: (usize, usize)) {
        let Operator { step, order, granted, .. } = &mut self.operator;
        (*step, *order, *granted) = (next, None, false);
        let (errand, step) = next;
        if let Some((after_ms, _)) = self.env.swarm.errands.get(errand).and_then(|errand| errand.get(step)) {
            self.env.schedule.after(*after_ms, Event::Act(Action::Operate));
        }
    }

    /// Returns whether `node` is a member in the newest view.
    fn knows(&self, node: NodeId) -> bool {
        self.env.newest.as_ref().is_some_and(|(_, view)| view.nodes.contains_key(&node))
    }

    /// Returns the last node that ran on a machine.
    fn tenant(&self, machine: Machine) -> Option<NodeId> {
        self.slots[machine].last
    }

    fn go_away(&mut self, machines: &[Machine], ms: u64, off: bool) {
        self.operator.away_until_ms = self.env.schedule.now_ms() + ms;
        if off {
            for &machine in machines {
                self.env.schedule.after(0, Event::Act(Action::PowerOff(machine)));
                self.env.schedule.after(ms, Event::Act(Action::Start(machine)));
            }
            return;
        }
        // A single isolated machine may stay connected to one peer.
        let all = self.slots.len();
        let one = if machines.len() == 1 { self.operator.rng.below(2 * all as u64) as Machine } else { all };
        let others = (0..all).filter(|other| !machines.contains(other) && *other != one);
        let across = others.flat_map(|other| machines.iter().map(move |&machine| (other, machine)));
        let cuts: Vec<_> = across.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
        self.env.schedule.after(0, Event::Act(Action::Cut("away", cuts.clone())));
        self.env.schedule.after(ms, Event::Act(Action::Join(cuts)));
    }

    /// Reads a random node's view, and sends the request if its preconditions hold.
    fn consider(&mut self, wish: Intent) {
        let views: Vec<Arc<View>> =
            self.processes().filter_map(|(_, process)| process.view().cloned()).collect();
        if views.is_empty() {
            return self.env.schedule.after(AGAIN_MS, Event::Act(Action::Operate));
        }
        let view = self.operator.rng.pick(&views).clone();
        match self.decide(wish, &view) {
            Ok((kind, lost)) => {
                let back = if self.operator.rng.percent(15) { self.operator.rng.between(1, 3) } else { 0 };
                let epoch = view.epoch().saturating_sub(back);
                self.operator.order = Some(Order { step: self.operator.step, kind, lost, epoch });
                let think_ms = self.operator.rng.between(1, 1_500);
                self.ask(think_ms);
            }
            Err(After::Later) => self.env.schedule.after(AGAIN_MS, Event::Act(Action::Operate)),
            Err(After::Over) => self.proceed(),
            Err(After::Never) => self.end_errand(),
        }
    }

    /// Returns the job to request under `view`, and whether its node counts as lost.
    fn decide(&mut self, wish: Intent, view: &View) -> Result<(Kind, bool), After> {
        let node = |machine: Machine| self.tenant(machine).ok_or(After::Never);
        match wish {
            Intent::Heal(machine) => {
                let node = node(machine)?;
                let back = self.healed || self.env.schedule.now_ms() >= self.operator.away_until_ms;
                match view.nodes.get(&node).map(|peer| (peer.state, peer.health)) {
                    Some((NodeState::Up | NodeState::Lost, Health::Down)) if has_quorum(view, node) => {
                        Ok((Kind::Heal(node), true))
                    }
                    Some((NodeState::Up | NodeState::Lost, _)) if !back => Err(After::Later),
                    _ => Err(After::Over),
                }
            }
            Intent::Drain(machine) => {
                let node = node(machine)?;
                self.leaves(machine, node, false, 0, view).map(|lost| (Kind::Drain(node), lost))
            }
            Intent::Remove { node: machine, lost } => {
                let node = node(machine)?;
                let lost = self.leaves(machine, node, lost, 0, view)?;
                self.dismisses(machine);
                Ok((Kind::Remove(node), lost))
            }
            Intent::Replace { old, new, lost } => {
                let (first, new) = (node(old)?, node(new)?);
                // If the node was already replaced, its replacement is replaced instead.
                let heir = |old: &NodeId| view.gone.get(old)?.heir.filter(|heir| *heir != new);
                let last = std::iter::successors(Some(first), heir).last().unwrap_or(first);
                let (machine, lost) = match last == first {
                    true => (old, lost),
                    false => {
                        let on = |machine: &Machine| self.tenant(*machine) == Some(last);
                        let machine = (0..self.slots.len()).find(on).ok_or(After::Never)?;
                        (machine, self.env.lost.contains_key(&last))
                    }
                };
                if !view.nodes.contains_key(&new) {
                    return Err(After::Later);
                }
                let lost = self.leaves(machine, last, lost, 1, view)?;
                self.dismisses(machine);
                Ok((Kind::Replace { old: last, new }, lost))
            }
        }
    }

    /// Checks that a node may leave now, given that `coming` nodes replace it. Returns whether to treat it as lost.
    fn leaves(
        &self,
        machine: Machine,
        node: NodeId,
        lost: bool,
        coming: usize,
        view: &View,
    ) -> Result<bool, After> {
        // The node was already removed.
        let Some(peer) = view.nodes.get(&node) else { return Ok(lost) };
        let down = peer.health == Health::Down;
        if self.env.lost.contains_key(&node) {
            return if down { Ok(lost) } else { Err(After::Later) };
        }
        let away = self.env.schedule.now_ms() < self.operator.away_until_ms && !self.healed;
        if lost && away && !down {
            return Err(After::Later);
        }
        let lost = lost && down;
        // For a node that is already leaving, safety was checked when it began to leave.
        let begun = peer.state == NodeState::Draining || self.slots[machine].role == Role::Leaving;
        let how = if lost { How::Banished } else { How::Drained };
        let may = begun || self.spares(&[node], how) && (lost || self.has_room(node, coming));
        match may {
            true => Ok(lost),
            // The faults have ended, so give up instead of waiting.
            false if self.healed => Err(After::Never),
            false => Err(After::Later),
        }
    }

    /// Marks the machine's node as leaving the cluster.
    fn dismisses(&mut self, machine: Machine) {
        if self.slots[machine].role == Role::Serving {
            self.slots[machine].role = Role::Leaving;
        }
    }

    /// Sends the current request to a random node after `after_ms`.
    fn ask(&mut self, after_ms: u64) {
        let Some(order) = self.operator.order else { return };
        let machines = self.open_to_clients();
        let operator = &mut self.operator;
        let machine = *operator.rng.pick(&machines);
        operator.requests += 1;
        operator.number = operator.requests;
        let (client, number) = (OPERATOR, operator.number);
        let since_ms = self.env.schedule.now_ms();
        let operation = Operation { client, number, request: ClientRequest::Operate(order), since_ms };
        self.env.schedule.after(after_ms, Event::Ask { machine, operation });
        let answer = Answer::Failed("no answer".into());
        self.env.schedule.after(after_ms + PATIENCE_MS, Event::Answered { client, number, answer });
    }

    /// Handles a response or timeout of the operator's request.
    pub(crate) fn tell_operator(&mut self, number: u64, answer: &Answer) {
        if self.operator.number != number {
            return;
        }
        let is_late = matches!(answer, Answer::Failed(why) if why == "no answer");
        if !is_late && !self.healed && self.operator.rng.percent(15) {
            return self.env.note(format_args!("the operator is not told {answer:?}"));
        }
        self.env.note(format_args!("the operator is told {answer:?}"));
        self.operator.number = 0;
        let again_ms = self.operator.rng.between(10, 3_000);
        let failed = matches!(answer, Answer::Failed(_));
        if self.operator.granted && !failed {
            return self.proceed();
        }
        match answer {
            Answer::Administered => {
                self.env.operated.granted += 1;
                if self.operator.rng.percent(70) {
                    return self.proceed();
                }
                // Repeat the request, as if the operator had crashed before it saw the response.
                self.operator.granted = true;
                self.ask(again_ms);
            }
            Answer::Failed(_) if self.operator.granted || self.operator.rng.percent(60) => self.ask(again_ms),
            _ => self.env.schedule.after(again_ms, Event::Act(Action::Operate)),
        }
    }
}

/// Returns whether every shard held by `without` has a majority of live, complete replicas on other nodes.
fn has_quorum(view: &View, without: NodeId) -> bool {
    let mut shards = view.placement.shards().iter();
    shards.all(|replicas| {
        let whole = |replica: &&Replica| !matches!(replica.state, ReplicaState::Initializing { .. });
        let is_up = |node: NodeId| view.nodes.get(&node).is_some_and(|peer| peer.health == Health::Up);
        let live =
            replicas.iter().filter(whole).filter(|replica| replica.node != without && is_up(replica.node));
        let concerned = replicas.iter().any(|replica| replica.node == without);
        !concerned || live.count() > usize::from(view.replication_factor) / 2
    })
}

/// The reason for not sending a request.
enum After {
    /// Not possible yet: retry the step.
    Later,
    /// No longer needed: continue with the next step.
    Over,
    /// Impossible: skip the rest of the scenario.
    Never,
}

/// Checks the operations between two views: no operator request took effect under a stale epoch or twice, and no two
/// jobs of any client drain the same node.
pub fn follows(env: &mut Env, before: &View, view: &View) {
    let wrong =
        emptied_twice(view).or_else(|| stale(env, before, view)).or_else(|| begun_twice(env, before, view));
    match wrong {
        Some(what) => env.violated(Check::Operations, what),
        None => count(env, before, view),
    }
}

fn emptied_twice(view: &View) -> Option<String> {
    let mut known = BTreeMap::new();
    let mut active = view.jobs.iter().filter(|(_, job)| job.is_active());
    active.find_map(|(id, job)| {
        let other = known.insert(job.kind.empties()?, *id)?;
        Some(format!("jobs {other} and {id} ({}) empty the same node", job.kind))
    })
}

/// Returns the jobs that the operator started between two views.
fn begun<'a>(before: &'a View, view: &'a View) -> impl Iterator<Item = (&'a u64, &'a Job)> {
    view.jobs.iter().filter(|(id, job)| job.by == NAME && !before.jobs.contains_key(id))
}

/// Describes a request that took effect although its epoch was stale.
fn stale(env: &Env, before: &View, view: &View) -> Option<String> {
    let gone = view.gone.iter().filter(|(node, _)| !before.gone.contains_key(node));
    let at = gone.map(|(_, gone)| gone.at_ms).chain(begun(before, view).map(|(_, job)| job.created_ms));
    let mut orders = at.filter_map(|at_ms| env.orders.get(&at_ms));
    let order = orders.find(|order| order.epoch < before.epoch())?;
    Some(format!("{order:?} was done although the placement was at {} already", before.epoch()))
}

/// Describes a repeated request that started a second job.
fn begun_twice(env: &Env, before: &View, view: &View) -> Option<String> {
    let stands = |job: &Job| match job.stage {
        Stage::Running | Stage::Paused => true,
        // A finished heal may be requested again.
        Stage::Done => !matches!(job.kind, Kind::Heal(_)),
        Stage::Cancelled | Stage::Failed(_) => false,
    };
    let step = |job: &Job| env.orders.get(&job.created_ms).map(|order| order.step);
    begun(before, view).find_map(|(id, job)| {
        let same = |known: &&Job| known.by == NAME && known.kind == job.kind && step(known) == step(job);
        let known = before.jobs.values().filter(same).find(|known| stands(known))?;
        Some(format!("job {id} ({}) was started, but its order had already started: {known:?}", job.kind))
    })
}

fn count(env: &mut Env, before: &View, view: &View) {
    let replaces = |kind: Kind| matches!(kind, Kind::Replace { .. });
    let was_active = || before.jobs.iter().filter(|(_, job)| job.is_active());
    let is_over = |id: &u64| view.jobs.get(id).is_some_and(|job| job.stage == Stage::Cancelled);
    let outdone: Vec<Kind> = was_active().filter(|(id, _)| is_over(id)).map(|(_, job)| job.kind).collect();
    for (_, job) in begun(before, view) {
        // Whether this job removes the node that an earlier replacement added.
        let follows = |old: Kind| replaces(old) && old.coming() == job.kind.leaving();
        let is_again =
            outdone.iter().any(|old| replaces(*old)) || was_active().any(|(_, old)| follows(old.kind));
        match job.kind {
            Kind::Heal(_) => env.operated.heals += 1,
            kind if replaces(kind) && is_again => env.operated.replaced_again += 1,
            _ => env.operated.lost_under_way += u64::from(!outdone.is_empty()),
        }
    }
    // Also count nodes that an operator request removed while their existing job was draining them.
    let ended = was_active().filter_map(|(_, job)| job.kind.empties()).filter(|node| {
        let at_ms = view.gone.get(node).filter(|_| !before.gone.contains_key(node)).map(|gone| gone.at_ms);
        at_ms.is_some_and(|at_ms| env.orders.contains_key(&at_ms)) && outdone.is_empty()
    });
    env.operated.lost_under_way += ended.count() as u64;
}
