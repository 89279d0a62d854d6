//! Runs a script: advances the world, makes the calls, and keeps the model up to date.

use super::backups::Backups;
use super::cold::ColdObjects;
use super::namespaces::{Tenant, Undo};
use super::reference::{MINUTE, Read, SECOND};
use super::script::{Cluster, Script, Step, settings};
use super::writes::{Pods, Sender};
use super::{Effects, Finding, Problem, Verdicts};
use crate::Report;
use crate::checks::{Check, unequal, unequal_outside};
use crate::faults::Action;
use crate::machine::EPOCH_MS;
use crate::network::Machine;
use crate::outside::Outside;
use crate::program::server::Server;
use crate::swarm::{DiskWeather, NetworkWeather, Swarm};
use crate::world::World;
use cluster_control::ControlError;
use cluster_core::view::View;
use model::TimeRange;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot::error::TryRecvError;

/// Timeout for anything to complete after the faults have ended.
pub(super) const PATIENCE: i64 = 4 * MINUTE;
/// Interval between retries. It is no divisor of the intervals of senders and rules.
const POLL: i64 = 430;
/// Maximum time for which a failed command can still take effect.
const LATE_COMMIT: i64 = 12 * SECOND;

macro_rules! effects {
    ($($name:ident),+) => {
        /// An operation that has changed or returned something.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Effect { $($name),+ }

        impl Effect {
            pub const ALL: &[Effect] = &[$(Effect::$name),+];
        }
    };
}

effects! {
    Write, LateWrite, RepeatedWrite, Import, FailedWrite, Rejection, Throttling, Relabeling, PairWrite, Failover, Deltas,
    Creation, Recreation, Shortening, Undo, Drop, Deletion, Purge, HorizonMove, Expiry,
    Read, SummaryRead, Rollup, RollupRead, Query, CacheHit, Fragment, Recording, OrdinaryTurn, DelayedTurn, Page, Resolution,
    Backup, ScheduledBackup, Prune, Restore, BucketFault, LostObject, Replacement, Replication, AcceptedLoss, Rebuild,
    ColdBlock, ColdRead, ColdRewrite, ColdDeletion, HarmedObject, NamedObject, Discard, Fork
}

impl Effect {
    /// Returns the effect of a step that can do nothing without being refused.
    fn of(step: &Step) -> Option<Effect> {
        match step {
            Step::Deltas { .. } => Some(Effect::Deltas),
            Step::Undo {} => Some(Effect::Undo),
            Step::Delete { .. } => Some(Effect::Deletion),
            Step::Restore { .. } => Some(Effect::Restore),
            Step::LoseObject { .. } => Some(Effect::LostObject),
            Step::Replace { .. } => Some(Effect::Replacement),
            Step::Replicate { .. } => Some(Effect::Replication),
            Step::AcceptLoss { .. } => Some(Effect::AcceptedLoss),
            Step::HarmCold { .. } => Some(Effect::HarmedObject),
            Step::Fork {} => Some(Effect::Fork),
            _ => None,
        }
    }
}

/// The reason why a call did not succeed.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The call had no effect, and a retry would fail too.
    Refused(String),
    /// The namespace has exceeded its rate of samples.
    Throttled,
    /// The namespace was deleted, or a deletion or a horizon may have overtaken the call.
    Overtaken,
    Unknown(String),
}

impl Failure {
    pub fn is_temporary(&self) -> bool {
        !matches!(self, Failure::Refused(_))
    }
}

impl From<cluster_node::Error> for Failure {
    fn from(error: cluster_node::Error) -> Failure {
        match error {
            cluster_node::Error::Control(ControlError::Refused(refusal)) => Failure::Refused(refusal.text),
            error => Failure::Unknown(error.to_string()),
        }
    }
}

impl From<database::Error> for Failure {
    fn from(error: database::Error) -> Failure {
        use database::Error::*;
        match error {
            Control(error) => error.into(),
            Invalid(why) | NotFound(why) | Conflict(why) => Failure::Refused(why),
            Overloaded { key: "samples_per_second_max", .. } => Failure::Throttled,
            Overloaded { key: "unknown_namespace" | "busy", .. } => Failure::Overtaken,
            Panicked | Query(_) => panic!("{error}"),
            error => Failure::Unknown(error.to_string()),
        }
    }
}

