//! Scenarios of machines that hold local volumes, of sick nodes, and of a new replication factor.

use super::super::*;
use super::spec;
use super::story::{Story, commits, defers, newcomers, node};
use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::sync::Arc;

const GIB: u64 = 1 << 30;

/// Returns the reason of a condition, if the status has that condition.
fn reason(observed: &Observed, kind: &str) -> Option<String> {
    plan(observed).status.conditions.into_iter().find(|it| it.type_ == kind).map(|it| it.reason)
}

fn change_machines(observed: &mut Observed, change: fn(&mut Machine)) {
    Arc::make_mut(observed.machines.as_mut().unwrap()).values_mut().for_each(change);
}

fn add_karpenter(machine: &mut Machine) {
    machine.labels.insert("karpenter.sh/nodepool".into(), "default".into());
}

#[test]
fn machine_is_released_once_its_data_is_rebuilt() {
    let mut story = Story::settled(spec(1), 2);
    story.power("db-a-1", false);
    story.until("the release", |world, _| world.claims["db-a-1"].released);
    assert_eq!(story.world.seen_database().verdict, Verdict::Safe);
    assert_eq!(story.world.claims.values().filter(|claim| claim.released).count(), 1);
    for is_enabled in [false, true] {
        story.world.spec.disruption_budget.enabled = is_enabled;
        story.step();
        assert_eq!(story.claim("db-b-1").released, !is_enabled);
    }
}

#[test]
fn status_names_an_unprotected_machine() {
    let mut observed = Story::settled(spec(1), 1).observe();
    assert_eq!(reason(&observed, "MachinesProtected").unwrap(), "NotAnnotated");
    change_machines(&mut observed, |machine| machine.is_protected = true);
    let any = Toleration { operator: Some("Exists".into()), ..Toleration::default() };
    observed.spec.as_mut().unwrap().pod_template.tolerations = vec![any];
    assert_eq!(reason(&observed, "MachinesProtected").unwrap(), "Annotated");
    change_machines(&mut observed, add_karpenter);
    assert_eq!(reason(&observed, "MachinesProtected").unwrap(), "ToleratesRemoval");
}

#[test]
fn spare_is_needed_where_no_autoscaler_adds_a_machine() {
    for (machines, expected) in [(1, "NoSpare"), (2, "None")] {
        let mut observed = Story::settled(spec(1), machines).observe();
        assert_eq!(reason(&observed, "SpareNeeded"), None);
        observed.volumes.as_mut().unwrap().values_mut().for_each(|it| it.is_scheduled_by_capacity = true);
        assert_eq!(reason(&observed, "SpareNeeded").unwrap(), expected);
        change_machines(&mut observed, add_karpenter);
        assert_eq!(reason(&observed, "SpareNeeded"), None);
    }
}

#[test]
fn spare_of_a_static_class_needs_a_free_volume() {
    let mut observed = Story::settled(spec(1), 2).observe();
    let class = crate::Class { is_static: true, ..Default::default() };
    observed.classes = Some(std::sync::Arc::new([("static".to_owned(), class)].into()));
    observed.claims.values_mut().for_each(|claim| claim.class = Some("static".into()));
    for (class, expected) in [("other", "NoSpare"), ("static", "None")] {
        let free = crate::Volume { free_in: Some(class.into()), ..Default::default() };
        observed.volumes.as_mut().unwrap().insert("free".into(), free);
        assert_eq!(reason(&observed, "SpareNeeded").unwrap(), expected);
    }
}

#[test]
fn new_instance_waits_until_a_retained_claim_has_its_machine() {
    let mut story = Story::settled(spec(1), 1);
    story.world.spec.groups[0].nodes = 2;
    story.step();
    story.world.pods.clear();
    let plan = story.step();
    assert!(defers(&plan, "db-a-2", Reason::Busy) && !story.world.pods.contains_key("db-a-2"));
    story.steps(3);
    assert!(story.world.pods["db-a-1"].machine.is_some() && story.world.pods["db-a-2"].machine.is_none());
}

#[test]
fn pending_instance_gives_back_the_machine_of_a_restarted_one() {
    let mut story = Story::settled(spec(1), 1);
    story.world.spec.groups[0].nodes = 2;
    story.steps(3);
    let machine = story.world.pods.remove("db-a-1").unwrap().machine;
    story.world.pods.get_mut("db-a-2").unwrap().machine.clone_from(&machine);
    let done = story.until("its return", |world, _| world.pods["db-a-1"].ready.is_some());
    assert!(newcomers(&done).is_empty() && story.world.pods["db-a-1"].machine == machine);
}

#[test]
fn sick_node_is_copied_and_replaced_unless_many_are_sick() {
    let mut story = Story::settled(spec(1), 2);
    story.world.objects.sick = ["db-a-1", "db-b-1"].map(String::from).into();
    assert!(newcomers(&story.steps(30)).is_empty());
    assert!(defers(&story.step(), "db-a-1", Reason::TooManyAway));
    let closed = |story: &mut Story| {
        let pods = story.observe().pods;
        Vec::from_iter(pods.into_iter().filter(|(_, pod)| pod.gate == Some(false)).map(|(name, _)| name))
    };
    assert!(closed(&mut story).is_empty());
    story.world.objects.sick.remove("db-b-1");
    let mut done = story.steps(1);
    assert!(closed(&mut story).contains(&"db-a-1".to_owned()));
    done.extend(story.until("the replacement", |world, _| world.db.gone.contains("db-a-1")));
    assert_eq!((newcomers(&done), commits(&done)), (vec![("db-a-2", "db-a-1", "NodeSick")], vec![false]));
    story.until_well();
}

#[test]
fn volume_grows_before_its_reserve_unless_it_shares_a_file_system() {
    let mut observed = Story::settled(spec(1), 1).observe();
    let mut spec = observed.spec.clone().unwrap();
    spec.storage.max_size = Some(Quantity("200Gi".into()));
    for (used, reserved, total, expected) in [(70, 2, 98, 100), (70, 25, 98, 150), (900, 2, 1_000, 100)] {
        let node = node(&mut observed, "db-a-1").unwrap();
        [node.bytes_used, node.bytes_reserved, node.bytes_total] = [used, reserved, total].map(|n| n * GIB);
        assert_eq!(volume_size(&observed, &spec, "a"), expected * GIB);
    }
}

#[test]
fn only_an_edit_of_the_spec_changes_the_replication_factor() {
    let changes = |observed: &Observed| {
        let factor = |action| match action {
            Action::Admin(Request::ReplicationFactor { factor, .. }) => Some(factor),
            _ => None,
        };
        plan(observed).actions.into_iter().find_map(factor)
    };
    let mut story = Story::settled(spec(1), 1);
    let mut observed = story.observe();
    observed.database.as_mut().unwrap().factor = 1;
    assert_eq!(changes(&observed), None, "set with the command line");
    observed.status.replication_factor = None;
    assert_eq!(changes(&observed), None, "under an earlier operator");
    observed.status = Default::default();
    assert_eq!(changes(&observed), Some(3), "the object was created again");

    story.seen = |observed| observed.spec.as_mut().unwrap().replication_factor = 1;
    assert_eq!(changes(&story.observe()), Some(1));
    assert_eq!(reason(&story.observe(), "Ready").unwrap(), "Scaling");
    story.power("db-a-1", false);
    assert_eq!(changes(&story.observe()), None, "the only copy might stay on a dead node");
}
