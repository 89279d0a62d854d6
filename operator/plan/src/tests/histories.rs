//! Randomized tests of the planner. Machines, disks and zones fail and recover, the spec changes, also for the worse,
//! and people edit and delete the operator's objects. The operator reads stale caches, crashes between actions, and
//! repeats actions. The simulated world checks every action. After the last fault, the cluster must become healthy or
//! name the mistake that remains. Once that is corrected, it must be healthy and the plan empty.

use super::super::{Action, Observed, Reason, Shared, Subject, budget, plan};
use super::objects::SECRET_MISSING;
use super::spec;
use super::story::deleted_pods;
use super::world::{Dice, TICK, World};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use operator_resources::{DeletePolicy, Grace, Lose, Span, names};
use std::collections::BTreeSet;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

/// Default number of histories per run. The variable `HISTORIES` overrides it.
const HISTORIES: u64 = 60;
/// Number of ticks during which faults are injected.
const TROUBLED: usize = 40;
/// Maximum number of ticks for the cluster to recover.
const CALM_MAX: usize = 600;

/// Runs one reconcile. Unless `careful` is set, it may plan from the stale observation `old`, crash midway, or have
/// actions refused or repeated.
fn operate(world: &mut World, dice: &mut Dice, old: &Observed, careful: bool) {
    world.objects.is_cached = !careful && dice.one_in(4);
    let cached = if world.objects.is_cached { old.clone() } else { world.observe() };
    if world.let_in && world.lacks_secret() {
        // The budget of a cluster that scales leaves out empty pods without a machine.
        let scales = world.spec.scales();
        let is_empty = |name: &String| world.claims.get(name).is_some_and(|claim| !claim.is_used());
        let pods =
            world.pods.iter().filter(|(name, pod)| !(scales && pod.machine.is_none() && is_empty(name)));
        assert!(budget(&world.observe()).ready as usize >= pods.count(), "an evicted pod could not return");
    }
    let mut decided = plan(&cached);
    if decided.needs_fresh_read() {
        // Like the real operator, base destructive actions on a fresh read.
        decided = plan(&world.observe());
        world.objects.is_cached = false;
    }
    world.stands(&decided);
    let mut all_done = true;
    deleted_pods(&decided.actions);
    let mut done = BTreeSet::new();
    for (place, action) in decided.actions.iter().enumerate() {
        // The operator may crash between any two actions.
        if !careful && dice.one_in(12) {
            all_done = false;
            break;
        }
        if !careful && dice.one_in(15) {
            world.refuse(action);
            continue;
        }
        done.insert(place);
        world.refusals.remove(&action.subject());
        world.act(action);
        if !careful && dice.one_in(10) {
            world.act(action);
        }
    }
    let asked = decided.actions.iter().map(Action::subject);
    let wanted: BTreeSet<Subject> = asked.chain(decided.held.iter().cloned()).collect();
    world.refusals.retain(|subject, _| wanted.contains(subject));
    if all_done {
        decided.release_unused_names(&done);
        world.status = decided.status;
    }
}

