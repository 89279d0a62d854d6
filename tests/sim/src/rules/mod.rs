//! The scenario for rules: three nodes evaluate two groups, while the owner of the alerts or the whole cluster fails.
//!
//! The runners, the choice of owners, the failure detector, and the cluster's writes and reads are real. The senders and
//! the Alertmanager are models. Each seed has one [`Fault`], and its inputs change at the worst times for that fault.

mod host;
mod scene;

pub use scene::Scene;

use crate::checks::Check;
use crate::faults::Action;
use crate::network::Machine;
use crate::random::{Random, mix};
use crate::swarm::{DiskWeather, NEVER_MS, NetworkWeather, Swarm, Work};
use crate::world::World;
use rules::Role;
use std::cell::RefCell;
use std::rc::Rc;

/// The seeds from this one on run this scenario.
pub const FIRST_SEED: u64 = 10_000_000_000;

const NODES: usize = 3;
/// The time at which the cluster has formed, and senders and rules begin.
const START_MS: u64 = 10_000;
/// The time from which the fault may begin. The first alerts are firing by then.
const FAULT_MS: u64 = 80_000;
/// Maximum age of the last recorded turn while one node has failed.
const STALL_MS_MAX: u64 = 45_000;
/// Maximum time for which groups pause and catch up after a fault.
const RECOVERY_MS_MAX: u64 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Freeze,
    CutOff,
    /// The owner answers its peers, but cannot call them.
    Mute,
    /// The owner refuses some of its own reads and writes, as under overload, and is then killed.
    Overload,
    /// The owner's peers are killed, for longer than an Alertmanager keeps an alert that is not sent.
    LoseMajority,
    /// All nodes lose power, and the senders are late afterwards.
    PowerOffAll,
    /// All nodes are killed and start again at once.
    RestartAll,
}

/// The faults, with their shortest and longest duration in seconds. Seeds take them in turn.
const FAULTS: [(Fault, u64, u64); 8] = [
    (Fault::Kill, 5, 90),
    (Fault::Freeze, 110, 140),
    (Fault::CutOff, 110, 140),
    (Fault::Mute, 60, 90),
    (Fault::Overload, 60, 90),
    (Fault::LoseMajority, 250, 280),
    // After a longer stop, the Alertmanager resolves the alerts by itself.
    (Fault::PowerOffAll, 110, 150),
    (Fault::RestartAll, 1, 5),
];

/// Returns a cluster without clients and without faults of its own.
pub fn swarm(seed: u64) -> Swarm {
    let random = Swarm::of(seed);
    Swarm {
        nodes: NODES,
        zones: (0..NODES).collect(),
        starts_ms: vec![Some(0); NODES],
        replication_factor: NODES as u8,
        network: NetworkWeather { lost: random.network.lost.min(20), late: 0, ..random.network },
        disk: DiskWeather { stalls: 0, ..random.disk },
        faults: Vec::new(),
        departures: Vec::new(),
        errands: Vec::new(),
        replication: Vec::new(),
        loss_grace_ms: NEVER_MS,
        skew_ms: random.skew_ms.min(1_000),
        retention_ms: None,
        drill: None,
        has_history: false,
        work: Work { writers: 0, readers: 0, ..random.work },
        ..random
    }
}

struct Run<'a> {
    world: &'a mut World,
    scene: Rc<RefCell<Scene>>,
    rng: Random,
}

/// Runs the scenario in a world whose nodes have not started yet.
pub fn act(world: &mut World) {
    let seed = world.env.swarm.seed;
    let mut rng = Random::new(mix(seed ^ mix(45)));
    let scene = Rc::new(RefCell::new(Scene::new(seed, Random::new(rng.number()))));
    world.env.scene = Some(scene.clone());
    let (fault, least_s, most_s) = FAULTS[seed as usize % FAULTS.len()];
    let lasts_ms = rng.between(least_s * 1_000, most_s * 1_000);
    let mut run = Run { world, scene, rng };
    run.pass(FAULT_MS);
    run.fail(fault, lasts_ms);
    run.check_history();
}

