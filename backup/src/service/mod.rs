//! Takes requests, and runs this node's part of the jobs and of the schedule.

pub(crate) mod plan;
mod probe;

use crate::control::Control;
use crate::format::Name;
use crate::job::{self, Worker};
use crate::location::{self, Access};
use crate::prune::{self, Listed, Policy};
use crate::repository::{Mode, Repository};
use crate::scratch::Scratch;
use crate::{Error, Result, lineage};
use cluster_core::backups::{Backups, Change, Event, Job, Schedule, Task, Totals};
use cluster_core::state::{Command, Outcome};
use cluster_node::performer::Thread;
use cluster_node::{Node, Subject};
use database::Database;
use model::Clock;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval at which the control state is checked for new jobs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the jobs to stop with the node.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const NOT_TRIED: &str = "has not tried the location: it is down, slow, or of an earlier release";
const INTERVAL_MS_MIN: i64 = 1_000;
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;

/// The parts of the node that backups use.
pub struct Parts {
    pub database: Arc<Database>,
    pub cluster: Arc<Node>,
    pub clock: Clock,
    pub access: Access,
    /// Number of shards that the node processes at once. With two, one is read while the other waits for the store.
    pub threads: usize,
    /// Size at which a restore writes its rows. The replicas must get all frames of a batch within the write timeout.
    pub batch_bytes: usize,
    /// A folder for temporary files, directly in the data directory.
    pub scratch: PathBuf,
    /// Becomes true when the node stops.
    pub stopped: watch::Receiver<bool>,
}

/// The methods for requests block. One that takes a `command_id` applies only once for each id.
pub struct Service {
    pub(crate) parts: Parts,
}

fn rate(bytes_per_second: Option<u64>) -> Result<u64> {
    match bytes_per_second.unwrap_or(0) {
        1..BYTES_PER_SECOND_MIN => {
            Err(Error::Invalid("the rate must be at least 1KiB per second, or 0 for no limit".to_owned()))
        }
        rate => Ok(rate),
    }
}

fn keep(count: Option<u32>) -> Result<u32> {
    match count {
        Some(0) => {
            Err(Error::Invalid("`keep` must be at least 1; to remove the last backup, name it".to_owned()))
        }
        count => Ok(count.unwrap_or(0)),
    }
}

fn name(text: &str) -> Result<Name> {
    Name::parse(text).ok_or_else(|| {
        Error::Invalid(format!("{text:?} is not the name of a backup; see `sarsen backup list`"))
    })
}

fn describe(location: &str, (name, manifest): &Listed) -> Option<api::Backup> {
    let named =
        api::Backup { name: name.to_string(), location: location.to_owned(), ..api::Backup::default() };
    match manifest {
        Ok(manifest) => manifest.clone().map(|manifest| api::Backup {
            cluster: manifest.cluster,
            started_ms: manifest.started_ms,
            bytes: manifest.bytes,
            samples: manifest.samples,
            problems: manifest.problems,
            ..named
        }),
        Err(error) => Some(api::Backup { problems: vec![error.to_string()], ..named }),
    }
}

/// Returns a job that keeps failing at another location, while a scheduled backup waits for it.
fn obstacle(backups: &Backups, now_ms: u64) -> Option<u64> {
    let due = backups.schedule.as_ref().filter(|one| now_ms.abs_diff(one.started_ms) >= one.interval_ms)?;
    let mut running = [Task::Create, Task::Prune].into_iter().filter_map(|task| backups.running(task));
    Some(running.find(|(_, job)| job.location != due.location && !job.waiting.is_empty())?.0)
}

impl Service {
    pub fn new(parts: Parts) -> Arc<Service> {
        Scratch::clear(&**parts.cluster.vfs(), &parts.scratch);
        let service = Arc::new(Service { parts });
        let weak = Arc::downgrade(&service);
        service
            .parts
            .cluster
            .answer_about(Subject::Backups, move |location| weak.upgrade()?.answer_probe(location));
        service
    }

