//! This node's part in one job. [`cluster_core::backups`] says which part that is.

mod restoring;

use crate::control::{Control, shorten};
use crate::format::{Manifest, Name, Object, Settings};
use crate::prune::{self, Policy};
use crate::repository::{Lock, Mode, Repository};
use crate::restore::Writer;
use crate::save::Save;
use crate::service::Service;
use crate::snapshots::Snapshots;
use crate::transfer::Fetched;
use crate::{Error, Result, lineage, settings, summarize};
use cluster_core::Feature;
use cluster_core::backups::{Event, Job, RESTARTS_MAX, ShardDone, Stage, Task, Totals};
use cluster_core::state::Command;
use cluster_core::view::View;
use cluster_node::performer::Thread;
use database::{Consistency, Origin, Scope, Shards, Ticket};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which an idle node checks whether work has fallen to it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Worker {
    service: Arc<Service>,
    id: u64,
    control: Arc<Control>,
    shards: Shards,
    /// Keeps a restore from undoing the deletions that are made while it runs.
    ticket: Ticket,
    /// The attempts and shards that this node has begun.
    claimed: Mutex<BTreeSet<(u32, u32)>>,
}

/// The data that a job reads or writes.
enum Opened {
    /// The backup that is made, and the one that it builds on.
    Writing(Repository, Name, Option<(Name, Manifest)>),
    /// The settings are an error if they are damaged.
    Reading(Repository, Name, Manifest, Result<Settings>),
    Pruning(Repository),
    Snapshots(Snapshots),
}

impl Opened {
    fn repository(&self) -> Option<&Repository> {
        match self {
            Opened::Writing(repository, ..)
            | Opened::Reading(repository, ..)
            | Opened::Pruning(repository) => Some(repository),
            Opened::Snapshots(_) => None,
        }
    }
}

pub(crate) fn lock_of(job: &Job) -> Lock {
    Lock { token: job.token, backup: Name::parse(&job.backup).filter(|_| job.task() != Task::Prune) }
}

