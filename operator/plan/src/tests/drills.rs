//! Tests that drills never take down a needed instance, and that their targets are restored or replaced.

use super::super::Event;
use super::super::drill::{self, HealthSummary, Input, Step};
use super::super::*;
use super::spec;
use super::story::{Story, is_quiet, newcomers, node};
use super::world::World;
use kube::ResourceExt;
use operator_resources::{DrillResult, DrillRun, FailureMode, Lose, SarsenDrill, Span, names};
use serde_json::{Value, json};
use std::assert_matches;

const DIGEST: &str = "00ff";

fn object(spec: Value) -> SarsenDrill {
    let mut object = json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenDrill", "spec": { "cluster": "db" },
        "metadata": { "name": "weekly", "uid": "drill", "generation": 1 },
    });
    object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    serde_json::from_value(object).unwrap()
}

impl World {
    /// Creates a drill, unless one is active.
    pub fn begin_drill(&mut self, lose: Lose) {
        if !self.is_drilled() {
            self.tell(format_args!("drill: {lose:?}"));
            let duration = (lose == Lose::Zone).then_some("3m");
            self.drill = Some(object(json!({ "lose": lose, "duration": duration, "deadline": "30m" })));
        }
    }

    /// Returns whether a drill is pending, is running or still has its finalizer.
    pub fn is_drilled(&self) -> bool {
        self.drill.as_ref().is_some_and(|drill| {
            let run = self.drill_run();
            !drill.finalizers().is_empty() || run.is_none_or(|run| run.result == DrillResult::Running)
        })
    }

    /// Returns the drill's latest run.
    pub fn drill_run(&self) -> Option<&DrillRun> {
        self.drill.as_ref()?.status.as_ref()?.runs.first()
    }

    /// Stores the plan's health summary, as the cluster controller does.
    pub fn stands(&mut self, plan: &Plan) {
        if let Some(health) = plan.health.clone() {
            self.health = Some(health.after(self.health.as_ref()));
        }
    }

    /// Simulates one reconcile of the drill controller. Replica comparisons always succeed.
    pub fn drill(&mut self) {
        let Some(mut object) = self.drill.clone() else { return };
        let health = self.health.clone();
        let input =
            Input { now: self.now, drill: &object, health: health.as_ref(), is_missing: false, other: None };
        let (mut status, step) = drill::decide(&input);
        if step != Step::Nothing {
            self.tell(format_args!("drill: {step:?}"));
        }
        match &step {
            Step::Begin(run) => status = drill::begin(&input, (**run).clone(), Ok(DIGEST.into())),
            Step::Verify => {
                let mut drill = object.clone();
                drill.status = Some(status);
                status = drill::verify(&Input { drill: &drill, ..input }, Ok(DIGEST.into()));
            }
            _ => {}
        }
        object.status = Some(status);
        let by = object.name_any();
        let lose = self.drill_run().map_or(Lose::Zone, |run| run.lose);
        match step {
            Step::Hold => object.metadata.finalizers = Some(vec![names::DRILL_FINALIZER.into()]),
            Step::Mark(instances) => {
                for name in instances {
                    if let Some(claim) = self.claims.get_mut(&name) {
                        claim.drill = Some(DrillMark { by: by.clone(), lose });
                    }
                }
            }
            Step::Restore | Step::Release => {
                self.claims.values_mut().for_each(|claim| claim.drill = None);
                if step == Step::Release {
                    object.metadata.finalizers = None;
                }
            }
            Step::Nothing | Step::Begin(_) | Step::Verify => {}
        }
        self.drill = Some(object);
    }
}

impl Story {
    /// Runs until the drill has ended and removed its finalizer.
    fn until_drilled(&mut self) -> Vec<Action> {
        self.until("the drill to be over", |world, _| !world.is_drilled())
    }
}

fn killed(done: &[Action]) -> Vec<&str> {
    done.iter()
        .filter_map(|action| match action {
            Action::DeletePod { instance, end: Deletion::Immediate, .. } => Some(instance.as_str()),
            _ => None,
        })
        .collect()
}

#[test]
fn a_node_that_a_drill_loses_is_replaced_like_any_other() {
    let mut story = Story::settled(spec(1), 2);
    story.world.begin_drill(Lose::Node);
    let done = story.until_drilled();
    assert_eq!(killed(&done), ["db-a-1"]);
    assert_eq!(newcomers(&done), [("db-a-2", "db-a-1", "VolumeLost")]);
    let run = story.world.drill_run().unwrap();
    assert_eq!(
        (run.result, run.copies_min, run.had_majority),
        (DrillResult::Passed, Some(2), Some(true)),
        "{run:?}"
    );
    assert!(run.seconds_to_safety.is_some_and(|seconds| seconds >= 60), "{run:?}");
    story.until_well();
}

