//! The steps that use the bucket, and the model of the backups in it.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::excuse::Excuse;
use super::reference::{DAY, Fate, Key, Namespace, SECOND};
use crate::outside::COLD;
use cluster_core::backups::{Job, Stage, Task};
use std::collections::{BTreeMap, BTreeSet};

/// An upper bound of the time by which a wrong clock is ahead.
const CLOCK_ERROR_MAX: i64 = 100 * 365 * DAY;

fn location() -> Option<String> {
    Some("s3://bucket/backups".to_owned())
}

#[derive(Default)]
pub(super) struct Backups {
    /// The successful backups that are in the bucket, oldest first.
    saved: Vec<Saved>,
    /// The time at which each job was first seen, and the jobs that have ended, by their tokens.
    began: BTreeMap<u64, i64>,
    ended: BTreeSet<u64>,
    /// The last time at which the bucket lost an object.
    lost_at: i64,
}

#[derive(Clone)]
struct Saved {
    name: String,
    cluster: u128,
    began: i64,
    ended: i64,
    namespaces: BTreeMap<String, Namespace>,
    /// The namespaces that were created while the backup ran. It may lack them.
    optional: BTreeSet<String>,
}

impl Saved {
    fn has(&self, ns: &str, key: Key) -> bool {
        self.namespaces.get(ns).is_some_and(|saved| saved.promise(key).is_some())
    }
}

impl Backups {
    /// Returns a namespace in the backups that have ended since `time`.
    pub fn saved_since(&mut self, ns: &str, time: i64) -> impl Iterator<Item = &mut Namespace> {
        self.saved
            .iter_mut()
            .filter(move |saved| saved.ended >= time)
            .filter_map(move |saved| saved.namespaces.get_mut(ns))
    }

    /// Returns the excuse of a job that may need a lost object.
    fn lost_object(&self, job: &Job) -> Option<Excuse> {
        let saved = self.saved.iter().find(|saved| saved.name == job.backup);
        let since = if job.task() == Task::Create {
            self.began[&job.token]
        } else {
            saved.map_or(0, |saved| saved.began)
        };
        Excuse::LostObject.when(self.lost_at > since)
    }
}

fn has_succeeded(job: &Job) -> bool {
    job.stage() == Stage::Finished && job.totals.problems.is_empty()
}

impl Driver {
    fn jobs(&self) -> BTreeMap<u64, Job> {
        self.view.details.backups.as_ref().map(|backups| backups.jobs.clone()).unwrap_or_default()
    }

    /// Checks the jobs that have ended, whether a step or the schedule has started them.
    pub fn follow_jobs(&mut self) {
        let now = self.now();
        for job in self.jobs().values() {
            let began = *self.backups.began.entry(job.token).or_insert(now - SECOND / 20);
            if job.is_running() || !self.backups.ended.insert(job.token) {
                continue;
            }
            // The step that restores checks a restore that has visited all shards.
            if job.task() != Task::Restore || job.done.len() < job.shards.len() {
                let problem = if job.task() == Task::Verify {
                    Problem::PruneDamagesKeptBackup
                } else {
                    Problem::JobFailed
                };
                let excuse = self.backups.lost_object(job).or(self.harmed_object(began));
                self.expect_or(has_succeeded(job), excuse, problem, || {
                    format!("{:?}: {:?}", job.task(), job.totals.problems)
                });
            }
            let has_met_fault = self.outside.bucket.fault.lock().is_some_and(|(_, ends)| ends > began);
            self.count_if(has_met_fault, Effect::BucketFault);
            if job.task() == Task::Prune {
                self.check_pruned();
            } else if job.task() == Task::Create && has_succeeded(job) {
                let namespaces = self
                    .existing()
                    .into_iter()
                    .map(|ns| (ns.clone(), self.model(&ns).backup(began, now)))
                    .collect();
                let created = self.tenants.iter().filter(|(_, tenant)| tenant.created_at > began);
                self.backups.saved.push(Saved {
                    optional: created.map(|(ns, _)| ns.clone()).collect(),
                    name: job.backup.clone(),
                    cluster: self.view.cluster,
                    began,
                    ended: now,
                    namespaces,
                });
                self.count_if(job.totals.samples > 0, Effect::Backup);
            }
        }
    }

    /// Removes the backups without a manifest from the model, and returns them.
    fn take_removed(&mut self) -> Vec<Saved> {
        let is_removed =
            |saved: &mut Saved| self.outside.bucket.find(&format!("{}/manifest", saved.name)).is_empty();
        self.backups.saved.extract_if(.., is_removed).collect()
    }

