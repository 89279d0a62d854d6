//! Takes the [steps](super::steps) that remove data, for the leader's loop and for a purge.
//!
//! Storage applies only the longest retention by itself. Reads hide other expired samples at once, and deletions remove
//! them later, so that all replicas stay equal. [`cluster_core::expiry`] has the grace period.

use super::expiry;
use super::steps::{Mode, Order, Progress, STAGES, Stage, Step, Wait};
use crate::Error;
use crate::namespace::{Catalog, Namespace, NamespaceId, is_replicated};
use crate::read::Queries;
use crate::read::survey::Reclaim;
use crate::resources::Environment;
use crate::write::Pipeline;
use cluster_core::expiry::Pacer;
use cluster_core::placement::NodeId;
use cluster_core::state::Command;
use cluster_node::Task;
use model::{Deletion, Lane, namespace};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between attempts to replace samples.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The result of one pass through the stages.
#[derive(Default)]
pub(super) struct Pass {
    /// The deletions of each namespace. The caller commits them.
    pub deletions: BTreeMap<String, Vec<Deletion>>,
    /// The rollups that the loop runs beside its later passes. A purge has awaited them.
    rollups: Vec<(Arc<Namespace>, Order)>,
    pub waits: Vec<(String, Stage, Wait)>,
    /// Messages about steps that have failed or are overdue.
    pub problems: Vec<String>,
}

pub struct Retention {
    pub(super) env: Arc<Environment>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) queries: Arc<Queries>,
    pub(super) writes: Arc<Pipeline>,
    /// The warnings about hidden data, after their causes.
    pub(super) warning: Mutex<Option<(super::shortened::Causes, Vec<api::Problem>)>>,
}

