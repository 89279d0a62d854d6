//! Replaces old raw samples with the groups of their rollups. The leader does it, and so does any node for a purge.
//!
//! Invariant: every change of the control state is conditional on the fingerprint under which its data was read. Several
//! nodes may therefore work at once, and a node may stop at any point.

mod step;

use super::Retention;
use super::steps::{Mode, Order};
use crate::Error;
use crate::namespace::Namespace;
use api::{Problem, ProblemKind};
use cluster_node::Task;
use model::rollup::Rule;
use std::sync::Arc;
use std::time::Duration;
use step::Step;

/// Maximum number of steps in a row that are repeated because the namespace has changed.
const CONFLICTS_MAX: usize = 5;
/// Number of steps after which their raw samples are deleted, although there is more to do.
const STEPS_PER_DELETION: usize = 30;
/// Duration of failures after which the status reports them.
const FAILING_AFTER: Duration = Duration::from_secs(60);

/// The work of a [`Step`].
#[derive(Clone, Copy)]
enum Work<'a> {
    Advance { rule: &'a Arc<Rule>, due: i64 },
    Recover,
    CleanUp,
}

impl Retention {
    /// Runs [`Retention::roll_up`] in a task, which records its failure.
    pub(super) fn spawn_rollups(self: &Arc<Self>, namespace: Arc<Namespace>, order: Order) -> Task {
        let owned = Arc::new((self.clone(), namespace, order));
        self.env.task(self.env.supervised("rollups", &owned, |owned| async move {
            let (retention, namespace, order) = &*owned;
            let failure = retention.roll_up(namespace, *order).await.err().map(|error| error.to_string());
            let known = &mut namespace.tenant.rollups.lock().failure;
            if let Some(error) =
                failure.as_ref().filter(|error| known.as_ref().is_none_or(|known| known.1 != **error))
            {
                let namespace = namespace.name();
                tracing::warn!(namespace, error, "raw samples are kept for now, because their rollup fails");
            }
            *known =
                failure.map(|error| (known.as_ref().map_or(retention.env.now(), |(since, _)| *since), error));
        }))
    }

    /// Returns a problem for each namespace whose rollups keep failing.
    pub(crate) fn failing_rollups(&self) -> Vec<Problem> {
        let snapshot = self.catalog.snapshot();
        let order = Order { mode: Mode::Grace { ending: None }, now_ms: self.env.clock().now().0 };
        let is_failing = |one: &&Arc<Namespace>| {
            let since = one.tenant.rollups.lock().failure.as_ref().map(|(since, _)| *since);
            since.is_some_and(|since| self.env.now() >= since + FAILING_AFTER)
                && one.config.rollup_rules().next().is_some()
                && order.replaces_at(&snapshot.view, one.name()).is_ok()
        };
        if snapshot.view.leader != Some(snapshot.view.me) {
            return Vec::new();
        }

        let describe = |one: &Arc<Namespace>| {
            let name = one.name();
            let cause = format!("the rollups of `{name}` fail, so raw samples stay past their `keep_raw`");
            Problem::new(ProblemKind::RollupsFailing, cause, "this node's log has the cause")
                .in_namespace(name)
        };
        snapshot.namespaces.iter().filter(is_failing).map(describe).collect()
    }

    /// Replaces the raw samples that `order` makes due, as long as the settings are those of `namespace`. A purge
    /// also forgets the former rules that have no groups left.
    pub(super) async fn roll_up(self: &Arc<Self>, namespace: &Namespace, order: Order) -> Result<(), Error> {
        let time_ms = order.now_ms;
        let rules = &namespace.config.rollups;
        let due =
            Vec::from_iter(rules.iter().filter_map(|one| Some((one.rule.id.clone(), one.due(time_ms)?))));
        let fingerprint = self.env.cluster.view().fingerprint(namespace.name());
        let is_finished = {
            let status = namespace.tenant.rollups.lock();
            status.finished == due && status.fingerprint == fingerprint
        };
        if is_finished && order.mode != Mode::Purge {
            return Ok(());
        }
        let step = |work| self.with_step(namespace, order, work);
        let delete_obsolete = || async {
            while step(Work::CleanUp).await? {}
            Ok::<(), Error>(())
        };
        while step(Work::Recover).await? {}
        let mut outcome = Ok(());
        for setting in rules {
            let Some(due) = setting.due(time_ms) else { continue };
            let advanced = async {
                let mut count = 0;
                while step(Work::Advance { rule: &setting.rule, due }).await? {
                    count += 1;
                    if count % STEPS_PER_DELETION == 0 {
                        delete_obsolete().await?;
                    }
                }
                Ok(())
            };
            // A rule that fails does not hold up the others.
            outcome = outcome.and(advanced.await);
        }
        outcome.and(delete_obsolete().await)?;
        let mut status = namespace.tenant.rollups.lock();
        status.finished = due;
        status.fingerprint = fingerprint;
        Ok(())
    }

    /// Runs `work` under the current state, and again if that changes meanwhile. Returns whether it changed anything.
    async fn with_step(
        self: &Arc<Self>,
        namespace: &Namespace,
        order: Order,
        work: Work<'_>,
    ) -> Result<bool, Error> {
        let mut conflicts = 0;
        loop {
            let step = Step::begin(self, namespace, order).await?;
            let outcome = match work {
                Work::Advance { rule, due } => step.advance(rule, due).await,
                Work::Recover => step.recover().await,
                Work::CleanUp => step.clean_up().await,
            };
            match outcome {
                Err(error) => {
                    self.env.cluster.catch_up().await?;
                    conflicts += 1;
                    if !step.is_outdated() || conflicts > CONFLICTS_MAX {
                        return Err(error);
                    }
                }
                outcome => return outcome,
            }
        }
    }
}