    /// Works on the jobs until the node stops.
    pub async fn run(self: Arc<Self>) {
        let env = &self.parts.database.env;
        let mut running = BTreeMap::new();
        let follow = async {
            loop {
                env.sleep(POLL_INTERVAL).await;
                let view = self.parts.cluster.view();
                let Some(backups) = &view.details.backups else { continue };
                for (id, _) in
                    running.extract_if(.., |id, _| !backups.jobs.get(id).is_some_and(Job::is_running))
                {
                    self.log_end(id);
                }
                for (id, job) in backups.jobs.iter().filter(|(_, job)| job.is_running()) {
                    running.entry(*id).or_insert_with(|| self.spawn(*id, job));
                }
                if let Some(id) = obstacle(backups, self.now_ms()).filter(|_| view.leader == Some(view.me)) {
                    let why = "it was stuck, and has made way for a scheduled backup to another location"
                        .to_owned();
                    let _ = self.parts.cluster.propose(self.change(id, 0, Event::Failed(why), None)).await;
                }
                if let Some(job) = backups.due(&view, self.now_ms(), |task| self.job(task)) {
                    let job = Job { backup: self.name_of(&job), ..job };
                    // Without a leader the backup stays due.
                    let _ =
                        self.parts.cluster.propose(self.change(0, 0, Event::Start(job.into()), None)).await;
                    let _ = self.parts.cluster.catch_up().await;
                }
            }
        };
        let mut stopped = self.parts.stopped.clone();
        tokio::select! { biased;
            _ = stopped.wait_for(|stopped| *stopped) => {}
            () = follow => {}
        }
        let workers: Vec<_> = running.into_values().map(|(_, worker)| worker).collect();
        // A worker that is still reading from other nodes changes nothing that matters.
        let _ = env.within(STOP_TIMEOUT, futures_util::future::join_all(workers)).await;
    }

    /// Starts a thread for a job. Dropping the sender stops it.
    fn spawn(
        self: &Arc<Self>,
        id: u64,
        job: &Job,
    ) -> (watch::Sender<bool>, impl Future<Output = Result<(), cluster_node::Error>> + use<>) {
        let (service, (stop, stopped)) = (self.clone(), watch::channel(false));
        let on_wait = move |why: String| {
            if !why.is_empty() {
                tracing::warn!(job = id, error = why, "a backup job is trying again");
            }
            let (cluster, change) =
                (service.parts.cluster.clone(), service.change(id, 0, Event::Waiting(why), None));
            service
                .parts
                .cluster
                .performer()
                .spawn(Box::pin(async move { drop(cluster.propose(change).await) }));
        };
        let control =
            Control::new(self.parts.cluster.clone(), stopped, job.bytes_per_second, Some(Box::new(on_wait)));
        let service = self.clone();
        (
            stop,
            self.parts
                .cluster
                .performer()
                .run(Thread::Any, move || Worker::run(service, id, Arc::new(control))),
        )
    }

    fn log_end(&self, id: u64) {
        let Ok(api::BackupJob { task, state, backup, problems, .. }) = self.find(id) else { return };
        match problems.is_empty() {
            true => tracing::info!(
                job = id,
                task = task.word(),
                backup,
                state = state.word(),
                "a backup job ended"
            ),
            false => tracing::warn!(
                job = id,
                task = task.word(),
                backup,
                problems = problems.join("; "),
                "a backup job failed"
            ),
        }
    }

    fn now_ms(&self) -> u64 {
        self.parts.clock.now().0.max(0).unsigned_abs()
    }

    pub(crate) fn change(&self, job: u64, attempt: u32, event: Event, totals: Option<Totals>) -> Command {
        let (node, at_ms) = (self.parts.cluster.me().to_string(), self.now_ms());
        Command::ChangeBackups { change: Change { job, attempt, node, at_ms, totals, event: Some(event) } }
    }

    /// Returns a job that this node begins now.
    fn job(&self, task: Task) -> Job {
        let (node, token) = (self.parts.cluster.me().to_string(), self.parts.cluster.random() as u64);
        Job { task: task.into(), node, token, started_ms: self.now_ms(), ..Job::default() }
    }

    /// Returns the name of the backup that a job makes, if it makes one.
    fn name_of(&self, job: &Job) -> String {
        let name = lineage::next_name(&self.parts.cluster.view(), job.started_ms);
        if job.task() == Task::Create { name.to_string() } else { String::new() }
    }

    pub(crate) fn control(&self) -> Arc<Control> {
        Arc::new(Control::new(self.parts.cluster.clone(), self.parts.stopped.clone(), 0, None))
    }

    pub(crate) fn catch_up(&self) -> Result<()> {
        Ok(self.control().wait(self.parts.cluster.catch_up())??)
    }

    fn location(&self, given: &Option<String>) -> Result<String> {
        let api::Backups { schedule, last, .. } = self.parts.database.cluster.backups();
        let usual = schedule.map(|schedule| schedule.location).or(last.map(|last| last.location));
        let missing =
            || Error::Invalid("give a location, such as /srv/backups or s3://BUCKET/PATH".to_owned());
        location::normalize(&given.clone().or(usual).ok_or_else(missing)?)
    }

    fn open(&self, location: &Option<String>) -> Result<Repository> {
        let location = self.location(location)?;
        Repository::open(&location, &self.parts.access, self.control(), Mode::Read)?.ok_or_else(|| {
            let address = self.parts.cluster.address();
            Error::NotFound(format!("the node at {address} finds no backups at {location}"))
        })
    }

