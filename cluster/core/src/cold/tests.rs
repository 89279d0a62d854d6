use super::*;
use crate::outcome::Refusal;

const SHARD: Shard = Shard(0);
const GRACE_MS: u64 = 100;

fn set(cold: &mut Cold, location: &str) {
    let owner = Id::new(cold.stores.len() as u128);
    cold.apply(&Event::Set(Set { location: location.to_owned(), after_ms: 1, owner }).into()).unwrap();
}

fn begin(cold: &mut Cold, min: i64, max: i64) -> Result<u64, Refusal> {
    let store = cold.setting.and_then(|setting| setting.store).unwrap_or(0);
    let period = Period { min, max, store, objects: vec![Object::default()], ..Period::default() };
    cold.apply(&Event::Begin(period).into()).map(|()| cold.revision)
}

fn change(cold: &Cold, id: u64, event: Event) -> Change {
    Change { id, revision: cold.period(SHARD, id).unwrap().revision, grace_ms: GRACE_MS, ..event.into() }
}

/// Returns whether the period has entered all `stages`.
fn advance(cold: &mut Cold, id: u64, stages: &[Stage]) -> bool {
    stages.iter().all(|stage| {
        let mut next = cold.clone();
        next.apply(&change(cold, id, Event::Advance(*stage as i32))).map(|()| *cold = next).is_ok()
    })
}

fn stored() -> (Cold, u64) {
    let mut cold = Cold::default();
    set(&mut cold, "/a");
    let id = begin(&mut cold, 0, 9).unwrap();
    assert!(advance(&mut cold, id, &[Stage::Uploaded, Stage::Stored]));
    (cold, id)
}

#[test]
fn first_of_two_overlapping_uploads_wins() {
    let (mut cold, id) = stored();
    assert!(begin(&mut cold, 9, 19).is_err());
    assert!(begin(&mut cold, 10, 19).is_ok());
    assert!(advance(&mut cold, id, &[Stage::Retired, Stage::Released]));
    assert!(begin(&mut cold, 0, 9).is_ok());
}

#[test]
fn deletion_needs_a_release_and_the_grace_period() {
    let (mut cold, id) = stored();
    assert!(!advance(&mut cold, id, &[Stage::Released]) && !advance(&mut cold, id, &[Stage::Deleting]));
    assert!(advance(&mut cold, id, &[Stage::Retired, Stage::Released]));

    let tick = |from_ms| Event::Tick(Tick { from_ms, elapsed_ms: GRACE_MS / 2 }).into();
    for from_ms in [0, 0] {
        cold.apply(&tick(from_ms)).unwrap();
    }
    assert!(!advance(&mut cold, id, &[Stage::Deleting]));

    cold.apply(&tick(GRACE_MS / 2)).unwrap();
    assert!(advance(&mut cold, id, &[Stage::Deleting]));
    cold.apply(&change(&cold, id, Event::Remove(()))).unwrap();
    assert_eq!(cold.periods().count(), 0);
}

#[test]
fn accepted_loss_refuses_a_release_that_was_decided_before_it() {
    let (mut cold, id) = stored();
    assert!(advance(&mut cold, id, &[Stage::Retired]));
    let release = change(&cold, id, Event::Advance(Stage::Released as i32));

    cold.note_loss();
    assert_eq!(cold.period(SHARD, id).unwrap().stage(), Stage::Stored);
    assert!(cold.apply(&release).is_err());
}

#[test]
fn fork_uploads_nothing_until_it_has_a_folder_of_its_own() {
    let (mut cold, _) = stored();
    cold.disown();
    assert!(begin(&mut cold, 10, 19).is_err());

    set(&mut cold, "/a");
    let id = begin(&mut cold, 10, 19).unwrap();
    assert_ne!(cold.store_of(cold.period(SHARD, id).unwrap()).owner, cold.stores[0].owner);
}

#[test]
fn discard_spares_the_faults_that_the_administrator_has_not_seen() {
    let (mut cold, id) = stored();
    let seen = cold.revision;
    let fault = Fault { key: Id::default(), text: "is missing".to_owned() };
    cold.apply(&change(&cold, id, Event::Fault(fault))).unwrap();

    cold.apply(&Change { revision: seen, ..Event::Discard(()).into() }).unwrap();
    assert_eq!(cold.faults().count(), 1);
    cold.apply(&Change { revision: cold.revision, ..Event::Discard(()).into() }).unwrap();
    assert_eq!((cold.faults().count(), cold.period(SHARD, id).unwrap().stage()), (0, Stage::Retired));
}
