//! Scenarios of three machines with one static volume each, whose disks come back empty or unmounted.

use super::super::*;
use super::spec;
use super::story::{Story, defers, deleted, newcomers, node};
use super::world::World;

const VICTIM: &str = "db-b-1";

fn settled() -> Story {
    Story::of(World { is_static: true, ..World::new(spec(1), 1) })
}

fn empty(story: &mut Story, instance: &str) {
    story.world.disks.get_mut(&format!("pv-{instance}")).unwrap().data = None;
}

fn set_mounted(story: &mut Story, is_mounted: bool) {
    story.world.disks.get_mut("pv-db-b-1").unwrap().missing = !is_mounted;
}

fn assert_same_instances(story: &Story) {
    assert_eq!(Vec::from_iter(story.world.claims.keys()), ["db-a-1", VICTIM, "db-c-1"]);
}

#[test]
fn empty_disk_is_refilled_in_place_each_time() {
    let mut story = settled();
    for _ in 0..2 {
        let before = story.claim(VICTIM).node_id.clone();
        empty(&mut story, VICTIM);
        let mut done = story.until("a refill", |world, _| world.status.phase == "Replacing");
        assert_eq!(story.world.status.message, "db-b-1 is being refilled: Refilling");
        done.extend(story.until_well());
        assert_eq!((newcomers(&done), deleted(&done)), (vec![], vec![]));
        assert_ne!(story.claim(VICTIM).node_id, before);
    }
}

#[test]
fn replacement_without_room_gives_way_to_a_refill() {
    let mut story = settled();
    story.world.new_box("b");
    story.world.boxes.values_mut().filter(|on| on.zone == "b").for_each(|on| on.cordoned = true);
    story.power(VICTIM, false);
    story.until("a replacement", |_, done| !newcomers(done).is_empty());
    empty(&mut story, VICTIM);
    story.power(VICTIM, true);
    let machine = story.machine(VICTIM);
    story.world.boxes.get_mut(&machine).unwrap().cordoned = false;
    story.until_well();
    assert_same_instances(&story);
}

#[test]
fn unmounted_disk_serves_again_although_a_replacement_waits() {
    // The disk returns at each moment of the cycle in which the pod is deleted and recreated.
    for steps in 8..30 {
        let mut story = settled();
        let before = story.claim(VICTIM).node_id.clone();
        set_mounted(&mut story, false);
        assert_eq!(newcomers(&story.steps(steps)), [("db-b-2", VICTIM, "VolumeLost")]);
        set_mounted(&mut story, true);
        story.until_well();
        assert_eq!(story.claim(VICTIM).node_id, before);
        assert_same_instances(&story);
    }
}

#[test]
fn user_decides_about_an_empty_folder() {
    let mut story = settled();
    // The volume is a folder on a shared disk.
    story.world.is_static = false;
    empty(&mut story, VICTIM);
    story.steps(40);
    assert!(story.world.db.gone.is_empty());
    story.until("the advice", |world, _| {
        world.status.message.contains("annotate pvc data-db-b-1 sarsen.dev/refill=true")
    });
    story.claim(VICTIM).requests_refill = true;
    story.until_well();
    assert_same_instances(&story);
    assert!(!story.claim(VICTIM).requests_refill);
}

#[test]
fn request_to_refill_a_working_instance_is_dropped() {
    let mut story = settled();
    story.claim(VICTIM).requests_refill = true;
    story.until_well();
    assert!(!story.claim(VICTIM).requests_refill && story.world.db.gone.is_empty());
}

#[test]
fn refill_waits_while_the_other_copies_are_no_majority() {
    let mut story = settled();
    empty(&mut story, VICTIM);
    story.seen = |observed| node(observed, "db-c-1").unwrap().health = Health::Suspect;
    story.steps(20);
    assert_eq!(Vec::from_iter(&story.world.db.gone), [""; 0]);
    let plan = story.step();
    assert!(defers(&plan, VICTIM, Reason::QuorumLost), "{:?}", plan.deferrals);
    story.seen = |_| {};
    story.until_well();
}

#[test]
fn instance_that_does_not_join_again_is_given_up() {
    let mut story = settled();
    story.world.new_box("b");
    empty(&mut story, VICTIM);
    story.until("the removal", |world, _| world.db.gone.contains(VICTIM));
    let machine = story.machine(VICTIM);
    story.world.boxes.get_mut(&machine).unwrap().network = false;
    story.until_well();
    assert!(story.world.pods.contains_key("db-b-2"));
}

#[test]
fn refill_ends_when_its_new_node_is_lost() {
    let mut story = settled();
    story.world.new_box("b");
    empty(&mut story, VICTIM);
    story.until("a new node with shards", |world, _| {
        let is_placed = world.db.nodes.values().any(|it| it.instance == VICTIM && it.state == NodeState::Up);
        world.db.gone.contains(VICTIM) && is_placed
    });
    assert!(story.claim(VICTIM).refill.is_some());
    story.power(VICTIM, false);
    story.until("a replacement", |_, done| !newcomers(done).is_empty());
    assert!(story.claim(VICTIM).refill.is_none());
}

#[test]
fn mistyped_request_is_removed_with_a_warning() {
    let mut story = settled();
    story.claim(VICTIM).invalid_refill = Some("ture".into());
    let events = story.step().events;
    assert!(events.iter().any(|event| event.warning && event.message.contains("refill=ture")), "{events:?}");
    assert_eq!(story.claim(VICTIM).invalid_refill, None);
}