    fn propose(&self, command_id: Option<&[u8]>, job: u64, event: Event) -> Result<Outcome> {
        let cluster = &self.parts.cluster;
        let outcome = self.control().wait(async {
            let outcome = cluster.propose_once(command_id, self.change(job, 0, event, None)).await?;
            let unconfirmed = |error: cluster_node::Error| cluster_node::Error::Unconfirmed(error.into());
            cluster.catch_up().await.map(|()| outcome).map_err(unconfirmed)
        });
        Ok(outcome??)
    }

    fn start(&self, command_id: Option<&[u8]>, job: Job) -> Result<api::BackupJob> {
        match self.propose(command_id, 0, Event::Start(job.into()))? {
            Outcome::Record { id, .. } => self.find(id),
            _ => unreachable!("BUG: a job has no id"),
        }
    }

    fn find(&self, id: u64) -> Result<api::BackupJob> {
        let job = self.parts.database.cluster.backups().jobs.into_iter().find(|job| job.id == id);
        job.ok_or_else(|| Error::NotFound(format!("there is no backup job {id}; see `sarsen backup status`")))
    }

    /// Starts a job that reads a backup, and protects that from the moment at which the request is accepted.
    fn start_reading(
        &self,
        command_id: Option<&[u8]>,
        repository: &Repository,
        job: Job,
    ) -> Result<api::BackupJob> {
        let lock = job::lock_of(&job);
        let started = repository
            .protect(&lock, false)
            .and_then(|()| repository.finished(&name(&job.backup)?))
            .and_then(|_| self.start(command_id, job));
        let view = self.parts.cluster.view();
        if !view
            .details
            .backups
            .iter()
            .flat_map(|all| all.jobs.values())
            .any(|job| job.token == lock.token && job.is_running())
        {
            repository.abandon(&lock);
        }
        started
    }

    /// Returns the newest good backup of this cluster, or else of the one that has replaced all others there.
    /// Also returns the newest backup of another cluster or lineage.
    fn newest(&self, repository: &Repository) -> Result<(Name, Option<Name>)> {
        let (location, own) =
            (&repository.store.location, format!("{:032x}", self.parts.cluster.view().cluster));
        let mut listed = prune::list(repository)?;
        let origin = |(_, manifest): &Listed| {
            manifest.as_ref().ok()?.as_ref().map(|one| (one.cluster.clone(), one.lineage))
        };
        let origins: BTreeMap<_, _> =
            listed.iter().filter_map(|one| Some((one.0.clone(), origin(one)?))).collect();
        if let Some((_, parent)) = lineage::parent(repository, &self.parts.cluster.view())? {
            listed.retain(|one| {
                origin(one).is_none_or(|(cluster, lineage)| cluster != own || lineage == parent.lineage)
            });
        }
        let all: Vec<_> = listed.iter().filter_map(|one| describe(location, one)).collect();
        // A backup of a new, empty cluster must not hide those that it is to be restored from.
        let has_own = self.parts.cluster.view().has_data && all.iter().any(|one| one.cluster == own);
        let mut all = all.iter().filter(|one| !has_own || one.cluster == own || one.cluster.is_empty());
        let newest =
            all.next_back().ok_or_else(|| Error::NotFound(format!("{location} has no finished backup")))?;
        let manifest = listed
            .iter()
            .find(|one| one.0.to_string() == newest.name)
            .and_then(|one| one.1.as_ref().ok()?.as_ref());
        // A cluster that went on making backups was copied, and not replaced.
        let is_replaced = |one: &api::Backup| {
            manifest.and_then(|newest| newest.ancestors.get(&one.cluster)) > Some(&one.started_ms)
        };
        let why = match newest.problems.first() {
            Some(problem) => format!("the newest backup at {location} is not whole: {problem}"),
            None if all
                .any(|one| one.cluster != newest.cluster && !one.cluster.is_empty() && !is_replaced(one)) =>
            {
                format!("{location} has backups of several clusters")
            }
            None => {
                let newest = name(&newest.name)?;
                let other = origins.iter().rfind(|(_, origin)| Some(*origin) != origins.get(&newest));
                return Ok((newest, other.map(|(other, _)| other.clone())));
            }
        };
        Err(Error::Conflict(format!("{why}; choose one from `sarsen backup list` with --backup")))
    }

    fn last_in(&self, repository: &Repository) -> Option<api::Backup> {
        self.parts.database.cluster.backups().last.filter(|last| last.location == repository.store.location)
    }

    /// Returns the finished backups at a location, oldest first.
    pub fn list(&self, request: &api::ListBackups) -> Result<Vec<api::Backup>> {
        let repository = self.open(&request.location)?;
        // Only the control plane knows of a failed verification.
        let failed = self.last_in(&repository).filter(|last| !last.problems.is_empty());
        Ok(prune::list(&repository)?
            .iter()
            .filter_map(|one| describe(&repository.store.location, one))
            .map(|one| failed.clone().filter(|last| last.name == one.name).unwrap_or(one))
            .collect())
    }