impl From<backup::Error> for Failure {
    fn from(error: backup::Error) -> Failure {
        use backup::Error::*;
        match error {
            Control(error) => error.into(),
            Invalid(_) | NotFound(_) | Conflict(_) | Damaged { .. } => Failure::Refused(error.to_string()),
            error => Failure::Unknown(error.to_string()),
        }
    }
}

pub(super) struct Driver {
    pub cluster: Cluster,
    pub world: World,
    pub outside: Arc<Outside>,
    /// The newest state of the control plane that the model has followed.
    pub view: Arc<View>,
    pub tenants: BTreeMap<String, Tenant>,
    pub senders: Vec<Sender>,
    pub backups: Backups,
    pub cold: ColdObjects,
    pub undo: Option<Undo>,
    /// The running step.
    pub step: Option<Step>,
    /// The node that gets a request first.
    pub node: Machine,
    /// The node that got the last call.
    pub asked: Machine,
    /// The time of the schedule at which the last fault ends.
    pub faults_end_ms: u64,
    /// The last time of the schedule at which the cluster was disturbed by a fault, a move or skipped time.
    pub disturbed_ms: Option<u64>,
    /// The end of the last skipped time.
    pub skipped_at: i64,
    /// The time since which nothing has changed: no step has written, and the same senders run.
    pub ordinary_since: i64,
    /// The last time at which a node doubted its clock.
    doubted_at: i64,
    effects: Effects,
    pub verdicts: Verdicts,
    problem: Option<Problem>,
    remarks: Vec<String>,
}

/// Runs a script until its end, or until a failure.
pub fn run(script: &Script, with_text: bool) -> Report {
    let outside = Arc::<Outside>::default();
    let (world, view) = start(script.cluster, &outside, 0, with_text);
    let mut driver = Driver {
        cluster: script.cluster,
        world,
        outside,
        view,
        tenants: BTreeMap::new(),
        senders: Vec::new(),
        backups: Backups::default(),
        cold: ColdObjects::default(),
        undo: None,
        step: None,
        node: 0,
        asked: 0,
        faults_end_ms: 0,
        disturbed_ms: None,
        skipped_at: 0,
        ordinary_since: 0,
        doubted_at: 0,
        effects: Effects::new(),
        verdicts: Verdicts::default(),
        problem: None,
        remarks: Vec::new(),
    };
    driver.follow_settings();
    for step in &script.steps {
        if driver.is_running() {
            driver.take(step);
        }
    }
    driver.finish();
    let simulated_ms = (driver.now() - EPOCH_MS) as u64;
    let Driver { world, effects, verdicts, problem, remarks, .. } = driver;
    let env = world.into_env();
    Report {
        seed: script.cluster.seed,
        events: env.trace.lines(),
        violation: env.violation,
        trace: env.trace.into_text(),
        simulated_ms,
        effects,
        verdicts,
        problem,
        remarks,
        ..Report::default()
    }
}

/// Starts a cluster, `skipped_ms` after the beginning of the history, and waits until it has formed.
pub(super) fn start(
    cluster: Cluster,
    outside: &Arc<Outside>,
    skipped_ms: u64,
    with_text: bool,
) -> (World, Arc<View>) {
    let mut swarm = Swarm {
        shards: 4,
        memory_bytes: cluster.memory,
        ..Swarm::idle(cluster.seed ^ skipped_ms, cluster.nodes)
    };
    if !cluster.rough {
        swarm.network = NetworkWeather { lost: 0, doubled: 0, late: 0, flipped: 0, ..swarm.network };
        swarm.disk = DiskWeather { stalls: 0, ..swarm.disk };
    }
    let mut world = World::new(swarm, with_text);
    outside.skipped_ms.store(0, std::sync::atomic::Ordering::Relaxed);
    world.env.outside = Some(outside.clone());
    world.skip(skipped_ms);
    world.begin();
    if !world.run_until_it(PATIENCE as u64, |world| {
        world.serving().count() == cluster.nodes && unequal(world).is_none()
    }) {
        world.env.violated(Check::Liveness, "the cluster does not form".to_owned());
    }
    world.run_for(2_000);
    let (_, view) = world.env.newest.clone().expect("BUG: no node has started");
    (world, view)
}

