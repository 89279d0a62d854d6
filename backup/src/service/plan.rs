//! Turns a request to restore into its job, and describes what that will do. A dry run stops there.

use super::{Service, describe, name, rate};
use crate::format::{Manifest, Namespace, Settings};
use crate::repository::Repository;
use crate::snapshots::Snapshots;
use crate::{Error, Result, fit, rollups, settings};
use cluster_core::backups::{Job, PROBLEMS_MAX, Restore, Task};
use cluster_core::details::CLUSTER;
use cluster_core::view::View;
use common::terminal::shell_word;
use database::Shards;
use database::namespace::Lifetimes;
use model::downsample::DAY_MS;
use model::{Deletion, Lane, Matcher, Samples, Shard, Share, TimeRange, namespace};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum time by which the queue of a sender reaches back before the backup.
const BACKLOG_MS: i64 = 2 * 3_600_000;
/// Maximum age of the samples in a cluster that counts as new.
const NEW_MS_MAX: i64 = 2 * DAY_MS;

struct Plan {
    job: Job,
    /// `None` for snapshots.
    repository: Option<Repository>,
    description: api::RestorePlan,
}

/// Returns the deletion that would remove the rows that a request restores.
fn selection(request: &api::RestoreBackup) -> Result<Deletion> {
    let time = |text: &Option<String>, default: i64| match text {
        None => Ok(default),
        Some(text) => common::time::parse_time(text)
            .ok_or_else(|| Error::Invalid(format!("{text:?} is not a time in RFC 3339 or Unix seconds"))),
    };
    let range = TimeRange::new(time(&request.start, i64::MIN)?, time(&request.end, i64::MAX)?);
    if range.max < range.min {
        return Err(Error::Invalid("the end must not be before the start".to_owned()));
    }
    request.namespace.as_deref().map_or(Ok(()), namespace::check_name).map_err(Error::Invalid)?;
    let selector =
        request.selector.as_deref().map(database::parse_selector).transpose().map_err(Error::Invalid)?;
    let selector = match (request.namespace.as_deref(), selector) {
        (None, None) => vec![namespace::any()],
        (name, selector) => {
            let name = name.unwrap_or(namespace::DEFAULT);
            [namespace::confine(name, &selector.unwrap_or_default()), vec![namespace::matcher(name)]].concat()
        }
    };
    if selector.len() > Deletion::MATCHERS_MAX {
        return Err(Error::Invalid(format!(
            "the selector may have at most {} matchers",
            Deletion::MATCHERS_MAX
        )));
    }
    Ok(Deletion { number: 0, selectors: vec![selector], range })
}

/// Parses a list of shards, of which there are `count`.
fn shards(list: Option<&str>, count: u32) -> Result<Vec<u32>> {
    let Some(list) = list else { return Ok((0..count).collect()) };
    let parse = |text: &str| {
        let shard = text.trim().parse().ok().filter(|shard| *shard < count);
        shard.ok_or_else(|| {
            Error::Invalid(format!(
                "{text:?} is not a shard; give numbers below {count}, separated by commas"
            ))
        })
    };
    Ok(list.split(',').map(parse).collect::<Result<BTreeSet<u32>>>()?.into_iter().collect())
}

impl Service {
    pub fn restore(&self, command_id: Option<&[u8]>, request: &api::RestoreBackup) -> Result<api::BackupJob> {
        let Plan { job, repository, .. } = self.plan(request)?;
        if self.parts.cluster.view().has_data && !request.merge {
            return Err(Error::Conflict(
"the cluster has data, and the restored samples would be permanently added to it; confirm with --yes, or in the API with `merge=true`".to_owned(),
));
        }
        match repository {
            Some(repository) => self.start_reading(command_id, &repository, job),
            None => self.start(command_id, job),
        }
    }

