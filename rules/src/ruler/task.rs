//! The task of one group. It runs the group's [`Runner`] whenever that is due.

use super::Ruler;
use super::host::NodeHost;
use crate::report::GroupReport;
use crate::{Ending, Group, Role, Runner};
use cluster_core::backups::Restore;
use database::{NamespaceId, Ticket, block_if};
use model::Share;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time between looks at the wall clock, which may jump.
const SLEEP_MAX_MS: i64 = 10_000;
/// Delay before the next run while the clock is doubted, or after a panic.
const RETRY: Duration = Duration::from_secs(5);

pub(super) struct Task {
    pub ruler: Arc<Ruler>,
    pub namespace: NamespaceId,
    pub assigned: watch::Receiver<(Arc<Group>, Option<Role>)>,

    pub report: Arc<Mutex<Option<GroupReport>>>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.set_report(None);
    }
}

impl Task {
    /// Runs until the group or its namespace is deleted, or the node stops.
    pub async fn run(self: Arc<Self>) {
        let Ruler { parts, env, .. } = &*self.ruler;
        let mut assigned = self.assigned.clone();
        let mut runner = None::<Runner>;
        let mut memory = self.ruler.ledger().charge(Share::Caches, 0);
        let mut known = assigned.borrow().0.clone();
        // The runner remembers nothing that was deleted before this ticket.
        let mut ticket = self.ruler.ticket(&self.namespace.name);
        while assigned.has_changed().is_ok() && !*parts.stopped.borrow() {
            let previous = std::mem::replace(&mut ticket, self.ruler.ticket(&self.namespace.name));
            if !parts.database.catalog.exists(&self.namespace) {
                return;
            }
            if let Some(runner) = runner.as_mut().filter(|_| previous.is_outdated()) {
                block_if(true, || runner.forget(|labels, time_ms| previous.is_deleted(labels, time_ms)));
            }
            let (group, role) = assigned.borrow_and_update().clone();
            if let Some(runner) = runner.as_mut().filter(|_| !Arc::ptr_eq(&group, &known)) {
                self.end(&ticket, &group, runner.update(group.clone()));
            }
            known = group.clone();
            let Some(role) = role else {
                runner = None;
                self.set_report(None);
                memory.set(0);
                // A ticket keeps later deletions in memory, so it is renewed regularly.
                env.within(Duration::from_millis(SLEEP_MAX_MS as u64), assigned.changed()).await;
                continue;
            };
            // A group that already watches a live namespace goes on, or a restore of old samples would delay its alerts.
            let is_new = runner.as_ref().is_none_or(|runner| runner.awaits_restore);
            let waits = |restore: &Restore| restore.replaces_settings || is_new && !restore.keeps_deleted;
            let now_ms = env.clock().now().0;
            let mut current = runner.take().unwrap_or_else(|| Runner::new(group.clone(), now_ms));
            current.awaits_restore = parts.cluster.view().restore_of(&self.namespace.name).is_some_and(waits);
            let wait_ms = current.due_ms(role).saturating_sub(now_ms).min(SLEEP_MAX_MS);
            if wait_ms > 0 {
                runner = Some(current);
                env.within(Duration::from_millis(wait_ms as u64), assigned.changed()).await;
            } else if env.clock().doubt().is_some() {
                let problem = Some("the node's clock is doubted; see `sarsen status`".to_owned());
                self.set_report(Some(GroupReport { problem, ..current.report().unwrap_or_default() }));
                runner = Some(current);
                env.sleep(RETRY).await;
            } else {
                let permit = self.ruler.turn(&self.namespace).await;
                let turn = self.ruler.with_host(ticket.clone(), &group, async move |host: &NodeHost| {
                    let counts = current.run(host, role).await;
                    (counts, current.report(), current.memory(), current)
                });
                let Some((counts, report, bytes, current)) = turn.await else {
                    drop(permit);
                    env.sleep(RETRY).await;
                    continue;
                };
                parts.metrics.count(counts);
                memory.set(bytes);
                self.log_errors(&group, &report);
                self.set_report(report);
                runner = Some(current);
            }
        }
        if let Some(runner) = runner.filter(|_| !*parts.stopped.borrow()) {
            self.end(&ticket, &known, runner.finish());
        }
    }

    fn set_report(&self, report: Option<GroupReport>) {
        let count = |report: &Option<GroupReport>| {
            i64::from(report.as_ref().and_then(GroupReport::postponed_since_ms).is_some())
        };
        let mut last = self.report.lock();
        self.ruler.parts.metrics.groups_postponed.inc_by(count(&report) - count(&last));
        *last = report;
    }

    /// Logs the errors that the last report did not have.
    fn log_errors(&self, group: &Group, report: &Option<GroupReport>) {
        let last = self.report.lock();
        let namespace = &*self.namespace.name;
        let problem = |report: &Option<GroupReport>| report.as_ref()?.problem.clone();
        if let (None, Some(error)) = (problem(&last), problem(report)) {
            tracing::warn!(
                namespace,
                file = group.file,
                group = group.name,
                error,
                "a rule group is impaired"
            );
        }
        for rule in &group.rules {
            let error = |report: &Option<GroupReport>| report.as_ref()?.rules.get(&rule.key)?.error.clone();
            if let (None, Some(error)) = (error(&last), error(report)) {
                tracing::warn!(
                    namespace,
                    file = group.file,
                    group = group.name,
                    rule = rule.name,
                    error,
                    "a rule failed"
                );
            }
        }
    }

    fn end(&self, ticket: &Ticket, group: &Arc<Group>, ending: Ending) {
        let Some(delay_ms) = ending.delay_ms() else { return };
        let ruler = self.ruler.clone();
        let namespace = self.namespace.clone();
        let ticket = ticket.clone();
        let group = group.clone();
        self.ruler.parts.cluster.performer().spawn(Box::pin(async move {
            ruler.env.sleep(Duration::from_millis(delay_ms as u64)).await;
            if !ruler.parts.database.catalog.exists(&namespace) {
                return;
            }
            let _permit = ruler.turn(&namespace).await;
            let ended = ruler.with_host(ticket, &group, async move |host: &NodeHost| ending.run(host).await);
            if let Some(Err(error)) = ended.await {
                tracing::debug!(%error, "the series of a removed rule end without stale markers");
            }
        }));
    }
}