/// Injects a random fault or user action.
fn trouble(world: &mut World, dice: &mut Dice) {
    let names: Vec<String> = world.boxes.keys().cloned().collect();
    let Some(name) = dice.pick(&names).cloned() else { return };
    let may_lose = world.may_lose(&name);
    let zone = world.boxes[&name].zone.clone();
    let what = dice.below(54);
    world.tell(format_args!("trouble {what} at {name}, may be lost: {may_lose}"));
    match what {
        0..=2 => world.boxes.get_mut(&name).unwrap().power ^= true,
        3 => world.boxes.get_mut(&name).unwrap().kubelet ^= true,
        4 => world.boxes.get_mut(&name).unwrap().network ^= true,
        // The Node object is deleted. The processes may keep running.
        5 | 6 => {
            let on = world.boxes.get_mut(&name).unwrap();
            on.object = false;
            on.kubelet = false;
            on.power &= dice.one_in(2);
        }
        7 | 8 if world.may_destroy(&name) => destroy(world, &name),
        // The disk is wiped while the machine keeps running.
        9 | 10 if may_lose => {
            for disk in world.disks.values_mut().filter(|disk| disk.machine == name) {
                disk.data = None;
                // One variant of this fault also deletes the volume's directory.
                disk.missing |= what == 10 && disk.network.is_none();
            }
            for pod in world.pods.values_mut().filter(|pod| pod.machine.as_deref() == Some(&name)) {
                pod.containers_ready = false;
            }
            world.zombies.retain(|zombie| zombie.machine != name);
        }
        // The machine is reinstalled under the same name.
        11 if may_lose => {
            world.serial += 1;
            let machine = format!("machine{}", world.serial);
            let on = world.boxes.get_mut(&name).unwrap();
            (on.machine, on.object, on.power, on.kubelet, on.network) = (machine, false, true, true, true);
            for pod in world.pods.values_mut().filter(|pod| pod.machine.as_deref() == Some(&name)) {
                pod.containers_ready = false;
            }
        }
        12 if world.may_destroy(&name) => {
            if let Some(disk) = world.disks.values_mut().find(|disk| disk.machine == name) {
                disk.object = false;
            }
        }
        13 => {
            let power = dice.one_in(2);
            for on in world.boxes.values_mut().filter(|on| on.zone == zone) {
                on.power = power;
            }
        }
        14 => world.boxes.values_mut().filter(|on| on.zone == zone).for_each(|on| {
            (on.power, on.kubelet, on.network) = (true, true, true);
        }),
        15 => {
            next_version(world);
            world.broken_version = dice.one_in(3);
        }
        16 => {
            let group = dice.below(3);
            world.spec.groups[group].nodes = 1 + dice.below(3) as u32;
        }
        17 => world.new_box(&zone),
        18 if dice.one_in(3) => world.spec.storage.size = Quantity("200Gi".into()),
        19 if dice.one_in(3) => world.paused ^= true,
        20 => {
            let claims: Vec<String> = world.claims.keys().cloned().collect();
            if let Some(claim) = dice.pick(&claims).filter(|_| dice.one_in(2)) {
                world.claims.get_mut(claim).unwrap().replace = true;
            }
        }
        21 => {
            if let Some(pod) = world.pods.keys().nth(dice.below(world.pods.len())).cloned() {
                world.pods.get_mut(&pod).unwrap().containers_ready = false;
            }
        }
        // The machine is partitioned but keeps running.
        22 | 23 => {
            let on = world.boxes.get_mut(&name).unwrap();
            (on.kubelet, on.network) = (false, false);
        }
        // An administrator powers the machine off and marks it out of service.
        24 => {
            let on = world.boxes.get_mut(&name).unwrap();
            (on.power, on.out_of_service) = (false, true);
        }
        // The kubelet terminates a pod because of memory pressure or a shutdown.
        25 | 26 => {
            if let Some(pod) = world.pods.keys().nth(dice.below(world.pods.len())).cloned() {
                world.end(&pod);
            }
        }
        27 => {
            let there = world.pods.iter().filter(|(_, pod)| pod.machine.as_deref() == Some(&name));
            let pods: Vec<String> = there.map(|(pod, _)| pod.clone()).collect();
            pods.iter().for_each(|pod| world.end(pod));
            world.boxes.get_mut(&name).unwrap().power = false;
        }
        // Request a drill, whether or not the cluster is healthy enough for it.
        28 | 29 => world.begin_drill(if what == 28 { Lose::Node } else { Lose::Zone }),
        30..42 => mistake(world, dice, &name, what - 30),
        42.. => cloud(world, dice, &name, what - 42),
        _ => {}
    }
}

/// Makes a mistake in the spec, takes one back, or changes an object as a person or another controller might.
fn mistake(world: &mut World, dice: &mut Dice, machine: &str, what: usize) {
    let object = |kind: &str, name: &str| Shared { kind: kind.into(), name: name.into() };
    let there = world.pods.iter().find(|(_, pod)| pod.machine.as_deref() == Some(machine));
    let instance = there.map(|(name, _)| name.clone());
    match (what, instance) {
        (0, _) => {
            next_version(world);
            world.objects.unpullable.insert(world.image());
        }
        // Roll back to a version that has worked.
        (1, _) => {
            let earlier =
                world.claims.values().filter_map(|claim| claim.template.as_ref()?.image[1..].parse().ok());
            world.version = dice.pick(&earlier.collect::<Vec<u32>>()).copied().unwrap_or(1);
            world.broken_version = false;
        }
        (2, _) => world.spec.rollout.paused ^= true,
        (3, _) => world.boxes.get_mut(machine).unwrap().cordoned ^= true,
        (4, _) => world.token ^= dice.one_in(2) || !world.token,
        (5, _) => world.objects.lacks_secret ^= dice.one_in(2) || world.objects.lacks_secret,
        (6, _) => {
            let kinds = [
                "ConfigMap",
                "Service",
                "PodDisruptionBudget",
                "NetworkPolicy",
                "ServiceMonitor",
                "Certificate",
            ];
            world.objects.stale.insert(object(kinds[dice.below(kinds.len())], "db"));
        }
        (7, Some(instance)) => {
            let kind = ["Pod", "PersistentVolumeClaim", "Secret"][dice.below(3)];
            world.objects.unmarked.insert(object(kind, &instance));
            world.objects.checks.remove(&instance);
        }
        (8 | 9, Some(instance)) => world.pods.get_mut(&instance).unwrap().deleting = true,
        (10, Some(instance)) if world.may_lose_instance(&instance) => {
            world.claims.entry(instance).and_modify(|claim| claim.deleting = true);
        }
        (11, _) => {
            world.spec.storage.size = Quantity(if has_huge_size(world) { "200Gi" } else { "3000Gi" }.into())
        }
        _ => {}
    }
}

