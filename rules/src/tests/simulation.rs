//! Three nodes run one group in simulated time, while they are killed, frozen, cut off and restarted.
//!
//! The runners, the query engine and the conflict rule are real. The replicated store, the failure detector, the
//! senders and the Alertmanager are models. A seed determines a run; `SEED=…` repeats it, and prints
//! the stored series after a failure. `SEEDS=…` sets the number of runs.

#[expect(dead_code, reason = "the file is shared with the cluster's simulator")]
#[path = "../../../tests/sim/src/random.rs"]
mod random;

use super::store::{Store, group, labels, options};
use crate::faults::{Mistake, PLANTED};
use crate::notification::LIFETIME_MS;
use crate::{Failure, Group, Host, Notification, Options, Read, Role, Runner, Sample};
use model::{Account, Labels};
use query::Answer;
use random::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const RULES: &str = "name: g
interval: 10s
rules:
- {record: first, expr: input}
- {record: second, expr: first * 2}
- {alert: High, expr: 'second{id!=\"3\"} > 0', for: 90s, annotations: {text: 'of {{ $labels.id }}'}}";

const START_MS: i64 = 1_700_000_000_000;
const TICK_MS: i64 = 50;
const SCRAPE_MS: i64 = 5_000;
const DETECTION_MS: i64 = 3_000;
/// The shortest and longest time for which each input is present or absent, in scrapes. The first never disappears.
const EPISODES: [(u64, u64); 4] = [(100_000, 100_000), (36, 100), (36, 60), (3, 9)];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Condition {
    #[default]
    Well,
    Dead,
    Frozen,
    CutOff,
    /// It seems alive to its peers, but all its reads and writes fail.
    Stuck,
    /// Some of its reads and writes fail.
    Flaky,
}

#[derive(Default)]
struct Node {
    condition: Condition,
    since_ms: i64,
    is_running: bool,
    outbox: Vec<Notification>,
}

struct World {
    now_ms: i64,
    random: Random,
    group: Arc<Group>,
    store: Store,
    nodes: [Node; 3],
    /// The times at which each input appears or disappears.
    flips: [Vec<i64>; 4],
    /// The next scrape that the senders deliver, and the time before which they cannot.
    senders: (i64, i64),
    /// The last notification of each alert at the Alertmanager, with its time of arrival.
    alertmanager: BTreeMap<Labels, (Notification, i64)>,
}

impl World {
    /// Returns the start of the episode in which input `id` is present at `at_ms`, if it is.
    fn episode(&self, id: usize, at_ms: i64) -> Option<i64> {
        let count = self.flips[id].partition_point(|flip| *flip <= at_ms);
        (count % 2 == 1).then(|| self.flips[id][count - 1])
    }

    /// Returns the value of an input. It falls, so that the conflict rule cannot hide a value that was read too early.
    fn input(&self, id: usize, at_ms: i64) -> Option<f64> {
        self.episode(id, at_ms).map(|_| (1_000_000 - (at_ms - START_MS) / SCRAPE_MS) as f64)
    }

    fn is_silent(&self, node: usize) -> bool {
        matches!(self.nodes[node].condition, Condition::Dead | Condition::Frozen | Condition::CutOff)
    }

    fn has_majority(&self) -> bool {
        (0..3).filter(|node| self.is_silent(*node)).count() < 2
    }

    fn role(&self, me: usize) -> Option<Role> {
        let is_missed =
            |node: usize| self.is_silent(node) && self.now_ms - self.nodes[node].since_ms >= DETECTION_MS;
        let others = (0..3).filter(|other| *other != me && !is_missed(*other) && !is_missed(me));
        Role::of(&self.group, me as u128, &others.map(|other| other as u128).collect::<Vec<_>>())
    }

    fn reach(&mut self, me: usize) -> Result<(), Failure> {
        let fails = match self.nodes[me].condition {
            Condition::CutOff | Condition::Stuck => true,
            Condition::Flaky => self.random.percent(20),
            _ => !self.has_majority(),
        };
        if fails { Err(Failure::Temporary("no majority".into())) } else { Ok(()) }
    }

    fn scrape(&mut self) {
        while self.senders.0 <= self.now_ms && self.senders.1 <= self.now_ms && self.has_majority() {
            for id in 0..4 {
                let value = self.input(id, self.senders.0).unwrap_or(model::value::stale());
                self.store.put(&Sample::float(series("input", id), self.senders.0, value));
            }
            self.senders.0 += SCRAPE_MS;
        }
    }

