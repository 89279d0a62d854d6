//! Scenarios for `spec.cold`.

use super::super::*;
use super::spec;
use super::story::Story;
use operator_resources::{Cold, RestoreFrom, Span};

fn cold(location: &str, days: u64) -> Cold {
    Cold { location: location.into(), after: Span::hours(24 * days) }
}

/// Returns a settled cluster with the given settings in its spec and in its database.
fn cluster(wanted: Option<Cold>, actual: Option<Cold>) -> Observed {
    let mut observed = Story::settled(spec(1), 2).observe();
    observed.spec.as_mut().unwrap().cold = wanted;
    database(&mut observed).cold.setting = actual;
    observed
}

fn database(observed: &mut Observed) -> &mut Database {
    observed.database.as_mut().unwrap()
}

fn request(observed: &Observed) -> Option<Cold> {
    plan(observed).actions.into_iter().find_map(|action| match action {
        Action::Admin(Request::Cold(cold)) => Some(cold),
        _ => None,
    })
}

/// Returns the status and the reason of `ColdTierFailing`, or an empty string without that condition.
fn condition(observed: &Observed) -> String {
    let found = plan(observed).status.conditions.into_iter().find(|it| it.type_ == "ColdTierFailing");
    found.map(|it| format!("{} {}", it.status, it.reason)).unwrap_or_default()
}

#[test]
fn cold_tier_follows_the_spec() {
    let wanted = Some(cold("s3://b", 30));
    for actual in [None, Some(cold("s3://other", 30)), Some(cold("s3://b", 7))] {
        let observed = cluster(wanted.clone(), actual);
        assert_eq!(request(&observed), wanted);
        assert_eq!(condition(&observed), "False Pending");
    }

    let observed = cluster(wanted.clone(), wanted);
    assert_eq!(plan(&observed).actions, []);
    assert_eq!(condition(&observed), "False None");
}

#[test]
fn spec_without_cold_leaves_the_tier_unchanged() {
    for (actual, expected) in [(None, ""), (Some(cold("/mnt/cold", 30)), "False None")] {
        let observed = cluster(None, actual);
        assert_eq!(plan(&observed).actions, []);
        assert_eq!(condition(&observed), expected);
    }
}

#[test]
fn cold_tier_waits_for_the_rollout() {
    let mut observed = cluster(Some(cold("s3://b", 30)), None);
    observed.wanted.hashes.values_mut().for_each(|hash| hash.push_str("-new"));
    assert_eq!(request(&observed), None);
    assert!(plan(&observed).deferrals.iter().any(|it| it.message.contains("spec.cold")));
}

#[test]
fn cold_tier_waits_for_the_restore() {
    let mut observed = cluster(Some(cold("s3://b", 30)), None);
    observed.spec.as_mut().unwrap().restore_from =
        Some(RestoreFrom { location: "s3://c".into(), backup: None });
    database(&mut observed).backups.restore = Some(Restore::Running("1 of 6 shards".into()));
    assert_eq!(request(&observed), None);

    database(&mut observed).backups.restore = Some(Restore::Done);
    assert!(request(&observed).is_some());
}

#[test]
fn rejected_setting_is_reported_and_retried_after_its_backoff() {
    let mut observed = cluster(Some(cold("s3://b", 30)), None);
    let refusal = Refusal {
        generation: observed.generation,
        message: "this release of the database has no cold tier".into(),
        again: observed.now + 60_000,
        is_permanent: true,
    };
    observed.refusals.insert(Action::Admin(Request::Cold(cold("s3://b", 30))).subject(), refusal);
    assert_eq!(request(&observed), None);
    assert_eq!(condition(&observed), "True Refused");
    assert_eq!(plan(&observed).status.phase, "Blocked");

    let later = Observed { now: observed.now + 60_000, ..observed.clone() };
    assert!(request(&later).is_some());
    assert_eq!(condition(&later), "True Refused");

    let edited = Observed { generation: observed.generation + 1, ..observed };
    assert!(request(&edited).is_some());
    assert_eq!(condition(&edited), "False Pending");
}

#[test]
fn failure_and_loss_are_reported_even_while_the_tier_is_off() {
    let warns = |observed: &Observed, reason| {
        plan(observed).events.iter().any(|it| it.warning && it.reason == reason)
    };
    let mut observed = cluster(None, None);
    database(&mut observed).cold.failure = Some("403".into());
    assert_eq!(condition(&observed), "True ColdTierFailed");
    assert!(warns(&observed, "ColdTierFailed"));

    database(&mut observed).cold.loss = Some("x is missing".into());
    assert_eq!(condition(&observed), "True ColdObjectLost");
    assert!(warns(&observed, "ColdObjectLost"));

    observed.status = plan(&observed).status;
    assert!(!warns(&observed, "ColdObjectLost"));
}

#[test]
fn condition_is_unknown_while_the_database_is_silent() {
    let observed = Observed { database: None, ..cluster(Some(cold("s3://b", 30)), None) };
    assert_eq!(request(&observed), None);
    assert_eq!(condition(&observed), "Unknown DatabaseSilent");
}
