//! Scenarios of a managed Kubernetes: evictions, machines that are removed, and full disks.

use super::super::*;
use super::spec;
use super::story::{Change, Story, commits, defers, deleted_pods, newcomers, node};
use super::world::World;
use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const GIB: u64 = 1 << 30;

pub fn taint() -> Taint {
    Taint { key: "karpenter.sh/disrupted".into(), effect: "NoSchedule".into(), ..Taint::default() }
}

/// Returns the running pods of which the API server would evict any one.
fn evictable(observed: &Observed) -> Vec<&str> {
    let Budget { ready: needed, guards_unready } = budget(observed);
    let ready = observed.pods.values().filter(|pod| pod.ready.is_some()).count() as u32;
    let is_allowed =
        |pod: &Pod| if pod.ready.is_some() { ready > needed } else { !guards_unready || ready >= needed };
    observed
        .pods
        .iter()
        .filter(|(_, pod)| pod.machine.is_some() && is_allowed(pod))
        .map(|(name, _)| &**name)
        .collect()
}

impl World {
    pub fn may_evict(&self, instance: &str) -> bool {
        evictable(&self.observe()).contains(&instance)
    }

    /// Asserts that the budget releases no pod whose process or local disk is needed.
    pub fn check_budget(&self) {
        let observed = self.observe();
        for instance in evictable(&observed).into_iter().filter(|_| self.let_in) {
            let Some((id, _)) = self.db.nodes.iter().find(|(_, it)| it.instance == instance) else {
                continue;
            };
            assert!(!self.is_up(id) || self.keeps_writes(id), "writes fail if {instance} is evicted");
            let holds = self.db.shards.iter().flatten().any(|copy| copy.node == *id) && self.is_intact(id);
            if holds && self.disk_of(instance).is_some_and(|disk| disk.network.is_none()) {
                assert!(self.keeps_quorum(id), "the disk of {instance} is needed");
                let is_marked =
                    self.may_look && self.box_of(instance).is_some_and(|on| on.tainted && on.object);
                assert!(!is_marked, "{instance} is released before its data has left");
            }
        }
    }
}

impl Story {
    fn box_mut(&mut self, instance: &str) -> &mut super::world::Box_ {
        self.world.boxes.get_mut(&self.machine(instance)).unwrap()
    }

    fn fill(&mut self, instance: &str, gibibytes: u64) {
        self.world.objects.bytes_used.insert(instance.into(), gibibytes * GIB);
    }
}

#[test]
fn marked_machine_is_released_only_after_its_data_has_left() {
    let by_cordon: Change = |story| {
        story.world.spec.disruption_budget.replace_on_cordon = true;
        assert!(!story.world.may_evict("db-a-1"));
        story.box_mut("db-a-1").cordoned = true;
    };
    for mark in [by_cordon, |story| story.box_mut("db-a-1").tainted = true] {
        let mut story = Story::settled(spec(1), 1);
        mark(&mut story);
        assert_eq!(newcomers(&story.steps(1)), [("db-a-2", "db-a-1", "NodeRemoval")]);
        assert!(commits(&story.steps(30)).is_empty());
        story.world.new_box("a");
        let done = story.until("the data to leave", |world, _| {
            assert_eq!(world.seen_database().verdict, Verdict::Safe);
            assert!(world.db.gone.contains("db-a-1") || !world.may_evict("db-a-1"));
            !world.pods.contains_key("db-a-1")
        });
        assert_eq!(commits(&done), [false]);
        story.until_well();
    }
}

#[test]
fn plain_cordon_and_withdrawn_taint_keep_the_instance() {
    let mut story = Story::settled(spec(1), 1);
    story.box_mut("db-a-1").cordoned = true;
    assert!(newcomers(&story.steps(10)).is_empty() && story.world.may_evict("db-a-1"));
    story.box_mut("db-a-1").tainted = true;
    assert_eq!(newcomers(&story.steps(10)).len(), 1);
    story.box_mut("db-a-1").tainted = false;
    assert!(commits(&story.until_well()).is_empty() && story.world.may_evict("db-a-1"));
}

#[test]
fn instance_that_is_down_on_a_marked_machine_is_rebuilt_from_its_peers() {
    let mut story = Story::settled(spec(1), 2);
    story.box_mut("db-a-1").tainted = true;
    story.world.pods.remove("db-a-1");
    assert_eq!(commits(&story.until_well()), [true]);
}

#[test]
fn crash_looping_pods_on_drained_machines_are_neither_evicted_nor_updated() {
    let mut story = Story::settled(spec(1), 1);
    story.world.objects.all_crash = true;
    story.world.boxes.values_mut().for_each(|on| on.cordoned = true);
    story.world.version += 1;
    assert!(deleted_pods(&story.steps(40)).is_empty());
    assert!(evictable(&story.observe()).is_empty());
}

