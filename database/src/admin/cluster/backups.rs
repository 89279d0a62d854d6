//! Converts the state of backups to API types.

use super::Cluster;
use api::{Problem, ProblemKind};
use cluster_core::backups::{Job, Stage, Task};
use cluster_core::view::View;

const SEE_STATUS: &str = "`sarsen backup status` shows why";

impl Cluster {
    pub fn backups(&self) -> api::Backups {
        describe(&self.env.cluster.view(), self.missing_backup.lock().as_deref())
    }

    /// Records the name of a backup that no node finds any more, if any.
    pub fn set_missing_backup(&self, name: Option<String>) {
        *self.missing_backup.lock() = name;
    }

    /// Warns if the last good backup has left the cluster with its node.
    pub(crate) fn missing_backup(&self) -> Option<Problem> {
        let cause = "the last good backup was only in a folder of a node that is gone";
        let fix = "run `sarsen backup create` with a shared folder or a bucket";
        self.backups().last_is_missing.then(|| Problem::new(ProblemKind::BackupMissing, cause, fix))
    }

    /// Warns if backups fail. Clients without credentials can read the warning, so it names no location.
    pub(crate) fn failing_backup(&self) -> Option<Problem> {
        let cause = "the latest backup or prune fails";
        self.backups().failure().map(|_| Problem::new(ProblemKind::BackupFailing, cause, SEE_STATUS))
    }

    /// Warns if a scheduled backup is missing.
    pub(crate) fn overdue_backup(&self) -> Option<Problem> {
        let view = self.env.cluster.view();
        let is_overdue = view.has_data && view.details.backups.as_ref()?.is_overdue(self.now_ms());
        let cause = "no scheduled backup has succeeded for two intervals";
        is_overdue.then(|| Problem::new(ProblemKind::BackupOverdue, cause, SEE_STATUS))
    }
}

fn describe(view: &View, missing: Option<&str>) -> api::Backups {
    let Some(backups) = &view.details.backups else { return api::Backups::default() };
    api::Backups {
        last_is_missing: backups.last.as_ref().is_some_and(|last| missing == Some(&last.backup)),
        last: backups.last.as_ref().map(|job| api::Backup {
            name: job.backup.clone(),
            location: job.location.clone(),
            cluster: format!("{:032x}", view.cluster),
            started_ms: job.started_ms,
            bytes: job.totals.bytes,
            samples: job.totals.samples,
            problems: (backups.jobs.values())
                .rfind(|other| {
                    other.task() == Task::Verify
                        && other.backup == job.backup
                        && other.stage() == Stage::Finished
                        && other.done.len() == other.shards.len()
                })
                .map(|verified| verified.totals.problems.clone())
                .unwrap_or_default(),
        }),
        schedule: backups.schedule.as_ref().map(|schedule| api::BackupSchedule {
            location: schedule.location.clone(),
            interval_s: schedule.interval_ms / 1000,
            keep: Some(schedule.keep).filter(|keep| *keep > 0),
            bytes_per_second: Some(schedule.bytes_per_second).filter(|rate| *rate > 0),
            since_ms: schedule.since_ms,
            by: schedule.by.clone(),
        }),
        jobs: backups.jobs.iter().map(|(id, job)| describe_job(view, *id, job)).collect(),
    }
}

/// Describes a result that is no failure, but is probably not what the user wanted.
fn surprise(view: &View, id: u64, job: &Job) -> Option<&'static str> {
    let mut earlier = view.details.backups.as_ref()?.jobs.range(..id).map(|(_, other)| other);
    match job.task() {
        _ if job.stage() != Stage::Finished || !job.totals.problems.is_empty() => None,
        Task::Restore if job.totals.expired_samples > 0 => Some(
            "expired samples were left out; to get them, raise the retention with `sarsen ns apply`, and restore again",
        ),
        Task::Restore if job.totals.samples == 0 => {
            Some("there are no such samples; check the selection, or choose an earlier backup with --backup")
        }
        Task::Create => {
            let before = earlier.rfind(|other| other.location == job.location && other.repository != 0)?;
            let text = "the earlier backups are no longer at this location; if it is a folder, check that it is mounted and shared";
            (before.repository != job.repository).then_some(text)
        }
        _ => None,
    }
}

fn describe_job(view: &View, id: u64, job: &Job) -> api::BackupJob {
    let waiting = view.nodes.iter().filter(|(node, _)| view.answers(**node));
    let waiting =
        waiting.filter_map(|(node, peer)| Some((&peer.address, job.waiting.get(&node.to_string())?)));
    let mut waits_for: Vec<String> = waiting.map(|(address, why)| format!("{address}: {why}")).collect();
    if job.is_running() && job.coordinator(view).is_none() {
        waits_for.push(format!("only node {} can read the files, and it is not up", job.node));
    }
    let snapshots = job.restore.as_ref().filter(|_| job.location.is_empty());
    api::BackupJob {
        id,
        task: match job.task() {
            Task::Create => api::BackupTask::Create,
            Task::Restore => api::BackupTask::Restore,
            Task::Verify => api::BackupTask::Verify,
            Task::Prune => api::BackupTask::Prune,
        },
        state: match job.stage() {
            Stage::Preparing | Stage::Copying => api::JobState::Running,
            Stage::Finished if job.totals.problems.is_empty() => api::JobState::Done,
            Stage::Finished => api::JobState::Failed,
            Stage::Cancelled => api::JobState::Cancelled,
        },
        location: snapshots.map_or(job.location.clone(), |restore| restore.snapshots.join(",")),
        backup: job.backup.clone(),
        started_ms: job.started_ms,
        ended_ms: (!job.is_running()).then_some(job.ended_ms),
        shards: job.shards.len() as u32,
        shards_done: job.done.len() as u32,
        bytes: job.totals.bytes,
        transferred_bytes: job.totals.transferred_bytes,
        samples: job.totals.samples,
        expired_samples: job.totals.expired_samples,
        removed: job.totals.removed,
        waits_for,
        problems: job.totals.problems.clone(),
        warnings: job
            .restore
            .iter()
            .flat_map(|restore| restore.warnings.clone())
            .chain(surprise(view, id, job).map(str::to_owned))
            .collect(),
    }
}
