//! Fills a new database from `spec.restoreFrom`, and keeps its schedule equal to `spec.backup`.
//!
//! The database records the restore, so it is started once. Until then the readiness gates stay closed, because a
//! database that a client has written to is never restored to.

use super::action::{Action, Reason, Request};
use super::draft::Draft;
use super::observed::{Database, Restore, Schedule};
use operator_resources::{Backup, ClusterSpec};

impl Database {
    /// Returns whether the restore of `spec.restoreFrom` is due or running. Settings and rules wait for it.
    pub fn is_restoring(&self, spec: &ClusterSpec) -> bool {
        let restore = self.backups.restore.as_ref();
        spec.restore_from.is_some() && restore.map_or(!self.has_data, |it| matches!(it, Restore::Running(_)))
    }
}

/// Returns the reason why the scheduled backups fail, if they do.
pub fn failure(draft: &Draft, database: &Database) -> Option<String> {
    let backups = &database.backups;
    let refusal = draft.observed.refusals.get(&Action::Admin(Request::Schedule(None)).subject());
    let is_overdue = backups
        .schedule
        .as_ref()
        .zip(backups.last)
        .is_some_and(|(schedule, last)| (draft.observed.now - last) / 2000 > schedule.interval_s as i64);
    (refusal.filter(|it| it.is_permanent).map(|it| it.message.clone()))
        .or_else(|| backups.failure.clone())
        .or_else(|| is_overdue.then(|| "the last good backup is more than two intervals old".into()))
}

/// Returns whether the database must be restored before clients may write.
pub fn awaits_restore(draft: &Draft) -> bool {
    let database = draft.observed.database.as_ref();
    draft.spec.restore_from.is_some()
        && database.is_some_and(|it| !it.has_data && it.backups.restore.is_none())
}

fn schedule(backup: &Backup) -> Schedule {
    Schedule {
        location: backup.location.clone(),
        interval_s: backup.every.0 / 1000,
        keep: backup.keep,
        bytes_per_second: backup.mebibytes_per_second.map(|rate| u64::from(rate) << 20),
        is_own: true,
    }
}

pub fn advance(draft: &mut Draft) {
    let (observed, spec) = (draft.observed, draft.spec);
    let Some(database) = observed.database.as_ref().filter(|it| it.has_leader && draft.is_founded) else {
        return;
    };
    if let Some(from) = &spec.restore_from {
        let message = match &database.backups.restore {
            None if awaits_restore(draft) => {
                draft.act(Action::Admin(Request::Restore(from.clone())));
                Some(format!("the database waits to be restored from {}", from.location))
            }
            Some(Restore::Running(progress)) => Some(format!("restoring from {}: {progress}", from.location)),
            Some(Restore::Failed(why)) => Some(format!(
                "the restore is incomplete: {why}; repeat it with `sarsen backup restore`, or accept that by removing spec.restoreFrom"
            )),
            None | Some(Restore::Done) => None,
        };
        message.into_iter().for_each(|message| draft.defer("", Reason::Restoring, message));
    }
    let (wanted, actual) = (spec.backup.as_ref().map(schedule), &database.backups.schedule);
    // A schedule that a user has set stays until the spec has one.
    if wanted != *actual && (wanted.is_some() || actual.as_ref().is_some_and(|it| it.is_own)) {
        draft.act(Action::Admin(Request::Schedule(wanted)));
    }
}