    fn deliver(&mut self, sent: Notification) -> Result<(), String> {
        let (now_ms, known) = (self.now_ms, self.alertmanager.get(&sent.labels));
        let is_active = known.is_some_and(|(known, _)| known.ends_ms > now_ms);
        if sent.expires_ms < now_ms || sent.is_renewal && !is_active {
            return Ok(());
        }
        let id = id_of(&sent.labels);
        if sent.annotations["text"] != format!("of {id}") {
            return Err(format!("annotations: {sent:?}"));
        }
        let is_over = known.is_some_and(|(known, _)| {
            known.ends_ms + 2 * LIFETIME_MS < now_ms
                && self.flips[id].iter().all(|at| !(known.ends_ms..=now_ms).contains(at))
        });
        if sent.ends_ms > now_ms && is_over && self.episode(id, now_ms).is_none() {
            return Err(format!("reopened: {sent:?}"));
        }
        let starts_ms = known
            .filter(|_| is_active)
            .map_or(sent.starts_ms, |(known, _)| known.starts_ms.min(sent.starts_ms));
        self.alertmanager.insert(sent.labels.clone(), (Notification { starts_ms, ..sent }, now_ms));
        Ok(())
    }

    /// Fails if an alert that fired for the current episode of its input is no longer active.
    fn check_resolved(&self) -> Result<(), String> {
        for (alert, arrived_ms) in self.alertmanager.values() {
            let episode = self.episode(id_of(&alert.labels), self.now_ms);
            if alert.ends_ms <= self.now_ms && episode.is_some_and(|since_ms| alert.starts_ms >= since_ms) {
                return Err(format!("resolved: {alert:?}, which arrived at {arrived_ms}"));
            }
        }
        Ok(())
    }

    fn checkpoints(&self) -> impl DoubleEndedIterator<Item = i64> {
        let series =
            self.store.0.iter().find(|(labels, _)| labels.metric_name().unwrap().contains("group_recorded"));
        series.into_iter().flat_map(|(_, samples)| samples.keys().copied())
    }

    /// Checks the stored series after all faults have ended.
    fn check_history(&self) -> Result<(), String> {
        for turn_ms in (self.group.next_turn(START_MS)..self.now_ms - 10_000).step_by(10_000) {
            for (id, (name, factor)) in (0..4).flat_map(|id| [(id, ("first", 1.0)), (id, ("second", 2.0))]) {
                let expected = self.input(id, turn_ms).map(|value| (turn_ms, value * factor));
                let found = self.store.last(&series(name, id), turn_ms);
                if found != expected {
                    return Err(format!(
                        "recorded: {name} of {id} at {turn_ms} is {found:?}, not {expected:?}"
                    ));
                }
            }
        }
        for id in 0..3 {
            let (state, mut first) =
                (series("ALERTS_FOR_STATE", id).with("alertname", "High"), BTreeMap::new());
            for turn_ms in self.checkpoints() {
                let active = self.store.last(&state, turn_ms).filter(|(at_ms, _)| *at_ms == turn_ms);
                let Some((episode, (_, active_s))) = self.episode(id, turn_ms).zip(active) else { continue };
                // Two nodes that evaluate at once may first see the result in neighbouring turns.
                if (active_s - *first.entry(episode).or_insert(active_s)).abs() > 20.0 {
                    return Err(format!(
                        "for: the alert of {id} is active since {active_s} at {turn_ms}, not {first:?}"
                    ));
                }
            }
        }
        let lasting = self.alertmanager.get(&labels("{alertname='High',id='0'}"));
        lasting.map(drop).ok_or("silent: the lasting alert never fired".to_owned())
    }
}

fn series(name: &str, id: usize) -> Labels {
    Labels::from_pairs([("__name__", name), ("id", &id.to_string())]).unwrap()
}

fn id_of(labels: &Labels) -> usize {
    labels.get("id").unwrap().parse().unwrap()
}

/// Waits for the next tick.
async fn tick() {
    let mut is_due = false;
    std::future::poll_fn(
        |_| if std::mem::replace(&mut is_due, true) { Poll::Ready(()) } else { Poll::Pending },
    )
    .await;
}

struct Process {
    me: usize,
    options: Options,
    world: Rc<RefCell<World>>,
}