/// Does to a machine what a cloud does routinely, fills its disk, or makes its node sick.
fn cloud(world: &mut World, dice: &mut Dice, machine: &str, what: usize) {
    let there = world.pods.iter().find(|(_, pod)| pod.machine.as_deref() == Some(machine));
    match (what, there.map(|(name, _)| name.clone())) {
        (0..=2, _) => world.boxes.get_mut(machine).unwrap().tainted ^= true,
        (3 | 4, Some(instance)) if world.may_evict(&instance) && world.may_lose(machine) => {
            destroy(world, machine)
        }
        (5, _) => world.objects.all_crash = dice.one_in(2),
        (6 | 7, Some(instance)) => {
            let capacity = world.claims.get(&instance).map_or(0, |claim| claim.capacity);
            world.objects.bytes_used.insert(instance, capacity);
        }
        (10, Some(instance)) => drop(world.objects.sick.insert(instance)),
        (11, _) => world.objects.sick.clear(),
        (8, _) => world.spec.disruption_budget.replace_on_cordon ^= true,
        // The annotations of a retired PVC are copied to one in use, while the operator reaches no node.
        (9, Some(instance)) if world.claims.get(&instance).is_some_and(|claim| claim.is_used()) => {
            let mut observed = Observed { database: None, ..world.observe() };
            observed.pods.remove(&instance);
            observed.claims.get_mut(&instance).unwrap().retired = Some(0);
            let actions = plan(&observed).actions;
            actions.iter().filter(|it| matches!(it, Action::DeleteClaim { .. })).for_each(|it| world.act(it));
        }
        _ => {}
    }
}

/// Changes the spec to a working version that it has never had.
fn next_version(world: &mut World) {
    world.serial += 1;
    (world.version, world.broken_version) = (world.serial as u32, false);
}

fn has_huge_size(world: &World) -> bool {
    world.spec.storage.size.0 == "3000Gi"
}

fn destroy(world: &mut World, name: &str) {
    world.boxes.remove(name);
    for disk in world.disks.values_mut().filter(|disk| disk.machine == *name && disk.network.is_none()) {
        disk.data = None;
    }
}

/// Repairs everything that an administrator could repair, and adds spare machines.
fn repair_all(world: &mut World) {
    for on in world.boxes.values_mut() {
        (on.power, on.kubelet, on.network, on.out_of_service) = (true, true, true, false);
        on.cordoned = false;
        on.tainted = false;
    }
    world.objects.all_crash = false;
    world.objects.bytes_used.clear();
    world.objects.sick.clear();
    for zone in ["a", "b", "c"] {
        for _ in 0..5 {
            world.new_box(zone);
        }
    }
    (world.paused, world.spec.rollout.paused) = (false, false);
    if has_huge_size(world) {
        world.spec.storage.size = Quantity("200Gi".into());
    }
}

