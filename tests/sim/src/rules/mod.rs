//! The scenario for rules: three nodes evaluate two groups, while the owner of the alerts or the whole cluster fails.
//!
//! The nodes run the whole database. Each seed has one [`Fault`], and its inputs change at the worst times for that fault.

mod scene;

use crate::checks::Check;
use crate::faults::Action;
use crate::network::Machine;
use crate::node::address;
use crate::outside::Outside;
use crate::program::server::{GATE_SIZE, Server};
use crate::random::{Random, mix};
use crate::swarm::{DiskWeather, NetworkWeather, Swarm};
use crate::world::World;
use database::{Gate, Origin};
use futures_util::future::join_all;
use model::namespace::DEFAULT;
use rules::report::GroupReport;
use rules::{Read, Role};
use scene::{GROUPS, Scene, Wrong, unix};
use std::sync::Arc;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

/// The seeds from this one on run this scenario.
pub const FIRST_SEED: u64 = 10_000_000_000;

const NODES: usize = 3;
/// The time at which the cluster has formed, and senders and rules begin.
const START_MS: u64 = 10_000;
/// The time from which the fault may begin. The first alerts are firing by then.
const FAULT_MS: u64 = 80_000;
/// Maximum age of the last recorded turn while one node has failed.
const STALL_MS_MAX: u64 = 45_000;
/// Time by which a failed turn of the standby may extend that age. Its write times out, and the retry waits four times as long.
const RETRY_MS_MAX: u64 = 25_000;
/// Maximum time for which groups pause and catch up after a fault.
const RECOVERY_MS_MAX: u64 = 300_000;

/// Interval at which the senders try the next node.
const SEND_MS: u64 = 700;
/// Percentage of the time for which each gate of an overloaded node is full.
const OVERLOAD_PERCENT: u64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Freeze,
    CutOff,
    /// The owner answers its peers, but cannot call them.
    Mute,
    /// The owner looks healthy, but refuses all of its own reads and writes.
    Stuck,
    /// The owner refuses some of its own reads and writes, as under overload, and is then killed.
    Overload,
    /// The owner's peers are killed, for longer than an Alertmanager keeps an alert that is not sent.
    LoseMajority,
    /// All nodes lose power, and the senders are late afterwards.
    PowerOffAll,
    /// All nodes are killed and start again at once.
    RestartAll,
}

/// The faults, with their shortest and longest duration in seconds. Seeds take them in turn. In every other
/// round, [`Fault::Stuck`] replaces [`Fault::Mute`].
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
    let idle = Swarm::idle(seed, NODES);
    Swarm {
        network: NetworkWeather { lost: idle.network.lost.min(20), late: 0, ..idle.network },
        disk: DiskWeather { stalls: 0, ..idle.disk },
        ..idle
    }
}

struct Run<'a> {
    world: &'a mut World,
    outside: Arc<Outside>,
    scene: Scene,
    /// The writes in flight. Each returns the time of the last scrape that it has delivered.
    writes: Vec<Receiver<u64>>,
    rng: Random,
}

/// Fills a gate at random times.
async fn overload(server: &Server, gate: &Gate, mut rng: Random) {
    loop {
        let places = if rng.percent(OVERLOAD_PERCENT) { GATE_SIZE } else { 0 };
        let _permits =
            join_all((0..places).map(|_| gate.enter(DEFAULT, |_| std::future::pending::<()>()))).await;
        server.node.performer().pause(rng.between(1, if places > 0 { 300 } else { 100 })).await;
    }
}

/// Fills the gates of queries and writes for some time.
async fn block_gates(server: &Server, lasts_ms: u64) {
    let resources = &server.db.env.resources;
    let places = [&resources.queries, &resources.writes]
        .into_iter()
        .flat_map(|gate| (0..GATE_SIZE).map(|_| gate.enter(DEFAULT, |_| std::future::pending::<()>())));
    let _permits = join_all(places).await;
    server.node.performer().pause(lasts_ms).await;
}

/// Runs the scenario in a world whose nodes have not started yet.
pub fn act(world: &mut World) {
    let seed = world.env.swarm.seed;
    let mut rng = Random::new(mix(seed ^ mix(45)));
    let scene = Scene::new(seed, Random::new(rng.number()));
    let (fault, least_s, most_s) = FAULTS[seed as usize % FAULTS.len()];
    let is_odd_round = seed as usize / FAULTS.len() % 2 == 1;
    let fault = if fault == Fault::Mute && is_odd_round { Fault::Stuck } else { fault };
    let lasts_ms = rng.between(least_s * 1_000, most_s * 1_000);
    // Results are exact only if the senders are back within the bound.
    let rule_wait_ms = (fault == Fault::LoseMajority).then_some(lasts_ms as i64 * 3 / 2);
    let outside = world.env.outside.insert(Arc::new(Outside { rule_wait_ms, ..Outside::default() })).clone();
    let mut run = Run { world, outside, scene, writes: Vec::new(), rng };
    run.world.run_for(START_MS);
    run.load_rules();
    run.pass(FAULT_MS.saturating_sub(run.now_ms()));
    run.fail(fault, lasts_ms);
    run.check_history();
}