/// Lists a damaged object in `totals`, so that the job goes on without it.
fn unless_damaged<T>(result: Result<T>, totals: &mut Totals) -> Result<Option<T>> {
    match result {
        Err(error @ Error::Damaged { .. }) => {
            totals.note(&shorten(&error));
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Worker {
    /// Works on job `id` until it has ended or `control` stops. Blocks.
    pub fn run(service: Arc<Service>, id: u64, control: Arc<Control>) {
        let scope = Scope { consistency: Some(Consistency::Majority), ..Scope::default() };
        let worker = Arc::new(Worker {
            id,
            control,
            shards: service.parts.database.local.shards(),
            ticket: service.parts.database.writes.ticket(Origin::Restore, scope),
            claimed: Mutex::default(),
            service,
        });
        let Some(lock) = worker.current().map(|(_, job)| lock_of(&job)) else { return };
        let mut opened = None;
        worker.or_fail(|| worker.follow(&mut opened));
        // A job outlives a node that stops, and so must its lock.
        if let Some(repository) =
            opened.as_deref().and_then(Opened::repository).filter(|_| worker.current().is_none())
        {
            repository.abandon(&lock);
        }
    }

    /// Runs `work`, and ends the job if it fails.
    fn or_fail(&self, work: impl FnOnce() -> Result<()>) {
        let why = match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => shorten(&format!("{}: {error}", self.service.parts.cluster.address())),
            Err(_) => database::Error::Panicked.to_string(),
        };
        // If the job or the node was stopped, that caused the error, and nothing is reported.
        let _ = self.report(0, Event::Failed(why), None);
    }

    fn current(&self) -> Option<(Arc<View>, Job)> {
        let view = self.service.parts.cluster.view();
        let job = view.details.backups.as_ref()?.jobs.get(&self.id).filter(|job| job.is_running())?.clone();
        Some((view, job))
    }

    fn propose(&self, command: Command) -> Result<()> {
        self.control.retry(|| {
            Ok(self.control.wait(self.service.parts.cluster.propose(command.clone()))?.map(drop)?)
        })
    }

    fn report(&self, attempt: u32, event: Event, totals: Option<Totals>) -> Result<()> {
        let is_shard = matches!(event, Event::Shard(_));
        self.propose(self.service.change(self.id, attempt, event, totals))?;
        if is_shard { Ok(()) } else { self.catch_up() }
    }

    fn catch_up(&self) -> Result<()> {
        self.control.retry(|| Ok(self.control.wait(self.service.parts.cluster.catch_up())??))
    }

    fn follow(self: &Arc<Self>, opened: &mut Option<Arc<Opened>>) -> Result<()> {
        while let Some((view, job)) = self.current() {
            let is_between = job.stage() == Stage::Preparing || job.done.len() == job.shards.len();
            let has_work = match is_between {
                true => job.coordinator(&view) == Some(view.me),
                false => self.next_shard(&view, &job, &self.claimed.lock()).is_some(),
            };
            if !has_work {
                self.control.pause(POLL_INTERVAL)?;
                continue;
            }
            if opened.is_none() {
                *opened = self.open(&job)?.map(Arc::new);
            }
            // The coordinator may have changed while the job was prepared.
            let is_same = |opened: &&Arc<Opened>| {
                job.stage() == Stage::Preparing
                    || opened.repository().is_none_or(|found| found.id == job.repository)
            };
            match opened.as_ref().filter(is_same) {
                None if job.node == view.me.to_string() => {
                    return Err(Error::NotFound(format!(
                        "the backups at {} are gone, or were replaced; if it is a folder, mount it on every node, or begin anew with `sarsen backup create`",
                        job.location
                    )));
                }
                None => self.report(job.attempt, Event::Excused(()), None)?,
                Some(opened) if job.stage() == Stage::Preparing => {
                    self.prepare(opened, &job)?;
                    self.report(
                        job.attempt,
                        Event::Prepared(opened.repository().map_or(0, |found| found.id)),
                        None,
                    )?;
                }
                Some(opened) if is_between => self.finish(opened, &view, &job)?,
                Some(opened) => self.process_in_parallel(opened),
            }
            self.control.check()?;
        }
        Ok(())
    }

    /// Returns `None` if this node does not find the job's repository.
    fn open(&self, job: &Job) -> Result<Option<Opened>> {
        let (control, access) = (&self.control, &self.service.parts.access);
        if let Some(restore) = job.restore.as_ref().filter(|_| job.location.is_empty()) {
            let snapshots = Snapshots::open(&restore.snapshots, &self.shards.ledger())?;
            return Ok(Some(Opened::Snapshots(snapshots.connect(access, &control.node)?)));
        }
        let (creates, lock) = (job.task() == Task::Create, lock_of(job));
        let is_first = job.stage() == Stage::Preparing;
        let mode = match creates {
            false => Mode::Read,
            // The request has created the repository. A folder without it is probably not mounted.
            true if is_first && !job.location.starts_with('/') => Mode::Create,
            true => Mode::Write,
        };
        let found = control.retry(|| Repository::open(&job.location, access, control.clone(), mode))?;
        let Some(repository) = found.filter(|found| is_first || found.id == job.repository) else {
            return Ok(None);
        };
        let Some(name) = lock.backup.clone() else { return Ok(Some(Opened::Pruning(repository))) };
        control.retry(|| repository.protect(&lock, creates))?;
        if !creates {
            let manifest = control.retry(|| repository.finished(&name))?;
            let settings = control.retry(|| repository.settings(&name))?;
            return Ok(Some(Opened::Reading(repository, name, manifest, settings)));
        }
        let mut earlier = control.retry(|| repository.names())?;
        earlier.retain(|other| other.source() == name.source() && *other != name);
        while let Some(other) = earlier.pop() {
            let manifest =
                unless_damaged(control.retry(|| repository.manifest(&other)), &mut Totals::default())?;
            if let Some(manifest) = manifest.flatten() {
                return Ok(Some(Opened::Writing(repository, name, Some((other, manifest)))));
            }
        }
        Ok(Some(Opened::Writing(repository, name, None)))
    }

    fn next_shard(&self, view: &View, job: &Job, claimed: &BTreeSet<(u32, u32)>) -> Option<u32> {
        let is_open =
            |shard: &u32| !job.done.contains_key(shard) && !claimed.contains(&(job.attempt, *shard));
        job.shards.iter().copied().filter(is_open).find(|shard| job.worker(view, *shard) == Some(view.me))
    }

    fn process_in_parallel(self: &Arc<Self>, opened: &Arc<Opened>) {
        let performer = self.service.parts.cluster.performer();
        let start = |_| {
            let worker = self.clone();
            let opened = opened.clone();
            performer.run(Thread::Any, move || worker.or_fail(|| worker.process_shards(&opened)))
        };
        performer.block_on(join_all((0..self.service.parts.threads).map(start)));
    }

    fn process_shards(&self, opened: &Opened) -> Result<()> {
        while let Some((view, job)) = self.current() {
            let mut claimed = self.claimed.lock();
            let Some(shard) = self.next_shard(&view, &job, &claimed) else { break };
            claimed.insert((job.attempt, shard));
            drop(claimed);
            let (index, totals) = match (opened, &job.restore) {
                (Opened::Writing(repository, name, previous), _) => {
                    if job.attempt >= RESTARTS_MAX {
                        // With this feature version, later deletions are recorded instead of causing restarts.
                        self.control
                            .wait(self.service.parts.cluster.enable_feature(Feature::AtomicChanges))?;
                    }
                    self.save(repository, name, previous, &job, shard)?
                }
                (_, Some(restore)) => match self.restore(opened, restore, &view, shard) {
                    // The shard begins again, and leaves out the new deletion too.
                    Err(_) if self.is_outdated(restore) => {
                        self.claimed.lock().remove(&(job.attempt, shard));
                        continue;
                    }
                    totals => (0, totals?),
                },
                (_, None) => (0, self.read(opened, shard, None)?),
            };
            self.report(job.attempt, Event::Shard(ShardDone { shard, index }), Some(totals))?;
        }
        Ok(())
    }

    fn save(
        &self,
        repository: &Repository,
        name: &Name,
        previous: &Option<(Name, Manifest)>,
        job: &Job,
        shard: u32,
    ) -> Result<(u64, Totals)> {
        let read = |(name, manifest): &(Name, Manifest)| {
            self.control.retry(|| repository.index(name, manifest, shard))
        };
        let previous =
            unless_damaged(previous.as_ref().map_or(Ok(Vec::new()), read), &mut Totals::default())?;
        let (shards, scratch, started_ms) =
            (&self.shards, &*self.service.parts.scratch, job.started_ms as i64);
        Save { shards, repository, scratch, name, started_ms }.shard(shard, previous.unwrap_or_default())
    }

    /// Downloads and verifies the objects of a shard, and restores them if there is a writer.
    fn read(&self, opened: &Opened, shard: u32, mut to: Option<&mut Writer>) -> Result<Totals> {
        let mut totals = Totals::default();
        let Opened::Reading(repository, name, manifest, _) = opened else { return Ok(totals) };
        let index =
            unless_damaged(self.control.retry(|| repository.index(name, manifest, shard)), &mut totals)?;
        let index = index.unwrap_or_default();
        let fetch = |object: &Object| self.fetch(repository, &name.block(shard, object), object, manifest);
        for object in &index {
            if to.as_ref().is_some_and(|writer| !writer.filter.may_select(object.span())) {
                continue;
            }
            let Some(fetched) = unless_damaged(fetch(object), &mut totals)? else { continue };
            if let Some(writer) = &mut to {
                writer.block(&fetched.reader)?;
            }
            totals.bytes += object.bytes;
            totals.transferred_bytes += fetched.transferred_bytes;
            totals.samples += object.samples;
        }
        if let Some(writer) = to {
            summarize::shard(&index, writer, |object| unless_damaged(fetch(object), &mut totals))?;
        }
        Ok(totals)
    }

    fn fetch(&self, repository: &Repository, name: &str, object: &Object, of: &Manifest) -> Result<Fetched> {
        self.control
            .retry(|| repository.fetch(name, object, of.key(), &self.service.parts.scratch, &self.shards))
    }

    fn finish(&self, opened: &Opened, view: &View, job: &Job) -> Result<()> {
        let mut totals = Totals::default();
        let mut revision = job.revision();
        match opened {
            Opened::Writing(repository, name, _) => {
                assert!(
                    job.shards.iter().all(|shard| job.done.contains_key(shard)),
                    "BUG: a manifest would lack the index of a shard"
                );
                let Totals { bytes, samples, .. } = job.totals;
                let (key, indexes) = (self.shards.key().0.into(), job.done.values().copied().collect());
                let mut manifest = Manifest {
                    key,
                    started_ms: job.started_ms,
                    indexes,
                    bytes,
                    samples,
                    ..Manifest::default()
                };
                totals.problems = job.totals.problems.clone();
                job.shards
                    .iter()
                    .try_for_each(|shard| self.check(repository, name, &manifest, *shard, &mut totals))?;
                manifest.problems = totals.problems.clone();
                let Manifest { cluster, lineage, nodes, loss, ancestors, .. } =
                    self.control.retry(|| lineage::descend(repository, view, job))?;
                let metadata = self.shards.metadata()?;
                let manifest = Manifest { cluster, lineage, nodes, loss, ancestors, ..manifest };
                self.control.retry(|| {
                    // The checks and retries take long, so there may be more deletions by now.
                    let Some((view, now)) = self.current().filter(|(_, now)| now.attempt == job.attempt)
                    else {
                        return Ok(0);
                    };
                    revision = now.revision();
                    repository
                        .store
                        .put_message(&name.file("settings"), &settings::save(&view, metadata.clone()))?;
                    repository.store.put_message(
                        &name.file("manifest"),
                        &Manifest { deletions: now.deletions, ..manifest.clone() },
                    )
                })?;
            }
            Opened::Reading(.., manifest, settings) => {
                if let Err(error) = settings {
                    totals.note(&shorten(&format!("{error}, so settings, rules and metadata are lost; restore another backup first, or apply them by hand")));
                }
                if job.totals.samples == 0
                    && job.totals.expired_samples > 0
                    && job.totals.problems.is_empty()
                    && job.restore.as_ref().is_some_and(|restore| !restore.keeps_deleted)
                {
                    totals.note("all samples have expired; raise the retention with `sarsen ns apply`, and restore again");
                }
                manifest
                    .problems
                    .iter()
                    .for_each(|why| totals.note(&shorten(&format!("the backup is incomplete: {why}"))));
            }
            Opened::Pruning(repository) => {
                let others = view.details.backups.iter().flat_map(|backups| backups.jobs.values());
                let ended: Vec<u64> =
                    others.filter(|other| !other.is_running()).map(|other| other.token).collect();
                let policy = self.control.retry(|| Policy::of(job, repository, view))?;
                let pruned =
                    self.control.retry(|| prune::run(repository, job.token, &ended, &policy, &mut totals));
                // All other jobs wait for this lock, so it must not outlive the job.
                pruned.and(self.control.retry(|| repository.unlock(&lock_of(job))))?;
                if !job.backup.is_empty() && totals.removed > 0 {
                    self.report(job.attempt, Event::Removed(job.backup.clone()), None)?;
                }
            }
            Opened::Snapshots(_) => {}
        }
        self.report(revision, Event::Finished(()), Some(totals))
    }

    /// Checks that the objects of a shard are still as they were when its index was written.
    fn check(
        &self,
        repository: &Repository,
        name: &Name,
        manifest: &Manifest,
        shard: u32,
        totals: &mut Totals,
    ) -> Result<()> {
        let index = self.control.retry(|| repository.index(name, manifest, shard));
        let listed = self.control.retry(|| repository.blocks(name, shard))?;
        let objects = unless_damaged(index, totals)?.unwrap_or_default();
        // Another node may have uploaded the same samples again.
        for object in objects.iter().filter(|object| listed.get(&object.digest()) != Some(object)) {
            unless_damaged(self.fetch(repository, &name.block(shard, object), object, manifest), totals)?;
        }
        Ok(())
    }
}