#[test]
fn a_zone_that_a_drill_loses_comes_back_with_its_data() {
    let mut story = Story::settled(spec(2), 3);
    story.world.begin_drill(Lose::Zone);
    let done = story.until("the drill to be over", |world, _| {
        let others = world.pods.values().filter(|pod| pod.group != "a").count();
        assert_eq!(others, 4, "only the zone is away");
        !world.is_drilled()
    });
    assert_eq!(killed(&done), ["db-a-1", "db-a-2"]);
    assert!(newcomers(&done).is_empty(), "{done:?}");
    let run = story.world.drill_run().unwrap();
    assert_eq!((run.result, run.copies_min), (DrillResult::Passed, Some(2)), "{run:?}");
    assert!(run.seconds_to_safety.is_some_and(|seconds| seconds >= 180), "{run:?}");
    story.until_well();
}

#[test]
fn an_unrelated_failure_ends_a_drill_and_restores_its_pods() {
    for lose in [Lose::Node, Lose::Zone] {
        let mut story = Story::settled(spec(1), 2);
        story.world.begin_drill(lose);
        story.until("the pod to be away", |world, _| !world.pods.contains_key("db-a-1"));
        story.power("db-b-1", false);
        story.until_drilled();
        let run = story.world.drill_run().unwrap();
        // The drill is interrupted, because a second failure briefly took two of three replicas down.
        assert_matches!(run.result, DrillResult::Interrupted, "{run:?}");
        assert!(run.message.contains("db-b-1"), "{run:?}");
        let done = story.until("the pod to be back", |world, _| world.runs("db-a-1"));
        assert!(newcomers(&done).is_empty(), "{done:?}");
        story.power("db-b-1", true);
        story.until_well();
        assert!(story.world.claims.contains_key("db-a-1"));
    }
}

/// A new node is sick until the others reach it, which can take some seconds.
#[test]
fn a_sick_node_ends_a_drill_only_if_it_has_a_complete_copy() {
    for (sick, expected) in [("db-a-2", DrillResult::Passed), ("db-b-1", DrillResult::Interrupted)] {
        let mut story = Story::settled(spec(1), 2);
        story.world.begin_drill(Lose::Node);
        story.until("the replacement to exist", |world, _| world.claims.contains_key("db-a-2"));
        story.world.objects.sick.insert(sick.into());
        story.until("the node to be suspected", |world, _| world.claims[sick].suspect.is_some());
        story.steps(2);
        story.world.objects.sick.clear();
        story.until_drilled();
        let run = story.world.drill_run().unwrap();
        assert_eq!(run.result, expected, "{run:?}");
        story.until_well();
    }
}

#[test]
fn pausing_a_cluster_restores_the_pods_of_a_drill() {
    let mut story = Story::settled(spec(1), 2);
    story.world.begin_drill(Lose::Zone);
    story.until("the pod to be away", |world, _| !world.pods.contains_key("db-a-1"));
    story.world.paused = true;
    story.until_drilled();
    assert!(story.world.pods.contains_key("db-a-1"));
    assert_eq!(story.world.drill_run().unwrap().result, DrillResult::Interrupted);
}

#[test]
fn deleting_a_drill_restores_its_pods() {
    let mut story = Story::settled(spec(1), 2);
    story.world.begin_drill(Lose::Node);
    story.until("the pod to be away", |world, _| !world.pods.contains_key("db-a-1"));
    let now = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    story.world.drill.as_mut().unwrap().metadata.deletion_timestamp = Some(now);
    story.until_drilled();
    story.until_well();
    assert!(story.world.pods.contains_key("db-a-1"));
}

/// A user may have added the mark manually, or the cluster may have degraded since the drill added it.
#[test]
fn a_mark_takes_nothing_that_is_needed() {
    let mut story = Story::settled(spec(1), 2);
    let marked = |lose| Some(DrillMark { by: "by hand".into(), lose });
    story.power("db-b-1", false);
    story.claim("db-a-1").drill = marked(Lose::Node);
    let done = story.steps(5);
    assert_eq!(killed(&done), [""; 0]);
    story.power("db-b-1", true);
    // With marks in two groups, only one group is taken down.
    let mut story = Story::settled(spec(1), 2);
    story.claim("db-a-1").drill = marked(Lose::Zone);
    story.claim("db-b-1").drill = marked(Lose::Zone);
    let done = story.steps(20);
    assert_eq!(killed(&done), ["db-a-1"]);
}

