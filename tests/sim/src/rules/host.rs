//! A stand-in for `rules::ruler`, and the senders. It reads and writes through the node, as `database` does.

use super::START_MS;
use super::scene::{Scene, Wrong};
use crate::checks::Check;
use crate::node::{Host, Process};
use crate::program::queries::evaluate;
use cluster_core::quorum::Consistency;
use cluster_node::Node;
use cluster_node::performer::Performer;
use model::{Account, Batch, BatchSeries, Clock, Source, Timestamp};
use query::{Answer, Engine, Point};
use rules::report::GroupReport;
use rules::{Failure, Group, Notification, Options, Read, Role, Runner, Sample};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Interval at which a node checks its role.
const REFRESH_MS: u64 = 250;
/// Interval at which the senders try each node.
const SEND_MS: u64 = 2_000;
/// Maximum time that a notification spends in the node's queue.
const NOTIFY_MS: u64 = 200;

#[derive(Clone)]
pub(super) struct Ruler {
    host: Host,
    node: Arc<Node>,
    clock: Clock,
    scene: Rc<RefCell<Scene>>,
    options: Options,
    /// Whether this task evaluates the group with the alerts.
    has_alerts: bool,
}

impl Process {
    fn ruler(&self, scene: Rc<RefCell<Scene>>) -> Option<Ruler> {
        let options = Options {
            query_offset_ms: 0,
            catch_up_ms: 3_600_000,
            external_url: String::new(),
            external_labels: Default::default(),
        };
        let (host, node, clock) = (self.host.clone(), self.node()?.clone(), self.clock().clone());
        Some(Ruler { host, node, clock, scene, options, has_alerts: false })
    }

    /// Starts the tasks of a node that has begun to serve.
    pub fn start_rules(&mut self, scene: Rc<RefCell<Scene>>) {
        let groups = scene.borrow().groups.clone();
        let Some(ruler) = self.ruler(scene) else { return };
        for (index, group) in groups.into_iter().enumerate() {
            self.spawn(Ruler { has_alerts: index == 0, ..ruler.clone() }.follow(group));
        }
        self.spawn(ruler.clone().send());
        self.spawn(ruler.deliver());
    }

    /// Starts a task that stores the [`Scene::verdict`].
    pub(super) fn check_rules(&mut self, scene: Rc<RefCell<Scene>>) {
        let Some(ruler) = self.ruler(scene) else { return };
        self.spawn(async move {
            let verdict = super::scene::check_history(&ruler.scene, &ruler).await;
            ruler.scene.borrow_mut().verdict = Some(verdict);
        });
    }
}

impl Ruler {
    async fn sleep(&self, ms: u64) {
        self.host.wake_at((self.host.now_ms() + ms).max(START_MS)).await;
    }

    fn with_node<T>(&self, change: impl FnOnce(&mut super::scene::Node) -> T) -> T {
        change(&mut self.scene.borrow_mut().nodes[self.host.machine()])
    }

    /// Evaluates a group whenever this node's role requires it.
    async fn follow(self, group: Arc<Group>) {
        let (started_ms, mut runner) = (self.clock.now().0, None);
        loop {
            self.sleep(REFRESH_MS).await;
            let (view, now_ms) = (self.node.view(), self.clock.now().0);
            let Some(role) = Role::of(&group, view.me.0, &cluster_core::rules::peers(&view)) else {
                runner = None;
                continue;
            };
            let runner = runner.get_or_insert_with(|| Runner::new(group.clone(), started_ms, now_ms));
            if now_ms < runner.due_ms(role) {
                continue;
            }
            self.with_node(|node| node.note_run(self.has_alerts, Some(role)));
            let counts = runner.run(&self, role).await;
            self.with_node(|node| node.note_run(self.has_alerts, None));
            let GroupReport { problem, turns_missed, .. } = runner.report().unwrap_or_default();
            let (name, behind) = (group.name.clone(), &mut self.scene.borrow_mut().behind);
            match (role, problem.is_some() || turns_missed > 0) {
                (Role::Owner, true) => drop(behind.insert(name.clone())),
                (Role::Owner, false) => drop(behind.remove(&name)),
                (Role::Standby, _) => {}
            }
            self.host.later(move |_, out| {
                out.note(format_args!("ran {name} as {role:?}: {counts:?} {problem:?}"))
            });
        }
    }

    /// Writes the senders' backlog. Any node may do so, as behind a load balancer.
    async fn send(self) {
        loop {
            self.sleep(SEND_MS).await;
            let Some((until_ms, samples)) = self.scene.borrow().backlog(self.host.now_ms()) else { continue };
            if self.store(&samples).await.is_ok() {
                self.scene.borrow_mut().note_delivered(until_ms);
            }
        }
    }