#[test]
fn budget_follows_the_verdict_and_releases_a_single_dead_pod() {
    let mut story = Story::settled(spec(1), 1);
    let mut observed = story.observe();
    assert_eq!(evictable(&observed).len(), 3);
    observed.database.as_mut().unwrap().shards[0][0].state = CopyState::Initializing;
    assert!(evictable(&observed).is_empty(), "a copy is moving");
    assert!(evictable(&Observed { database: None, ..story.observe() }).is_empty());
    story.power("db-a-1", false);
    assert_eq!(evictable(&story.observe()), ["db-a-1"]);
    story.fill("db-b-1", 100);
    assert!(evictable(&story.observe()).is_empty());
    story.power("db-a-1", true);
    assert!(evictable(&story.observe()).is_empty());
}

#[test]
fn empty_zone_gets_a_pending_pod_until_its_group_is_scaled_in() {
    let mut story = Story::settled(spec(1), 1);
    story.destroy("db-a-1");
    assert_eq!(newcomers(&story.steps(20)), [("db-a-2", "db-a-1", "NodeGone")]);
    assert!(defers(&story.step(), "db-a-1", Reason::NoCapacity));
    story.world.spec.groups[0].nodes = 0;
    assert!(newcomers(&story.steps(20)).is_empty() && !story.world.pods.contains_key("db-a-2"));
}

#[test]
fn node_that_refuses_writes_stops_the_rollout() {
    let mut story = Story::settled(spec(1), 1);
    story.fill("db-b-1", 100);
    assert_eq!(story.step().status.phase, "Degraded");
    story.world.version += 1;
    assert_eq!(deleted_pods(&story.steps(60)), ["db-b-1"].into());
    assert_eq!(story.step().status.phase, "RolloutStuck");
    story.fill("db-b-1", 0);
    story.until_well();
}

#[test]
fn rollout_waits_for_a_node_that_is_catching_up() {
    let mut story = Story::settled(spec(1), 1);
    story.world.objects.catching_up.insert("db-a-1".into());
    story.world.version += 1;
    assert_eq!(deleted_pods(&story.steps(60)), ["db-a-1"].into());
    story.world.objects.catching_up.clear();
    assert_eq!(deleted_pods(&story.steps(100)), ["db-b-1", "db-c-1"].into());
}

#[test]
fn volumes_of_a_group_grow_up_to_the_maximum() {
    for expands in [true, false] {
        let mut story = Story::settled(spec(2), 7);
        story.world.expands = expands;
        story.world.spec.storage.max_size = Some(Quantity("200Gi".into()));
        for (used, expected) in [(79, 100), (81, 150), (140, 200), (190, 200)] {
            let first = story.world.pods.keys().next().unwrap().clone();
            story.fill(&first, used);
            story.steps(100);
            let sizes =
                story.world.claims.values().filter(|claim| claim.stays()).map(|claim| claim.capacity / GIB);
            assert_eq!(Vec::from_iter(sizes), [expected, expected, 100, 100, 100, 100]);
        }
    }
}

#[test]
fn spec_stays_valid_after_all_volumes_have_grown() {
    let mut story = Story::settled(spec(1), 2);
    story.world.expands = true;
    story.world.spec.storage.max_size = Some(Quantity("200Gi".into()));
    for name in ["db-a-1", "db-b-1", "db-c-1"] {
        story.fill(name, 81);
    }
    story.steps(20);
    assert!(story.world.claims.values().all(|claim| claim.capacity == 150 * GIB));
    assert_eq!(story.world.status.phase, "Ready");
}

#[test]
fn retired_claim_without_cluster_id_is_kept_while_the_database_is_unreachable() {
    let story = Story::settled(spec(1), 2);
    let mut observed = Observed { database: None, ..story.observe() };
    observed.pods.remove("db-b-1");
    let claim = observed.claims.get_mut("db-b-1").unwrap();
    claim.retired = Some(0);
    claim.contents = crate::Contents::Nothing;
    assert!(!plan(&observed).actions.iter().any(|it| matches!(it, Action::DeleteClaim { .. })));
}

#[test]
fn unanswered_status_request_keeps_a_suspicion() {
    let clears = |observed: &Observed| {
        plan(observed).actions.iter().any(|it| matches!(it, Action::Note { note: Note::Clear, .. }))
    };
    let mut story = Story::settled(spec(1), 2);
    story.power("db-a-1", false);
    story.steps(2);
    assert!(!clears(&Observed { database: None, ..story.observe() }));
    let mut observed = story.observe();
    node(&mut observed, "db-a-1").unwrap().seen_by = None;
    assert!(!clears(&observed));
    story.power("db-a-1", true);
    assert!(clears(&story.observe()));
    story.claim("db-a-1").suspect.as_mut().unwrap().why = "VolumeLost".into();
    story.world.pods.get_mut("db-a-1").unwrap().containers_ready = false;
    assert!(!clears(&story.observe()));
}