    pub fn create(&self, command_id: Option<&[u8]>, request: &api::CreateBackup) -> Result<api::BackupJob> {
        let job = Job { bytes_per_second: rate(request.bytes_per_second)?, ..self.job(Task::Create) };
        let (location, warnings) = self.prepare_location(&request.location)?;
        let shards = (0..self.parts.cluster.view().shards()).collect();
        Ok(api::BackupJob {
            warnings,
            ..self.start(command_id, Job { location, backup: self.name_of(&job), shards, ..job })?
        })
    }

    pub fn verify(&self, command_id: Option<&[u8]>, request: &api::VerifyBackup) -> Result<api::BackupJob> {
        let job = Job { bytes_per_second: rate(request.bytes_per_second)?, ..self.job(Task::Verify) };
        let repository = self.open(&request.location)?;
        // If the last good backup is gone, an earlier one must not pass in its place.
        let last = self.last_in(&repository).and_then(|last| Name::parse(&last.name));
        let newest = || Ok(last.into_iter().fold(self.newest(&repository)?.0, Name::max));
        let backup = request.backup.as_deref().map_or_else(newest, name)?;
        let shards = (0..repository.finished(&backup)?.indexes.len() as u32).collect();
        let job =
            Job { location: repository.store.location.clone(), backup: backup.to_string(), shards, ..job };
        self.start_reading(command_id, &repository, job)
    }

    /// Returns the job that a request to prune would start, and the backups that it would remove.
    fn plan_prune(&self, request: &api::PruneBackups) -> Result<(Job, Vec<api::Backup>)> {
        if request.keep.is_some() == request.backup.is_some() {
            return Err(Error::Invalid(
                "give either the number of backups to `keep`, or the `backup` to remove".to_owned(),
            ));
        }
        let (keep, backup) = (keep(request.keep)?, request.backup.as_deref().map(name).transpose()?);
        self.catch_up()?;
        let (repository, view) = (self.open(&request.location)?, self.parts.cluster.view());
        let (location, backup) = (repository.store.location.clone(), backup.map(|name| name.to_string()));
        let job = Job { location, keep, backup: backup.unwrap_or_default(), ..self.job(Task::Prune) };
        let all = prune::list(&repository)?;
        let chosen = Policy::of(&job, &repository, &view)?.choose(&all);
        if chosen.is_empty() && !job.backup.is_empty() {
            return Err(Error::NotFound(format!("{} has no backup {}", job.location, job.backup)));
        }
        let chosen = chosen.into_iter().rev().filter_map(|one| describe(&job.location, one)).collect();
        Ok((job, chosen))
    }

    /// Returns the backups that [`Service::prune`] would remove.
    pub fn prunable(&self, request: &api::PruneBackups) -> Result<Vec<api::Backup>> {
        Ok(self.plan_prune(request)?.1)
    }

    pub fn prune(&self, command_id: Option<&[u8]>, request: &api::PruneBackups) -> Result<api::BackupJob> {
        self.start(command_id, self.plan_prune(request)?.0)
    }

    pub fn schedule(
        &self,
        command_id: Option<&[u8]>,
        request: &api::ScheduleBackups,
    ) -> Result<api::ScheduledBackups> {
        let mut schedule = Schedule::default();
        let mut warnings = Vec::new();
        if request.every != "off" {
            let interval_ms =
                common::time::parse_duration_ms(&request.every).filter(|ms| *ms >= INTERVAL_MS_MIN);
            let invalid = || {
                Error::Invalid(format!(
                    "`every` takes a duration such as 6h, or `off`, not {:?}",
                    request.every
                ))
            };
            schedule = Schedule {
                interval_ms: interval_ms.ok_or_else(invalid)?.unsigned_abs(),
                keep: keep(request.keep)?,
                by: request.by.clone().unwrap_or_default(),
                bytes_per_second: rate(request.bytes_per_second)?,
                node: self.parts.cluster.me().to_string(),
                ..schedule
            };
            (schedule.location, warnings) = self.prepare_location(&request.location)?;
        } else if *request != (api::ScheduleBackups { every: request.every.clone(), ..Default::default() }) {
            return Err(Error::Invalid("`off` ends the schedule, and takes no other parameters".to_owned()));
        }
        self.propose(command_id, 0, Event::Schedule(schedule))?;
        Ok(api::ScheduledBackups { backups: self.parts.database.cluster.backups(), warnings })
    }

    pub fn cancel(&self, command_id: Option<&[u8]>, id: u64) -> Result<api::BackupJob> {
        self.catch_up()?;
        self.find(id)?;
        self.propose(command_id, id, Event::Cancelled(()))?;
        self.find(id)
    }
}
