//! Scenarios for `spec.backup` and `spec.restoreFrom`.

use super::super::*;
use super::spec;
use super::story::Story;
use operator_resources::{Backup, RestoreFrom, Span};

fn requests(observed: &Observed) -> Vec<Request> {
    let request = |action| if let Action::Admin(request) = action { Some(request) } else { None };
    plan(observed).actions.into_iter().filter_map(request).collect()
}

fn database(observed: &mut Observed) -> &mut Database {
    observed.database.as_mut().unwrap()
}

#[test]
fn an_empty_database_is_restored_once_and_before_its_gates_open() {
    let mut observed = Story::settled(spec(1), 2).observe();
    let from = RestoreFrom { location: "s3://b".into(), backup: None };
    observed.spec.as_mut().unwrap().restore_from = Some(from.clone());
    database(&mut observed).has_data = true;
    assert_eq!((requests(&observed), plan(&observed).status.phase), (vec![], "Ready".into()));
    assert!(plan(&observed).events.iter().any(|event| event.warning && event.reason == "RestoreSkipped"));

    database(&mut observed).has_data = false;
    observed.pods.values_mut().for_each(|pod| pod.gate = Some(false));
    let opens = |observed: &Observed| {
        plan(observed).actions.iter().any(|it| matches!(it, Action::SetGate { open: true, .. }))
    };
    assert_eq!((requests(&observed), opens(&observed)), (vec![Request::Restore(from)], false));
    for (restore, phase) in [
        (Restore::Running("1 of 6 shards".into()), "Restoring"),
        (Restore::Failed("x is missing".into()), "Restoring"),
        (Restore::Done, "Ready"),
    ] {
        database(&mut observed).backups.restore = Some(restore);
        assert_eq!(
            (requests(&observed), opens(&observed), &*plan(&observed).status.phase),
            (vec![], true, phase)
        );
    }
}

#[test]
fn the_schedule_follows_the_spec_and_that_of_a_user_is_left_alone() {
    let mut observed = Story::settled(spec(1), 2).observe();
    let wanted = Schedule {
        location: "s3://b".into(),
        interval_s: 3600,
        keep: Some(3),
        bytes_per_second: None,
        is_own: true,
    };
    database(&mut observed).backups.schedule = Some(Schedule { is_own: false, ..wanted.clone() });
    assert_eq!(requests(&observed), []);
    observed.spec.as_mut().unwrap().backup = Some(Backup {
        location: "s3://b".into(),
        every: Span::hours(1),
        keep: Some(3),
        mebibytes_per_second: None,
    });
    assert_eq!(requests(&observed), [Request::Schedule(Some(wanted.clone()))]);
    database(&mut observed).backups.schedule = Some(wanted);
    assert_eq!(requests(&observed), []);
    let now = observed.now;
    for (hours, failure, is_failing) in [(1, None, false), (3, None, true), (1, Some("403".into()), true)] {
        database(&mut observed).backups.last = Some(now - hours * 3_600_000);
        database(&mut observed).backups.failure = failure;
        assert_eq!(
            plan(&observed).status.conditions.iter().any(|it| it.reason == "BackupFailed"),
            is_failing
        );
    }
    observed.spec.as_mut().unwrap().backup = None;
    assert_eq!(requests(&observed), [Request::Schedule(None)]);
}
