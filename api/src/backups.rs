//! Backups: the requests below `/api/v1/admin/backups`, and the jobs that carry them out.
//!
//! A `location` is an absolute folder, or a URL that begins with `s3://`, `gs://` or `az://`. It defaults to that of the
//! schedule, or else to that of the last good backup.

use crate::JobState;
use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// The task of a backup job.
    BackupTask {
        /// Makes a backup.
        Create = "create",
        /// Writes the samples of a backup or of snapshots to the cluster.
        Restore = "restore",
        /// Reads a backup, and checks its checksums and digests.
        Verify = "verify",
        /// Removes backups, and the objects that no other backup needs.
        Prune = "prune",
    }
}

/// The state of a cluster's backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Backups {
    /// Whether `last` was in a folder of a node that is gone, and no other node finds it.
    pub last_is_missing: bool,
    /// The last backup that this cluster has completed without problems.
    pub last: Option<Backup>,
    pub schedule: Option<BackupSchedule>,
    /// Running and recently finished jobs, oldest first.
    pub jobs: Vec<BackupJob>,
}

impl Backups {
    /// Returns the reason why the latest backup or prune fails. A retry ends a failure only when it has succeeded.
    pub fn failure(&self) -> Option<String> {
        [BackupTask::Create, BackupTask::Prune].into_iter().find_map(|task| {
            let has_result = |job: &&BackupJob| !job.state.is_active() || !job.waits_for.is_empty();
            let job = self.jobs.iter().filter(|job| job.task == task).rfind(has_result)?;
            Some(format!(
                "{} at {}: {}",
                task.word(),
                job.location,
                job.problems.iter().chain(&job.waits_for).next()?
            ))
        })
    }
}

/// A finished backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Backup {
    pub name: String,
    pub location: String,
    /// Id of the cluster that made the backup.
    pub cluster: String,
    /// Unix milliseconds. The backup has every sample that was acknowledged before this time.
    pub started_ms: u64,
    /// Size of all objects of the backup, including those that it shares with others.
    pub bytes: u64,
    /// Number of samples and of rows of summaries.
    pub samples: u64,
    /// The reasons why the backup is incomplete or unreadable.
    pub problems: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupSchedule {
    pub location: String,
    pub interval_s: u64,
    /// Number of backups that are kept, or `None` for all.
    pub keep: Option<u32>,
    /// Limit for each node.
    pub bytes_per_second: Option<u64>,
    /// The time at which the schedule was first set, in Unix milliseconds.
    pub since_ms: u64,
    /// Name of the requester, or empty.
    pub by: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupJob {
    pub id: u64,
    pub task: BackupTask,
    pub state: JobState,
    /// The location, or the directories of the snapshots.
    pub location: String,
    /// The name of the backup, or empty.
    pub backup: String,
    /// Unix milliseconds.
    pub started_ms: u64,
    /// Unix milliseconds.
    pub ended_ms: Option<u64>,
    pub shards: u32,
    pub shards_done: u32,
    /// Size of the objects in the finished shards. For `prune`, size of the removed objects.
    pub bytes: u64,
    /// The part of `bytes` that was uploaded or downloaded.
    pub transferred_bytes: u64,
    /// Number of samples and of rows of summaries that were saved, verified or restored.
    pub samples: u64,
    /// Number of samples that were not restored, because they are older than the retention.
    pub expired_samples: u64,
    /// Number of backups that were removed.
    pub removed: u64,
    /// The errors after which nodes are trying again.
    pub waits_for: Vec<String>,
    /// The reasons why the job fails, such as the names of damaged objects.
    pub problems: Vec<String>,
    /// The reasons why a restore may lack samples even if it succeeds.
    pub warnings: Vec<String>,
}

/// The parameters of `GET /api/v1/admin/backups`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListBackups {
    pub location: Option<String>,
}

/// The body of `POST /api/v1/admin/backups/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CreateBackup {
    pub location: Option<String>,
    /// Limit for each node.
    pub bytes_per_second: Option<u64>,
}

/// The body of `POST /api/v1/admin/backups/verify`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyBackup {
    pub location: Option<String>,
    /// The name of the backup. The default is the newest.
    pub backup: Option<String>,
    /// Limit for each node.
    pub bytes_per_second: Option<u64>,
}

/// The body of `POST /api/v1/admin/backups/prune`, with either `keep` or `backup`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PruneBackups {
    pub location: Option<String>,
    /// Remove this cluster's backups, except for this number of the newest good ones.
    pub keep: Option<u32>,
    /// Remove the backup with this name, whichever cluster made it.
    pub backup: Option<String>,
    /// Return the backups that would be removed, instead of a job.
    pub dry_run: bool,
}

/// The body of `POST /api/v1/admin/backups/restore`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreBackup {
    pub location: Option<String>,
    /// The name of the backup. The default is the newest.
    pub backup: Option<String>,
    /// Snapshots to restore instead of a backup: directories on the node's machine, separated by commas.
    pub snapshots: Option<String>,
    /// Restore only this namespace.
    pub namespace: Option<String>,
    /// Restore only the series that match this selector, in `namespace` or else in `default`.
    pub selector: Option<String>,
    /// Restore only samples from this time on, in RFC 3339 or Unix seconds.
    pub start: Option<String>,
    /// Restore only samples up to and including this time.
    pub end: Option<String>,
    /// Restore only these shards of the original cluster, separated by commas.
    pub shards: Option<String>,
    /// Confirm that the samples are added to a cluster that has data.
    pub merge: bool,
    /// Replace the settings and rules of existing namespaces, which is the default in a cluster without data.
    pub settings: bool,
    /// Leave out the samples that were deleted since the backup. Requires this cluster's last good backup.
    pub keep_deleted: bool,
    /// Accept snapshots that lack some shards.
    pub partial: bool,
    /// Return a [`RestorePlan`] instead of a job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Limit for each node.
    pub bytes_per_second: Option<u64>,
}

/// The effects that a restore will have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorePlan {
    /// `None` for snapshots.
    pub backup: Option<Backup>,
    /// By namespace, a description of what happens to it.
    pub namespaces: std::collections::BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// The result of `POST /api/v1/admin/backups/schedule`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduledBackups {
    #[serde(flatten)]
    pub backups: Backups,
    /// The problems that nodes have with the location.
    pub warnings: Vec<String>,
}

/// The body of `POST /api/v1/admin/backups/schedule`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScheduleBackups {
    pub location: Option<String>,
    /// The interval, such as `6h`, or `off`.
    pub every: String,
    /// Number of backups to keep. The default is all.
    pub keep: Option<u32>,
    /// Limit for each node.
    pub bytes_per_second: Option<u64>,
    /// Name of the requester, recorded in the schedule.
    pub by: Option<String>,
}

/// The backups that a node finds in a folder, from least to most useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    Nothing,
    /// The folder has other backups, or cannot be read.
    Repository,
    /// The folder has the wanted backup.
    Backup,
}
