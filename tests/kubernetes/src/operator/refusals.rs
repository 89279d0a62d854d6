//! A request that the API server rejects blocks only the work that depends on it, and the operator reports the reason.

use super::*;
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use tests::namespaces::inside;

impl Case {
    /// Creates or replaces the namespace's ResourceQuota.
    fn quota(&self, hard: Value) {
        let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": hard}});
        let api: Api<ResourceQuota> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let params = PatchParams::apply("a person").force();
        self.kubernetes.must(async move { api.patch("q", &params, &Patch::Apply(&quota)).await });
    }

    /// Evicts a pod and waits until it is recreated, which must happen even while other work is blocked.
    pub fn await_repair(&self, name: &str) {
        let before = self.uids();
        self.kubernetes.evict_for_memory(NAMESPACE, name);
        until(&format!("{name} to be recreated"), HEALED, || {
            let is_new = self.uids().get(name).is_some_and(|uid| *uid != before[name]);
            if is_new { Ok(()) } else { Err(self.diagnostics()) }
        });
    }

    fn await_refusal(&self, why: &str) {
        self.await_status("the refusal to be reported", |status| {
            condition(status, "RequestRefused") == "True" && message(status, "RequestRefused").contains(why)
        });
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_rejected_request_blocks_no_other_work() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        losses::await_more_writes(loads, 5);
        let before = case.uids();

        // The operator tries the new pod in a dry run before it deletes the working pod.
        case.change(json!({"podTemplate": {"priorityClassName": "urgent"}}));
        case.await_refusal("no PriorityClass with name urgent was found");
        assert_eq!(case.uids(), before, "no pod was taken down");
        // A different cause gets its own Event.
        case.change(json!({"podTemplate": {"priorityClassName": "vital"}}));
        case.await_refusal("no PriorityClass with name vital was found");
        for name in ["urgent", "vital"] {
            until("the Event", HEALED, || {
                let notes = case.notes("Refused");
                let is_told = notes.iter().any(|note| note.contains(&format!("with name {name} was found")));
                if is_told { Ok(()) } else { Err(format!("{notes:?}")) }
            });
        }
        case.change(json!({"podTemplate": {"priorityClassName": null}}));
        case.await_ready();
        assert_eq!(case.uids(), before);

        // The quota is exhausted. The next instance name must still be available once the quota is raised.
        case.quota(json!({"persistentvolumeclaims": "6"}));
        case.change(json!({"groups": [spec()["groups"][0], spec()["groups"][1], {"name": "c", "nodes": 3, "topology": {"values": ["c"]}}]}));
        case.await_refusal(
            "exceeded quota: q, requested: persistentvolumeclaims=1, used: persistentvolumeclaims=6",
        );
        case.await_repair("db-a-1");
        let told = case.events().into_iter().filter(|reason| reason == "Refused").count();
        assert_eq!(told, 3, "one Event for each refusal: {:?}", case.events());
        case.quota(json!({"persistentvolumeclaims": "7"}));
        case.await_ready();
        losses::await_more_writes(loads, 5);
    });
    assert!(case.pods().contains_key("db-c-3"), "{:?}", case.uids());
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn an_operator_without_its_cluster_role_keeps_working_and_reports_it() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let bindings: Api<ClusterRoleBinding> = Api::all(case.kubernetes.client());
    let binding = format!("sarsen-operator-{NAMESPACE}");
    case.kubernetes.must(async move { bindings.delete(&binding, &DeleteParams::default()).await });
    case.await_status("the missing permission to be reported", |status| {
        condition(status, "MachinesVisible") == "False"
    });
    // The operator can no longer see whether volumes can expand, so it tries and the API server refuses.
    case.change(json!({"storage": {"size": "2Gi"}}));
    case.await_refusal("only dynamically provisioned pvc can be resized");
    case.await_repair("db-b-1");
    case.install();
    case.await_status("the permission to return", |status| condition(status, "MachinesVisible") == "True");
    // The operator now sees that the storage class cannot expand, and replaces the volumes instead.
    case.await_status("a larger volume to take the place of one", |status| {
        condition(status, "RequestRefused") == "False"
            && status["replacements"][0]["reason"] == "StorageGrowth"
    });
}
