//! Local volumes are recognized by the node affinity of each common provisioner.

use super::*;
use crate::nodes::volumes::{BY_HOSTNAME, LOCAL, TERM, affinity};
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn volumes_of_every_local_provisioner_are_protected_and_replaced() {
    if !inside() {
        return;
    }
    let case = Case::on(five_zones(2));
    let class = |name: &str, provisioner: &str, parameters: Value| {
        case.add(&json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
            "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer", "parameters": parameters,
        }));
    };
    class("a", "kubernetes.io/no-provisioner", Value::Null);
    for machine in ["a1", "a2"] {
        let path = case.kubernetes.disk(machine).join("static");
        std::fs::create_dir(&path).expect("a folder");
        let spec = json!({
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "a",
            "local": {"path": path}, "nodeAffinity": affinity(BY_HOSTNAME, machine),
        });
        case.add(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": machine}, "spec": spec}));
    }
    let is = |key: &str, value: &str| json!({"key": key, "operator": "In", "values": [value]});
    let direct =
        [("identity", "directpv-min-io"), ("rack", "default"), ("zone", "default"), ("node", "MACHINE")];
    let direct = direct.map(|(key, value)| is(&format!("directpv.min.io/{key}"), value));
    for (zone, term) in [
        // local-path
        ("b", json!({"matchFields": [is("metadata.name", "MACHINE")]})),
        ("c", json!({"matchExpressions": [is("topology.topolvm.io/node", "MACHINE")]})),
        ("d", json!({"matchExpressions": [is("openebs.io/nodename", "MACHINE")]})),
        ("e", json!({"matchExpressions": direct})),
    ] {
        class(zone, LOCAL, json!({TERM: term.to_string()}));
    }
    let zones = ["a", "b", "c", "d", "e"];
    let mut spec = small_spec();
    spec["groups"] = json!(zones.map(|zone| {
        let mut group = group(zone, 1);
        group["storage"] = json!({"size": "1Gi", "storageClassName": zone});
        group
    }));
    case.create(NAME, spec);
    case.await_ready();
    case.await_status("the pods to be pinned", |_| {
        case.pods().values().all(|pod| pod.annotations().contains_key("karpenter.sh/do-not-disrupt"))
    });
    assert_eq!(
        ["MachinesProtected", "SpareNeeded"].map(|kind| condition(&case.status(), kind).to_owned()),
        ["True", "False"]
    );
    case.under_load(|loads| {
        for old in zones.map(|zone| format!("db-{zone}-1")) {
            losses::await_more_writes(loads, 5);
            case.destroy(&old);
            case.report(&old, case.await_replaced(&old));
        }
    });
    assert!(message(&case.status(), "SpareNeeded").starts_with("group a: no machine is free"));
}
