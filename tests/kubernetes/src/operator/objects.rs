//! People and other controllers edit, delete and prune the objects of a database.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;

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
        case.edit("Secret", "db-credentials", json!({"stringData": {"grafana": "0123"}}));
        case.await_cause("the Secret db-credentials has the key grafana, which has no role");
        case.await_evictions(0);
        case.edit("Secret", "db-credentials", json!({"data": {"grafana": null}}));
        case.await_evictions(1);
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
            ("Service", NAME, "ports", json!({"ports": ports})),
            ("Service", "db-nodes", "selector", json!({"selector": {"version": "2"}})),
            ("Service", "db-nodes", "publishNotReadyAddresses", json!({"publishNotReadyAddresses": false})),
            (BUDGET, NAME, "maxUnavailable", json!({"minAvailable": null, "maxUnavailable": 3})),
            ("NetworkPolicy", NAME, "podSelector", json!({"podSelector": {"matchLabels": {"a": "b"}}})),
        ] {
            let spec = case.object(kind, name)["spec"].clone();
            case.edit(kind, name, json!({"spec": edit}));
            case.await_field(kind, name, &format!("/spec/{field}"), &spec[field]);
        }
        let selector = case.object("Service", NAME)["spec"]["selector"].clone();
        case.edit("Service", NAME, json!({"spec": {"type": "NodePort", "selector": {"version": "2"}}}));
        case.await_field("Service", NAME, "/spec/selector", &selector);
        assert_eq!(case.object("Service", NAME)["spec"]["type"], "NodePort");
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

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_join_secret_with_another_token_is_reported_and_takes_no_pod_down() {
    if !inside() {
        return;
    }
    const SECRET: &str = "db-join-token";
    let case = Case::small();
    case.await_status("the token of each pod to be recorded", |_| {
        case.pods().values().all(|pod| pod.annotations().contains_key("sarsen.dev/join-token-hash"))
    });
    let (pods, token) = (case.uids(), case.secret(SECRET, "token"));
    let recreate = |token: &str| {
        case.delete("Secret", SECRET);
        case.done(&format!("create secret generic {SECRET} --from-literal=token={token}"), "");
    };
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // The operator does not see the moment without a Secret.
        case.kill_operator();
        recreate("tls-another-token-of-this-test");
        case.change(json!({"image": "sarsen:2"}));
        case.start_operator();
        case.await_cause("the token in the Secret db-join-token has changed");
        case.await_evictions(0);
        await_more_writes(loads, 25);
        assert_eq!(case.uids(), pods, "no pod was taken down");
        // The file on a volume ends with a newline.
        recreate(&format!("{token}\n"));
        case.await_cause("the Secret db-join-token has an invalid token");
        recreate(&token);
        case.await_new_pods("the rollout to continue", &pods);
        case.await_evictions(1);

        // The other fix that the message names.
        let pods = case.uids();
        recreate("tls-another-token-of-this-test");
        case.await_cause("delete all pods at once");
        case.done("delete pods -l sarsen.dev/cluster=db --wait=false", "");
        case.await_new_pods("the pods to start with the new token", &pods);
        case.await_evictions(1);
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_bad_image_that_arrives_with_an_upgrade_of_the_operator_takes_no_pod_down() {
    if !inside() {
        return;
    }
    let case = Case::small();
    let pods = case.uids();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kill_operator();
        // The operator of 5c43fb3 wrote none of these annotations.
        let added = ["template", "namespace", "host-claim-uid", "join-token-hash"];
        let added = added.map(|name| format!("sarsen.dev/{name}")).into_iter();
        let added = added.chain(operator::render::KEEP.map(|(key, _)| key.into()));
        let removals: Vec<String> = added.map(|key| key + "-").collect();
        case.done(&format!("annotate pods,pvc,secrets -l sarsen.dev/cluster=db {}", removals.join(" ")), "");
        case.change(json!({"image": "sarsen:missing"}));
        case.start_operator();
        case.await_stuck("its image cannot be pulled");
        assert_eq!(case.uids(), pods);
        case.await_repair("db-b-1");
        assert_eq!(case.image("db-b-1"), "sarsen:1");

        let pods = case.uids();
        case.change(json!({"image": "sarsen:1"}));
        case.await_ready();
        case.await_templates();
        assert_eq!(case.uids(), pods);
        await_more_writes(loads, 5);
    });
}
