//! The routine of a managed Kubernetes, imitated: machines are marked, drained and deleted with their disks.

use super::losses::await_more_writes;
use super::*;
use crate::nodes::Disk;
use tests::namespaces::inside;

const BUDGET: &str = "PodDisruptionBudget";

impl Case {
    pub fn delete_machine(&self, machine: &str) {
        self.kubernetes.lose(machine, Disk::Gone);
        self.kubernetes.delete_node_object(machine);
    }

    fn await_closed_budget(&self) {
        self.await_field(BUDGET, NAME, "/status/disruptionsAllowed", &json!(0));
    }

    /// Returns the pods on a machine, or with `None` the pending ones.
    fn pods_on(&self, machine: Option<&str>) -> Vec<String> {
        let is_there = |pod: &Pod| crate::nodes::world::node_of(pod) == machine;
        self.pods().into_values().filter(is_there).map(|pod| pod.name_any()).collect()
    }

    /// Asserts that each shard has three complete copies on disks that exist, without that of `instance`.
    pub fn assert_three_copies_without(&self, instance: &str) {
        let client = &self.clients()[0];
        let get =
            |what| client.get(&format!("/api/v1/status/{what}")).expect("an answer").json()["data"].take();
        let status = get("cluster");
        let is_kept = |copy: &&Value| {
            let node =
                status["nodes"].as_array().expect("nodes").iter().find(|node| node["id"] == copy["node"]);
            copy["state"] != "initializing"
                && node.is_some_and(|node| !node["address"].to_string().contains(instance))
        };
        for shard in get("placement")["shards"].as_array().expect("shards") {
            assert!(
                shard["replicas"].as_array().expect("copies").iter().filter(is_kept).count() >= 3,
                "{shard}"
            );
        }
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn pool_is_replaced_without_losing_a_copy() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    ["a2", "b2", "c2"].iter().for_each(|spare| case.delete_machine(spare));
    case.create(NAME, small_spec());
    case.await_ready();
    case.under_load(|loads| {
        for (zone, taint) in [
            ("a", Some("karpenter.sh/disrupted")),
            ("b", Some("ToBeDeletedByClusterAutoscaler")),
            ("c", None),
        ] {
            await_more_writes(loads, 10);
            let old = format!("db-{zone}-1");
            let machine = case.machine(&old);
            if let Some(taint) = taint {
                case.kubernetes.taint(&machine, taint, "NoSchedule");
                // Autoscalers respect the annotation, which covers the moment until the budget closes.
                assert!(case.pods()[&old].annotations().contains_key("karpenter.sh/do-not-disrupt"));
                case.await_status("the replacement", |_| !case.pods_on(None).is_empty());
                case.await_closed_budget();
            } else {
                case.change(json!({"disruptionBudget": {"replaceOnCordon": true}}));
                case.await_status("the option", |status| status["observedGeneration"] == 2);
                case.await_closed_budget();
                case.kubernetes.cordon(&machine, true);
            }
            let witness = if zone == "a" { "db-c-1" } else { "db-a-2" };
            let witness = Client::at(&authority(
                &case.kubernetes.address(NAMESPACE, witness).expect("an address"),
                7420,
            ));
            case.await_status("the drain", |_| {
                let _ = case.evict(&old);
                let status = witness.get("/api/v1/status/cluster").expect("an answer").json();
                assert!(status["data"]["shards"]["min_copies"].as_u64() >= Some(3), "{status:#}");
                if !case.pods_on(None).is_empty() {
                    case.kubernetes.restore(&format!("{zone}2"));
                }
                case.pods_on(Some(&machine)).is_empty()
            });
            case.assert_three_copies_without(&old);
            case.delete_machine(&machine);
        }
        case.await_ready();
    });
    // AKS begins no upgrade while a budget demands all pods.
    case.await_field(BUDGET, NAME, "/spec/minAvailable", &json!(3));
    case.change(json!({"disruptionBudget": {"replaceOnCordon": false}}));
    case.await_field(BUDGET, NAME, "/spec/minAvailable", &json!(2));
    assert_eq!(Vec::from_iter(case.pods().into_keys()), ["db-a-2", "db-b-2", "db-c-2"]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn crash_looping_pods_keep_their_machines() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let path = "/etc/sarsen-files/secrets/alerts/config";
    let mut spec = small_spec();
    spec["podTemplate"] = json!({"secrets": ["alerts"]});
    spec["config"]["rule_files"] = json!(path);
    case.set_secret("alerts", json!({"config": "groups: []"}));
    case.create(NAME, spec);
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 20);
        case.set_secret("alerts", json!({"config": "groups: ["}));
        let pods = case.uids();
        pods.keys().for_each(|pod| case.kubernetes.kill(NAMESPACE, pod));
        case.await_status("the outage", |status| {
            status["ready"] == "0/3" && condition(status, "Available") == "Unknown"
        });
        case.await_closed_budget();
        for is_drained in [false, true] {
            for pod in pods.keys() {
                case.kubernetes.cordon(&case.machine(pod), is_drained);
                assert_eq!(case.evict(pod), Err(429), "{pod}");
            }
        }
        case.set_secret("alerts", json!({"config": "groups: []"}));
        case.await_ready();
        assert_eq!(case.uids(), pods);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn node_that_refuses_writes_stops_the_rollout_and_evictions() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.under_load(|loads| {
        case.kubernetes.control.forget_requests();
        case.change(json!({"config": {"limits": {"disk_free_min": "1000TiB"}}}));
        let status = case.await_status("the stop", |status| {
            assert!(case.deleted_pods().len() <= 1, "the rollout goes on");
            status["ready"] == "3/3" && message(status, "RolloutPaused").contains("refuses writes")
        });
        assert_eq!(["WritesRefused", "Ready"].map(|kind| condition(&status, kind)), ["True", "False"]);
        await_more_writes(loads, 30);
        assert_eq!(case.evict("db-b-1"), Err(429));
        assert_eq!(case.deleted_pods(), ["db-a-1"]);
        case.change(json!({"config": {"limits": {"disk_free_min": "1MiB"}}}));
        case.await_ready();
    });
}