/// Returns the health summary of a healthy database.
fn calm() -> HealthSummary {
    Story::settled(spec(2), 3).step().health.unwrap()
}

fn input<'a>(drill: &'a SarsenDrill, health: &'a HealthSummary) -> Input<'a> {
    Input { now: health.now, drill, health: Some(health), is_missing: false, other: None }
}

#[test]
fn a_drill_starts_only_on_a_healthy_cluster() {
    let once = object(json!({ "lose": "Node" }));
    let calm = calm();
    assert_matches!(drill::decide(&input(&once, &calm)).1, Step::Begin(_), "{calm:?}");
    type Change = fn(&mut Observed);
    let changes: [(Change, &str); 8] = [
        (|observed| node(observed, "db-c-1").unwrap().health = Health::Down, "db-c-1: it is unreachable"),
        (|observed| observed.paused = true, "paused"),
        (|observed| observed.spec.as_mut().unwrap().paused = true, "paused"),
        (|observed| observed.spec.as_mut().unwrap().failure_policy.mode = FailureMode::Manual, "Automatic"),
        (
            |observed| observed.database.as_mut().unwrap().shards[0][0].state = CopyState::Initializing,
            "not ready",
        ),
        (|observed| observed.spec.as_mut().unwrap().groups[0].nodes = 3, "not ready"),
        (|observed| observed.database.as_mut().unwrap().has_leader = false, "no leader"),
        (
            |observed| {
                let job = Job { id: 7, kind: "rebalance".into(), ..Job::default() };
                observed.database.as_mut().unwrap().jobs.push(job);
            },
            "job 7 (rebalance)",
        ),
    ];
    for (change, expected) in changes {
        let mut story = Story::settled(spec(2), 3);
        story.seen = change;
        let health = plan(&story.observe()).health.unwrap().after(Some(&calm));
        let (status, step) = drill::decide(&input(&once, &health));
        assert_eq!(step, Step::Nothing, "{expected}");
        let known = &status.conditions[0];
        assert_eq!((known.status.as_str(), known.reason.as_str()), ("Unknown", "Waiting"));
        assert!(known.message.contains(expected), "{}", known.message);
    }
    let (status, step) = drill::decide(&Input { other: Some("daily"), ..input(&once, &calm) });
    assert_eq!(step, Step::Nothing);
    assert!(status.conditions[0].message.contains("drill daily is running"));
}

#[test]
fn one_copy_is_never_taken() {
    let mut spec = spec(1);
    spec.replication_factor = 1;
    let mut story = Story::settled(spec, 2);
    let groups = story.step().health.unwrap().groups;
    let needed = groups.iter().find(|place| place.needed.is_some()).expect("a group has the copies");
    story.world.begin_drill(Lose::Node);
    story.world.drill.as_mut().unwrap().spec.group = Some(needed.group.clone());
    assert!(is_quiet(&story.steps(20)));
    let status = story.world.drill.as_ref().unwrap().status.as_ref().unwrap();
    assert!(status.conditions[0].message.contains("cannot be taken down safely"), "{status:?}");
}

#[test]
fn a_schedule_waits_for_a_while_and_leaves_a_run_out_with_the_reason() {
    let mut weekly = object(json!({ "lose": "Zone", "schedule": "0 10 * * TUE" }));
    let mut health = calm();
    let at = |text: &str| text.parse::<jiff::Timestamp>().unwrap().as_millisecond();
    let mut look = |drill: &mut SarsenDrill, now: &str, blocker: Option<&str>| {
        (health.now, health.leader_seen_at, health.blocker) = (at(now), at(now), blocker.map(str::to_owned));
        let (status, step) = drill::decide(&input(drill, &health));
        drill.status = Some(status.clone());
        (status, step)
    };
    let (status, step) = look(&mut weekly, "2026-01-01T00:00:00Z", None);
    assert_eq!((status.next.as_str(), step), ("2026-01-06T10:00:00Z", Step::Nothing));
    let (status, step) = look(&mut weekly, "2026-01-06T10:05:00Z", Some("a rollout"));
    assert_eq!((status.runs.len(), step), (0, Step::Nothing));
    assert!(status.conditions[0].message.contains("a rollout"));
    let before = status;
    let (status, step) = look(&mut weekly, "2026-01-06T10:11:00Z", Some("a rollout"));
    assert_eq!((status.next.as_str(), step), ("2026-01-13T10:00:00Z", Step::Nothing));
    assert_eq!(
        (status.runs[0].result, status.conditions[0].reason.as_str()),
        (DrillResult::Skipped, "Skipped")
    );
    let event = drill::event_for(&before, &status).unwrap();
    assert_matches!(&event, Event { warning: true, reason: "DrillSkipped", message, .. } if message.contains("a rollout"));
    assert_eq!(drill::event_for(&status, &status), None);
    let (_, step) = look(&mut weekly, "2026-01-13T10:00:03Z", None);
    let Step::Begin(run) = step else { panic!("{step:?}") };
    assert_eq!(
        (run.group.as_str(), run.instances.len(), run.back.as_str()),
        ("a", 2, "2026-01-13T10:10:03Z")
    );

    // A run that was due while the drill was suspended is skipped without an Event.
    weekly.spec.suspend = true;
    assert_eq!(look(&mut weekly, "2026-01-13T10:00:04Z", None).0.next, "");
    weekly.spec.suspend = false;
    assert_eq!(look(&mut weekly, "2026-01-20T11:00:00Z", None).0.next, "2026-01-27T10:00:00Z");
    weekly.spec.schedule = Some("0 10 * * 9".into());
    let (status, _) = look(&mut weekly, "2026-01-20T11:00:00Z", None);
    assert!(status.conditions[0].message.contains("0 to 7"), "{status:?}");
}

