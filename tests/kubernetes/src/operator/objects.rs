//! People and other controllers edit, delete and prune the objects of a database.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;

const CLAIM: &str = "PersistentVolumeClaim";
const BUDGET: &str = "PodDisruptionBudget";

impl Case {
    /// Waits until the disruption budget allows `count` evictions.
    fn await_evictions(&self, count: u32) {
        self.await_field(BUDGET, NAME, "/status/disruptionsAllowed", &json!(count));
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn edited_pods_and_claims_are_restored_and_nothing_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::small();
    let pods = case.uids();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        for (kind, name) in [("Pod", "db-a-1"), (CLAIM, "data-db-b-1")] {
            let labels = case.object(kind, name)["metadata"]["labels"].clone();
            for edit in [
                json!({"sarsen.dev/cluster": null}),
                json!({"sarsen.dev/cluster": "other"}),
                json!({"sarsen.dev/group": "c"}),
                json!({"sarsen.dev/instance": null}),
            ] {
                case.edit(kind, name, json!({"metadata": {"labels": edit}}));
                case.await_field(kind, name, "/metadata/labels", &labels);
            }
        }
        case.await_ready();
        assert_eq!((case.uids(), case.claims().len()), (pods.clone(), 3));

        case.await_templates();
        let image = json!({"spec": {"containers": [{"name": "sarsen", "image": "sarsen:missing"}]}});
        case.kubernetes.must(case.api("Pod").patch(
            "db-b-1",
            &PatchParams::default(),
            &Patch::Strategic(image),
        ));
        case.await_field("Pod", "db-b-1", "/spec/containers/0/image", &json!("sarsen:1"));
        case.await_ready();

        // A pod that nothing identifies any more holds up only its own instance.
        let labels = json!({"sarsen.dev/cluster": null});
        case.edit("Pod", "db-a-1", json!({"metadata": {"labels": labels, "ownerReferences": null}}));
        case.await_status("the pod to be named", |status| {
            message(status, "SpecValid")
                .starts_with("Pod db-a-1 already exists and does not belong to this cluster")
        });
        case.await_repair("db-c-1");
        case.edit("Pod", "db-a-1", json!({"metadata": {"labels": {"sarsen.dev/cluster": NAME}}}));
        case.await_ready();
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn state_is_marked_against_pruning_and_a_lost_secret_is_reported_and_not_replaced() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["security"] = json!({"authentication": {"anonymousRoles": ["read", "write"]}});
    spec["podTemplate"] = json!({"serviceAccountName": "own"});
    let case = Case::on(Parameters::default());
    case.done("create serviceaccount own", "");
    case.create(NAME, spec);
    case.await_ready();
    case.await_templates();
    case.under_load(|_| {
        // The objects of an earlier release lack the annotation.
        let (option, pointer) =
            ("argocd.argoproj.io/sync-options", "/metadata/annotations/argocd.argoproj.io~1sync-options");
        for (kind, name) in
            [(CLAIM, "data-db-a-1"), ("Secret", "db-join-token"), ("Secret", "db-credentials")]
        {
            let kept = json!("Prune=false,Delete=false");
            assert_eq!(case.object(kind, name).pointer(pointer), Some(&kept), "{name}");
            case.edit(kind, name, json!({"metadata": {"annotations": {option: null}}}));
            case.await_field(kind, name, pointer, &kept);
        }
        for name in ["db-join-token", "db-credentials"] {
            case.await_evictions(1);
            let data = case.object("Secret", name)["data"].clone();
            case.delete("Secret", name);
            case.await_cause(&format!(
                "the Secret {name} does not exist, and no pod can start without it: restore it"
            ));
            case.await_evictions(0);
            assert_eq!(case.evict("db-a-1"), Err(429));
            case.restart_operator();
            case.change(json!({"monitoring": {"labels": {"after": name}}}));
            case.await_status("the new operator to reconcile", |status| {
                json!(case.kubernetes.must(case.clusters().get(NAME)).metadata.generation)
                    == status["observedGeneration"]
            });
            assert_eq!(case.object("Secret", name), Value::Null);
            case.add(
                &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}),
            );
            case.await_ready();
        }
        case.done("delete serviceaccount own", "");
        case.await_cause("serviceaccount \"own\" not found");
        case.await_evictions(0);
        case.done("create serviceaccount own", "");
        case.await_evictions(1);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn edited_and_deleted_shared_objects_are_restored() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["security"] = json!({"networkPolicy": {"clients": [{"namespace": "dashboards"}]}});
    let case = Case::ready(Parameters::default(), spec);
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let ports = json!([{"name": "http", "port": 80}]);
        for (kind, name, field, edit) in [
            ("Service", NAME, "ports", json!({"ports": ports, "type": "NodePort"})),
            ("Service", "db-nodes", "selector", json!({"selector": {"version": "2"}})),
            ("Service", "db-nodes", "publishNotReadyAddresses", json!({"publishNotReadyAddresses": false})),
            (BUDGET, NAME, "maxUnavailable", json!({"minAvailable": null, "maxUnavailable": 3})),
            ("NetworkPolicy", NAME, "podSelector", json!({"podSelector": {"matchLabels": {"a": "b"}}})),
        ] {
            let spec = case.object(kind, name)["spec"].clone();
            case.edit(kind, name, json!({"spec": edit}));
            case.await_field(kind, name, &format!("/spec/{field}"), &spec[field]);
        }
        case.await_field("Service", NAME, "/spec/type", &json!("ClusterIP"));
        for (kind, name) in [("NetworkPolicy", NAME), ("Service", "db-nodes"), (BUDGET, NAME)] {
            case.delete(kind, name);
            case.await_field(kind, name, "/metadata/name", &json!(name));
        }

        // The address of a Service is immutable, so only recreating it makes it headless again.
        case.change(json!({"paused": true}));
        case.await_status("the pause", |status| status["phase"] == "Paused");
        case.delete("Service", "db-nodes");
        let metadata = json!({"name": "db-nodes", "labels": {"sarsen.dev/cluster": NAME}});
        case.add(
            &json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}}),
        );
        case.change(json!({"paused": false}));
        case.await_field("Service", "db-nodes", "/spec/clusterIP", &json!("None"));
        case.await_ready();
        await_more_writes(loads, 5);
    });
    // A restored object is not applied again and again.
    case.kubernetes.control.forget_requests();
    let reads = || case.kubernetes.control.requests().iter().filter(|it| it.name == "db-join-token").count();
    case.await_status("two more reconciles", |_| reads() >= 2);
    assert!(case.writes().iter().all(|write| write.subresource == "status"), "{:#?}", case.writes());
}