impl Host for Process {
    fn options(&self) -> &Options {
        &self.options
    }

    fn now_ms(&self) -> i64 {
        self.world.borrow().now_ms
    }

    fn groups(&self) -> Vec<Arc<Group>> {
        Vec::new()
    }

    fn account(&self) -> Account {
        Account::default()
    }

    async fn query(&self, expr: &str, read: Read) -> Result<Answer, Failure> {
        tick().await;
        let reached = self.world.borrow_mut().reach(self.me);
        let answer = reached.and_then(|()| self.world.borrow().store.query(expr, read));
        tick().await;
        answer
    }

    /// A write that fails in a flaky node has stored some of its samples.
    async fn write(&self, samples: &[Sample]) -> Result<(), Failure> {
        tick().await;
        let reached = {
            let world = &mut *self.world.borrow_mut();
            let (reached, is_flaky) =
                (world.reach(self.me), world.nodes[self.me].condition == Condition::Flaky);
            for sample in samples {
                if reached.is_ok() || is_flaky && world.random.percent(50) {
                    world.store.put(sample);
                }
            }
            reached
        };
        tick().await;
        reached
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.world.borrow_mut().nodes[self.me].outbox.extend(notifications);
    }
}

impl Process {
    async fn main(self) {
        let (group, started_ms, mut runner) = (self.world.borrow().group.clone(), self.now_ms(), None);
        loop {
            let role = self.world.borrow().role(self.me);
            match role {
                None => runner = None,
                Some(role) => {
                    let runner =
                        runner.get_or_insert_with(|| Runner::new(group.clone(), started_ms, self.now_ms()));
                    if self.now_ms() >= runner.due_ms(role) {
                        self.world.borrow_mut().nodes[self.me].is_running = true;
                        runner.run(&self, role).await;
                        self.world.borrow_mut().nodes[self.me].is_running = false;
                    }
                }
            }
            for _ in 0..4 {
                tick().await;
            }
        }
    }
}

struct Simulation {
    world: Rc<RefCell<World>>,
    processes: [Option<Pin<Box<dyn Future<Output = ()>>>>; 3],
}

impl Simulation {
    fn between(&self, least: u64, most: u64) -> i64 {
        self.world.borrow_mut().random.between(least, most) as i64
    }

    fn set(&mut self, nodes: &[usize], condition: Condition) {
        let world = &mut *self.world.borrow_mut();
        for &me in nodes {
            (world.nodes[me].condition, world.nodes[me].since_ms) = (condition, world.now_ms);
            if condition == Condition::Dead {
                (self.processes[me], world.nodes[me].outbox) = (None, Vec::new());
            } else if self.processes[me].is_none() {
                self.processes[me] =
                    Some(Box::pin(Process { me, options: options(), world: self.world.clone() }.main()));
            }
        }
    }

    fn pass(&mut self, ms: i64) -> Result<(), String> {
        for _ in 0..ms / TICK_MS {
            self.world.borrow_mut().now_ms += TICK_MS;
            self.world.borrow_mut().scrape();
            for (me, process) in self.processes.iter_mut().enumerate() {
                let is_frozen = self.world.borrow().nodes[me].condition == Condition::Frozen;
                let Some(process) = process.as_mut().filter(|_| !is_frozen) else { continue };
                let outbox = std::mem::take(&mut self.world.borrow_mut().nodes[me].outbox);
                outbox.into_iter().try_for_each(|sent| self.world.borrow_mut().deliver(sent))?;
                let _ = process.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            }
            if self.world.borrow().now_ms % 500 == 0 {
                self.world.borrow().check_resolved()?;
            }
        }
        Ok(())
    }

    fn run(&mut self) -> Result<(), String> {
        self.pass(30_000)?;
        (0..6).try_for_each(|_| self.fault())?;
        self.pass(120_000)?;
        self.world.borrow().check_history()
    }

