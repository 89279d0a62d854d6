//! The scenario of the seeds from [`FIRST_SEED`] on: more nodes are lost than the cluster tolerates, and the
//! administrator accepts the loss.
//!
//! Acknowledged rows that no remaining replica has are excused, if the plan announced them. All other checks apply as
//! in any run.

use super::checks::Check;
use super::clients::{Answer, ClientRequest};
use super::faults::Action;
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::swarm::Swarm;
use super::values::Row;
use super::world::{Env, Event, Role, World};
use crate::random::{Random, mix};
use cluster_core::loss::Plan;
use cluster_core::placement::NodeId;
use cluster_core::safety::{Safety, assess};
use std::collections::BTreeSet;

/// The first seed of this scenario. Random seeds are lower.
pub const FIRST_SEED: u64 = 20_000_000_000;
/// Timeout for each step of the scenario.
const STEP_MS: u64 = 120_000;

/// Replaces the machines and faults of a swarm. Its network, disks and workload stay.
pub fn swarm(mut swarm: Swarm) -> Swarm {
    let mut rng = Random::new(mix(swarm.seed ^ mix(16)));
    let nodes = *rng.pick(&[3, 3, 3, 4, 5, 6, 7]);
    // The lost nodes could be the only ones to know of a deletion, which is then lost too.
    (swarm.work.deletions, swarm.work.namespaces) = (0, 1);
    Swarm {
        // The last machine may join just before the loss.
        nodes: nodes + 1,
        zones: (0..=nodes).map(|machine| machine % 3).collect(),
        starts_ms: (0..=nodes).map(|machine| (machine < nodes).then_some(0)).collect(),
        replication_factor: *rng.pick(&[1, 2, 3, 3, 3, 3, 5]),
        faults: Vec::new(),
        departures: Vec::new(),
        errands: Vec::new(),
        replication: Vec::new(),
        skew_ms: 0,
        retention_ms: None,
        drill: None,

        ..swarm
    }
}

/// Runs the scenario, and then lets the cluster converge as in any run.
pub fn act(world: &mut World) {
    match world.lose_and_accept() {
        Ok(true) => super::act(world),
        Ok(false) => {}
        Err(why) => world.env.violated(Check::Loss, why),
    }
}

impl World {
    /// Returns `false` if the seed has chosen a loss that the cluster tolerates, or that leaves nothing of it.
    fn lose_and_accept(&mut self) -> Result<bool, String> {
        self.prepare()?;
        let (mut victims, mut survivors) = (self.serving().collect::<Vec<_>>(), Vec::new());
        for _ in 0..self.rng.between(1, victims.len() as u64 - 2) {
            survivors.push(victims.swap_remove(self.rng.below(victims.len() as u64) as usize));
        }
        let is_cut_off = self.rng.percent(50);
        if is_cut_off {
            for other in 0..self.slots.len() {
                self.env.network.cut(survivors[0], other);
                self.env.network.cut(other, survivors[0]);
            }
        }
        let ms = self.rng.below(15_000);
        self.run_for(ms);

        let mut lost: BTreeSet<NodeId> =
            victims.iter().filter_map(|machine| self.env.tenants[*machine]).collect();
        self.env.note(format_args!("-- {victims:?} are lost, and {survivors:?} remain"));
        // One of the nodes keeps its disk, and returns afterwards.
        let returning = victims.swap_remove(0);
        self.stop(returning);
        self.slots[returning].role = Role::Idle;
        victims.iter().for_each(|machine| self.wipe(*machine));
        self.env.network.heal();
        let early_request = ClientRequest::AcceptLoss { nodes: lost.clone(), dry_run: false };
        if !is_cut_off && self.demand(vec![(survivors[0], early_request)]).is_ok() {
            return Err("a loss is accepted at once".into());
        }
        if self.rng.percent(30) {
            self.restart(&survivors, 0);
        }
        self.run_for(super::clients::PATIENCE_MS);

        // A node that has joined, but never received the control plane's log, cannot start again without its cluster.
        // The administrator names it too, as the manual says.
        let joiner = self.slots.len() - 1;
        let is_starting = self.slots[joiner].process.as_ref().is_some_and(|process| process.view().is_none());
        if survivors.contains(&joiner) && is_starting {
            survivors.retain(|machine| *machine != joiner);
            lost.extend(self.env.tenants[joiner]);
            self.wipe(joiner);
        }
        if survivors.is_empty() {
            return Ok(false);
        }

        let request = |dry_run| ClientRequest::AcceptLoss { nodes: lost.clone(), dry_run };
        if !self.insist(&survivors, &request(true), 0)? {
            return Ok(false);
        }
        let plan = self.env.loss_plan.take().expect("BUG: a dry run has no plan");
        excuse(&mut self.env, &plan)?;
        self.env.abandoned.clone_from(&lost);
        // The cluster may have healed itself since the dry run.
        if !self.insist(&survivors, &request(false), 30)? {
            return Ok(false);
        }
        self.removed += lost.len() as u64;
        self.insist(&survivors, &request(false), 0)?;
        if self.env.loss_plan.take().is_some_and(|plan| !plan.nodes.is_empty() || plan.recovery.is_some()) {
            return Err("a repeated request has an effect".into());
        }

        self.slots[returning].role = Role::Leaving;
        self.heal();
        self.wait_for("the returned node to stop", |world| world.slots[returning].process.is_none())?;
        self.slots[returning].role = Role::Idle;
        for machine in victims {
            if self.rng.percent(70) {
                self.enter(machine);
            }
        }
        Ok(true)
    }

