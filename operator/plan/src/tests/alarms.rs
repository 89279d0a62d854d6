//! Tests of what the operator reports on a healthy day, and of the pods that it takes out of the Service.

use super::super::*;
use super::spec;
use super::story::{Story, node};
use super::world::World;

/// Runs until the cluster is healthy, and asserts that no plan raises an alarm.
fn assert_quiet_until_well(story: &mut Story) {
    for _ in 0..200 {
        let plan = story.step();
        let status = &plan.status;
        assert!(!plan.events.iter().any(|event| event.warning), "{:?}", plan.events);
        assert!(plan.deferrals.iter().all(|deferral| deferral.reason.is_usual()), "{:?}", plan.deferrals);
        assert!(status.replacements.is_empty() && status.phase != "Unavailable", "{status:?}");
        assert!(!status.conditions.iter().any(|it| it.message.contains("accept-loss")), "{status:?}");
        if plan.actions.is_empty() && story.world.is_healthy().is_ok() {
            return;
        }
    }
    panic!("{:?}", story.world.is_healthy());
}

#[test]
fn install_without_a_spare_raises_no_alarm() {
    assert_quiet_until_well(&mut Story::begun(World { is_static: true, ..World::new(spec(1), 1) }));
}

#[test]
fn rollout_raises_no_alarm_while_peers_cannot_reach_each_new_pod() {
    let mut story = Story::settled(spec(1), 1);
    story.steps(10);
    story.seen = |observed| {
        let is_young = |pod: &Pod| pod.started.is_some_and(|started| observed.now - started < 60_000);
        let young = Vec::from_iter(
            observed.pods.iter().filter(|(_, pod)| is_young(pod)).map(|(name, _)| name.clone()),
        );
        for name in young {
            node(observed, &name).unwrap().sickness = Some("cannot be reached at its address".into());
        }
    };
    story.world.version += 1;
    assert_quiet_until_well(&mut story);
}

#[test]
fn pod_that_is_cut_off_leaves_the_service_unless_no_other_serves() {
    let mut story = Story::settled(spec(1), 1);
    let gates = |story: &Story| Vec::from_iter(story.world.pods.values().map(|pod| pod.gate == Some(true)));
    let set_network = |story: &mut Story, instance: &str, network: bool| {
        let machine = story.machine(instance);
        story.world.boxes.get_mut(&machine).unwrap().network = network;
        story.steps(2);
    };
    set_network(&mut story, "db-c-1", false);
    assert_eq!(gates(&story), [true, true, false]);
    set_network(&mut story, "db-b-1", false);
    assert_eq!(gates(&story), [true, true, false]);
    set_network(&mut story, "db-b-1", true);
    set_network(&mut story, "db-c-1", true);
    assert_eq!(gates(&story), [true, true, true]);
}

#[test]
fn rollout_that_waits_for_a_lost_instance_reports_no_lost_majority() {
    let mut story = Story::settled(spec(1), 1);
    story.power("db-b-1", false);
    story.world.version += 1;
    for _ in 0..10 {
        let conditions = story.step().status.conditions;
        assert!(conditions.iter().all(|it| it.reason != "QuorumLost"), "{conditions:?}");
    }
    assert!(story.world.status.waiting.iter().any(|it| it.message.contains("is needed for a majority")));
}

#[test]
fn scaling_out_is_not_reported_as_a_recovery() {
    let mut story = Story::settled(spec(1), 2);
    story.world.spec.groups[0].nodes = 2;
    story.until("the new instance", |world, _| {
        assert_ne!(world.status.phase, "Recovering");
        world.status.ready == "4/4"
    });
}
