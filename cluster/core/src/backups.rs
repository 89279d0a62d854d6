//! The agreed state of backups: their jobs, the schedule, and the last good backup.
//!
//! ```text
//! Start ─► Prepared (coordinator) ─► one Shard report for each shard (any node) ─► Finished (coordinator)
//! ```
//!
//! Nodes do not talk to each other about a job. Each derives its own share from its view, so that two nodes may do the
//! same work while they disagree about a third. All work is idempotent, and the first report counts.
//!
//! Invariant: no horizon moves between the first shard of a backup and its end, and every deletion in that time is in
//! [`Job::deletions`]. Otherwise another attempt begins, which reuses the objects of the previous one. An imported
//! rollup is exempt, because it replaces no samples.

use crate::layout;
use crate::outcome::{Fault, Outcome, Refusal};
use crate::wire::Plain;
use prost::{Enumeration, Message, Oneof};
use std::collections::BTreeMap;

/// Maximum number of finished jobs that are kept for each task.
const ENDED_MAX: usize = 4;
/// Maximum number of problems that a job lists.
pub const PROBLEMS_MAX: usize = 10;
/// Maximum total size of [`Backups::deletions`].
const DELETIONS_BYTES_MAX: usize = 256 << 10;
/// Number of restarts after which a backup records deletions and horizons wait for it, so that it cannot starve.
pub const RESTARTS_MAX: u32 = 2;
/// The setting of the cluster that changes whenever a loss of samples is accepted.
pub const LOSS: &str = "loss";
/// Maximum size of a [`Change`].
const CHANGE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Backups {
    /// Running and recently finished jobs by id.
    #[prost(btree_map = "uint64, message", tag = "1")]
    pub jobs: BTreeMap<u64, Job>,
    #[prost(message, optional, tag = "2")]
    pub schedule: Option<Schedule>,
    /// The job that made the last good backup, unless that backup was pruned.
    #[prost(message, optional, tag = "3")]
    pub last: Option<Job>,
    /// The encoded [deletions](model::Deletion) since `last`, without expiries.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub deletions: Vec<Vec<u8>>,
    /// Whether there were more deletions than fit.
    #[prost(bool, tag = "5")]
    pub lacks_deletions: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Schedule {
    /// Empty in the change that ends the schedule.
    #[prost(string, tag = "1")]
    pub location: String,
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    /// See [`Job::keep`].
    #[prost(uint32, tag = "3")]
    pub keep: u32,
    /// See [`Job::bytes_per_second`].
    #[prost(uint64, tag = "4")]
    pub bytes_per_second: u64,
    /// See [`Job::node`].
    #[prost(string, tag = "5")]
    pub node: String,
    /// Unix time at which the schedule was first set.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
    /// Unix time at which the last backup to `location` began, or 0.
    #[prost(uint64, tag = "7")]
    pub started_ms: u64,
    /// The requester.
    #[prost(string, tag = "8")]
    pub by: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum Task {
    Create = 0,
    Restore = 1,
    Verify = 2,
    Prune = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum Stage {
    Preparing = 0,
    Copying = 1,
    /// The job has failed if it has problems.
    Finished = 2,
    Cancelled = 3,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Job {
    #[prost(enumeration = "Task", tag = "1")]
    pub task: i32,
    /// Empty if `snapshots` are restored.
    #[prost(string, tag = "2")]
    pub location: String,
    /// The name of the backup, or empty.
    #[prost(string, tag = "3")]
    pub backup: String,
    /// The id of the node that was asked. It is the coordinator while it is up.
    #[prost(string, tag = "4")]
    pub node: String,
    /// A random number that names the job's lock at the location.
    #[prost(fixed64, tag = "5")]
    pub token: u64,
    /// Unix time.
    #[prost(uint64, tag = "6")]
    pub started_ms: u64,
    /// Limit for each node, or 0.
    #[prost(uint64, tag = "7")]
    pub bytes_per_second: u64,
    /// Number of backups that a prune keeps, or 0.
    #[prost(uint32, tag = "8")]
    pub keep: u32,
    /// The shards to process, of the cluster that made the backup.
    #[prost(uint32, repeated, tag = "9")]
    pub shards: Vec<u32>,
    #[prost(message, optional, tag = "10")]
    pub restore: Option<Restore>,

    #[prost(enumeration = "Stage", tag = "11")]
    pub stage: i32,
    /// Number of times that the shards were begun again.
    #[prost(uint32, tag = "12")]
    pub attempt: u32,
    /// The id of the repository that the coordinator found at the location.
    #[prost(fixed64, tag = "13")]
    pub repository: u64,
    /// The nodes that do not find that repository, such as in a folder that is not shared.
    #[prost(string, repeated, tag = "14")]
    pub excused: Vec<String>,
    /// The finished shards. While a backup is made, each has the id of its index.
    #[prost(btree_map = "uint32, fixed64", tag = "15")]
    pub done: BTreeMap<u32, u64>,
    #[prost(message, required, tag = "16")]
    pub totals: Totals,
    /// By node, the error after which it is trying again.
    #[prost(btree_map = "string, string", tag = "17")]
    pub waiting: BTreeMap<String, String>,
    /// Unix time, or 0.
    #[prost(uint64, tag = "18")]
    pub ended_ms: u64,
    /// The encoded deletions that the finished shards of a backup may not reflect.
    #[prost(bytes = "vec", repeated, tag = "19")]
    pub deletions: Vec<Vec<u8>>,
}

/// The options of a restore.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Restore {
    /// Directories on the machine of [`Job::node`].
    #[prost(string, repeated, tag = "1")]
    pub snapshots: Vec<String>,
    /// The rows to restore, as the encoded [deletion](model::Deletion) that would remove them.
    #[prost(bytes = "vec", tag = "2")]
    pub selection: Vec<u8>,
    /// The only namespace to restore, or empty.
    #[prost(string, tag = "3")]
    pub namespace: String,
    /// Whether the settings of existing namespaces are replaced.
    #[prost(bool, tag = "4")]
    pub replaces_settings: bool,
    /// Whether the deletions since the backup are applied to the restored rows.
    #[prost(bool, tag = "5")]
    pub keeps_deleted: bool,
    /// Those deletions, encoded. The state machine fills them in, and adds each new one.
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub deletions: Vec<Vec<u8>>,
    /// The reasons why samples may be missing even if the job succeeds.
    #[prost(string, repeated, tag = "7")]
    pub warnings: Vec<String>,
}

/// The results of some work. `api::BackupJob` describes the fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Totals {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    #[prost(uint64, tag = "2")]
    pub transferred_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub samples: u64,
    #[prost(uint64, tag = "4")]
    pub expired_samples: u64,
    #[prost(uint64, tag = "5")]
    pub removed: u64,
    #[prost(string, repeated, tag = "6")]
    pub problems: Vec<String>,
}

/// The body of [`crate::state::Command::ChangeBackups`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Change {
    /// The job that a report is about.
    #[prost(uint64, tag = "1")]
    pub job: u64,
    /// The [`Job::attempt`] that a report is about.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The id of the reporting node.
    #[prost(string, tag = "3")]
    pub node: String,
    /// Unix time.
    #[prost(uint64, tag = "4")]
    pub at_ms: u64,
    /// The results since the node's last report.
    #[prost(message, optional, tag = "5")]
    pub totals: Option<Totals>,
    #[prost(oneof = "Event", tags = "6, 7, 8, 9, 10, 11, 12, 13, 14, 15")]
    pub event: Option<Event>,
}

#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Event {
    #[prost(message, tag = "6")]
    Start(Box<Job>),
    #[prost(message, tag = "7")]
    Schedule(Schedule),
    /// The shards can begin, in the repository with this id.
    #[prost(fixed64, tag = "8")]
    Prepared(u64),
    #[prost(message, tag = "9")]
    Shard(ShardDone),
    #[prost(string, tag = "10")]
    Waiting(String),
    #[prost(message, tag = "11")]
    Excused(()),
    #[prost(message, tag = "12")]
    Finished(()),
    /// Ends the job in any attempt, for this reason.
    #[prost(string, tag = "13")]
    Failed(String),
    #[prost(message, tag = "14")]
    Cancelled(()),
    /// The backup with this name was removed.
    #[prost(string, tag = "15")]
    Removed(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ShardDone {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// See [`Job::done`].
    #[prost(fixed64, tag = "2")]
    pub index: u64,
}

impl Change {
    /// Clears the fields that differ when a client repeats its request.
    pub(crate) fn keep_intent(&mut self) {
        (self.node, self.at_ms) = Default::default();
        match &mut self.event {
            Some(Event::Start(job)) => {
                **job = Job { task: job.task, location: job.location.clone(), ..Job::default() };
            }
            Some(Event::Schedule(schedule)) => schedule.node.clear(),
            _ => {}
        }
    }
}

impl Totals {
    pub fn add(&mut self, other: &Totals) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.transferred_bytes = self.transferred_bytes.saturating_add(other.transferred_bytes);
        self.samples = self.samples.saturating_add(other.samples);
        self.expired_samples = self.expired_samples.saturating_add(other.expired_samples);
        self.removed = self.removed.saturating_add(other.removed);
        other.problems.iter().for_each(|problem| self.note(problem));
    }

    /// Lists a problem, if there is room for it.
    pub fn note(&mut self, problem: &str) {
        if self.problems.len() < PROBLEMS_MAX && !self.problems.iter().any(|known| known == problem) {
            self.problems.push(problem.to_owned());
        }
    }
}

impl Job {
    pub fn is_running(&self) -> bool {
        matches!(self.stage(), Stage::Preparing | Stage::Copying)
    }

    /// Returns the number that [`Event::Finished`] gives as its attempt, which tells the deletions in the manifest.
    pub fn revision(&self) -> u32 {
        self.attempt.wrapping_add(self.deletions.len() as u32)
    }

    fn end(&mut self, stage: Stage, at_ms: u64) {
        self.set_stage(stage);
        (self.ended_ms, self.waiting, self.excused) = (at_ms, BTreeMap::new(), Vec::new());
        // Selectors may contain secrets.
        self.deletions.clear();
        self.restore
            .iter_mut()
            .for_each(|restore| (restore.selection, restore.deletions) = Default::default());
    }
}

impl Backups {
    /// Returns the running job with this task. There is at most one.
    pub fn running(&self, task: Task) -> Option<(u64, &Job)> {
        self.jobs.iter().find(|(_, job)| job.task() == task && job.is_running()).map(|(id, job)| (*id, job))
    }

    /// Returns whether the schedule has produced no good backup for two intervals.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| {
            let since_ms =
                self.last.as_ref().map_or(schedule.since_ms, |last| last.started_ms.max(schedule.since_ms));
            now_ms.saturating_sub(since_ms) > schedule.interval_ms.saturating_mul(2)
        })
    }

    /// Applies a change. A report that is out of date has no effect.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<Outcome, Refusal> {
        let Some(event) = change.event.as_ref().filter(|_| change.encoded_len() <= CHANGE_BYTES_MAX) else {
            return Err(Refusal::invalid("the request is malformed or too large"));
        };
        match event {
            Event::Start(job) => return self.start(job),
            Event::Schedule(schedule) => {
                let before = self.schedule.take();
                let since_ms = before.as_ref().map_or(change.at_ms, |before| before.since_ms);
                let same = before.filter(|before| before.location == schedule.location);
                let started_ms = same.map_or(0, |before| before.started_ms);
                self.schedule = Some(Schedule { since_ms, started_ms, ..schedule.clone() })
                    .filter(|schedule| !schedule.location.is_empty());
            }
            Event::Removed(backup) => {
                if self.last.take_if(|last| last.backup == *backup).is_some() {
                    (self.deletions, self.lacks_deletions) = (Vec::new(), false);
                }
            }
            _ => self.report(change, event),
        }
        Ok(Outcome::Done)
    }

    fn start(&mut self, job: &Job) -> Result<Outcome, Refusal> {
        if let Some((id, _)) = self.running(job.task()) {
            let text = format!(
                "backup job {id} of the same kind is running; wait with `sarsen backup watch {id}`, or end it with `sarsen backup cancel {id}`"
            );
            return Err(Refusal::new(Fault::Conflict, text));
        }
        let mut job = job.clone();
        if let Some(restore) = job.restore.as_mut().filter(|restore| restore.keeps_deleted) {
            if self.lacks_deletions || self.last.as_ref().is_none_or(|last| last.backup != job.backup) {
                return Err(Refusal::new(
                    Fault::Conflict,
                    "the deletions since that backup are not known; they are kept only for this cluster's last good backup, up to 256 KiB. Restore without `keep_deleted`, and delete again",
                ));
            }
            restore.deletions = self.deletions.clone();
        }
        let schedule = self.schedule.as_mut().filter(|schedule| schedule.location == job.location);
        if let Some(schedule) = schedule.filter(|_| job.task() == Task::Create) {
            schedule.started_ms = job.started_ms;
        }
        let id = self.jobs.keys().last().map_or(1, |last| last.saturating_add(1));
        let same: Vec<u64> =
            self.jobs.iter().filter(|(_, other)| other.task == job.task).map(|(id, _)| *id).collect();
        same.iter().rev().skip(ENDED_MAX).for_each(|old| drop(self.jobs.remove(old)));
        self.jobs.insert(id, job);
        Ok(Outcome::Record { id, revision: 0 })
    }

    fn report(&mut self, change: &Change, event: &Event) {
        let Some(job) = self.jobs.get_mut(&change.job).filter(|job| job.is_running()) else { return };
        let is_current = job.attempt == change.attempt;
        let mut unrecorded = Vec::new();
        job.waiting.remove(&change.node);
        match event {
            Event::Prepared(repository) if job.stage() == Stage::Preparing => {
                job.set_stage(Stage::Copying);
                job.repository = *repository;
            }
            Event::Shard(ShardDone { shard, index })
                if is_current && job.shards.contains(shard) && !job.done.contains_key(shard) =>
            {
                job.done.insert(*shard, *index);
            }
            Event::Finished(()) if (job.attempt..=job.revision()).contains(&change.attempt) => {
                // These came while the manifest was written, and count as after the backup.
                unrecorded = job.deletions.split_off((change.attempt - job.attempt) as usize);
                job.end(Stage::Finished, change.at_ms);
            }
            Event::Failed(why) => {
                job.totals.problems.insert(0, why.clone());
                job.end(Stage::Finished, change.at_ms);
            }
            Event::Cancelled(()) => job.end(Stage::Cancelled, change.at_ms),
            Event::Waiting(why) if !why.is_empty() => {
                drop(job.waiting.insert(change.node.clone(), why.clone()))
            }
            Event::Excused(()) if !job.excused.contains(&change.node) => {
                job.excused.push(change.node.clone())
            }
            _ => return,
        }
        change.totals.iter().for_each(|totals| job.totals.add(totals));
        if job.task() == Task::Create && job.stage() == Stage::Finished && job.totals.problems.is_empty() {
            self.last = Some(Job { shards: Vec::new(), done: BTreeMap::new(), ..job.clone() });
            (self.deletions, self.lacks_deletions) = (unrecorded, false);
        }
    }

    /// Records a deletion that a user asked for. `may_defer` is whether all nodes know [`Job::deletions`].
    pub(crate) fn note_deletion(&mut self, deletion: &[u8], may_defer: bool) {
        let defers = |job: &&mut Job| {
            may_defer
                && job.attempt >= RESTARTS_MAX
                && job.encoded_len() + deletion.len() <= DELETIONS_BYTES_MAX
        };
        match self.jobs.values_mut().find(|job| job.task() == Task::Create && job.is_running()).filter(defers)
        {
            Some(job) => job.deletions.push(deletion.to_vec()),
            None => self.begin_again(),
        }
        let restores = self.jobs.values_mut().filter(|job| job.is_running()).flat_map(|job| &mut job.restore);
        restores
            .filter(|restore| restore.keeps_deleted)
            .for_each(|restore| restore.deletions.push(deletion.to_vec()));
        if self.last.is_some() {
            let bytes = self.deletions.iter().map(Vec::len).sum::<usize>() + deletion.len();
            self.lacks_deletions |= bytes > DELETIONS_BYTES_MAX;
            self.deletions.extend((!self.lacks_deletions).then(|| deletion.to_vec()));
        }
    }

    /// Discards the finished shards of the running backup, because they no longer match the cluster.
    pub(crate) fn begin_again(&mut self) {
        for job in self.jobs.values_mut().filter(|job| job.task() == Task::Create && job.is_running()) {
            job.attempt = job.revision().wrapping_add(1);
            job.deletions.clear();
            job.done.clear();
            job.totals = Totals { transferred_bytes: job.totals.transferred_bytes, ..Totals::default() };
        }
    }
}

layout! {
    Change as Plain: |change, out| out.message(change), |input| input.message();
}

#[cfg(test)]
mod tests;