    /// Describes the job that [`Service::restore`] would start.
    pub fn preview_restore(&self, request: &api::RestoreBackup) -> Result<api::RestorePlan> {
        let Plan { job, description, .. } = self.plan(request)?;
        Ok(api::RestorePlan { warnings: job.restore.unwrap_or_default().warnings, ..description })
    }

    fn plan(&self, request: &api::RestoreBackup) -> Result<Plan> {
        let restore = Restore {
            snapshots: request.snapshots.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect(),
            selection: selection(request)?.encode(),
            namespace: (request.namespace.clone())
                .or_else(|| request.selector.as_ref().map(|_| namespace::DEFAULT.to_owned()))
                .unwrap_or_default(),
            keeps_deleted: request.keep_deleted,
            ..Restore::default()
        };
        let job = Job { bytes_per_second: rate(request.bytes_per_second)?, ..self.job(Task::Restore) };
        let of_backups = request.location.is_some()
            || request.backup.is_some()
            || request.settings
            || request.keep_deleted;
        if if restore.snapshots.is_empty() { request.partial } else { of_backups }
            || request.settings && request.keep_deleted
        {
            return Err(Error::Invalid(
                "`partial` is only for `snapshots`; `location`, `backup`, and either `settings` or `keep_deleted` are only for backups".to_owned(),
            ));
        }
        self.catch_up()?;
        if restore.snapshots.is_empty() {
            self.plan_backup(request, job, restore)
        } else {
            self.plan_snapshots(request, job, restore)
        }
    }

    fn plan_snapshots(&self, request: &api::RestoreBackup, job: Job, mut restore: Restore) -> Result<Plan> {
        restore.replaces_settings = !self.parts.cluster.view().has_data;
        let snapshots = Snapshots::open(&restore.snapshots, &self.parts.database.local.shards().ledger())?;
        let shards = shards(request.shards.as_deref(), snapshots.shards())?;
        let covered = shards.iter().filter(|shard| snapshots.covers(**shard)).count();
        let warnings = &mut restore.warnings;
        if covered < shards.len() {
            let gaps = format!("the snapshots cover only {covered} of {} shards", shards.len());
            if !request.partial {
                return Err(Error::Conflict(format!(
                    "{gaps}; give the snapshots of all nodes, or accept the gaps with --partial"
                )));
            }
            warnings.push(gaps);
        }
        if !snapshots.record_coverage() {
            warnings.push(
                "completeness could not be verified, because snapshots of earlier releases do not record their shards; the snapshots of all nodes are needed, so restore any that you left out".to_owned(),
            );
        }
        if snapshots.have_summaries() {
            warnings.push("snapshots have no settings, so their summaries are restored only to namespaces that are downsampled like the original's".to_owned());
        }
        Ok(Plan {
            job: Job { shards, restore: Some(restore), ..job },
            repository: None,
            description: Default::default(),
        })
    }

