//! Decides from a view which node works on a backup or evaluates rules, and what must wait for a backup.

use crate::backups::{Backups, Job, RESTARTS_MAX, Restore, Schedule, Stage, Task};
use crate::health::Problem;
use crate::placement::NodeId;
use crate::view::{Peer, View};
use model::Shard;

/// Maximum age of a backup that horizons wait for.
pub(crate) const HOLD_MS_MAX: u64 = 24 * 3_600_000;
/// Maximum delay before a scheduled backup that has failed is retried.
const RETRY_MS: u64 = 15 * 60_000;

/// Returns the other nodes that seem able to evaluate rules.
pub fn rule_peers(view: &View) -> Vec<u128> {
    let is_able = |peer: &Peer| {
        !peer
            .problems()
            .any(|problem| problem.blocks_reads() || matches!(problem, Problem::Isolated | Problem::Stopping))
    };
    let able = view.nodes.iter().filter(|(id, peer)| **id != view.me && view.answers(**id) && is_able(peer));
    able.map(|(id, _)| id.0).collect()
}

impl Job {
    /// Returns the node that prepares and finishes the job.
    pub fn coordinator(&self, view: &View) -> Option<NodeId> {
        preferred(view, &self.node, |node| self.admits(node))
    }

    /// Returns the node that processes `shard`. A backup is made from a local replica if possible.
    pub fn worker(&self, view: &View, shard: u32) -> Option<NodeId> {
        let mut nodes: Vec<NodeId> = match self.task() {
            Task::Create => {
                let replicas = view.placement.replicas(Shard(shard as u16));
                crate::quorum::readers(replicas, crate::quorum::Consistency::Majority).0.to_vec()
            }
            _ => view.nodes.keys().copied().collect(),
        };
        // The order must not depend on health, or nodes that disagree about it could each leave a shard to the other.
        nodes.sort_unstable();
        let first = shard as usize % nodes.len().max(1);
        nodes.rotate_left(first);
        let able = nodes.into_iter().find(|node| view.answers(*node) && self.admits(*node));
        able.or_else(|| self.coordinator(view))
    }

    fn admits(&self, node: NodeId) -> bool {
        let (node, is_local) = (node.to_string(), self.location.is_empty());
        node == self.node || !is_local && !self.excused.contains(&node)
    }
}

/// Returns the node with the id `first` if it is up, or else the first other node that is up and `is_able`.
fn preferred(view: &View, first: &str, is_able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let able = view.nodes.keys().copied().filter(|node| view.answers(*node) && is_able(*node));
    able.min_by_key(|node| node.to_string() != first)
}

impl View {
    /// Returns the running backup if it has restarted [`RESTARTS_MAX`] times.
    pub fn restarted_backup(&self) -> Option<&Job> {
        let (_, job) = self.details.backups.as_ref()?.running(Task::Create)?;
        (job.attempt >= RESTARTS_MAX).then_some(job)
    }

    /// Returns whether the horizons of summaries and rollups wait for a backup at the time `now_ms`.
    pub fn backup_holds_horizons(&self, now_ms: i64) -> bool {
        self.restarted_backup().is_some_and(|job| now_ms.abs_diff(job.started_ms as i64) < HOLD_MS_MAX)
    }

    /// Returns the options of the restore that is running, if it covers `namespace`.
    pub fn restore_of(&self, namespace: &str) -> Option<&Restore> {
        let (_, job) = self.details.backups.as_ref()?.running(Task::Restore)?;
        job.restore.as_ref().filter(|restore| restore.namespace.is_empty() || restore.namespace == namespace)
    }
}

impl Backups {
    /// Returns the job that this node has to begin for the schedule at the time `now_ms`, based on the one from `new`: a
    /// backup when the interval has passed, or a prune after a good backup.
    pub fn due(&self, view: &View, now_ms: u64, new: impl FnOnce(Task) -> Job) -> Option<Job> {
        let Schedule { location, interval_ms, keep, bytes_per_second, node, started_ms, .. } =
            self.schedule.as_ref()?;
        // A backup of an empty or partly restored cluster could displace a good one.
        let is_busy =
            [Task::Create, Task::Restore, Task::Prune].iter().any(|task| self.running(*task).is_some());
        if is_busy || !view.has_data || preferred(view, node, |_| true) != Some(view.me) {
            return None;
        }
        let mut here = self.jobs.values().rev().filter(|job| job.location == *location);
        let latest = here.find(|job| matches!(job.task(), Task::Create | Task::Prune));
        let is_new = latest.zip(self.last.as_ref()).is_some_and(|(a, b)| a.token == b.token);
        let has_failed = latest.is_some_and(|job| {
            job.task() == Task::Create
                && job.done.len() < job.shards.len()
                && job.stage() == Stage::Finished
                && !job.totals.problems.is_empty()
        });
        let interval_ms = if has_failed { RETRY_MS.min(*interval_ms) } else { *interval_ms };
        let job = if *keep > 0 && is_new && !self.has_failed_recovery(location) {
            Job { keep: *keep, ..new(Task::Prune) }
        // A start in the future came from a wrong clock.
        } else if now_ms.abs_diff(*started_ms) >= interval_ms {
            Job {
                shards: (0..view.shards()).collect(),
                bytes_per_second: *bytes_per_second,
                ..new(Task::Create)
            }
        } else {
            return None;
        };
        Some(Job { location: location.clone(), ..job })
    }

    /// Returns whether a restore of lost samples from `location` has failed, and no restore or prune has followed. An
    /// old backup may then be the only one that has the samples.
    fn has_failed_recovery(&self, location: &str) -> bool {
        let mut here = self.jobs.values().rev().filter(|job| job.location == location);
        here.find(|job| matches!(job.task(), Task::Restore | Task::Prune)).is_some_and(|job| {
            job.restore.as_ref().is_some_and(|restore| restore.keeps_deleted)
                && !job.totals.problems.is_empty()
        })
    }
}