/// Checks that a condition names a missing Secret or a bad image while it lasts, and then corrects it.
fn correct(world: &mut World, dice: &mut Dice, old: &Observed) {
    let mut await_condition = |world: &mut World, causes: &[&str]| {
        for _ in 0..CALM_MAX {
            calm(world, dice, old);
            let names = |message: &str| causes.iter().any(|cause| message.contains(cause));
            if world.status.conditions.iter().any(|condition| names(&condition.message)) {
                return;
            }
        }
        panic!("no condition says any of {causes:?}: {:#?}\n{world:#?}", world.status);
    };
    if world.let_in && world.lacks_secret() {
        await_condition(
            world,
            &[SECRET_MISSING, "the Secret db-join-token does not exist, and no pod can start"],
        );
    }
    (world.token, world.objects.lacks_secret) = (true, false);
    let is_unpullable = world.objects.unpullable.contains(&world.image());
    if is_unpullable || world.broken_version || world.objects.crashing.contains(&world.image()) {
        await_condition(
            world,
            &["its image cannot be pulled: it says so", "its container keeps crashing: it says so"],
        );
        next_version(world);
    }
}

/// Runs one tick without faults.
fn calm(world: &mut World, dice: &mut Dice, old: &Observed) {
    world.tick(dice);
    // If the operator cannot see machines and volumes, or too many are down, an administrator must mark the lost
    // instances.
    let held = plan(&world.observe()).deferrals.iter().any(|deferral| deferral.reason == Reason::TooManyAway);
    if !world.may_look || held {
        help(world);
    }
    operate(world, dice, old, true);
    world.drill();
}

fn history(seed: u64) {
    history_of(seed, false);
}

/// Runs a history. If it `scales`, the groups have maxima and the load changes.
fn history_of(seed: u64, scales: bool) {
    let mut dice = Dice(seed);
    let mut spec = spec(1 + dice.below(2) as u32);
    if dice.one_in(3) {
        spec.failure_policy.zone_loss_grace = Grace::After(Span::seconds(200));
    }
    if dice.one_in(3) {
        spec.storage.delete_policy = DeletePolicy::Delete;
    }
    spec.failure_policy.max_concurrent_replacements = 1 + dice.below(2) as u32;
    spec.storage.max_size = dice.one_in(3).then(|| Quantity("200Gi".into()));
    if scales {
        let max_nodes = 2 + dice.below(3) as u32;
        spec.groups.iter_mut().for_each(|group| group.max_nodes = Some(max_nodes));
        spec.scale_out_delay = Some(Span::seconds(20 * dice.below(4) as u64));
    }
    let mut world = World::new(spec, 2 + dice.below(2));
    (world.may_look, world.expands) = (!dice.one_in(6), dice.one_in(2));
    if dice.one_in(2) {
        let groups =
            ["a", "b", "c"].into_iter().filter(|_| !dice.one_in(3)).map(str::to_owned).collect::<Vec<_>>();
        world.networks = groups.into_iter().map(|group| (group, !dice.one_in(4))).collect();
    }
    world.is_static = seed.is_multiple_of(5);
    let quiet = dice.below(30);
    let rate = 1 + dice.below(6);
    let mut old = world.observe();
    // Whether a fault took the volume that a shard was moving to, after another of its volumes was lost. The operator
    // cannot stop such a move in time.
    let mut is_second_loss = false;
    for moment in 0..TROUBLED + quiet {
        if moment >= quiet && dice.one_in(rate) {
            let was_safe = !world.moves_onto_lost_volume();
            trouble(&mut world, &mut dice);
            is_second_loss |= was_safe && world.moves_onto_lost_volume();
        }
        if scales && dice.one_in(6) {
            world.change_load(&mut dice);
        }
        // Start a drill before the faults begin, so that they can overlap with it.
        if moment == quiet / 2 && dice.one_in(2) {
            world.begin_drill(if dice.one_in(2) { Lose::Node } else { Lose::Zone });
        }
        if dice.one_in(4) {
            old = world.observe();
        }
        world.tick(&mut dice);
        world.check_budget();
        // The operator occasionally misses a tick.
        if !dice.one_in(8) {
            operate(&mut world, &mut dice, &old, false);
            world.drill();
        }
    }
    repair_all(&mut world);
    correct(&mut world, &mut dice, &old);
    for moment in 0..CALM_MAX {
        calm(&mut world, &mut dice, &old);
        if moment > 5 && !world.is_drilled() && world.is_healthy().is_ok() {
            return settle(&mut world, &mut dice, &old);
        }
    }
    let why = world.is_healthy().unwrap_err();
    let decided = plan(&world.observe());
    if is_second_loss && decided.deferrals.iter().any(|deferral| deferral.message.contains("accept-loss")) {
        return;
    }
    panic!("not healthy: {why}\n{:#?}\n{:#?}\n{:#?}", decided.actions, decided.deferrals, world);
}