    fn plan_backup(&self, request: &api::RestoreBackup, job: Job, mut restore: Restore) -> Result<Plan> {
        let last = self.parts.database.cluster.backups().last.filter(|_| request.keep_deleted);
        let (location, backup) = last.map(|last| (last.location, last.name)).unzip();
        let repository = self.open(&request.location.clone().or(location))?;
        let location = repository.store.location.clone();
        let (backup, other) = match request.backup.clone().or(backup) {
            Some(backup) => (name(&backup)?, None),
            None => {
                let (newest, other) = self.newest(&repository)?;
                let later = repository
                    .names()?
                    .pop()
                    .filter(|later| *later > newest && Some(later) != other.as_ref());
                restore.warnings.extend(later.map(|later| format!("the later backup {later} is not used, because it is unfinished or has lost its manifest")));
                (newest, other)
            }
        };
        restore.warnings.extend(other.map(|other| format!("{location} also has backups of another cluster, or of a copy; if you meant the newest of those, give --backup {other}")));
        let manifest = repository.finished(&backup)?;
        let shards = shards(request.shards.as_deref(), manifest.indexes.len() as u32)?;
        let job = Job { location, backup: backup.to_string(), shards, ..job };
        let mut description = api::RestorePlan::default();
        match repository.settings(&backup)? {
            Err(error) => restore.warnings.push(format!("only samples are restored: {error}")),
            Ok(saved)
                if !restore.namespace.is_empty() && !saved.namespaces.contains_key(&restore.namespace) =>
            {
                return Err(Error::NotFound(format!(
                    "{backup} has no namespace {:?}; if it was deleted, choose an earlier backup with --backup",
                    restore.namespace
                )));
            }
            Ok(mut saved) => {
                let view = self.parts.cluster.view();
                saved.namespaces.retain(|name, _| settings::includes(&restore, name));
                let wants_settings =
                    request.settings || self.is_blank(&view, &job, &restore, &manifest, &saved)?;
                let hidden =
                    if wants_settings && view.has_data { self.find_hidden(&view, &saved)? } else { None };
                if let Some(name) = hidden.filter(|_| request.settings) {
                    return Err(Error::Conflict(format!(
                        "the backup's retention, downsampling or rollups would hide data that `{name}` already has, or may have in damaged files; restore without --settings or into a new cluster, or first make that change with `sarsen ns apply {}`",
                        shell_word(name)
                    )));
                }
                restore.replaces_settings = wants_settings && hidden.is_none();
                let selection = selection(request)?;
                for (name, saved) in &saved.namespaces {
                    restore
                        .warnings
                        .extend(rollups::left_out(&saved.lifetimes(name, None, None), &selection));
                }
                description.namespaces = compare(&view, &saved, &mut restore);
            }
        }
        description.backup = describe(&job.location, &(backup, Ok(Some(manifest))));
        Ok(Plan { job: Job { restore: Some(restore), ..job }, repository: Some(repository), description })
    }

    /// Returns whether the cluster takes the backup's settings by default: it is empty, or only senders have used it.
    fn is_blank(
        &self,
        view: &View,
        job: &Job,
        restore: &Restore,
        manifest: &Manifest,
        saved: &Settings,
    ) -> Result<bool> {
        // Settings that were changed after a first attempt were changed for the second.
        let is_repeated =
            view.details.backups.iter().flat_map(|backups| backups.jobs.values()).any(|other| {
                other.backup == job.backup
                    && other.repository != 0
                    && other.restore.as_ref().is_some_and(|earlier| {
                        earlier.replaces_settings && settings::includes(earlier, &restore.namespace)
                    })
            });
        if is_repeated || !view.has_data {
            return Ok(!is_repeated);
        }
        let own = settings::save(view, Vec::new()).namespaces;
        let is_configured = |(name, saved): (&String, &Namespace)| {
            let saved = saved.entries();
            own.get(name)
                .is_some_and(|own| own.entries().iter().any(|(key, text)| saved.get(key) != Some(text)))
        };
        let is_relative = manifest.key() == view.key;
        if is_relative || !restore.namespace.is_empty() || saved.namespaces.iter().any(is_configured) {
            return Ok(false);
        }
        let oldest = (manifest.started_ms as i64 - BACKLOG_MS).max(self.now_ms() as i64 - NEW_MS_MAX);
        Ok(!may_have_rows(
            &self.parts.database.local.shards(),
            &[namespace::any()],
            &[TimeRange::new(i64::MIN, oldest)],
        )?)
    }

