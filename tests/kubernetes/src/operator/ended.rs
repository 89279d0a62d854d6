//! Routine events: Kubernetes terminates pods, and machines are upgraded. No write may fail, and recovery must be
//! automatic.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn pods_that_are_evicted_for_memory_are_recreated_with_their_data() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let (claims, pods) = (case.claims(), case.uids());
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // Evict two at once, so that some shards lose their majority.
        for name in ["db-a-1", "db-b-1"] {
            case.kubernetes.evict_for_memory(NAMESPACE, name);
        }
        case.await_status("both pods to be recreated", |status| {
            let now = case.uids();
            let is_new = |name: &str| now.get(name).is_some_and(|uid| *uid != pods[name]);
            is_new("db-a-1") && is_new("db-b-1") && condition(status, "Ready") == "True"
        });
        case.report("two pods evicted for memory", case.await_ready());
        await_more_writes(loads, 5);
    });
    let uid = |claim: &PersistentVolumeClaim| claim.uid();
    assert!(case.claims().values().map(uid).eq(claims.values().map(uid)), "with their claims");
    let told = case.events().into_iter().filter(|reason| reason == "PodEnded").count();
    assert_eq!(told, 2, "each has an Event of its own: {:?}", case.events());
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn all_machines_are_upgraded_zone_by_zone_and_one_never_comes_back() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let machines: BTreeMap<String, String> =
        case.pods().into_keys().map(|name| (case.machine(&name), name)).collect();
    assert_eq!(machines.len(), 6);
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let began = Instant::now();
        for (machine, instance) in &machines {
            // Upgrade as a cloud provider does: cordon, evict when the budget allows it, then shut down gracefully.
            case.kubernetes.cordon(machine, true);
            until(&format!("{instance} to be evicted"), HEALED, || {
                case.evict(instance).map_err(|code| format!("{code}: {}", message(&case.status(), "Ready")))
            });
            case.kubernetes.shut_down(machine);
            case.kubernetes.await_off(machine);
            if instance == "db-b-1" {
                // This machine never comes back.
                case.await_replaced(instance);
                continue;
            }
            case.kubernetes.restore(machine);
            case.kubernetes.cordon(machine, false);
        }
        case.report("six machines upgraded, one of them lost", began.elapsed());
        case.await_ready();
        await_more_writes(loads, 5);
    });
    let names: Vec<String> = case.pods().into_keys().collect();
    assert_eq!(names, ["db-a-1", "db-a-2", "db-b-2", "db-b-3", "db-c-1", "db-c-2"]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn machines_that_shut_down_without_a_drain_come_back_with_their_pods() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let before: Vec<String> = case.pods().into_keys().collect();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // Two machines in two zones shut down gracefully, like a rack on battery power. Some shards have no majority
        // until they return.
        let machines = ["db-a-1", "db-c-2"].map(|name| case.machine(name));
        machines.iter().for_each(|machine| case.kubernetes.shut_down(machine));
        machines.iter().for_each(|machine| case.kubernetes.await_off(machine));
        machines.iter().for_each(|machine| case.kubernetes.restore(machine));
        case.report("two machines shut down and back", case.await_ready());
        await_more_writes(loads, 5);
    });
    assert_eq!(case.pods().into_keys().collect::<Vec<_>>(), before, "nothing was replaced");
}
