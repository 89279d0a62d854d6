//! Scenarios in which a person or another controller makes a mistake.

use super::super::*;
use super::named::changed;
use super::objects::SECRET_MISSING;
use super::spec;
use super::story::{Input, Story, defers, deleted, is_quiet, newcomers, node};
use super::world::World;
use k8s_openapi::api::core::v1::{Taint, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::sync::Arc;

impl Story {
    /// Changes the spec to an image that cannot be pulled.
    fn mistype_image(&mut self) {
        self.world.version += 1;
        self.world.objects.unpullable.insert(self.world.image());
    }

    /// Changes the spec to a version that crashes, and runs until the canary does.
    fn crash_canary(&mut self) {
        (self.world.version, self.world.broken_version) = (2, true);
        self.until("a stuck rollout", |world, _| world.status.phase == "RolloutStuck");
    }

    fn allows_eviction(&self) -> bool {
        (budget(&self.observe()).ready as usize)
            < self.world.pods.values().filter(|pod| pod.ready.is_some()).count()
    }
}

fn is_ready(world: &World, instance: &str, hash: &str) -> bool {
    world.pods.get(instance).is_some_and(|pod| pod.ready.is_some() && pod.hash == hash)
}

#[test]
fn an_image_that_cannot_be_pulled_takes_no_pod_down() {
    let mut story = Story::settled(spec(2), 2);
    story.mistype_image();
    assert!(is_quiet(&story.steps(20)));
    let status = &story.world.status;
    assert_eq!(
        (status.phase.as_str(), status.message.as_str()),
        (
            "RolloutStuck",
            "db-a-1: its image cannot be pulled: it says so; the rollout is stopped: correct the spec"
        )
    );
    story.world.version = 1;
    assert!(is_quiet(&story.until_well()));
    assert!(story.world.objects.checks.is_empty());
}

#[test]
fn a_rollout_continues_without_a_check_that_is_rejected() {
    let mut story = Story::settled(spec(1), 2);
    story.world.version += 1;
    story.world.refuse(&Action::CreateCheck { instance: "db-a-1".into(), group: "a".into(), machine: None });
    let plan = story.step();
    assert_eq!(changed(&plan.actions), ["db-a-1"]);
    assert!(!defers(&plan, "db-a-1", Reason::Refused));
}

#[test]
fn an_evicted_pod_returns_with_the_template_that_worked() {
    for is_paused in [false, true] {
        let mut story = Story::settled(spec(2), 2);
        story.crash_canary();
        story.world.spec.rollout.paused = is_paused;
        story.world.end("db-b-1");
        story.steps(40);
        assert!(is_ready(&story.world, "db-b-1", "v1"), "{:?}", story.world.pods);
        // Pausing also returns the canary.
        assert_eq!(is_ready(&story.world, "db-a-1", "v1"), is_paused);
    }
}

#[test]
fn canary_is_updated_alone_despite_a_higher_limit() {
    let mut story = Story::settled(spec(2), 2);
    story.world.spec.rollout.max_unavailable_in_group = 2;
    (story.world.version, story.world.broken_version) = (2, true);
    assert_eq!(changed(&story.steps(20)), ["db-a-1"]);
}

#[test]
fn the_successor_of_a_lost_canary_gets_the_template_that_worked() {
    let mut story = Story::settled(spec(1), 2);
    story.crash_canary();
    story.destroy("db-a-1");
    story.until("a working successor", |world, _| is_ready(world, "db-a-2", "v1"));
    (story.world.version, story.world.broken_version) = (1, false);
    story.until_well();
}

#[test]
fn a_failing_replacement_is_updated() {
    let mut story = Story::settled(spec(1), 2);
    // The old image has been removed from the registry, and only machines that have it can run it.
    story.world.objects.unpullable.insert("v1".into());
    story.destroy("db-a-1");
    story
        .until("the cause to be named", |world, _| world.status.message.contains("db-a-2: its image cannot"));
    story.world.version += 1;
    story.until_well();
}

#[test]
fn a_failing_canary_is_updated_even_if_its_replacement_is_requested() {
    let mut story = Story::settled(spec(1), 2);
    story.crash_canary();
    story.world.boxes.values_mut().filter(|on| on.zone == "a").for_each(|on| on.cordoned = true);
    story.world.claims.get_mut("db-a-1").unwrap().replace = true;
    (story.world.version, story.world.broken_version) = (1, false);
    story.until("a reverted canary", |world, _| world.pods.get("db-a-1").is_some_and(|pod| pod.hash == "v1"));
    story.world.boxes.values_mut().for_each(|on| on.cordoned = false);
    story.until_well();
}

#[test]
fn a_failing_member_is_updated_even_if_it_is_leaving() {
    for why in [Leaving::ScaleIn, Leaving::Abandoned] {
        let mut story = Story::settled(spec(2), 2);
        story.crash_canary();
        (story.world.version, story.claim("db-a-1").leaving) = (1, Some(why));
        // Without its vote, the database cannot remove it.
        let mut observed = story.observe();
        observed.database.as_mut().unwrap().has_leader = false;
        assert_eq!(changed(&plan(&observed).actions), ["db-a-1"], "{why:?}");
    }
}

#[test]
fn a_missing_secret_is_reported_closes_the_budget_and_holds_a_rollout() {
    type SetMissing = fn(&mut World, bool);
    let removals: [(SetMissing, &str); 2] = [
        (|world, is_missing| world.token = !is_missing, "the Secret db-join-token does not exist"),
        (|world, is_missing| world.objects.lacks_secret = is_missing, SECRET_MISSING),
    ];
    for (set_missing, message) in removals {
        let mut story = Story::settled(spec(1), 2);
        assert!(story.allows_eviction());
        set_missing(&mut story.world, true);
        let status = story.step().status;
        assert!(status.phase == "Blocked" && status.message.contains(message), "{status:?}");
        story.world.version += 1;
        assert!(is_quiet(&story.steps(20)) && !story.allows_eviction());
        set_missing(&mut story.world, false);
        story.until_well();
        assert!(story.allows_eviction());
    }
}

#[test]
fn a_secret_that_only_the_old_template_needs_does_not_hold_a_rollout() {
    let mut story = Story::settled(spec(1), 2);
    story.seen =
        |observed| observed.wanted.missing.push(Missing { message: "gone".into(), is_in_spec: false });
    assert!(!story.allows_eviction());
    story.world.version += 1;
    story.until_well();
}

#[test]
fn a_rollout_skips_a_pod_whose_machine_would_not_take_it_again() {
    fn machine(observed: &mut Observed) -> &mut Machine {
        let name = observed.claims["db-a-1"].host.clone().unwrap().name;
        Arc::make_mut(observed.machines.as_mut().unwrap()).get_mut(&name).unwrap()
    }
    let taint: Input = |observed| {
        let taint = Taint { key: "retiring".into(), effect: "NoSchedule".into(), ..Taint::default() };
        machine(observed).taints.push(taint);
    };
    // A drain cordons or taints the machine first, so neither may close the budget.
    let cases: [(Input, &str, bool); 3] = [
        (|observed| machine(observed).cordoned = true, "is cordoned: uncordon it", true),
        (taint, "has the taint retiring", true),
        (|observed| drop(machine(observed).labels.remove("zone")), "lacks the label zone=a", false),
    ];
    for (seen, message, allows_eviction) in cases {
        let mut story = Story::settled(spec(1), 2);
        story.seen = seen;
        assert_eq!(story.allows_eviction(), allows_eviction, "{message}");
        story.world.version += 1;
        assert_eq!(changed(&story.steps(60)), ["db-b-1", "db-c-1"], "{message}");
        assert!(story.world.status.message.contains(message), "{}", story.world.status.message);
        story.seen = |_| {};
        story.until_well();
    }
    let mut story = Story::settled(spec(1), 2);
    let toleration =
        Toleration { key: Some("retiring".into()), operator: Some("Exists".into()), ..Toleration::default() };
    (story.seen, story.world.version, story.world.spec.pod_template.tolerations) =
        (taint, 2, vec![toleration]);
    story.until_well();
}

#[test]
fn a_pod_with_a_network_volume_leaves_a_cordoned_machine_if_there_is_another() {
    for machines in [1, 2] {
        let mut world = World::new(spec(1), machines);
        world.networks.insert("a".into(), true);
        let mut story = Story::of(world);
        let machine = story.machine("db-a-1");
        story.world.boxes.get_mut(&machine).unwrap().cordoned = true;
        story.world.version += 1;
        assert_eq!(changed(&story.steps(60)).contains(&"db-a-1"), machines == 2);
    }
}

#[test]
fn a_size_that_no_disk_has_can_be_taken_back() {
    for expands in [false, true] {
        let mut story = Story::settled(spec(1), 3);
        story.world.expands = expands;
        story.world.spec.storage.size = Quantity("3000Gi".into());
        story.steps(10);
        story.destroy("db-b-1");
        story.steps(20);
        assert!(story.world.status.groups.iter().all(|group| group.size_min == "100Gi"));
        story.world.spec.storage.size = Quantity("100Gi".into());
        story.until_well();
        assert!(story.world.pods.contains_key("db-a-1") && !story.world.pods.contains_key("db-b-1"));
    }
}

#[test]
fn a_mistaken_size_or_class_of_a_new_cluster_can_be_corrected() {
    let mut world = World::new(spec(1), 2);
    world.spec.storage.size = Quantity("3000Gi".into());
    let mut story = Story::begun(world);
    story.steps(10);
    assert!(story.world.status.groups.iter().all(|group| group.size_min == "0"));
    story.world.spec.storage.size = Quantity("300Gi".into());
    story.until_well();

    story.world.spec.groups[0].nodes = 2;
    story.step();
    let mut observed = story.observe();
    observed.claims.values_mut().for_each(|claim| claim.class = Some("other".into()));
    let leaves = |action: &&Action| matches!(action, Action::Note { note: Note::Leave(_), .. });
    let left: Vec<String> =
        plan(&observed).actions.iter().filter(leaves).map(|it| it.subject().about).collect();
    assert_eq!(left, ["db-a-3"], "only the unbound claim is dropped");
}

#[test]
fn a_dead_pod_makes_room_for_its_replacement() {
    let mut story = Story::settled(spec(1), 1);
    let machine = story.machine("db-a-1");
    let disk = story.world.disks.get_mut("pv-db-a-1").unwrap();
    (disk.data, disk.missing) = (None, true);
    story.world.pods.get_mut("db-a-1").unwrap().containers_ready = false;
    let done = story.until_well();
    assert_eq!(newcomers(&done), [("db-a-2", "db-a-1", "VolumeLost")]);
    assert_eq!(story.machine("db-a-2"), machine);
}

/// Runs until `db-a-2` has taken the only machine of `db-a-1`, whose folder is missing, and has joined as a standby.
fn vacated() -> Story {
    let mut story = Story::settled(spec(1), 1);
    story.world.disks.get_mut("pv-db-a-1").unwrap().missing = true;
    story.world.pods.get_mut("db-a-1").unwrap().containers_ready = false;
    // Hold the commit.
    story.seen = |observed| {
        if let Some(node) = node(observed, "db-a-2") {
            node.health = Health::Suspect;
        }
    };
    story.until("a standby", |world, _| world.db.nodes.values().any(|node| node.instance == "db-a-2"));
    story.seen = |_| {};
    story
}

#[test]
fn a_dead_pod_that_regains_its_machine_makes_room_again() {
    let mut story = vacated();
    let pod = story.world.pods.remove("db-a-2").unwrap();
    story.world.pods.insert("db-a-1".into(), Pod { containers_ready: false, ..pod });
    story.until_well();
    assert!(story.world.pods.contains_key("db-a-2"));
}

#[test]
fn an_abandoned_standby_makes_room_for_the_instance_that_is_back() {
    let mut story = vacated();
    story.world.disks.get_mut("pv-db-a-1").unwrap().missing = false;
    story.claim("db-a-2").leaving = Some(Leaving::Abandoned);
    story.until_well();
    assert!(story.world.pods.contains_key("db-a-1"));
}

#[test]
fn the_pod_of_a_rebuilt_machine_makes_room_for_the_volume_there_even_without_a_leader() {
    let mut observed = Story::settled(spec(2), 2).observe();
    observed.database.as_mut().unwrap().has_leader = false;
    node(&mut observed, "db-a-1").unwrap().health = Health::Down;
    let host = observed.claims["db-a-1"].host.clone();
    observed.claims.get_mut("db-a-1").unwrap().host.as_mut().unwrap().machine = "earlier".into();
    assert!(changed(&plan(&observed).actions).is_empty());
    observed.claims.get_mut("db-a-2").unwrap().host = host;
    let pod = observed.pods.get_mut("db-a-2").unwrap();
    (pod.machine, pod.unschedulable) = (None, Some("0 nodes are available".into()));
    assert_eq!(changed(&plan(&observed).actions), ["db-a-1"]);
}

#[test]
fn an_instance_whose_machine_another_member_has_taken_is_replaced() {
    let mut story = Story::settled(spec(2), 3);
    let machine = story.world.pods["db-a-2"].machine.clone().unwrap();
    story.world.pods.remove("db-a-1");
    story.world.disks.get_mut("pv-db-a-1").unwrap().machine = machine;
    let done = story.until_well();
    let replaced: Vec<&str> = newcomers(&done).into_iter().map(|(_, old, _)| old).collect();
    assert_eq!(replaced, ["db-a-1"]);
}

#[test]
fn a_larger_volume_is_given_up_if_it_takes_the_machine_of_the_instance_that_it_replaces() {
    let mut story = Story::settled(spec(1), 2);
    story.world.spec.storage.size = Quantity("200Gi".into());
    story.until("a scheduled pod", |world, _| world.box_of("db-a-2").is_some());
    let mut observed = story.observe();
    let old = observed.pods.get_mut("db-a-1").unwrap();
    old.unschedulable = Some("0 nodes are available".into());
    observed.pods.get_mut("db-a-2").unwrap().machine = old.machine.take();
    let leaves = |action: &Action| matches!(action, Action::Note { note: Note::Leave(_), .. });
    assert_eq!(plan(&observed).actions.into_iter().find(leaves).unwrap().subject().about, "db-a-2");
}

#[test]
fn a_claim_that_is_being_deleted_closes_the_budget() {
    let mut story = Story::settled(spec(1), 2);
    story.claim("db-a-1").deleting = true;
    assert!(!story.allows_eviction());
    story.until_well();
}

#[test]
fn a_deleted_claim_serves_until_it_and_a_lost_machine_are_replaced() {
    let mut story = Story::settled(spec(1), 2);
    story.destroy("db-c-1");
    story.claim("db-a-1").deleting = true;
    let done = story.until_well();
    let replaced: Vec<&str> = newcomers(&done).into_iter().map(|(_, old, _)| old).collect();
    assert_eq!(replaced, ["db-a-1", "db-c-1"]);
}

#[test]
fn no_annotation_causes_the_deletion_of_data_that_the_database_has_not_released() {
    let marks: [fn(&mut Claim); 4] = [
        |claim| claim.replace = true,
        |claim| claim.leaving = Some(Leaving::Abandoned),
        |claim| claim.leaving = Some(Leaving::ScaleIn),
        |claim| claim.retired = Some(0),
    ];
    for (number, mark) in marks.into_iter().enumerate() {
        // The claim comes from a backup of another database, or from the user. Only an empty one may be deleted.
        for contents in [Contents::Of("another".into()), Contents::Unknown, Contents::Nothing] {
            let mut story = Story::settled(spec(1), 2);
            story.world.spec.storage.delete_policy = operator_resources::DeletePolicy::Delete;
            let is_empty = contents == Contents::Nothing;
            let mut claim = Claim { uid: "stray".into(), group: "a".into(), contents, ..Claim::default() };
            mark(&mut claim);
            story.world.claims.insert("db-a-9".into(), claim);
            assert_eq!(deleted(&story.steps(20)).contains(&"db-a-9"), is_empty, "mark {number}");
        }
    }
}