impl Driver {
    fn take(&mut self, step: &Step) {
        let now = self.now();
        self.world.env.note(format_args!("== {step} (at {now})"));
        self.step = Some(step.clone());
        let before = self.effects.clone();
        let is_ordinary = self.is_ordinary(step);
        match step.clone() {
            Step::Use { node } => self.node = node,
            Step::Wait { time } => self.pass(time.0),
            Step::Skip { time } => self.skip(time.0),
            Step::Write { ns, series, count, every, ago, value, replica, import } => {
                let every = every.0.max(1);
                let times: Vec<_> =
                    (0..count.into()).rev().map(|back: i64| ((now - ago.0) / every - back) * every).collect();
                self.write(&ns, series, replica, &times, value, import);
            }
            Step::Deltas { ns, id, count, every, repeat, reverse } => {
                self.tenant(&ns).has_own_series = true;
                self.send_deltas(&ns, id, count, every.0.max(1), repeat, reverse)
            }
            Step::Scrape { ns, replica } => self.toggle_sender(ns, replica),
            Step::Pods { ns, id, every, delay } => {
                self.start_pods(ns, Pods { id, every: every.0, delay: delay.0 })
            }
            Step::Stall { ns, replica, time } => self.stall(&ns, replica, time.0),
            Step::Set { ns, to } => drop(self.set(&ns, settings(&to))),
            Step::Undo {} => self.undo(),
            Step::Drop { ns } => self.drop_namespace(&ns),
            Step::Delete { ns, metric, id, from, to } => self.delete(
                &ns,
                metric,
                id,
                from.map_or(i64::MIN, |ago| now - ago.0)..=to.map_or(i64::MAX, |ago| now - ago.0),
            ),
            Step::Purge { ns } => self.purge(&ns),
            Step::Twin { variant } => self.compare_twins(variant),
            Step::Calm { variant, restarts } => self.run_calm_day(variant, restarts),
            Step::Rules { ns } => self.toggle_rules(ns),
            Step::Read { ns } => drop(self.read(&ns)),
            Step::Query { ns, range } => drop(self.query(&ns, range.0)),
            Step::Backup { background } => self.back_up(background),
            Step::Schedule { keep } => self.schedule(keep),
            Step::Prune { keep } => self.prune(keep),
            Step::Restore { ns, newer, settings } => self.restore(ns, newer, settings),
            Step::Bucket { fault, time } => *self.outside.bucket.fault.lock() = Some((fault, now + time.0)),
            Step::LoseObject { part } => self.lose_object(&part),
            Step::Cold { after, location } => self.set_cold(after, location),
            Step::HarmCold { corrupt, time, variant } => self.harm_cold(corrupt, time, variant),
            Step::Clean {} => self.clean(),
            Step::Fork {} => self.fork(),
            Step::Fault { kind, node, variant } => self.fault(kind, node, variant),
            Step::Outage { node, time } => {
                self.inject(vec![(0, Action::Kill(node)), (time.0 as u64, Action::Start(node))])
            }
            Step::Flush { node } => self.flush(node),
            Step::Cut { node, peer, time } => {
                let links = vec![(node, peer), (peer, node)];
                self.inject(vec![
                    (0, Action::Cut("link", links.clone())),
                    (time.0 as u64, Action::Join(links)),
                ]);
            }
            Step::Replace { node, how } => self.replace(node, how),
            Step::Replicate { factor } => self.replicate(factor),
            Step::AcceptLoss { keep, restore } => self.accept_loss(keep, restore),
            Step::Rebuild {} => self.rebuild(),
        }
        if Effect::of(step)
            .map(|effect| format!("{effect:?}"))
            .is_some_and(|name| self.effects.get(&name) == before.get(&name))
        {
            self.remarks.push(format!("{step}: found nothing to do, or did not succeed"));
        }
        if !is_ordinary {
            self.ordinary_since = self.senders.iter().map(Sender::paused_until).fold(self.now(), i64::max);
        }
        self.step = None;
        self.pass(10);
        self.settle();
    }

