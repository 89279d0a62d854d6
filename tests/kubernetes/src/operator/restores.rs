//! Volumes, claims and Secrets are restored from a backup, with the effects that Velero has on the objects.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;

/// The objects of one instance in a backup.
struct Backup {
    claim: Value,
    volume: Value,
}

/// Returns `object` as it is restored into `namespace`: without its status, its identity and its binding.
fn restored(mut object: Value, namespace: &str) -> Value {
    let old = object["metadata"].take();
    let mut annotations = old["annotations"].as_object().cloned().unwrap_or_default();
    annotations.retain(|key, _| !key.contains("kubernetes.io/"));
    object["metadata"] = json!({"name": old["name"], "namespace": namespace, "labels": old["labels"], "annotations": annotations});
    object.as_object_mut().expect("an object").remove("status");
    object
}

impl Case {
    /// Copies the instance's volume. Returns the claim and the volume that restore it into `namespace` on `machine`.
    fn back_up(&self, instance: &str, namespace: &str, machine: &str) -> Backup {
        let (name, volume) = (format!("data-{instance}"), format!("restored-{instance}"));
        let mut claim = restored(self.object(CLAIM, &name), namespace);
        claim["spec"]["volumeName"] = json!(volume);
        let on_machine = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]});
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume},
            "spec": {
                "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local",
                "local": {"path": self.kubernetes.snapshot(NAMESPACE, instance, &name)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_machine]}]}},
            },
        });
        Backup { claim, volume }
    }

    /// Returns the machine of the instance's zone that it does not run on.
    fn spare(&self, instance: &str) -> String {
        let own = self.machine(instance);
        format!("{}{}", &own[..1], if own.ends_with('1') { 2 } else { 1 })
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn claims_restored_into_another_namespace_become_a_separate_cluster() {
    if !inside() {
        return;
    }
    const COPY: &str = "copy";
    let mut spec = small_spec();
    spec["security"] = json!({"tls": {"allowPlainHttp": true}});
    let case = Case::ready(Parameters::default(), spec.clone());
    let (client, kubernetes) = (case.kubernetes.client(), &case.kubernetes);
    kubernetes.must(install(&client, COPY));
    let token = kubernetes.must(token(&client, COPY));
    let (operator, _) = start_operator(&kubernetes.control, &token, case.dir.path(), COPY);
    let (pods, id) = (case.uids(), case.status()["clusterId"].clone());
    let before = Load::new("before", 50, now_ms() / 1_000 * 1_000 - 86_400_000, 1_000);
    tests::load::under_load(
        std::slice::from_ref(&before),
        &case.clients(),
        Random::announced("restore").number(),
        || {
            await_more_writes(std::slice::from_ref(&before), 20);
        },
    );
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // The backup of db-c-1 is missing, so the copy must also replace a node.
        for instance in ["db-a-1", "db-b-1"] {
            let Backup { claim, volume } = case.back_up(instance, COPY, &case.spare(instance));
            case.add(&volume);
            case.add(&claim);
        }
        for name in ["db-join-token", "db-tls"] {
            case.add(&restored(case.object("Secret", name), COPY));
        }
        // A restored pod has the original's addresses. It cannot start here, because its ConfigMap is missing.
        let mut pod = restored(case.object("Pod", "db-b-1"), COPY);
        (pod["spec"]["nodeName"], pod["spec"]["volumes"][1]["configMap"]["name"]) = (Value::Null, json!("missing"));
        case.add(&pod);
        let metadata = json!({"name": NAME, "namespace": COPY});
        case.add(&json!({"apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenCluster", "metadata": metadata, "spec": spec}));

        let copies = Api::<operator::api::SarsenCluster>::namespaced(client.clone(), COPY);
        let status = until("the copy to be ready", HEALED, || match json!(kubernetes.must(copies.get(NAME)).status) {
            status if condition(&status, "Ready") == "True" => Ok(status),
            status => Err(format!("{status:#}\n{}", operator.output())),
        });
        assert!(status["clusterId"].is_string() && status["clusterId"] != id, "{status:#}");
        let copies = kubernetes.must(Api::<Pod>::namespaced(client.clone(), COPY).list(&ListParams::default()));
        let copies = copies.into_iter().filter(|pod| pod.labels().contains_key("sarsen.dev/cluster"));
        let copies: Vec<_> = copies.filter_map(|pod| Some(Client::at(&authority(&pod.status?.pod_ip?, 7420)))).collect();
        assert_eq!(copies.len(), 3);
        for copy in &copies {
            before.check(copy).unwrap_or_else(|failure| {
                let objects = case.done("-n copy get pods,events -o wide", "");
                panic!("{}: {failure}\n{objects}\n{}", copy.base(), operator.output())
            });
            let known = copy.get("/api/v1/status/cluster").expect("an answer").body;
            assert!(!known.contains(".default.svc"), "{known}");
        }
        await_more_writes(loads, 5);
    });
    assert_eq!((case.uids(), &case.status()["clusterId"]), (pods, &id));
    for (name, pod) in case.pods() {
        assert_eq!(json!(pod)["status"]["containerStatuses"][0]["restartCount"], 0, "{name}");
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_restored_claim_that_binds_late_is_not_replaced() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // The volume moves to another machine, and the original machine disappears.
        case.change(json!({"paused": true}));
        case.await_status("the pause", |status| status["phase"] == "Paused");
        let Backup { claim, volume } = case.back_up("db-b-1", NAMESPACE, &case.spare("db-b-1"));
        case.destroy("db-b-1");
        case.delete(CLAIM, "data-db-b-1");
        case.await_field(CLAIM, "data-db-b-1", "", &Value::Null);
        case.add(&claim);
        case.change(json!({"paused": false}));
        case.await_cause("db-b-1 cannot be scheduled");
        // This takes many times the grace periods.
        await_more_writes(loads, 50);
        assert_eq!(case.status()["replacements"], Value::Null, "{}", case.diagnostics());
        case.add(&volume);
        case.await_ready();
        await_more_writes(loads, 5);
    });
    assert!(case.claims().into_keys().eq(["db-a-1", "db-b-1", "db-c-1"]), "{}", case.diagnostics());
}