impl Run<'_> {
    fn now_ms(&self) -> u64 {
        self.world.env.schedule.now_ms()
    }

    /// Runs the world and the senders for `ms`, and checks the Alertmanager.
    fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms() + ms;
        while self.world.env.violation.is_none() && self.now_ms() < end_ms {
            self.world.run_until(end_ms.min((self.now_ms() + 1).next_multiple_of(SEND_MS)));
            let now_ms = self.now_ms();
            self.writes.retain_mut(|write| {
                write.try_recv().map(|until_ms| self.scene.note_delivered(until_ms))
                    == Err(TryRecvError::Empty)
            });
            if let Some((until_ms, samples)) =
                self.scene.backlog(now_ms).filter(|_| now_ms.is_multiple_of(SEND_MS))
            {
                let write = async move |server: &Server| {
                    server.write(DEFAULT, Origin::Client, &samples).await.map_or(0, |_| until_ms)
                };
                self.writes.push(self.world.request((now_ms / SEND_MS) as usize % NODES, write));
            }
            let received = std::mem::take(&mut self.outside.alerts.lock().received);
            self.world.env.notifications += received.len() as u64;
            let checked = received.into_iter().try_for_each(|sent| self.scene.receive(sent, now_ms));
            self.report(checked.and(self.scene.check_alerts(now_ms)));
        }
    }

    /// Runs `work` on a node, and waits for it.
    fn call<T: 'static>(
        &mut self,
        machine: Machine,
        work: impl AsyncFnOnce(&Server) -> T + 'static,
    ) -> Option<T> {
        let mut result = self.world.request(machine, work);
        loop {
            match result.try_recv() {
                Err(TryRecvError::Empty) if self.world.env.violation.is_none() => self.pass(20),
                result => return result.ok(),
            }
        }
    }

    fn load_rules(&mut self) {
        for text in GROUPS {
            let file = self.scene.groups[0].file.clone();
            let group = rules::spec::parse_group(&file, text).expect("BUG: the rules are invalid");
            let load = async move |server: &Server| {
                while server.ruler.put_group(DEFAULT, &file, group.clone()).await.is_err() {
                    server.node.performer().pause(SEND_MS).await;
                }
            };
            self.call(0, load);
        }
    }

    /// Like [`Run::pass`], but stops when the reports of the groups satisfy the condition `is`.
    fn pass_until(&mut self, ms: u64, machine: Machine, is: fn(&[GroupReport]) -> bool) {
        let end_ms = self.now_ms() + ms;
        let holds = async move |server: &Server| {
            let groups = server.ruler.status(DEFAULT, true).groups.into_iter();
            groups
                .map(|group| Some(group.evaluated?.1))
                .collect::<Option<Vec<_>>>()
                .is_some_and(|all| is(&all))
        };
        while self.world.env.violation.is_none()
            && self.now_ms() < end_ms
            && self.call(machine, holds) != Some(true)
        {
            self.pass(1_000);
        }
    }

    fn report(&mut self, checked: Result<(), Wrong>) {
        if let (Err((check, why)), None) = (checked, &self.world.env.violation) {
            self.world.env.violated(check, why);
        }
    }

    fn act(&mut self, actions: impl IntoIterator<Item = Action>) {
        actions.into_iter().for_each(|action| self.world.act(action));
    }

    /// Runs the world until the owner of the alerts is at a random point of a turn. Returns its machine.
    fn await_turn(&mut self) -> Option<Machine> {
        let group = self.scene.groups[0].clone();
        let (owner, process) = self.world.processes().find(|(_, process)| {
            process
                .view()
                .and_then(|view| Role::of(&group, view.me.0, &cluster_core::duties::rule_peers(view)))
                == Some(Role::Owner)
        })?;
        let shown_ms = process.clock().now().0;
        // A turn has about nine reads and writes.
        let turn_ms = 9 * (self.world.env.swarm.network.delay_most_ms + 20);
        let wait_ms = (group.next_turn(shown_ms) - shown_ms) as u64 + self.rng.below(turn_ms);
        self.pass(wait_ms);
        Some(owner)
    }

    /// Returns the number of evaluations that have failed on other machines than `owner`.
    fn peer_failures(&self, owner: Machine) -> u64 {
        let peers = self.world.processes().filter(|(machine, _)| *machine != owner);
        peers.filter_map(|(_, process)| Some(process.server()?.rule_metrics.failures())).sum()
    }

    /// Checks through `machine` that the first group has recorded a recent turn, and counts a takeover if its `owner` has
    /// not evaluated the last one. `failures` is the result of [`Run::peer_failures`] before the fault.
    fn check_takeover(&mut self, machine: Machine, owner: Machine, failures: u64) {
        let now_ms = unix(self.now_ms());
        let read =
            async move |server: &Server| scene::samples(server, "second[1h]", Read::Instant(now_ms)).await;
        let recorded = (0..3).find_map(|_| self.call(machine, read)?.ok()).unwrap_or_default();
        let age_ms = now_ms - recorded.keys().map(|(_, at_ms)| *at_ms).max().unwrap_or(0);
        let retry_ms = if self.peer_failures(owner) > failures { RETRY_MS_MAX } else { 0 };
        if age_ms > (STALL_MS_MAX + retry_ms) as i64 {
            self.report(Err((Check::Takeover, format!("the last recorded turn is {age_ms} ms old"))));
        }

        let evaluator = async |server: &Server| {
            let groups = server.ruler.status(DEFAULT, true).groups;
            Some(groups.into_iter().next()?.evaluated?.0)
        };
        if self.call(machine, evaluator).flatten().is_some_and(|evaluator| evaluator != address(owner)) {
            self.world.env.takeovers += 1;
        }
    }

    /// Injects the fault, ends it, and lets the rules recover.
    fn fail(&mut self, fault: Fault, lasts_ms: u64) {
        let Some(owner) = self.await_turn() else {
            return self.report(Err((Check::Liveness, "the rules have no owner".to_owned())));
        };
        self.world.env.note(format_args!("-- {fault:?} of {owner} for {lasts_ms} ms"));
        let failures = self.peer_failures(owner);
        let (all, peers) = (0..NODES, [1, 2].map(|next| (owner + next) % NODES));
        let links: Vec<_> = peers.into_iter().flat_map(|peer| [(owner, peer), (peer, owner)]).collect();
        match fault {
            Fault::Kill => self.act([Action::Kill(owner)]),
            Fault::Freeze => self.act([Action::Pause(owner)]),
            Fault::CutOff => self.act([Action::Cut("owner", links.clone())]),
            Fault::Mute => self.act(peers.map(|peer| Action::BlockRequests(owner, peer))),
            Fault::Overload => {
                let [reads, writes] = [(); 2].map(|()| Random::new(self.rng.number()));
                drop(self.world.request(owner, async |server| {
                    let resources = &server.db.env.resources;
                    tokio::join!(
                        overload(server, &resources.queries, reads),
                        overload(server, &resources.writes, writes)
                    )
                }));
            }
            Fault::Stuck => {
                drop(self.world.request(owner, async move |server| block_gates(server, lasts_ms).await))
            }
            Fault::LoseMajority => self.act(peers.map(Action::Kill)),
            Fault::PowerOffAll => self.act(all.clone().map(Action::PowerOff)),
            Fault::RestartAll => self.act(all.clone().map(Action::Kill)),
        }
        self.pass(lasts_ms);
        match fault {
            Fault::LoseMajority | Fault::PowerOffAll => {
                self.scene.senders_from_ms = self.now_ms() + lasts_ms / 4
            }
            Fault::RestartAll => {}
            Fault::Overload => {
                // Kill the owner after a turn whose state is incomplete.
                self.pass_until(120_000, owner, |all| {
                    all[0].problem.as_ref().is_some_and(|why| why.contains("cannot be stored"))
                });
                self.act([Action::Kill(owner)]);
                self.pass(10_000);
            }
            Fault::Kill | Fault::Freeze | Fault::CutOff | Fault::Mute | Fault::Stuck => {
                self.check_takeover(peers[0], owner, failures)
            }
        }
        self.act([Action::Resume(owner)]);
        self.act(peers.map(|peer| Action::AllowRequests(owner, peer)));
        self.act([Action::Join(links)]);
        self.act(all.map(Action::Start));
        self.await_recovery(owner);
        // Pending alerts fire meanwhile.
        self.pass(60_000);
    }

    /// Runs the world until `machine` reports that the groups have recorded their missed turns.
    fn await_recovery(&mut self, machine: Machine) {
        self.pass(20_000);
        self.pass_until(RECOVERY_MS_MAX, machine, |all| {
            all.iter().all(|one| {
                one.problem.is_none() && one.turns_missed == 0 && one.postponed_since_ms().is_none()
            })
        });
    }

    /// Reads the recorded series through the cluster, and checks them.
    fn check_history(&mut self) {
        // The network has lost messages until now, so the last turns may have failed.
        self.world.heal();
        self.await_recovery(0);

        let scene = self.scene.clone();
        let verdict = self.call(0, async move |server| scene::check_history(&scene, server).await);
        self.report(
            verdict.unwrap_or(Err((Check::Liveness, "the recorded series cannot be read".to_owned()))),
        );
    }
}