    /// Checks all namespaces after the cluster has recovered, and again after all nodes have lost power.
    fn finish(&mut self) {
        for ns in self.existing() {
            self.find_recordings(&ns);
        }
        for loses_power in [false, true] {
            if loses_power && self.is_running() {
                let restart = |node| [(0, Action::PowerOff(node)), (0, Action::Start(node))];
                self.inject((0..self.cluster.nodes).flat_map(restart).collect());
            }
            self.recover();
            self.await_cold_tier();
            for ns in self.existing() {
                let mut outcome = Ok(());
                if !self.await_that(|driver| {
                    outcome = driver.read(&ns);
                    outcome.is_ok()
                }) {
                    self.stalls(format!("`{ns}` cannot be read: {outcome:?}"));
                }
            }
        }
        self.count_if(
            self.outside.fragments.load(std::sync::atomic::Ordering::Relaxed) > 0,
            Effect::Fragment,
        );
    }

    /// Ends all faults, and waits until the replicas are equal.
    pub fn recover(&mut self) {
        self.world.heal();
        self.put_back(i64::MAX);
        self.faults_end_ms = self.world.env.schedule.now_ms();
        self.await_that(|driver| driver.senders.iter().all(Sender::is_idle));
        self.remove_senders();
        self.ordinary_since = self.now();
        self.await_jobs();
        if !self.await_that(|driver| unequal(&driver.world).is_none()) && self.is_running() {
            // Rules go on writing. A replica that refuses their series at its limit always lacks the newest samples.
            let newest = TimeRange::new(self.now() - MINUTE, self.now());
            if let Some(difference) = unequal_outside(&self.world, Some(newest)) {
                self.world.env.violated(Check::Convergence, difference);
            }
        }
        self.settle();
    }

    /// Returns the true Unix time.
    pub fn now(&self) -> i64 {
        self.outside.unix_ms(self.world.env.schedule.now_ms())
    }

    /// Converts a true Unix time since which no time was skipped to the time of the schedule.
    pub fn scheduled_ms(&self, time: i64) -> u64 {
        self.world.env.schedule.now_ms().saturating_sub((self.now() - time) as u64)
    }

    pub fn is_running(&self) -> bool {
        self.world.env.violation.is_none()
    }

    /// Runs the world, the senders and the observers for `ms`.
    pub fn pass(&mut self, ms: i64) {
        let end = self.now() + ms;
        while self.is_running() && self.now() < end {
            self.world.run_for((end - self.now()).min(50) as u64);
            if let Some((_, view)) =
                self.world.env.newest.as_ref().filter(|(_, view)| !Arc::ptr_eq(view, &self.view))
            {
                self.view = view.clone();
                self.follow_settings();
                self.follow_jobs();
            }
            self.follow_cold();
            // A node that is leaving still answers requests.
            let mut processes = self.world.slots.iter().filter_map(|slot| slot.process.as_ref());
            if processes.any(|process| process.clock().doubt().is_some()) {
                self.doubted_at = self.now();
            }
            if self.world.env.schedule.now_ms() <= self.faults_end_ms || self.is_moving() {
                self.disturb();
            }
            self.run_senders();
        }
    }

    /// Passes time until the condition holds. Returns false if it still does not hold long after the faults.
    pub fn await_that(&mut self, mut holds: impl FnMut(&mut Driver) -> bool) -> bool {
        let end_ms = self.faults_end_ms.max(self.world.env.schedule.now_ms()) + PATIENCE as u64;
        while self.is_running() && self.world.env.schedule.now_ms() < end_ms {
            if holds(self) {
                return true;
            }
            // Nothing has to complete while messages keep getting lost.
            if self.world.env.schedule.now_ms() + (PATIENCE - MINUTE) as u64 > end_ms {
                self.world.env.network.heal();
            }
            self.pass(POLL);
        }
        false
    }

