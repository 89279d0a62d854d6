//! The steps that disturb the cluster: skipped time, faults, moves and disasters.

use super::driver::{Driver, Effect, start};
use super::reference::{DAY, Fate, RAW, SECOND};
use crate::availability::Part;
use crate::faults::Action;
use crate::machine::EPOCH_MS;
use crate::network::Machine;
use crate::swarm::{Departure, FaultKind, How};
use crate::world::Event;
use std::collections::BTreeSet;

/// Time after which a clock that has jumped is corrected.
const JUMP_MS: u64 = 10_000;
/// Maximum time for which a node that is replaced can be cut off.
const BANISHED_MS: u64 = 25_000;

impl Driver {
    /// Records a disturbance. The samples that only a node's memory holds for a standby may be lost.
    pub fn disturb(&mut self) {
        let now = self.now();
        if self.is_calm_for(SECOND) {
            for tenant in self.tenants.values_mut() {
                tenant.model.revise(|_, promise| promise.since <= now);
            }
        }
        self.disturbed_ms = Some(self.world.env.schedule.now_ms());
    }

    pub fn is_calm_for(&self, ms: i64) -> bool {
        !self.cluster.rough
            && self.disturbed_ms.is_none_or(|at_ms| at_ms + ms as u64 <= self.world.env.schedule.now_ms())
    }

    pub fn is_moving(&self) -> bool {
        let is_replacing = self.world.coming() > 0 || self.view.nodes.len() != self.cluster.nodes;
        is_replacing || self.view.placement.moving().next().is_some()
    }

    pub fn skip(&mut self, ms: i64) {
        // A job renews its lock by a timer, so skipping time would expire the lock under it.
        self.await_jobs();
        self.disturb();
        self.world.skip(ms as u64);
        self.skipped_at = self.now();
        self.pass(6 * SECOND);
    }

    /// Schedules actions, each after its delay.
    pub fn inject(&mut self, actions: Vec<(u64, Action)>) {
        self.disturb();
        for (delay_ms, action) in actions {
            self.faults_end_ms = self.faults_end_ms.max(self.world.env.schedule.now_ms() + delay_ms);
            match delay_ms {
                0 => self.world.act(action),
                _ => self.world.env.schedule.after(delay_ms, Event::Act(action)),
            }
        }
    }

    pub fn fault(&mut self, kind: FaultKind, node: Machine, variant: u64) {
        let mut actions = self.world.faults.draw_from(variant, kind, node);
        if let [(_, Action::Jump(node, by_ms))] = actions[..] {
            actions.push((JUMP_MS, Action::Jump(node, -by_ms)));
        }
        if !actions.is_empty() {
            self.count(format!("fault {kind:?}"));
        }
        self.inject(actions);
    }

    pub fn flush(&mut self, only: Option<Machine>) {
        for node in (0..self.cluster.nodes).filter(|node| only.is_none_or(|only| only == *node)) {
            self.world.with(node, |process, _| drop(process.replica().map(|engine| engine.flush_all())));
        }
    }

    pub fn replace(&mut self, machine: Machine, how: How) {
        let is_safe = self.world.env.tenants[machine].is_some_and(|node| self.world.can_spare(&[node], how));
        if is_safe && !self.world.coming.contains(&machine) {
            let departures = &mut self.world.env.swarm.departures;
            departures.push(Departure { at_ms: 0, machines: vec![machine], how, instead: vec![machine] });
            let depart = Action::Depart(departures.len() - 1);
            self.inject(vec![(0, depart)]);
            self.faults_end_ms += if how == How::Banished { BANISHED_MS } else { 0 };
            self.count_if(true, Effect::Replacement);
        }
    }

    pub fn replicate(&mut self, factor: u8) {
        let before = self.view.replication_factor;
        self.inject(vec![(0, Action::Replicate(factor))]);
        self.pass(SECOND);
        self.count_if(self.view.replication_factor != before, Effect::Replication);
    }