impl Run<'_> {
    fn now_ms(&self) -> u64 {
        self.world.env.schedule.now_ms()
    }

    /// Runs the world for `ms`, and checks the Alertmanager every second.
    fn pass(&mut self, ms: u64) {
        for step_ms in (0..ms).step_by(1_000).map(|done_ms| (ms - done_ms).min(1_000)) {
            self.world.run_for(step_ms);
            let checked = self.scene.borrow().check_alerts(self.now_ms());
            self.report(checked);
        }
    }

    /// Like [`Run::pass`], but stops when the condition `is` holds.
    fn pass_until(&mut self, ms: u64, is: impl Fn(&Scene) -> bool) {
        let end_ms = self.now_ms() + ms;
        while self.world.env.violation.is_none() && self.now_ms() < end_ms && !is(&self.scene.borrow()) {
            self.pass(500);
        }
    }

    fn report(&mut self, checked: Result<(), scene::Wrong>) {
        if let (Err((check, why)), None) = (checked, &self.world.env.violation) {
            self.world.env.violated(check, why);
        }
    }

    fn act(&mut self, actions: impl IntoIterator<Item = Action>) {
        actions.into_iter().for_each(|action| self.world.act(action));
    }

    /// Runs the world until the owner of the alerts is at a random point of a turn. Returns its machine.
    fn await_turn(&mut self) -> Option<Machine> {
        let (end_ms, calls) = (self.now_ms() + 60_000, self.rng.between(1, 9));
        while self.world.env.violation.is_none() && self.now_ms() < end_ms {
            self.world.run_for(1);
            let scene = self.scene.borrow();
            let is_there = |node: &scene::Node| node.role == Some(Role::Owner) && node.calls == Some(calls);
            if let Some(owner) = scene.nodes.iter().position(is_there) {
                return Some(owner);
            }
        }
        self.report(Err((Check::Liveness, "no owner evaluates the rules".to_owned())));
        None
    }

    /// Injects the fault, ends it, and lets the rules recover.
    fn fail(&mut self, fault: Fault, lasts_ms: u64) {
        let Some(owner) = self.await_turn() else { return };
        self.world.env.note(format_args!("-- {fault:?} of {owner} for {lasts_ms} ms"));
        let (all, peers) = (0..NODES, [1, 2].map(|next| (owner + next) % NODES));
        let links: Vec<_> = peers.into_iter().flat_map(|peer| [(owner, peer), (peer, owner)]).collect();
        match fault {
            Fault::Kill => self.act([Action::Kill(owner)]),
            Fault::Freeze => self.act([Action::Pause(owner)]),
            Fault::CutOff => self.act([Action::Cut("owner", links.clone())]),
            Fault::Mute => self.act(peers.map(|peer| Action::BlockRequests(owner, peer))),
            Fault::Overload => self.scene.borrow_mut().nodes[owner].is_overloaded = true,
            Fault::LoseMajority => self.act(peers.map(Action::Kill)),
            Fault::PowerOffAll => self.act(all.clone().map(Action::PowerOff)),
            Fault::RestartAll => self.act(all.clone().map(Action::Kill)),
        }
        self.pass(lasts_ms);
        let (now_ms, is_outage) = (self.now_ms(), matches!(fault, Fault::LoseMajority | Fault::PowerOffAll));
        let age_ms = now_ms - self.scene.borrow().recorded_ms.min(now_ms);
        if is_outage {
            self.scene.borrow_mut().senders_from_ms = now_ms + lasts_ms / 4;
        } else if fault != Fault::Overload && age_ms > STALL_MS_MAX {
            self.report(Err((Check::Takeover, format!("the last recorded turn is {age_ms} ms old"))));
        }
        if fault == Fault::Overload {
            // Kill the owner after a turn whose state is incomplete.
            self.pass_until(120_000, |scene| {
                scene.nodes[owner].has_lost_state && scene.nodes[owner].role.is_none()
            });
            self.scene.borrow_mut().nodes[owner].is_overloaded = false;
            self.act([Action::Kill(owner)]);
            self.pass(10_000);
        }
        self.act([Action::Resume(owner)]);
        self.act(peers.map(|peer| Action::AllowRequests(owner, peer)));
        self.act([Action::Join(links)]);
        self.act(all.map(Action::Start));
        self.pass(20_000);
        self.pass_until(RECOVERY_MS_MAX, |scene| scene.behind.is_empty());
        // Pending alerts fire meanwhile.
        self.pass(60_000);
    }

    /// Reads the recorded series through the cluster, and checks them.
    fn check_history(&mut self) {
        self.world.heal();
        let (scene, now_ms) = (self.scene.clone(), self.now_ms());
        self.world.with(0, |process, _| process.check_rules(scene));
        self.world.run_until_it(now_ms + 60_000, |_| self.scene.borrow().verdict.is_some());
        let verdict = self.scene.borrow_mut().verdict.take();
        self.report(
            verdict.unwrap_or(Err((Check::Liveness, "the recorded series cannot be read".to_owned()))),
        );
    }
}