    /// Passes queued notifications to the Alertmanager. Those of a node that was killed are lost.
    async fn deliver(self) {
        self.with_node(|node| (node.outbox, node.role, node.calls) = Default::default());
        loop {
            self.sleep(NOTIFY_MS).await;
            for sent in self.with_node(|node| std::mem::take(&mut node.outbox)) {
                let text = format!("notifies {sent:?}");
                let received: Result<(), Wrong> = self.scene.borrow_mut().receive(sent, self.host.now_ms());
                self.host.later(move |_, out| match received {
                    Ok(()) => out.note(format_args!("{text}")),
                    Err((check, why)) => out.violated(check, format_args!("{text}: {why}")),
                });
            }
        }
    }

    /// Counts a read or a write of the rules, and refuses some while the node is overloaded.
    fn admit(&self) -> Result<(), Failure> {
        let is_refused = self.scene.borrow_mut().note_call(self.host.machine(), self.has_alerts);
        if is_refused { Err(Failure::Temporary("overloaded".to_owned())) } else { Ok(()) }
    }

    async fn store(&self, samples: &[Sample]) -> Result<(), Failure> {
        let (mut batch, key) = (Batch::default(), self.node.view().key);
        for Sample { labels, at_ms, point } in samples {
            let Point::Float(value) = point else { unreachable!("BUG: a rule records a histogram") };
            batch.series.push(BatchSeries {
                id: key.id(labels.as_bytes()),
                checked: true,
                labels_at: batch.bytes.len() as u32,
                labels_len: labels.as_bytes().len() as u32,
                floats_at: batch.timestamps.len() as u32,
                floats_len: 1,
                histograms_at: 0,
                histograms_len: 0,
            });
            batch.bytes.extend_from_slice(labels.as_bytes());
            batch.timestamps.push(*at_ms);
            batch.values.push(value.to_bits());
        }
        let appended =
            self.node.begin_write(Some(Consistency::Majority), &Arc::new(batch), None).append(None)?;
        appended.durable.await?;
        if !appended.rejected.is_empty() {
            self.host
                .later(|_, out| out.violated(Check::Recordings, format_args!("rejects samples of rules")));
        }
        Ok(())
    }
}

impl rules::Host for Ruler {
    fn options(&self) -> &Options {
        &self.options
    }

    fn now_ms(&self) -> i64 {
        self.clock.now().0
    }

    fn groups(&self) -> Vec<Arc<Group>> {
        self.scene.borrow().groups.to_vec()
    }

    fn account(&self) -> Account {
        Account::default()
    }

    async fn query(&self, expr: &str, read: Read) -> Result<Answer, Failure> {
        self.admit()?;
        let (engine, params) = (Engine::new(Default::default()), Default::default());
        let run = |source: &dyn Source| match read {
            Read::Instant(at_ms) | Read::Stored(at_ms) => {
                engine.instant(source, expr, Timestamp(at_ms), &params)
            }
            Read::Steps { range, step_ms } => {
                engine.range(source, expr, range.min, range.max, step_ms, &params)
            }
        };
        Ok(evaluate(&self.host, &self.node, run).await?.expect("BUG: a query of the scenario is invalid"))
    }

    /// A write that is refused has stored half of its samples.
    async fn write(&self, samples: &[Sample]) -> Result<(), Failure> {
        let (admitted, mut samples) = (self.admit(), samples.to_vec());
        // Stale markers come in the order of a hash set.
        let is_stale =
            |sample: &Sample| matches!(sample.point, Point::Float(value) if model::value::is_stale(value));
        for markers in samples.chunk_by_mut(|a, b| is_stale(a) && is_stale(b)) {
            markers.sort_by(|a, b| (&a.labels, a.at_ms).cmp(&(&b.labels, b.at_ms)));
        }
        let stored = &samples[..if admitted.is_ok() { samples.len() } else { samples.len() / 2 }];
        if !stored.is_empty() {
            self.store(stored).await?;
            self.scene.borrow_mut().note_stored(stored);
        }
        admitted
    }

    async fn write_state(&self, samples: &[Sample]) -> Result<(), Failure> {
        let written = self.write(samples).await;
        // A checkpoint is a single sample.
        if samples.len() > 1 {
            self.with_node(|node| node.has_lost_state = written.is_err());
        }
        written
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.with_node(|node| node.outbox.extend(notifications));
    }
}
