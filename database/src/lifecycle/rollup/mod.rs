//! Replaces old raw samples with the groups of their rollups. The leader does it, and so does any node for a purge.
//!
//! Invariant: every change of the control state is conditional on the fingerprint under which its data was read. Several
//! nodes may therefore work at once, and a node may stop at any point.

mod step;

use super::Retention;
use crate::Error;
use crate::namespace::{Namespace, NamespaceId};
use cluster_node::Task;
use model::rollup::Rule;
use std::collections::BTreeMap;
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

/// The plan that all steps of one run follow.
#[derive(Clone, Copy)]
struct Run<'a> {
    namespace: &'a Namespace,
    time_ms: i64,
    is_purge: bool,
}

impl Retention {
    /// Runs the rollups of each namespace in its own task, while this node leads.
    pub(crate) async fn run_rollups(self: Arc<Self>) {
        let mut tasks = BTreeMap::<NamespaceId, Task>::new();
        loop {
            self.env.sleep(self.horizon_interval()).await;
            let snapshot = self.catalog.snapshot();
            let leads = snapshot.view.leader == Some(snapshot.view.me);
            let mut before = std::mem::take(&mut tasks);
            for namespace in
                snapshot.namespaces.iter().filter(|one| leads && one.config.rollup_rules().next().is_some())
            {
                let start = || {
                    let owned = Arc::new((self.clone(), namespace.id.clone()));
                    self.env.task(self.env.supervised("rollups", &owned, |owned| async move {
                        owned.0.follow_rollups(&owned.1).await
                    }))
                };
                tasks.insert(namespace.id.clone(), before.remove(&namespace.id).unwrap_or_else(start));
            }
        }
    }

    async fn follow_rollups(self: &Arc<Self>, id: &NamespaceId) {
        loop {
            let snapshot = self.catalog.snapshot();
            let Some(namespace) = snapshot.get(&id.name).filter(|one| one.id == *id) else { return };
            let is_held = snapshot.view.backup_holds_horizons(self.env.clock().now().0);
            let round = snapshot.view.details.round.as_ref().filter(|_| !is_held);
            let outcome = match round.and_then(|round| round.expired_at(&id.name)) {
                Some(time_ms) => self.roll_up(namespace, time_ms, false).await,
                None => Ok(()),
            };
            let failure = outcome.err().map(|error| error.to_string());
            {
                let known = &mut namespace.tenant.rollups.lock().failure;
                if let Some(error) =
                    failure.as_ref().filter(|error| known.as_ref().is_none_or(|(_, known)| known != *error))
                {
                    tracing::warn!(
                        namespace = &*id.name,
                        error,
                        "raw samples are kept for now, because their rollup fails"
                    );
                }
                *known =
                    failure.map(|error| (known.as_ref().map_or(self.env.now(), |(since, _)| *since), error));
            }
            self.env.sleep(self.horizon_interval()).await;
        }
    }

    /// Returns the text of the condition. Clients without credentials can read it, so it names no metric.
    pub(crate) fn failing_rollups(&self) -> Option<String> {
        let snapshot = self.catalog.snapshot();
        let is_failing = |one: &&Arc<Namespace>| {
            one.config.rollup_rules().next().is_some()
                && one
                    .tenant
                    .rollups
                    .lock()
                    .failure
                    .as_ref()
                    .is_some_and(|(since, _)| self.env.now() >= *since + FAILING_AFTER)
        };
        let count = snapshot.namespaces.iter().filter(is_failing).count();
        (count > 0 && snapshot.view.leader == Some(snapshot.view.me)).then(|| {
            format!("the rollups of {count} of {} namespaces fail, so raw samples stay past their `keep_raw`; this node's log has the cause", snapshot.namespaces.len())
        })
    }

    /// Replaces the raw samples that are due at `time_ms`, as long as the settings are those of `namespace`. A purge
    /// also forgets the former rules that have no groups left.
    pub(super) async fn roll_up(
        self: &Arc<Self>,
        namespace: &Namespace,
        time_ms: i64,
        is_purge: bool,
    ) -> Result<(), Error> {
        let rules = &namespace.config.rollups;
        let due =
            Vec::from_iter(rules.iter().filter_map(|one| Some((one.rule.id.clone(), one.due(time_ms)?))));
        let fingerprint = self.env.cluster.view().fingerprint(namespace.name());
        let is_finished = {
            let status = namespace.tenant.rollups.lock();
            status.finished == due && status.fingerprint == fingerprint
        };
        if is_finished && !is_purge {
            return Ok(());
        }
        let run = Run { namespace, time_ms, is_purge };
        while self.with_step(run, Work::Recover).await? {}
        let mut outcome = Ok(());
        for setting in rules {
            let Some(due) = setting.due(time_ms) else { continue };
            let advanced = async {
                for count in 1.. {
                    if !self.with_step(run, Work::Advance { rule: &setting.rule, due }).await? {
                        break;
                    }
                    if count % STEPS_PER_DELETION == 0 {
                        self.delete_obsolete(run).await?;
                    }
                }
                Ok(())
            };
            // A rule that fails does not hold up the others.
            outcome = outcome.and(advanced.await);
        }
        outcome.and(self.delete_obsolete(run).await)?;
        let mut status = namespace.tenant.rollups.lock();
        status.finished = due;
        status.fingerprint = fingerprint;
        Ok(())
    }

    async fn delete_obsolete(self: &Arc<Self>, run: Run<'_>) -> Result<(), Error> {
        while self.with_step(run, Work::CleanUp).await? {}
        Ok(())
    }

    /// Runs `work` under the current state, and again if that changes meanwhile. Returns whether it changed anything.
    async fn with_step(self: &Arc<Self>, run: Run<'_>, work: Work<'_>) -> Result<bool, Error> {
        let mut conflicts = 0;
        loop {
            let step = Step::begin(self, run).await?;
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

impl Namespace {
    /// Returns the time up to which summaries may replace samples, because no rollup still needs them.
    pub(super) fn released_by_rollups(&self) -> i64 {
        let status = self.tenant.rollups.lock();
        let finished = |id: &String| {
            status.finished.iter().find(|(known, _)| known == id).map_or(i64::MIN, |(_, due)| *due)
        };
        let rules = self.config.rollups.iter().filter(|one| one.keep_raw_ms.is_some());
        rules.map(|one| finished(&one.rule.id)).min().unwrap_or(i64::MAX)
    }
}