    pub fn accept_loss(&mut self, keep: usize, restores: bool) {
        let victims = keep.max(1)..self.cluster.nodes;
        // Changes of the control plane that only the victims know would be lost too, which the model does not cover.
        self.await_that(|driver| {
            driver.world.env.schedule.now_ms() > driver.faults_end_ms
                && !driver.is_moving()
                && driver.view.voters.len() >= driver.cluster.nodes.min(3)
        });
        self.await_jobs();
        let knows_all = |driver: &mut Driver| {
            let views = driver.world.processes().filter_map(|(_, process)| process.view());
            views
                .filter(|view| {
                    view.epoch() == driver.view.epoch()
                        && view.details == driver.view.details
                        && view.namespaces == driver.view.namespaces
                })
                .count()
                == driver.cluster.nodes
        };
        if victims.len() <= keep || !self.view.has_data || !self.await_that(knows_all) {
            return;
        }
        let lost: Vec<_> = victims.clone().filter_map(|machine| self.world.env.tenants[machine]).collect();
        let nodes = Some(lost.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        self.world.env.abandoned.extend(lost);
        self.world.coming.extend(victims.clone());
        victims.clone().for_each(|machine| self.world.wipe(machine));
        let ask = |driver: &mut Driver, dry_run| {
            let mut answer = None;
            driver.await_that(|driver| {
                let request = api::AcceptLoss { nodes: nodes.clone(), dry_run };
                answer =
                    Some(driver.call(0, async move |server| server.db.cluster.accept_loss(&request).await));
                matches!(answer, Some(Ok(_)))
            });
            answer?.map_err(|why| driver.stalls(format!("{why:?}"))).ok()
        };
        let Some(plan) = ask(self, true) else { return };
        let shards = plan.shards.iter().filter(|shard| shard.may_lack_samples);
        let from = shards.map(|shard| shard.from_ms.unwrap_or(i64::MIN)).min().unwrap_or(i64::MAX);
        let before = self.tenants.clone();
        for tenant in self.tenants.values_mut() {
            // As `docs/operate/losses.md` says, samples that are over two days old are compared only daily.
            let lag = |time| if time < from.saturating_sub(2 * DAY) { DAY } else { 0 };
            tenant.model.revise(|(_, time), promise| time.max(promise.since + lag(time)) < from);
        }
        ask(self, false);
        victims.for_each(|machine| self.world.enter(machine));
        self.count_if(true, Effect::AcceptedLoss);
        let mut taken = BTreeSet::new();
        for (ns, before) in before {
            let Ok((found, read)) = self.scan(&ns, 0) else { continue };
            for (key, sample) in &mut self.model(&ns).samples {
                let owed = before
                    .model
                    .owed(*key, read)
                    .filter(|promise| promise.forms.contains_key(&RAW) && !key.0.is_shadow());
                if let (Fate::May, Some(promise), None) = (&sample.fate, owed, found.get(key)) {
                    sample.fate = Fate::Lost(promise.clone());
                    taken.insert((ns.clone(), *key));
                }
            }
        }
        if let Some(request) = plan.restore.filter(|_| restores) {
            self.fill_gaps(request, from, &taken);
        }
    }

    pub fn rebuild(&mut self) {
        self.await_jobs();
        let (mut world, view) = start(self.cluster, &self.outside, (self.now() - EPOCH_MS) as u64, false);
        std::mem::swap(&mut world.env.trace, &mut self.world.env.trace);
        world.env.violation = self.world.env.violation.take().or(world.env.violation);
        self.world = world;
        // The requests in flight were sent to the destroyed nodes.
        for node in 0..self.cluster.nodes {
            self.world.env.failures.note(Part::Process(node), self.world.env.schedule.now_ms());
        }
        self.view = view;
        self.faults_end_ms = 0;
        self.disturbed_ms = Some(0);
        self.undo = None;
        for (ns, tenant) in std::mem::take(&mut self.tenants) {
            // A restore may bring these series back.
            self.tenant(&ns).has_own_series = tenant.has_own_series;
            self.tenant(&ns).may_have_groups = tenant.may_have_groups;
            self.tenant(&ns).may_have_former_groups = tenant.may_have_former_groups;
            self.tenant(&ns).scrapes = tenant.scrapes;
        }
        self.follow_settings();
        self.count_if(true, Effect::Rebuild);
    }
}