    fn check_pruned(&mut self) {
        for removed in self.take_removed() {
            self.expect(removed.cluster == self.view.cluster, Problem::PruneRemovesForeignBackup, || {
                removed.name.clone()
            });
            let now = self.now();
            let mut samples = self
                .tenants
                .iter()
                .flat_map(|(ns, tenant)| tenant.model.samples.iter().map(move |one| (ns, tenant, one)));
            let last_copy = samples.find(|(ns, tenant, (key, sample))| {
                let is_needed = matches!(sample.fate, Fate::Lost(_))
                    && tenant.model.settings.iter().all(|one| !one.forms(**key, now).is_empty());
                is_needed
                    && removed.has(ns, **key)
                    && !self.backups.saved.iter().any(|other| other.has(ns, **key))
            });
            let last_copy = last_copy.map(|(.., (key, _))| *key);
            self.expect(last_copy.is_none(), Problem::PruneRemovesLastCopy, || {
                format!("only {} had {last_copy:?}", removed.name)
            });
            self.count_if(true, Effect::Prune);
        }
    }

    /// Waits until no job runs, and cancels those that hang.
    pub fn await_jobs(&mut self) {
        if !self.await_that(|driver| !driver.jobs().values().any(Job::is_running)) {
            for (id, job) in self.jobs().into_iter().filter(|(_, job)| job.is_running()) {
                self.stalls(format!("{:?} waits for {:?}", job.task(), job.waiting));
                let _ = self.insist(async move |server, _| server.backups.cancel(None, id));
            }
        }
    }

    fn await_job(&mut self, started: Result<api::BackupJob, Failure>) -> Option<Job> {
        self.await_jobs();
        self.jobs().remove(&started.ok()?.id)
    }

    pub fn back_up(&mut self, is_in_background: bool) {
        // A backup need not have the samples of the moment in which it begins.
        self.pass(SECOND / 10);
        let request =
            api::CreateBackup { location: location(), bytes_per_second: is_in_background.then_some(1 << 10) };
        let _ = self.insist(async move |server, id| server.backups.create(id, &request));
        if !is_in_background {
            self.await_jobs();
        }
    }

    pub fn schedule(&mut self, keep: u32) {
        let before = self.backups.began.len();
        let request = api::ScheduleBackups {
            location: location(),
            every: "1d".into(),
            keep: Some(keep),
            ..Default::default()
        };
        let _ = self.insist(async move |server, id| server.backups.schedule(id, &request));
        self.pass(SECOND);
        self.count_if(self.backups.began.len() > before, Effect::ScheduledBackup);
    }

    pub fn prune(&mut self, keep: u32) {
        let manifests = self.outside.bucket.find("/manifest");
        let ended = self.backups.ended.len();
        let request = api::PruneBackups { location: location(), keep: Some(keep), ..Default::default() };
        let dry_run = request.clone();
        let Ok(preview) = self.insist(async move |server, _| server.backups.prunable(&dry_run)) else {
            return;
        };
        let started = self.insist(async move |server, id| server.backups.prune(id, &request));
        if self.await_job(started).is_some() && self.backups.ended.len() == ended + 1 {
            let left = self.outside.bucket.find("/manifest");
            let mut removed = manifests.iter().filter(|path| !left.contains(path));
            let is_announced =
                removed.all(|path| preview.iter().any(|backup| path.as_ref().contains(&backup.name)));
            self.expect(is_announced, Problem::WrongPreview, || {
                format!("a prune previews {preview:?}, and leaves {left:?} of {manifests:?}")
            });
        }
        for saved in self.backups.saved.clone() {
            let request =
                api::VerifyBackup { location: location(), backup: Some(saved.name), bytes_per_second: None };
            let started = self.insist(async move |server, id| server.backups.verify(id, &request));
            self.await_job(started);
        }
    }

    pub fn lose_object(&mut self, part: &str) {
        self.check_pruned();
        if let Some(path) =
            self.outside.bucket.find(part).into_iter().rfind(|path| !path.as_ref().starts_with(COLD))
        {
            self.outside.bucket.remove(&path);
            self.backups.lost_at = self.now();
            self.take_removed();
            self.count_if(true, Effect::LostObject);
        }
    }

