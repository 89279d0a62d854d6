//! Tests of scaling out: when it must happen, and what must not cause it.

use super::super::*;
use super::spec;
use super::story::{Input, Story, is_quiet, node};
use operator_resources::{ClusterSpec, FailureMode, Span};
use serde_json::json;

/// Number of steps in an hour, which is three times the default delay.
const HOUR: usize = 180;
const GIB: u64 = 1 << 30;

fn scalable(nodes: u32, max_nodes: u32) -> ClusterSpec {
    let mut spec = spec(nodes);
    spec.groups.iter_mut().for_each(|group| group.max_nodes = Some(max_nodes));
    spec
}

fn sizes(story: &Story) -> Vec<u32> {
    story.world.status.groups.iter().map(|group| group.instances).collect()
}

/// Returns the status, the reason and the message of the condition `ScalingLimited`.
fn limit(story: &Story) -> String {
    let condition = story.world.status.conditions.iter().find(|it| it.type_ == "ScalingLimited");
    condition.map(|it| format!("{} {}: {}", it.status, it.reason, it.message)).unwrap_or_default()
}

fn is_step(action: &Action) -> bool {
    matches!(action, Action::Note { note: Note::Scale(Some(_)), .. })
}

/// Returns whether the planner takes a step if `seen` has lasted for an hour.
fn grows(story: &Story, seen: impl Fn(&mut Observed)) -> bool {
    let mut observed = story.observe();
    observed.claims.values_mut().for_each(|claim| claim.short_since = Some(observed.now - 3_600_000));
    seen(&mut observed);
    plan(&observed).actions.iter().any(is_step)
}

fn each_node(observed: &mut Observed, change: impl Fn(&mut Node)) {
    observed.database.as_mut().unwrap().nodes.values_mut().for_each(change);
}

fn fill_disks(observed: &mut Observed, percent: u64) {
    each_node(observed, |node| {
        (node.bytes_total, node.bytes_used, node.bytes_data) = (100 * GIB, percent * GIB, percent * GIB);
        node.disk_share = Some(percent as f64 / 100.0);
    });
}

#[test]
fn groups_grow_together_step_by_step_until_the_maximum() {
    let mut story = Story::settled(scalable(1, 3), 4);
    story.world.load.series = 0.74;
    story.steps(2);
    let waiting = &story.world.status.waiting[0].message;
    assert!(waiting.contains("uses 74 % of its series limit") && waiting.contains("20m"), "{waiting}");

    story.until_well();
    story.steps(HOUR);
    assert_eq!(sizes(&story), [2, 2, 2]);
    assert!(
        limit(&story).starts_with("False ScaledOut") && limit(&story).contains("74 %"),
        "{}",
        limit(&story)
    );

    story.world.load.series = 2.4;
    story.steps(2 * HOUR);
    assert_eq!(sizes(&story), [3, 3, 3]);
    assert!(limit(&story).starts_with("True MaximumReached"), "{}", limit(&story));
    assert_eq!(story.world.spec, scalable(1, 3));
}

#[test]
fn only_a_lower_maximum_removes_instances() {
    let mut story = Story::settled(scalable(1, 2), 3);
    story.world.load.series = 0.8;
    story.until_well();

    // A restore of the objects keeps the annotations of the PVCs, and no status.
    story.world.load.series = 0.1;
    story.world.status = Default::default();
    assert!(is_quiet(&story.steps(HOUR)));
    story.destroy("db-a-1");
    story.steps(HOUR);
    assert_eq!(sizes(&story), [2, 2, 2]);

    story.world.spec = scalable(1, 1);
    story.until_well();
    story.world.spec = scalable(1, 2);
    story.steps(HOUR);
    assert_eq!(sizes(&story), [1, 1, 1]);
}

#[test]
fn without_a_maximum_nothing_changes() {
    let mut story = Story::settled(spec(1), 2);
    story.world.load.series = 0.95;
    assert_eq!(story.steps(HOUR), []);
    assert_eq!(limit(&story), "");
}