    /// Returns a namespace that has data which the `saved` settings would hide.
    fn find_hidden<'a>(&self, view: &View, saved: &'a Settings) -> Result<Option<&'a str>> {
        // If the clock is doubted, either it or the source that contradicts it may be right.
        let own_ms = self.now_ms() as i64;
        let other_ms = self.parts.clock.doubt().map(|doubt| own_ms.saturating_sub(doubt.ahead_ms()));
        for now_ms in [own_ms].into_iter().chain(other_ms) {
            if let Some(name) = self.find_hidden_at(view, saved, now_ms)? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    fn find_hidden_at<'a>(&self, view: &View, saved: &'a Settings, now_ms: i64) -> Result<Option<&'a str>> {
        let now = Some(now_ms);
        for (name, saved) in &saved.namespaces {
            let Some(before) = Lifetimes::of(view, name, now) else { continue };
            for (matchers, rows) in
                fit::hidden(name, &before, &saved.lifetimes(name, view.details.of(name).horizon, now))
            {
                if may_have_rows(&self.parts.database.local.shards(), &matchers, &rows)? {
                    return Ok(Some(name));
                }
            }
        }
        Ok(None)
    }
}

/// Returns false if a complete read shows that no matching series has any of the sorted `rows`.
pub(crate) fn may_have_rows(shards: &Shards, matchers: &[Matcher], rows: &[TimeRange]) -> Result<bool> {
    let mut samples = Samples::default();
    for rows in rows.chunk_by(|a, b| Lane::of(*a) == Lane::of(*b)) {
        for shard in 0..shards.count() {
            let account = shards.ledger().account(Share::Maintenance);
            let set = shards.select_matching(
                Shard(shard as u16),
                matchers.to_vec(),
                rows[0].hull(rows[rows.len() - 1]),
                &account,
            )?;
            if !set.warnings().is_empty() {
                return Ok(true);
            }
            for (index, range) in
                (0..set.len()).flat_map(|index| rows.iter().map(move |range| (index, *range)))
            {
                set.read(index, range, &mut samples)?;
                if !samples.is_empty() {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Describes what happens to each namespace, and adds a warning to `restore` for each surprise.
fn compare(view: &View, saved: &Settings, restore: &mut Restore) -> BTreeMap<String, String> {
    let own = settings::save(view, Vec::new()).namespaces;
    let mut all = BTreeMap::new();
    for (name, saved) in &saved.namespaces {
        let entries = [own.get(name).map(Namespace::entries).unwrap_or_default(), saved.entries()];
        let keys = entries
            .iter()
            .flat_map(BTreeMap::keys)
            .filter(|key| entries[0].get(*key) != entries[1].get(*key));
        let keys = Vec::from_iter(keys.map(String::as_str).collect::<BTreeSet<_>>()).join(", ");
        let subject = if name == CLUSTER { "the cluster".to_owned() } else { format!("`{name}`") };
        let action = match own.get(name) {
            None => "is created with the backup's settings and rules".to_owned(),
            Some(_) if keys.is_empty() && name == CLUSTER => continue,
            Some(_) if keys.is_empty() => "already has the backup's settings and rules".to_owned(),
            Some(_) if restore.replaces_settings => format!("takes the backup's {keys}"),
            Some(_) => {
                restore.warnings.push(crate::control::shorten(&format!("{subject} keeps its own settings unless you give --settings; the backup differs in {keys}")));
                format!("keeps its own {keys}")
            }
        };
        let dedup = entries.each_ref().map(|side| side.get("dedup_interval"));
        if view.has_data
            && restore.replaces_settings
            && own.contains_key(name)
            && dedup[1].is_some()
            && dedup[0] != dedup[1]
        {
            let name = shell_word(name);
            restore.warnings.push(format!("the backup's `dedup_interval` also thins the samples that {subject} already has; `sarsen ns apply {name} dedup_interval=off` shows all"));
        }
        let data = match saved.details.current_horizon() > Some(i64::MIN) {
            _ if name == CLUSTER => "",
            _ if !saved.details.rollups.is_empty() => "; gets samples, rollups and metadata",
            true => "; gets samples, summaries and metadata",
            false => "; gets samples and metadata",
        };
        all.insert(name.clone(), action + data);
    }
    restore.warnings.truncate(PROBLEMS_MAX);
    all
}
