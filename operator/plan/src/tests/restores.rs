//! Scenarios for PVCs that were restored from a backup.

use super::super::*;
use super::named::changed;
use super::spec;
use super::story::{Story, is_quiet};
use std::assert_matches;

/// Returns the observation of a healthy cluster's PVCs, restored without pods into `namespace`.
fn restored(namespace: &str) -> Observed {
    let mut observed = Story::settled(spec(1), 2).observe();
    (observed.namespace, observed.database) = (namespace.into(), None);
    observed.status = Default::default();
    observed.pods.clear();
    observed
}

/// Returns each pod that the plan creates, with its founder.
fn created(plan: &Plan) -> Vec<(&str, Option<&str>)> {
    let pods = plan.actions.iter().filter_map(|action| match action {
        Action::CreatePod { instance, founder, .. } => Some((instance.as_str(), founder.as_deref())),
        _ => None,
    });
    pods.collect()
}

#[test]
fn copies_in_another_namespace_start_only_as_a_fork_of_one_founder() {
    let mut observed = restored("there");
    observed.claims.remove("db-c-1");
    let first = plan(&observed);
    assert_matches!(&first.actions[..], [Action::Note { instance, note: Note::Found, .. }] if instance == "db-a-1",
        "{:?}",
        first.actions);
    assert_eq!(first.status.phase, "Restoring");
    observed.claims.get_mut("db-b-1").unwrap().founds = Some("there".into());
    let second = plan(&observed);
    assert_eq!(created(&second), [("db-a-1", Some("db-b-1")), ("db-b-1", Some("db-b-1"))]);
    assert!(is_quiet(&second.actions), "{:?}", second.actions);
}

#[test]
fn a_late_copy_joins_a_member_of_the_fork() {
    let mut observed = restored("there");
    observed.claims.get_mut("db-c-1").unwrap().home = Some("there".into());
    assert_eq!(
        created(&plan(&observed)),
        [("db-a-1", Some("db-c-1")), ("db-b-1", Some("db-c-1")), ("db-c-1", None)]
    );
}

#[test]
fn a_restored_pod_is_deleted_after_it_has_shown_where_its_volume_came_from() {
    let mut observed = restored("there");
    observed.claims.retain(|name, _| name == "db-a-1");
    observed.claims.get_mut("db-a-1").unwrap().home = None;
    let pod = Pod { group: "a".into(), hash: "v1".into(), origin: Some("here".into()), ..Pod::default() };
    observed.pods.insert("db-a-1".into(), pod);
    let actions = plan(&observed).actions;
    assert_matches!(&actions[0], Action::Note { note: Note::Origin(origin), .. } if origin == "here");
    observed.claims.get_mut("db-a-1").unwrap().home = Some("here".into());
    assert_eq!(changed(&plan(&observed).actions), ["db-a-1"]);
}

#[test]
fn a_restored_claim_proves_no_loss_by_the_machine_of_its_original() {
    for is_bound in [false, true] {
        let mut observed = restored("here");
        for claim in observed.claims.values_mut() {
            claim.host.as_mut().unwrap().name = "gone".into();
            if !is_bound {
                (claim.phase, claim.volume) = (ClaimPhase::Pending, Some("not-there-yet".into()));
            }
        }
        let plan = plan(&observed);
        assert_eq!((created(&plan).len(), plan.actions.len()), (3, 3), "{:?}", plan.actions);
        assert_eq!(plan.status.replacements, []);
    }
}

#[test]
fn restored_claims_get_no_new_join_token() {
    let observed = Observed { has_token: false, ..restored("here") };
    let plan = plan(&observed);
    assert!(!plan.actions.contains(&Action::CreateToken));
    assert!(plan.status.message.contains("db-join-token does not exist"), "{}", plan.status.message);
}