impl Retention {
    pub(crate) fn new(
        env: Arc<Environment>,
        catalog: Arc<Catalog>,
        queries: Arc<Queries>,
        writes: Arc<Pipeline>,
    ) -> Arc<Retention> {
        for namespace in &catalog.snapshot().namespaces {
            namespace.tenant.predates_start.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        let retention = Arc::new(Retention { env, catalog, queries, writes, warning: Mutex::default() });
        retention.answer_peers();
        retention
    }

    pub(crate) fn apply_size_limit(&self) {
        let view = self.env.cluster.view();
        self.env.engine.set_replicated(is_replicated(&view));
        self.env.engine.set_size_limit(self.env.settings().size_limit(&view));
    }

    /// Deletes expired rows on all nodes.
    pub(crate) async fn expire(&self, expiries: Vec<Deletion>) -> Result<(), Error> {
        assert!(expiries.iter().all(Deletion::is_expiry), "BUG: an expiry would delete like a client");
        let deletions = expiry::combine(expiries);
        self.env.cluster.delete_all(&deletions).await?;
        for deletion in deletions.iter().filter(|one| Lane::of(one.range) == Lane::Samples) {
            let before = common::time::print_rfc3339(deletion.range.max.0.saturating_add(1));
            tracing::info!(rules = deletion.selectors.len(), before, "deleted expired samples");
        }
        Ok(())
    }

    /// Returns the deletion of the oldest samples of all namespaces, if this replica is over its size limit.
    pub(crate) fn size_expiry(&self) -> Option<Deletion> {
        let view = self.env.cluster.view();
        let applies = self.env.settings().size_limit(&view).is_some() && is_replicated(&view);
        Some(Deletion::expiry(vec![vec![namespace::any()]], applies.then(|| self.env.engine.size_excess())??))
    }

    /// Takes the steps of the chosen namespaces. All of them finish a stage together, so that they share its proofs.
    /// A purge tells `peers` to summarize.
    pub(super) async fn take_steps(
        self: &Arc<Self>,
        order: Order,
        is_chosen: impl Fn(&Namespace) -> bool,
        peers: &[NodeId],
    ) -> Result<Pass, Error> {
        let mut pass = Pass::default();
        let mut are_tiers_complete = true;
        let has_summaries =
            self.catalog.snapshot().namespaces.iter().any(|one| is_chosen(one) && one.horizon.is_some());
        for stage in STAGES {
            match (stage, order.mode) {
                (Stage::MoveHorizon, Mode::Purge) if has_summaries => {
                    let summarize = Reclaim { summarizes: true, ..Reclaim::default() };
                    // A failure only keeps the data that lacks summaries.
                    let _ = self.reclaim_on(peers, summarize, &mut Vec::new()).await;
                }
                (Stage::DeleteSamples, Mode::Grace { ending: None }) => break,
                (Stage::DeleteSamples, mode) if has_summaries || mode != Mode::Purge => {
                    are_tiers_complete = self.are_tiers_complete().await?;
                    // A longer retention may just have been committed.
                    self.env.cluster.catch_up().await?;
                }
                _ => {}
            }
            let snapshot = self.catalog.snapshot();
            let mut horizons = BTreeMap::new();
            for namespace in snapshot.namespaces.iter().filter(|one| is_chosen(one)) {
                let name = namespace.name().to_owned();
                match order.next(&snapshot.view, namespace, Progress { stage, are_tiers_complete }) {
                    Ok(None) => {}
                    Ok(Some(Step::RollUp(order))) if order.mode == Mode::Purge => {
                        if let Err(error) = Box::pin(self.roll_up(namespace, order)).await {
                            pass.problems.push(format!("some raw samples of `{name}` are kept, because their rollup has failed: {error}"));
                        }
                    }
                    Ok(Some(Step::RollUp(order))) => pass.rollups.push((namespace.clone(), order)),
                    Ok(Some(Step::MoveHorizon(to))) => drop(horizons.insert(name, to)),
                    Ok(Some(Step::Delete(hidden))) => pass.deletions.entry(name).or_default().extend(hidden),
                    Err(wait) => pass.waits.push((name, stage, wait)),
                }
            }
            match self.move_horizons(&snapshot.view, horizons, &mut pass).await {
                Err(error) if order.mode != Mode::Purge => pass.problems.push(error.to_string()),
                outcome => outcome?,
            }
        }
        Ok(pass)
    }

    /// Applies the size limit on every node. The leader also counts the grace period, and takes the steps that are due.
    pub(crate) async fn remove_old_data(self: Arc<Self>) {
        let mut leader = Leader::default();
        loop {
            self.env.sleep(POLL_INTERVAL).await;
            let by_size = self.expire(self.size_expiry().into_iter().collect()).await;
            let problems = match by_size.and(self.lead(&mut leader).await) {
                Ok(None) => continue,
                Ok(Some(problems)) => problems,
                Err(error) => vec![error.to_string()],
            };
            for problem in problems.iter().filter(|one| !leader.logged.contains(one)) {
                tracing::warn!("expired samples are kept for now: {problem}");
            }
            leader.logged = problems;
        }
    }

    /// Returns the problems of a pass, if one was due.
    async fn lead(self: &Arc<Self>, leader: &mut Leader) -> Result<Option<Vec<String>>, Error> {
        let snapshot = self.catalog.snapshot();
        let view = &snapshot.view;
        let clock = self.env.clock();
        let leads = view.leader == Some(view.me);
        leader.rollups.retain(|_, task| leads && !task.is_finished());
        let longest_ms = view.retention_ms().unwrap_or(i64::MAX);
        let needs_rounds = |one: &Arc<Namespace>| {
            one.config.rollup_rules().next().is_some() || !expiry::at(one, longest_ms, 0).is_empty()
        };
        let now_ms = clock.cut_off(Some(0)).filter(|_| leads && snapshot.namespaces.iter().any(needs_rounds));
        let grace = self.env.settings().retention_grace;
        let grace_ms = common::time::millis(grace).unsigned_abs();
        let mut tick = leader.pacer.next(view.details.round.as_ref(), now_ms, clock.running_ms(), grace_ms);
        let end = tick.as_ref().filter(|tick| tick.ends);
        let mut problems = None;
        if end.is_some() || leads && self.env.now() >= leader.passed_at + (grace / 24).min(INTERVAL_MAX) {
            leader.passed_at = self.env.now();
            let mode = Mode::Grace { ending: end.map(|end| end.after) };
            let order = Order { mode, now_ms: end.map_or(clock.now().0, |end| end.now_ms) };
            let Pass { deletions, rollups, waits, problems: mut all } =
                self.take_steps(order, |_| true, &[]).await?;
            for (namespace, order) in rollups {
                leader
                    .rollups
                    .entry(namespace.id.clone())
                    .or_insert_with(|| self.spawn_rollups(namespace, order));
            }
            self.expire(deletions.into_values().flatten().collect()).await?;
            let postpones =
                waits.iter().any(|one| (one.1, one.2) == (Stage::DeleteSummaries, Wait::Summaries));
            tick.iter_mut().for_each(|tick| tick.postpones = postpones);
            all.extend(postpones.then(|| {
                "no majority of copies has made the coarser tiers from the expired summaries".to_owned()
            }));
            problems = Some(all);
        }
        if let Some(step) = tick {
            self.env.cluster.propose(Command::AdvanceExpiry { step }).await?;
        }
        Ok(problems)
    }
}

/// The state of the loop.
#[derive(Default)]
struct Leader {
    pacer: Pacer,
    rollups: BTreeMap<NamespaceId, Task>,
    /// The running time of the last pass.
    passed_at: Duration,
    logged: Vec<String>,
}
