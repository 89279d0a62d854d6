//! Fills a new database from `spec.restoreFrom`, and keeps its schedule equal to `spec.backup`.
//!
//! The database records the restore, so it is started once. Until then the readiness gates stay closed, because a
//! database that a client has written to is never restored to.

use super::action::{Action, Reason, Request};
use super::draft::Draft;
use super::observed::{Restore, Schedule};
use operator_resources::Backup;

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
