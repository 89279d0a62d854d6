//! An autoscaler that removes machines that look empty, by the rules of Karpenter and of the Cluster Autoscaler.

use super::drills::await_range_written;
use super::*;
use crate::nodes::world::{Snapshot, is_over, node_of};
use k8s_openapi::api::core::v1::Node;
use std::collections::BTreeSet;
use tests::namespaces::inside;

/// Time for which a machine must look empty. Karpenter takes 15 s, and the Cluster Autoscaler ten minutes.
const EMPTY: Duration = Duration::from_secs(3);
/// Each autoscaler keeps a machine with its own annotation.
const KEPT: [&str; 2] =
    ["karpenter.sh/do-not-disrupt", "cluster-autoscaler.kubernetes.io/scale-down-disabled"];

/// Returns whether one of the autoscalers would remove the machine. A terminating pod does not count, whatever its
/// annotations, unless a StatefulSet owns it.
fn looks_empty(world: &Snapshot, node: &Node) -> bool {
    let mut pods = world.pods.iter().filter(|pod| node_of(pod) == node.metadata.name.as_deref());
    KEPT.iter().any(|key| node.annotations().get(*key).is_none_or(|value| value != "true"))
        && pods.all(|pod| pod.metadata.deletion_timestamp.is_some() || is_over(pod))
}

