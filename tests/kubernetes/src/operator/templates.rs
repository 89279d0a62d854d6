//! A bad change to the spec reaches at most one pod, is named in the status, and can be taken back.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;

impl Case {
    /// Waits until every claim has recorded its template. Until then there is none to return to.
    pub fn await_templates(&self) {
        self.await_status("the templates to be recorded", |_| {
            self.claims().values().all(|claim| claim.annotations().contains_key("sarsen.dev/template"))
        });
    }

    /// Waits until the rollout is stopped for a reason that contains `cause`.
    pub fn await_stuck(&self, cause: &str) {
        self.await_status(cause, |status| {
            status["phase"] == "RolloutStuck" && message(status, "RolloutPaused").contains(cause)
        });
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn an_evicted_pod_returns_with_the_template_that_worked() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.await_templates();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let config = case.object("Pod", "db-b-1")["spec"]["volumes"][1]["configMap"]["name"].clone();
        case.change(json!({"image": "sarsen:missing", "config": {"repair_interval": "3s"}}));
        case.await_stuck("its image cannot be pulled");
        case.change(json!({"rollout": {"paused": true}}));
        // The template and its configuration survive the operator's process and their ConfigMap.
        case.restart_operator();
        case.delete("ConfigMap", config.as_str().expect("a name"));
        case.await_repair("db-b-1");
        case.await_status("the pod to be ready again", |status| {
            status["ready"] == "3/3" && case.clients().len() == 3
        });
        assert_eq!(case.image("db-b-1"), "sarsen:1");
        assert_eq!(case.object("Pod", "db-b-1")["spec"]["volumes"][1]["configMap"]["name"], config);
        await_more_writes(loads, 5);

        let pods = case.uids();
        case.change(json!({"image": "sarsen:1", "config": {"repair_interval": "2s"}}));
        case.await_ready();
        case.await_field("Pod", "db-a-1-check", "", &Value::Null);
        assert_eq!(case.uids(), pods);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn the_successor_of_a_lost_canary_gets_the_template_that_worked() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.await_templates();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let pods = case.uids();
        case.change(json!({"image": "sarsen:crashing"}));
        case.await_stuck("db-a-1: its container keeps crashing: exit code 1: error: a bug");
        case.destroy("db-a-1");
        case.await_status("a successor", |_| case.pods().contains_key("db-a-2"));
        assert_eq!(case.image("db-a-2"), "sarsen:1");
        case.change(json!({"image": "sarsen:1"}));
        case.await_replaced("db-a-1");
        assert!(["db-b-1", "db-c-1"].iter().all(|name| case.uids()[*name] == pods[*name]));
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn every_reason_that_a_template_fails_is_named() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.await_templates();
    case.under_load(|_| {
        let pods = case.uids();
        for (change, cause, correction) in [
            (
                json!({"image": "sarsen:missing"}),
                "db-a-1: its image cannot be pulled: ",
                json!({"image": "sarsen:1"}),
            ),
            (json!({"config": {"retenshun": "1d"}}), "retenshun", json!({"config": {"retenshun": null}})),
            (
                json!({"podTemplate": {"securityContext": {}}}),
                "its container cannot start: CreateContainerConfigError: container has runAsNonRoot",
                json!({"podTemplate": {"securityContext": null}}),
            ),
        ] {
            case.change(change);
            case.await_stuck(cause);
            let plan = case.plugin("plan db").expect("a plan");
            assert!(plan.contains(cause) && plan.contains("next step: correct the spec"), "{plan}");
            case.change(correction);
            case.await_ready();
        }
        assert_eq!(case.uids(), pods, "no pod was taken down");

        // Pausing a rollout returns its failed canary.
        case.change(json!({"image": "sarsen:crashing"}));
        case.await_stuck("error: a bug");
        case.change(json!({"rollout": {"paused": true}}));
        case.await_status("the canary to return", |status| status["ready"] == "3/3");
        assert_eq!(case.image("db-a-1"), "sarsen:1");
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_size_that_no_disk_has_is_taken_back_and_a_lost_machine_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.change(json!({"storage": {"size": "3000Gi"}}));
        case.await_status("a larger claim", |_| case.claims().contains_key("db-a-2"));
        case.destroy("db-b-1");
        case.await_status("another larger claim", |_| case.claims().contains_key("db-b-2"));
        let refusal =
            case.try_change(json!({"storage": {"size": "900Mi"}})).expect_err("less than the volumes");
        assert!(refusal.contains("storage cannot shrink"), "{refusal}");
        case.change(json!({"storage": {"size": "1Gi"}}));
        case.await_replaced("db-b-1");
        case.await_status("the unbound claims to go", |_| {
            case.claims().into_keys().eq(["db-a-1", "db-b-3", "db-c-1"])
        });
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_rollout_keeps_the_pod_of_a_cordoned_machine() {
    if !inside() {
        return;
    }
    let case = Case::small();
    case.under_load(|_| {
        let (pods, machine) = (case.uids(), case.machine("db-a-1"));
        case.kubernetes.cordon(&machine, true);
        case.change(json!({"image": "sarsen:2"}));
        case.await_status("the other pods to be updated", |status| {
            status["ready"] == "3/3" && ["db-b-1", "db-c-1"].iter().all(|name| case.image(name) == "sarsen:2")
        });
        case.await_cause(&format!("db-a-1 could not start again on machine {machine}, which is cordoned"));
        assert_eq!(case.uids()["db-a-1"], pods["db-a-1"]);
        case.kubernetes.cordon(&machine, false);
        case.await_new_pods("the last pod to be updated", &pods);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn mistyped_names_and_resources_are_reported_and_can_be_corrected() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let mut spec = small_spec();
    spec["storage"]["storageClassName"] = json!("locl");
    case.create(NAME, spec);
    case.await_cause("there is no storage class \"locl\"");
    case.change(json!({"storage": {"storageClassName": "local"}}));
    case.await_ready();
    case.await_templates();
    case.under_load(|loads| {
        let pods = case.uids();
        let variable =
            json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "tunning", "key": "a"}}});
        for (field, value, cause) in [
            ("imagePullSecrets", json!([{"name": "regcrd"}]), "the Secret regcrd does not exist"),
            ("resources", json!({"requests": {"memroy": "1Gi"}}), "has 0 of memroy"),
            ("resources", json!({"requests": {"cpu": "500"}}), "has 4 of cpu"),
            (
                "resources",
                json!({"requests": {"memory": "2Gi"}, "limits": {"memory": "1Gi"}}),
                "must be less than or equal to memory limit",
            ),
            ("podTemplate", json!({"nodeSelector": {"disk": "nvm"}}), "lacks the label disk=nvm"),
            ("podTemplate", json!({"serviceAccountName": "sarsn"}), "serviceaccount \"sarsn\" not found"),
            ("podTemplate", json!({"labels": {"team": "a b"}}), "metadata.labels: Invalid value"),
            ("podTemplate", json!({"env": [variable]}), "the ConfigMap tunning does not exist"),
        ] {
            case.change(json!({ field: value }));
            case.await_cause(cause);
            case.change(json!({ field: null }));
            case.await_ready();
            assert_eq!(case.uids(), pods, "{cause}");
        }

        // The request fits an empty machine, but another pod has taken the room, so the canary cannot be scheduled.
        let mut other = other_pod();
        other["spec"]["nodeName"] = json!(case.machine("db-a-1"));
        other["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "3"}});
        case.add(&other);
        case.change(json!({"resources": {"requests": {"cpu": "2"}}}));
        case.await_stuck("Insufficient cpu");
        case.change(json!({"resources": null}));
        case.await_ready();
        assert!(["db-b-1", "db-c-1"].iter().all(|name| case.uids()[*name] == pods[*name]));
        await_more_writes(loads, 5);
    });
}