    /// Makes one call to a node.
    pub fn call<T: 'static, E: Into<Failure> + 'static>(
        &mut self,
        node: Machine,
        work: impl AsyncFnOnce(&Server) -> Result<T, E> + 'static,
    ) -> Result<T, Failure> {
        self.asked = node;
        let mut answer = self.world.request(node, work);
        let end = self.now() + PATIENCE;
        let result = loop {
            self.pass(10);
            match answer.try_recv() {
                Ok(result) => break result.map_err(Into::into),
                Err(TryRecvError::Empty) if self.now() > end && self.is_running() => {
                    self.stalls("a call never returns".to_owned())
                }
                Err(TryRecvError::Empty) if self.is_running() => {}
                Err(_) => break Err(Failure::Unknown("no answer".to_owned())),
            }
        };
        if self.is_running() {
            self.world.env.note(format_args!("== {node} answers {:?}", result.as_ref().map(|_| ())));
        }
        if let (Some(step), Err(Failure::Refused(why))) = (&self.step, &result) {
            self.remarks.push(format!("{step}: {why}"));
            self.remarks.dedup();
        }
        result
    }

    /// Tries one node after the other until the call succeeds or is refused. `work` gets an id for its command.
    pub fn insist<T: 'static, E: Into<Failure> + 'static>(
        &mut self,
        work: impl AsyncFnOnce(&Server, Option<&[u8]>) -> Result<T, E> + Clone + 'static,
    ) -> Result<T, Failure> {
        let id = self.now().to_le_bytes();
        let mut result = Err(Failure::Unknown("the history has ended".to_owned()));
        let mut failures = 0;
        let is_answered = self.await_that(|driver| {
            let work = work.clone();
            result = driver.call((driver.node + failures) % driver.cluster.nodes, async move |server| {
                work(server, Some(&id)).await
            });
            let is_temporary = result.as_ref().is_err_and(Failure::is_temporary);
            failures += usize::from(is_temporary);
            !is_temporary
        });
        match result {
            Err(Failure::Unknown(ref why)) if !is_answered => self.stalls(why.clone()),
            Err(ref failure) if !is_answered => self.stalls(format!("{failure:?}")),
            Err(Failure::Refused(why)) if failures > 0 => {
                self.pass(LATE_COMMIT);
                return Err(Failure::Unknown(why));
            }
            _ => {}
        }
        result
    }

    /// Returns the circumstances of a read that `began` at some time and has just ended.
    pub fn circumstances(&self, began: i64) -> Read {
        let may_hide = self.world.env.misled_ms >= Some(self.scheduled_ms(began));
        Read { began, ended: self.now(), may_show_expired: may_hide || self.doubted_at >= began, may_hide }
    }

    pub fn count(&mut self, name: String) {
        *self.effects.entry(name).or_default() += 1;
    }

    pub fn count_if(&mut self, took_effect: bool, effect: Effect) {
        if took_effect {
            self.count(format!("{effect:?}"));
        }
    }

    /// Counts a state, which may be seen any number of times.
    pub fn count_once(&mut self, is_seen: bool, effect: Effect) {
        if is_seen {
            self.effects.insert(format!("{effect:?}"), 1);
        }
    }

    /// Counts a check, and reports `problem` unless it `holds`.
    pub fn expect(&mut self, holds: bool, problem: Problem, message: impl FnOnce() -> String) {
        self.count(format!("check {:?}", problem.check()));
        if !holds {
            self.report(Finding { problem, message: message() });
        }
    }

    pub fn report(&mut self, finding: Finding) {
        if self.is_running() {
            self.world
                .env
                .violated(finding.problem.check(), format!("{:?}: {}", finding.problem, finding.message));
            self.problem = Some(finding.problem);
        }
    }

    /// Reports that something has not completed long after the faults.
    pub fn stalls(&mut self, message: String) {
        if self.is_running() {
            self.world.env.violated(Check::Liveness, format!("{:?}: {message}", self.step));
        }
    }
}