impl Case {
    /// Runs the autoscaler beside `body`, which can see the machines that are removed. Like Karpenter, it adds a
    /// machine for a pending pod that has no volume yet.
    fn with_autoscaler(&self, body: impl FnOnce(&Mutex<BTreeSet<String>>) + Send) {
        let removed = Mutex::new(BTreeSet::new());
        thread::scope(|scope| {
            let body = scope.spawn(|| body(&removed));
            let mut empty_since = BTreeMap::new();
            while !body.is_finished() {
                let world = self.kubernetes.shared().world.snapshot();
                let empty =
                    world.nodes.iter().filter(|node| looks_empty(&world, node)).map(|node| node.name_any());
                let since = |name: String| {
                    (name.clone(), empty_since.get(&name).copied().unwrap_or_else(Instant::now))
                };
                empty_since = empty.map(since).collect();
                let needs_machine = world.pods.iter().filter(|pod| node_of(pod).is_none()).find(|pod| {
                    let mut claims = Snapshot::claims_of(pod).filter_map(|name| world.claim(NAMESPACE, name));
                    claims.any(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none()))
                });
                if let Some(pod) = needs_machine {
                    let spare = format!("{}2", pod.labels()["sarsen.dev/group"]);
                    empty_since.clear();
                    if removed.lock().remove(&spare) {
                        self.kubernetes.restore(&spare);
                    }
                }
                for (name, since) in &empty_since {
                    if since.elapsed() >= EMPTY && removed.lock().insert(name.clone()) {
                        self.delete_machine(name);
                    }
                }
                thread::park_timeout(Duration::from_millis(200));
            }
        });
    }

    /// Returns a ready database on the machines `a1`, `b1` and `c1`.
    fn without_spares(spec: Value) -> Case {
        let case = Case::on(Parameters::default());
        ["a2", "b2", "c2"].iter().for_each(|spare| case.kubernetes.cordon(spare, true));
        case.create(NAME, spec);
        case.await_ready();
        case
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn machine_is_kept_exactly_while_its_disk_holds_data() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["config"]["shutdown_delay"] = json!("6s");
    spec["failurePolicy"]["retainLostVolumes"] = json!("1h");
    let case = Case::without_spares(spec.clone());
    let await_removed = |removed: &Mutex<BTreeSet<String>>, machines: &[&str]| {
        case.await_status("the autoscaler", |_| machines.iter().all(|name| removed.lock().contains(*name)));
    };
    case.with_autoscaler(|removed| {
        let keeps_disks =
            |after: &str| assert_eq!(Vec::from_iter(&*removed.lock()), ["a2", "b2", "c2"], "{after}");
        await_removed(removed, &["a2", "b2", "c2"]);
        case.under_load_retrying(HEALED, |loads| {
            let pods = case.uids();
            case.change(json!({"image": "sarsen:2"}));
            case.await_status("the rollout", |status| {
                keeps_disks("a slow rollout");
                condition(status, "Ready") == "True"
                    && case.uids().iter().all(|(name, uid)| pods[name] != *uid)
            });

            await_range_written(loads);
            let check = json!({"age": "1d", "span": "1h"});
            case.create_drill(
                "zone",
                json!({"cluster": NAME, "lose": "Zone", "duration": "30s", "check": check}),
            );
            case.await_passed("zone");
            keeps_disks("a zone drill");

            case.delete_cluster();
            // The autoscaler has had its chance once it has removed a machine that became empty later.
            removed.lock().remove("c2");
            case.kubernetes.restore("c2");
            await_removed(removed, &["c2"]);
            keeps_disks("deleting the object");
            case.create(NAME, spec);
            case.await_ready();

            case.edit(
                CLAIM,
                "data-db-a-1",
                json!({"metadata": {"annotations": {"sarsen.dev/replace": "true"}}}),
            );
            await_removed(removed, &["a1"]);
            case.assert_three_copies_without("db-a-1");
            case.await_ready();
            assert_eq!(Vec::from_iter(&*removed.lock()), ["a1", "b2", "c2"]);
        });
        assert_eq!(condition(&case.status(), "MachinesProtected"), "True");
        case.delete_cluster();
        case.done("delete pvc --all", "");
        await_removed(removed, &["a2", "b1", "c1"]);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn status_reports_machines_that_are_not_protected() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let set_verb = |verb: &str| {
        let patch = json!([{"op": "replace", "path": "/rules/1/verbs", "value": [verb]}]);
        case.done(&format!("patch clusterrole sarsen-operator-{NAMESPACE} --type=json -p {patch}"), "");
    };
    // The ClusterRole of earlier releases is read-only.
    set_verb("get");
    let mut spec = small_spec();
    spec["podTemplate"] = json!({"tolerations": [{"operator": "Exists"}]});
    case.create(NAME, spec);
    case.await_ready();
    assert!(message(&case.status(), "MachinesProtected").contains("applying the ClusterRole"));

    let machine = case.machine("db-a-1");
    case.done(&format!("annotate node {machine} {}=true", KEPT[1]), "");
    set_verb("patch");
    case.await_status("the protection", |status| condition(status, "MachinesProtected") == "True");
    case.done(&format!("label node {machine} karpenter.sh/nodepool=default"), "");
    case.await_status("the warning", |status| {
        message(status, "MachinesProtected").contains("podTemplate.tolerations")
    });

    case.change(json!({"disruptionBudget": {"enabled": false}}));
    let nodes: Api<Node> = Api::all(case.kubernetes.client());
    let annotations = || case.kubernetes.must(nodes.get(&machine)).annotations().clone();
    case.await_status("the release", |_| !annotations().contains_key(KEPT[0]));
    assert!(annotations().contains_key(KEPT[1]), "the user's own annotation stays");
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn renamed_group_leaves_the_machine_to_the_retained_claim() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["failurePolicy"]["pendingVolumeGrace"] = json!("1h");
    let case = Case::without_spares(spec.clone());
    case.under_load_retrying(HEALED, |_| {
        case.delete_cluster();
        spec["groups"][0]["name"] = json!("x");
        case.create(NAME, spec);
        case.await_status("the old instance", |status| status["shards"] == "64/64" && case.pods().len() == 4);
        assert_eq!(case.machine("db-a-1"), "a1");
        case.kubernetes.cordon("a2", false);
        case.await_status("the drain", |_| !case.pods().contains_key("db-a-1"));
        case.await_ready();
    });
    assert_eq!(Vec::from_iter(case.pods().into_keys()), ["db-b-1", "db-c-1", "db-x-1"]);
}