    /// Injects one fault, usually in the middle of a turn, and ends it.
    fn fault(&mut self) -> Result<(), String> {
        let owner = (0..3).find(|node| self.world.borrow().role(*node) == Some(Role::Owner)).unwrap();
        while !self.world.borrow().nodes[owner].is_running {
            self.pass(TICK_MS)?;
        }
        self.pass(self.between(0, 1_500))?;
        let (nodes, condition, most_ms) = match self.between(0, 6) {
            0 => (vec![owner], Condition::Dead, 120_000),
            1 => (vec![owner], Condition::Frozen, 400_000),
            2 => (vec![owner], Condition::CutOff, 400_000),
            3 => (vec![owner], Condition::Stuck, 200_000),
            4 => {
                self.set(&[owner], Condition::Flaky);
                self.pass(self.between(30_000, 200_000))?;
                (vec![owner], Condition::Dead, 30_000)
            }
            5 => (vec![(owner + 1) % 3, (owner + 2) % 3], Condition::Dead, 400_000),
            // After a longer stop, the Alertmanager resolves the alerts by itself.
            _ => (vec![0, 1, 2], Condition::Dead, 150_000),
        };
        let lasts_ms = self.between(5_000, most_ms);
        println!("{}: {nodes:?} {condition:?} for {lasts_ms} ms", self.world.borrow().now_ms);
        self.set(&nodes, condition);
        self.pass(lasts_ms)?;
        let now_ms = self.world.borrow().now_ms;
        let lag_ms = now_ms - self.world.borrow().checkpoints().next_back().unwrap_or(START_MS);
        if nodes.len() == 1 && lasts_ms > 30_000 && lag_ms > 45_000 {
            return Err(format!("stalled: the last turn was {lag_ms} ms ago"));
        }
        if nodes.len() > 1 && lasts_ms > 60_000 {
            self.world.borrow_mut().senders.1 = now_ms + (lasts_ms / 3).min(100_000);
        }
        self.set(&nodes, Condition::Well);
        self.pass(if nodes.len() > 1 { 160_000 } else { self.between(15_000, 60_000) })
    }
}

/// Runs one seed. The error begins with the name of the check that failed.
fn run(seed: u64) -> Result<(), String> {
    println!("SEED={seed}");
    let mut random = Random::new(seed);
    let flips = EPISODES.map(|(least, most)| {
        let next = |at_ms: &i64| Some(at_ms + random.between(least, most) as i64 * SCRAPE_MS);
        std::iter::successors(Some(START_MS), next).take(500).collect()
    });
    let (group, (store, nodes, alertmanager)) =
        (group(&RULES.replace("name: g", &format!("name: g{seed}"))), Default::default());
    let world =
        World { now_ms: START_MS, random, group, store, nodes, flips, senders: (START_MS, 0), alertmanager };
    let mut simulation = Simulation { world: Rc::new(world.into()), processes: Default::default() };
    simulation.set(&[0, 1, 2], Condition::Well);
    let result = simulation.run();
    if result.is_err() && std::env::var_os("SEED").is_some() {
        for (labels, samples) in &simulation.world.borrow().store.0 {
            let samples = samples.iter().map(|(at_ms, value)| format!(" {}:{value}", at_ms - START_MS));
            println!("{labels}{}", samples.collect::<String>());
        }
    }
    result
}

#[test]
fn no_fault_resolves_an_alert_restarts_its_for_or_leaves_a_hole() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    for seed in number("SEED").map_or(0..number("SEEDS").unwrap_or(60), |seed| seed..seed + 1) {
        assert_eq!(run(seed), Ok(()), "SEED={seed}");
    }
}

#[test]
fn every_planted_bug_is_caught() {
    let mut missed = Vec::new();
    for (mistake, check) in [
        (Mistake::SkipRestore, "for"),
        (Mistake::KeepOldState, "for"),
        (Mistake::FailureIsEmpty, "resolved"),
        (Mistake::SkipCatchUp, "recorded"),
        (Mistake::CheckpointWithoutState, "for"),
        (Mistake::SkipFlush, "recorded"),
        (Mistake::IgnoreFailedInput, "recorded"),
        (Mistake::ForgetSeries, "recorded"),
        (Mistake::SkipFence, "reopened"),
        (Mistake::RenewBlindly, "reopened"),
        (Mistake::SkipRenewal, "resolved"),
        (Mistake::SkipTakeover, "stalled"),
        (Mistake::SkipRecovery, "recorded"),
    ] {
        PLANTED.set(Some(mistake));
        match (0..60).find(|seed| run(*seed).is_err_and(|why| why.starts_with(check))) {
            Some(seed) => println!("{mistake:?} is caught by `{check}` with seed {seed}"),
            None => missed.push(mistake),
        }
    }
    assert_eq!(missed, []);
}
