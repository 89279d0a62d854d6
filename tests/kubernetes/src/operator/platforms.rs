//! The operator on other platforms: IPv6, OpenShift, and namespaces that their users administer.

use super::losses::await_more_writes;
use super::*;
use crate::nodes::Families;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_database_of_ipv6_only_pods_replaces_a_lost_machine() {
    if !inside() {
        return;
    }
    let case = Case::ready(Parameters { families: Families::Ipv6, ..Parameters::default() }, small_spec());
    assert!(case.clients().iter().all(|client| client.base().starts_with("http://[fd00:")));
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.destroy("db-b-1");
        case.await_replaced("db-b-1");
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn dual_stack_pods_answer_in_both_families() {
    if !inside() {
        return;
    }
    let case = Case::ready(Parameters { families: Families::Dual, ..Parameters::default() }, small_spec());
    let pods = case.uids();
    case.under_load(|loads| {
        case.change(json!({"ipFamilyPolicy": "RequireDualStack"}));
        case.await_field("Service", NAME, "/spec/ipFamilies", &json!(["IPv4", "IPv6"]));
        await_more_writes(loads, 5);
        let ips: Vec<_> = case.pods().into_values().filter_map(|pod| pod.status?.pod_ips).flatten().collect();
        assert_eq!(ips.len(), 6);
        for ip in ips {
            let client = Client::at(&authority(&ip.ip, 7420));
            assert!(client.is_ok("/-/ready"), "{}", ip.ip);
        }
    });
    assert_eq!(case.uids(), pods);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn pods_run_as_the_user_that_the_platform_assigns() {
    if !inside() {
        return;
    }
    const USER: i64 = 1_000_680_000;
    let case = Case::on(Parameters { assigned_user: Some(USER), ..Parameters::default() });
    // This policy rejects pods as OpenShift's restricted security context constraint does.
    let version = "admissionregistration.k8s.io/v1";
    let pods =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let rule = json!({
        "expression": "!has(object.spec.securityContext.runAsUser) && !has(object.spec.securityContext.fsGroup)",
        "reason": "Forbidden",
        "message": "unable to validate against any security context constraint: runAsUser: Invalid value",
    });
    case.add(&json!({
        "apiVersion": version, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "restricted"},
        "spec": {"matchConstraints": {"resourceRules": [pods]}, "validations": [rule]},
    }));
    case.add(&json!({
        "apiVersion": version, "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": "restricted"},
        "spec": {"policyName": "restricted", "validationActions": ["Deny"]},
    }));
    until("the policy to apply", HEALED, || {
        match case.kubectl("create --dry-run=server -f -", &other_pod().to_string()) {
            (false, text) if text.contains("security context constraint") => Ok(()),
            (_, text) => Err(text),
        }
    });
    case.create(NAME, small_spec());
    case.await_ready();
    case.under_load(|_| {
        let pods = case.uids();
        case.change(json!({"image": "sarsen:2"}));
        case.await_new_pods("the new image", &pods);
    });
    let pid = case.kubernetes.pids(NAMESPACE, "db-a-1")[0];
    let process = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    assert!(process.contains(&format!("Uid:\t{USER}")), "{process}");
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn the_admin_of_a_namespace_runs_a_database_and_a_viewer_only_reads_it() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    for role in ["admin", "view"] {
        case.done(&format!("create rolebinding {role} --clusterrole={role} --user=some-{role}"), "");
    }
    let cluster = json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenCluster", "metadata": {"name": NAME}, "spec": small_spec(),
    });
    // The controller manager aggregates the roles shortly after they are installed.
    until("the admin to create a database", HEALED, || {
        match case.kubectl("--as=some-admin create -f -", &cluster.to_string()) {
            (true, _) => Ok(()),
            (false, text) => Err(text),
        }
    });
    case.await_ready();
    case.under_load(|loads| {
        for kind in ["sarsenclusters", "sarsennamespaces", "sarsendrills"] {
            for (user, verb, is_allowed) in [
                ("admin", "list", true),
                ("admin", "delete", true),
                ("view", "list", true),
                ("view", "delete", false),
            ] {
                let (succeeded, text) =
                    case.kubectl(&format!("auth can-i {verb} {kind} --as=some-{user}"), "");
                assert_eq!(succeeded, is_allowed, "{user} {verb} {kind}: {text}");
            }
        }
        await_more_writes(loads, 5);
    });
    assert_eq!(case.object("Service", "sarsen-operator-metrics")["spec"]["ports"][0]["port"], 8080);
}