#[test]
fn spikes_and_explosions_add_nothing() {
    let mut story = Story::settled(scalable(1, 2), 2);
    // The series of each spike stay active for 16 minutes.
    for _ in 0..3 {
        story.world.load.series = 0.95;
        story.steps(48);
        story.world.load.series = 0.5;
        story.steps(1);
    }

    story.world.load.series = 0.95;
    for (explosion, reason) in [(Explosion::Named, "False Explosion"), (Explosion::Unknown, "False NoAnswer")]
    {
        story.world.load.explosion = explosion;
        story.steps(HOUR);
        assert!(limit(&story).starts_with(reason), "{}", limit(&story));
    }
    story.world.load.explosion = Explosion::None;
    story.steps(48);
    assert_eq!(sizes(&story), [1, 1, 1]);
}

#[test]
fn changes_under_way_and_missing_figures_add_nothing() {
    let mut story = Story::settled(scalable(2, 3), 3);
    story.world.load.series = 1.6;
    assert!(grows(&story, |_| {}));

    let cases: [(&str, Input); 8] = [
        ("missing figures", |it| each_node(it, |node| node.series_share = None)),
        ("no leader", |it| it.database.as_mut().unwrap().has_leader = false),
        ("a move", |it| it.database.as_mut().unwrap().shards[0][0].state = CopyState::Leaving),
        ("a job", |it| it.database.as_mut().unwrap().jobs.push(Job::default())),
        ("a rebuilt node", |it| node(it, "db-a-1").unwrap().state = NodeState::Lost),
        ("a node that is down", |it| node(it, "db-a-1").unwrap().health = Health::Down),
        ("a rollout", |it| it.pods.get_mut("db-c-2").unwrap().hash = "old".into()),
        ("no shard for another node", |it| it.database.as_mut().unwrap().shards.truncate(2)),
    ];
    for (what, seen) in cases {
        assert!(!grows(&story, seen), "{what}");
    }
}

#[test]
fn disks_count_if_they_cannot_grow_and_a_move_would_relieve_them() {
    let story = Story::settled(scalable(1, 2), 2);
    let with = |percent, change: Input| {
        grows(&story, |observed| {
            fill_disks(observed, percent);
            change(observed);
        })
    };
    assert!(with(72, |_| {}) && !with(65, |_| {}));
    assert!(!with(72, |it| it.spec.as_mut().unwrap().storage.max_size =
        serde_json::from_value(json!("1Ti")).unwrap()));
    assert!(!with(72, |it| each_node(it, |node| node.bytes_snapshots = 40 * GIB)), "snapshots");
    assert!(with(72, |it| each_node(it, |node| node.bytes_data = 10 * GIB)), "catalogs and the log");
    assert!(
        !with(72, |it| each_node(it, |node| (node.bytes_total, node.bytes_used) = (1000 * GIB, 720 * GIB)))
    );

    // A backfill is fast, but so is the move. With a throttle, the disk would be full first.
    assert!(!with(50, |it| each_node(it, |node| node.samples_per_second = 1_000_000)), "a backfill");
    assert!(with(50, |it| {
        each_node(it, |node| node.samples_per_second = 200_000);
        it.database.as_mut().unwrap().throttle = Some(1 << 20);
    }));
}

#[test]
fn disks_get_time_to_drop_their_moved_copies() {
    let spec = ClusterSpec { scale_out_delay: Some(Span::seconds(10)), ..scalable(1, 3) };
    let mut story = Story::settled(spec, 3);
    story.world.load.series = 0.8;
    story.until_well();

    story.seen = |observed| fill_disks(observed, 80);
    assert!(!story.steps(33).iter().any(is_step));
    assert!(grows(&story, |_| {}));
}

#[test]
fn copies_without_room_make_the_working_groups_grow() {
    let mut story = Story::settled(scalable(2, 3), 3);
    story.world.boxes.values_mut().filter(|on| on.zone == "c").for_each(|on| on.power = false);
    story.world.spec.failure_policy.zone_loss_grace = operator_resources::Grace::After(Span::seconds(200));
    story.world.load.series = 1.2;
    story.steps(HOUR);
    assert_eq!(sizes(&story), [2, 2, 2], "the rebuild fitted");

    assert!(grows(&story, |it| it.database.as_mut().unwrap().copies_without_room = 5));
}