    pub fn restore(&mut self, only: Option<String>, newer: usize, settings: bool) {
        let Some(mut saved) =
            self.backups.saved.iter().rev().nth(newer).or(self.backups.saved.first()).cloned()
        else {
            return;
        };
        saved.namespaces.retain(|ns, _| only.as_ref().is_none_or(|only| only == ns));
        let began = self.now();
        let existing = self.existing();
        self.undo = None;
        let request = api::RestoreBackup {
            location: location(),
            backup: Some(saved.name.clone()),
            namespace: only,
            merge: true,
            settings,
            ..Default::default()
        };
        let started = self.insist(async move |server, id| server.backups.restore(id, &request));
        if let Err(Failure::Refused(_)) = started {
            return;
        }
        let job = self.await_job(started);
        let now = self.now();
        let mut may_conflict = false;
        for (ns, saved) in &mut saved.namespaces {
            may_conflict |= self.model(ns).settle_conflicts(saved);
            self.tenant(ns).changed_at = now;
            self.tenant(ns).deleted_recordings.clear();
            self.model(ns).send_backup(saved, now);
            self.backups.saved_since(ns, began).for_each(|later| later.send_backup(saved, now));
        }
        let Some(job) = job else { return };
        let keeps_less = saved.namespaces.iter().any(|(ns, saved)| !self.model(ns).keeps_all_of(saved));
        let excuse = Excuse::KeepsLess.when(keeps_less).or(Excuse::SummaryConflict.when(may_conflict));
        self.check_restore(&job, &saved, excuse);
        if !has_succeeded(&job) {
            let is_stopped =
                job.done.is_empty() && job.totals.problems.iter().any(|why| why.contains("/settings"));
            return self.expect(!is_stopped, Problem::LostSettingsStopRestore, || {
                format!("{:?}", job.totals.problems)
            });
        }
        // If the restore has created a namespace, the backup has it.
        let restored = self.existing();
        let mut optional = saved.optional.clone();
        optional.retain(|ns| existing.contains(ns) || !restored.contains(ns));
        // A clock that is ahead makes samples look expired, and the restore reports them as that.
        let is_misled = self.circumstances(began).may_hide && job.totals.expired_samples > 0;
        if !self.is_binding(Excuse::WrongClock.when(is_misled)) {
            for (ns, saved) in &mut saved.namespaces {
                let settings = &self.model(ns).settings;
                saved.revise(|key, _| !settings.iter().any(|one| one.hides(key, now + CLOCK_ERROR_MAX)));
            }
        }

        for (ns, saved) in &saved.namespaces {
            let found = self.model(ns).settings.last().cloned();
            let is_saved = found.as_ref().is_some_and(|found| {
                saved.settings.iter().any(|one| one.is_like(found) && one.has_rules <= found.has_rules)
            });
            self.expect(
                is_saved || optional.contains(ns) || existing.contains(ns) && !settings,
                Problem::RestoreOmitsSettings,
                || format!("`{ns}` has {found:?}, not {:?}", saved.settings),
            );
            let hidden = self.model(ns).restore(saved, now);
            self.expect_or(
                hidden == 0,
                Excuse::DoubtedClock.when(self.circumstances(began).may_show_expired),
                Problem::RestoreOmitsExpired,
                || format!("success without {hidden} samples of `{ns}`"),
            );
        }
        self.count_if(job.totals.samples > 0, Effect::Restore);
    }

    /// Checks that a restore has succeeded, unless its kind has an `excuse`, or one of all restores applies.
    fn check_restore(&mut self, job: &Job, saved: &Saved, excuse: Option<Excuse>) {
        let limit = saved.namespaces.keys().find_map(|ns| {
            let series_max = self.model(ns).settings.iter().filter_map(|one| one.series_max).min();
            self.series_limit(ns, series_max)
        });
        let limit = limit.or(self.harmed_object(self.backups.began[&job.token]));
        let has_expired = job.totals.samples == 0 && job.totals.expired_samples > 0;
        let excuse =
            self.backups.lost_object(job).or(limit).or(Excuse::ExpiredBackup.when(has_expired)).or(excuse);
        self.expect_or(has_succeeded(job), excuse, Problem::JobFailed, || {
            format!("{:?}", job.totals.problems)
        });
    }

    /// Runs the restore that an accepted loss suggests. It must bring back the samples since `from` that this loss has
    /// `taken`, and no deleted ones. Older backfills and the shards of earlier losses need another restore, as
    /// `docs/operate/losses.md` says.
    pub fn fill_gaps(&mut self, request: api::RestoreBackup, from: i64, taken: &BTreeSet<(String, Key)>) {
        let saved =
            self.backups.saved.iter().find(|saved| Some(&saved.name) == request.backup.as_ref()).cloned();
        let started = self.insist(async move |server, id| server.backups.restore(id, &request));
        let Some((job, saved)) = self.await_job(started).zip(saved) else { return };
        self.check_restore(&job, &saved, None);
        if !has_succeeded(&job) {
            return;
        }
        let now = self.now();
        for (ns, mut lost) in saved.namespaces {
            let model = self.model(&ns);
            lost.revise(|key, _| {
                let was_saved = model.samples.get(&key).is_some_and(
                    |sample| matches!(&sample.fate, Fate::Lost(promise) if promise.since < saved.began),
                );
                was_saved && key.1 >= from && taken.contains(&(ns.clone(), key))
            });
            model.restore(&lost, now);
        }
    }
}