#[test]
fn each_run_takes_the_next_group_and_a_zone_is_away_for_less_than_its_grace() {
    let mut drill = object(json!({ "lose": "Zone", "schedule": "* * * * *" }));
    let mut health = calm();
    health.zone_loss_grace = operator_resources::Grace::After(Span::minutes(4));
    let mut groups = Vec::new();
    for _ in 0..4 {
        let due = drill::decide(&input(&drill, &health)).0;
        drill.status = Some(due);
        health.now += 60_000;
        health.leader_seen_at = health.now;
        let input = input(&drill, &health);
        let Step::Begin(run) = drill::decide(&input).1 else { panic!() };
        groups.push(run.group.clone());
        let length = |from: &str, to: &str| {
            let at = |text: &str| text.parse::<jiff::Timestamp>().unwrap().as_second();
            at(to) - at(from)
        };
        assert_eq!(length(&run.began, &run.back), 120);
        let mut status = drill::begin(&input, *run, Ok(DIGEST.into()));
        status.runs[0].result = DrillResult::Passed;
        drill.status = Some(status);
    }
    assert_eq!(groups, ["a", "b", "c", "a"]);
}

#[test]
fn default_deadline_grows_with_the_data() {
    let mut story = Story::settled(spec(1), 1);
    story.world.objects.bytes_used.insert("db-b-1".into(), 50_000_000_000);
    story.world.drill = Some(object(json!({ "lose": Lose::Node })));
    // There is no spare machine for a replacement.
    story.until_drilled();
    assert_eq!(story.world.drill_run().unwrap().message, "shards still lack copies after 2h12m");
}

#[test]
fn a_run_fails_when_it_takes_too_long_and_when_samples_are_missing() {
    let mut story = Story::settled(spec(1), 1);
    story.world.begin_drill(Lose::Node);
    // There is no spare machine for a replacement.
    story.until_drilled();
    let run = story.world.drill_run().unwrap();
    assert_eq!((run.result, run.reason.as_str()), (DrillResult::Failed, "TooSlow"), "{run:?}");
    story.until_well();
    assert!(story.world.pods.contains_key("db-a-1"), "it was given back");

    let mut story = Story::settled(spec(1), 2);
    story.world.begin_drill(Lose::Node);
    story.until("copies to be there again", |world, _| {
        world.drill_run().is_some_and(|run| run.result == DrillResult::Passed)
    });
    let mut drill = story.world.drill.clone().unwrap();
    drill.status.as_mut().unwrap().runs[0].result = DrillResult::Running;
    let health = story.world.health.clone().unwrap();
    let input = input(&drill, &health);
    let verified = |now: Ms, copies: Result<&str, &str>| {
        let copies = copies.map(str::to_owned).map_err(str::to_owned);
        let run = drill::verify(&Input { now, ..input }, copies).runs.remove(0);
        (run.result, if run.result == DrillResult::Running { String::new() } else { run.reason })
    };
    let now = health.now;
    assert_eq!(verified(now, Ok(DIGEST)), (DrillResult::Passed, "Passed".into()));
    assert_eq!(verified(now, Ok("0100")), (DrillResult::Failed, "DataChanged".into()));
    assert_eq!(verified(now, Err("they differ")), (DrillResult::Running, String::new()));
    assert_eq!(verified(now + 7_200_000, Err("they differ")), (DrillResult::Failed, "CopiesDiffer".into()));
}