/// Marks the instances whose volumes are lost for replacement, as an administrator would, and follows the status's advice.
fn help(world: &mut World) {
    let lost: Vec<String> = world
        .claims
        .iter()
        .filter(|(name, claim)| {
            let disk = claim.volume.as_ref().and_then(|volume| world.disks.get(volume));
            let there = disk.is_some_and(|disk| {
                disk.object && (disk.network.is_some() || world.boxes.contains_key(&disk.machine))
            });
            let advice = format!("if its volume is local: kubectl annotate pvc {} ", names::claim(name));
            let is_advised =
                disk.is_some_and(|disk| disk.network.is_none()) && world.status.message.contains(&advice);
            claim.volume.is_some() && (!there || is_advised) && world.pods.contains_key(*name)
        })
        .map(|(name, _)| name.clone())
        .collect();
    for name in lost {
        world.claims.get_mut(&name).unwrap().replace = true;
    }
    let is_in_the_way = |name: &&String| {
        world.status.message.contains(&format!("has lost its data: kubectl delete pod {name}"))
            && world.disk_of(name).is_none_or(|disk| disk.data.is_none())
    };
    if let Some(name) = world.pods.keys().find(is_in_the_way).cloned() {
        world.pods.get_mut(&name).unwrap().deleting = true;
    }
}

/// Checks that a healthy cluster stays healthy, and that the operator settles on no actions and a stable status.
fn settle(world: &mut World, dice: &mut Dice, old: &Observed) {
    for _ in 0..80 {
        world.now += TICK;
        world.tick(dice);
        operate(world, dice, old, true);
    }
    world.is_healthy().expect("a healthy cluster stays healthy");
    let decided = plan(&world.observe());
    assert!(decided.actions.is_empty(), "unexpected actions for a healthy cluster: {:?}", decided.actions);
    assert!(world.objects.checks.is_empty() && world.objects.stale.is_empty(), "{:?}", world.objects);
    assert_eq!(decided.status.phase, "Ready", "{}", decided.status.message);
    assert_eq!(decided.status, world.status, "the status keeps changing");
    for (name, claim) in &world.claims {
        let kept = claim.leaving.is_some() || claim.retired.is_some();
        assert!(
            !kept || world.spec.storage.delete_policy == DeletePolicy::Retain,
            "{name} was not deleted: {claim:?}"
        );
    }
}

#[test]
fn creation_waits_for_an_unreachable_member_after_the_claim_of_the_creator_is_gone() {
    history(189_472_269_520_128);
}

#[test]
fn replaced_pod_that_joins_again_with_an_empty_volume_is_removed() {
    history(170_546_450_462_448);
}

#[test]
fn a_second_lost_volume_during_a_move_is_reported() {
    history(189_472_269_522_755);
}

#[test]
fn a_pod_without_its_volume_leaves_the_machine_to_a_voter() {
    history(260_102_178_394_534);
}

#[test]
fn abandoned_standby_leaves_the_machine_while_a_replacement_waits_for_it() {
    history(127_321_365_665_649);
}

#[test]
fn status_names_the_pod_that_keeps_a_voter_off_its_machine() {
    history(127_321_365_667_648);
}

#[test]
fn a_pod_with_a_wiped_volume_leaves_the_machine_to_an_instance_without_a_recorded_one() {
    history(251_687_035_066_763);
}

#[test]
fn a_rollout_waits_for_the_loss_of_a_drill_in_another_group() {
    history(136_444_675_148_530);
}

#[test]
fn an_instance_that_leaves_without_its_claim_does_not_displace_its_successor() {
    history_of(267_224_412_658_287, true);
}

#[test]
fn random_histories_lose_no_data_and_end_healthy() {
    let number = |name| std::env::var(name).ok().and_then(|text: String| text.parse::<u64>().ok());
    // Use different seeds in each run, unless `SEED` is set.
    let first = number("SEED").unwrap_or_else(|| RandomState::new().hash_one(1) >> 16);
    let count = number("HISTORIES").unwrap_or(if number("SEED").is_some() { 1 } else { HISTORIES });
    println!("SEED={first} HISTORIES={count}");
    let threads = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    std::thread::scope(|scope| {
        for thread in 0..threads {
            scope.spawn(move || {
                for seed in (first + thread..first + count).step_by(threads as usize) {
                    let outcome = std::panic::catch_unwind(|| history_of(seed, seed % 2 == 1));
                    assert!(outcome.is_ok(), "SEED={seed}");
                }
            });
        }
    });
}