#[test]
fn pod_without_a_machine_keeps_no_other_work_waiting() {
    let mut story = Story::settled(scalable(1, 3), 2);
    let spare =
        story.world.boxes.keys().rfind(|name| name.starts_with('c') && **name != story.machine("db-c-1"));
    let spare = spare.unwrap().clone();
    story.world.boxes.remove(&spare);
    story.world.load.series = 2.0;
    story.steps(2 * HOUR);
    assert_eq!(sizes(&story), [2, 2, 2]);
    assert!(limit(&story).starts_with("True NoMachine"), "{}", limit(&story));
    assert_eq!(budget(&story.observe()).ready, 4, "one of the five running pods may be evicted");

    story.world.version += 1;
    story.until("all pods are updated", |world, _| world.pods.values().all(|pod| pod.hash == world.image()));
    story.steps(HOUR);
    assert!(story.world.status.waiting.is_empty(), "{:?}", story.world.status.waiting);

    // The step has used up the spare machine.
    story.destroy("db-a-1");
    story.steps(HOUR);
    assert_eq!(story.world.status.shards, "6/6", "{:?}", story.world.status);

    for zone in ["a", "a", "a", "b", "c", "c"] {
        story.world.new_box(zone);
    }
    story.until_well();
}

#[test]
fn rebuild_for_lack_of_a_machine_obeys_the_failure_policy() {
    let mut story = Story::settled(scalable(2, 2), 2);
    story.destroy("db-a-1");
    story.until("the replacement is pending", |world, _| {
        world.pods.get("db-a-3").is_some_and(|pod| pod.unschedulable.is_some())
    });
    story.world.status = plan(&story.observe()).status;
    let heals = |seen: &dyn Fn(&mut Observed)| {
        let mut observed = story.observe();
        observed.claims.get_mut("db-a-3").unwrap().replaces.as_mut().unwrap().since -= 600_000;
        seen(&mut observed);
        plan(&observed).actions.iter().any(|action| matches!(action, Action::Admin(Request::Heal { .. })))
    };

    assert!(limit(&story).starts_with("True NoMachine"), "{}", limit(&story));
    assert!(heals(&|_| {}));
    assert!(!heals(&|it| it.spec.as_mut().unwrap().failure_policy.mode = FailureMode::Manual));
    let cut_off = |observed: &mut Observed| {
        node(observed, "db-a-2").unwrap().health = Health::Down;
        let machines = std::sync::Arc::make_mut(observed.machines.as_mut().unwrap());
        machines.get_mut(&story.machine("db-a-2")).unwrap().ready = false;
    };
    assert!(!heals(&cut_off), "the loss of a zone has its own grace period");
}

#[test]
fn replacement_of_an_abandoned_instance_takes_its_place_in_the_group() {
    let mut story = Story::settled(scalable(1, 1), 2);
    story.destroy("db-a-1");
    story.until("the replacement", |world, _| world.claims.contains_key("db-a-2"));

    let mut observed = story.observe();
    observed.claims.get_mut("db-a-1").unwrap().leaving = Some(Leaving::Abandoned);
    let actions = plan(&observed).actions;
    assert!(!actions.iter().any(|action| matches!(action, Action::CreateClaim { .. })), "{actions:?}");
}

#[test]
fn new_database_gets_shards_for_its_maximum() {
    let with_memory = |max_nodes, memory: &str| {
        let resources = serde_json::from_value(json!({"limits": {"memory": memory}})).unwrap();
        shards(&ClusterSpec { resources, ..scalable(1, max_nodes) })
    };
    assert_eq!([8, 9, 100].map(|max_nodes| shards(&scalable(1, max_nodes))), [None, Some(128), Some(1024)]);
    assert_eq!([with_memory(2, "2Gi"), with_memory(2, "32Gi")], [None, Some(512)]);
    assert_eq!(shards(&spec(20)), None);
    assert_eq!(shards(&ClusterSpec { shards: Some(16), ..scalable(1, 100) }), None);
}