    /// Lets the cluster form and take writes. May add a node, so that shards are moving.
    fn prepare(&mut self) -> Result<(), String> {
        let nodes = self.slots.len() - 1;
        self.wait_for("the cluster to form", |world| {
            let has_formed = |(_, process): &(Machine, &super::node::Process)| {
                let is_whole = |view: &&std::sync::Arc<cluster_core::view::View>| {
                    view.has_data && view.nodes.len() == nodes && assess(view).0 <= Safety::Degraded
                };
                process.view().filter(is_whole).is_some_and(|view| view.voters.len() >= 3)
            };
            world.processes().filter(has_formed).count() == nodes
        })?;
        let ms = self.rng.between(1_000, 25_000);
        self.run_for(ms);
        if self.rng.percent(40) {
            self.enter(nodes);
        }
        self.wait_for("all nodes to serve", |world| world.processes().all(|(_, one)| one.node().is_some()))
    }

    pub(crate) fn wait_for(&mut self, what: &str, is_done: impl FnMut(&World) -> bool) -> Result<(), String> {
        let is_done = self.run_until_it(self.env.schedule.now_ms() + STEP_MS, is_done);
        if is_done { Ok(()) } else { Err(format!("timed out waiting for {what}")) }
    }

    /// Cuts the power of one of the machines within `within_ms`, and starts it again.
    fn restart(&mut self, machines: &[Machine], within_ms: u64) {
        let (machine, after_ms) = (*self.rng.pick(machines), self.rng.below(within_ms + 1));
        self.env.schedule.after(after_ms, Event::Act(Action::PowerOff(machine)));
        self.env.schedule.after(after_ms + 1_000, Event::Act(Action::Start(machine)));
    }

    /// Sends the request to all machines at once until one carries it out. `crashes` is the percentage of attempts that
    /// a power cut interrupts. Returns `false` if there is no loss to accept.
    fn insist(
        &mut self,
        machines: &[Machine],
        request: &ClientRequest,
        crashes: u64,
    ) -> Result<bool, String> {
        let end_ms = self.env.schedule.now_ms() + 2 * STEP_MS;
        loop {
            if self.rng.percent(crashes) {
                self.restart(machines, 200);
            }
            let answers = self.audit(machines.iter().map(|machine| (*machine, request.clone())).collect());
            for answer in &answers {
                match answer {
                    Answer::Administered => return Ok(true),
                    Answer::Refused(why) if why.contains("no loss to accept") => return Ok(false),
                    _ => {}
                }
            }
            if self.env.violation.is_some() || self.env.schedule.now_ms() > end_ms {
                return Err(format!("{request:?} is answered with {answers:?}"));
            }
            self.run_for(2_000);
        }
    }
}

/// Withdraws the acknowledgements of the rows that no remaining replica has. Fails if the plan does not announce one.
fn excuse(env: &mut Env, plan: &Plan) -> Result<(), String> {
    let (_, view) = env.newest.clone().expect("BUG: a cluster with data has no view");
    for (row @ Row { series, t, .. }, acknowledged_ms) in env.ledger.acknowledgements() {
        let (id, value) = (view.key.id(env.values.labels(series).as_bytes()), env.values.value(row));
        let Some(shard) = plan.shards.iter().find(|one| one.shard == id.shard(view.shards())) else {
            continue;
        };
        if shard.remaining.iter().any(|node| env.ghost(*node).is_some_and(|ghost| ghost.has(id, t, &value))) {
            continue;
        }
        if shard.missing_from.is_none_or(|from| t.max(EPOCH_MS + acknowledged_ms as i64) < from.0) {
            return Err(format!("{row:?}, acknowledged at {acknowledged_ms} ms, is lost despite {shard:?}"));
        }
        env.ledger.withdraw(row);
        env.excused += 1;
    }
    Ok(())
}
