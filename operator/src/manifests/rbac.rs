//! The operator's least-privilege RBAC rules.

use super::{LEASE, Options, metadata};
use crate::api::GROUP;
use serde_json::{Value, json};

const KINDS: [&str; 3] = ["sarsenclusters", "sarsennamespaces", "sarsendrills"];
const READ: [&str; 3] = ["get", "list", "watch"];
/// Verbs for objects that the operator manages. It only patches objects, so it does not need `update`.
const OWN: [&str; 6] = ["get", "list", "watch", "create", "patch", "delete"];
/// Verbs for managed objects that the operator reads only by name.
const UNWATCHED: [&str; 4] = ["get", "create", "patch", "delete"];

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

/// Returns the operator's ServiceAccount.
pub fn account(options: &Options) -> Value {
    json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(Some(&options.namespace), &options.account) })
}

/// Returns the operator's Roles and RoleBindings.
pub fn namespaced(options: &Options) -> Vec<Value> {
    let rules = json!([
        // `patch` is needed to change finalizers, which are in the object's metadata.
        rule(GROUP, &KINDS, &["get", "list", "watch", "patch"]),
        rule(GROUP, &["sarsenclusters/status", "sarsennamespaces/status", "sarsendrills/status"], &["patch"]),
        // Setting `blockOwnerDeletion` requires permission to update the owner's finalizers.
        rule(GROUP, &["sarsenclusters/finalizers"], &["update"]),
        rule("", &["pods", "persistentvolumeclaims"], &OWN),
        // Needed to set the readiness gate.
        rule("", &["pods/status"], &["patch"]),
        rule("", &["services", "configmaps"], &OWN),
        // Secrets are never listed or deleted. `patch` marks the generated ones against pruning.
        rule("", &["secrets"], &["get", "create", "patch"]),
        rule("policy", &["poddisruptionbudgets"], &OWN),
        rule("monitoring.coreos.com", &["servicemonitors"], &UNWATCHED),
        rule("monitoring.coreos.com", &["prometheusrules"], &["list"]),
        rule("networking.k8s.io", &["networkpolicies"], &UNWATCHED),
        rule("cert-manager.io", &["certificates"], &UNWATCHED),
        rule("events.k8s.io", &["events"], &["create", "patch"]),
        // Mount failures are reported only in Events.
        rule("", &["events"], &["list"]),
    ]);
    let lease = |verbs: &[&str], name: Option<&str>| {
        let mut rule = rule("coordination.k8s.io", &["leases"], verbs);
        if let Some(name) = name {
            rule["resourceNames"] = json!([name]);
        }
        rule
    };
    let leases = json!([lease(&["create"], None), lease(&["get", "patch"], Some(LEASE))]);
    let (namespace, name) = (Some(options.namespace.as_str()), &options.name);
    let leader = format!("{name}-leader-election");
    vec![
        role("Role", namespace, name, &rules),
        binding("Role", namespace, name, options),
        role("Role", namespace, &leader, &leases),
        binding("Role", namespace, &leader, options),
    ]
}

/// Returns the ClusterRole with which the operator protects machines and detects lost ones, its binding, and the
/// ClusterRoles that add the custom resources to the built-in roles `admin`, `edit` and `view`.
pub fn cluster_scoped(options: &Options) -> Vec<Value> {
    let rules = json!([
        rule("", &["nodes", "persistentvolumes"], &READ),
        // Needed to annotate the machines of local volumes against autoscalers.
        rule("", &["nodes"], &["patch"]),
        rule("storage.k8s.io", &["storageclasses", "csidrivers"], &READ),
        // Needed for `ruleNamespaceSelector`.
        rule("", &["namespaces"], &["list"]),
        rule("monitoring.coreos.com", &["prometheusrules"], &["list"]),
    ]);
    // The name includes the namespace, because each namespace can have its own operator.
    let name = format!("{}-{}", options.name, options.namespace);
    // `admin` includes `edit`, which includes `view`.
    let aggregated = |to: &str, verbs: &[&str]| {
        let mut role =
            role("ClusterRole", None, &format!("{name}:{to}"), &json!([rule(GROUP, &KINDS, verbs)]));
        role["metadata"]["labels"][format!("rbac.authorization.k8s.io/aggregate-to-{to}")] = json!("true");
        role
    };
    vec![
        role("ClusterRole", None, &name, &rules),
        binding("ClusterRole", None, &name, options),
        aggregated("view", &READ),
        aggregated("edit", &["create", "update", "patch", "delete", "deletecollection"]),
    ]
}

fn role(kind: &str, namespace: Option<&str>, name: &str, rules: &Value) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": kind,
        "metadata": metadata(namespace, name),
        "rules": rules,
    })
}

/// Returns a binding of the role `name` to the operator's ServiceAccount.
fn binding(kind: &str, namespace: Option<&str>, name: &str, options: &Options) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": format!("{kind}Binding"),
        "metadata": metadata(namespace, name),
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name },
        "subjects": [{ "kind": "ServiceAccount", "name": options.account, "namespace": options.namespace }],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespaced(namespace: &str) -> Vec<Value> {
        super::namespaced(&Options::new(namespace, None))
    }

    /// Returns the operator's own ClusterRole and its binding.
    fn cluster_scoped(namespace: &str) -> Vec<Value> {
        let mut objects = super::cluster_scoped(&Options::new(namespace, None));
        objects.retain(|object| !object["metadata"]["labels"].to_string().contains("aggregate-to"));
        objects
    }

    fn rules(objects: &[Value]) -> impl Iterator<Item = &Value> {
        objects.iter().flat_map(|object| object["rules"].as_array().into_iter().flatten())
    }

    fn has(rule: &Value, field: &str, word: &str) -> bool {
        rule[field].as_array().is_some_and(|words| words.iter().any(|other| other == word))
    }

    #[test]
    fn roles_have_no_wildcards() {
        let objects: Vec<Value> = namespaced("db").into_iter().chain(cluster_scoped("db")).collect();
        assert_eq!(rules(&objects).count(), 21);
        for rule in rules(&objects) {
            for field in ["apiGroups", "resources", "verbs"] {
                assert!(!has(rule, field, "*"), "{rule}");
            }
            assert!(!has(rule, "verbs", "deletecollection"), "{rule}");
        }
    }

    #[test]
    fn cluster_role_writes_only_to_nodes_and_volumes_cannot_be_deleted() {
        let global = cluster_scoped("db");
        for rule in rules(&global).filter(|other| **other != rule("", &["nodes"], &["patch"])) {
            let verbs = rule["verbs"].as_array().unwrap();
            assert!(verbs.iter().all(|verb| READ.contains(&verb.as_str().unwrap())), "{rule}");
            assert!(!has(rule, "resources", "secrets") && !has(rule, "resources", "pods"), "{rule}");
        }
        let own = namespaced("db");
        assert!(rules(&own).all(|rule| !has(rule, "resources", "persistentvolumes")));
        let secrets: Vec<&Value> = rules(&own).filter(|rule| has(rule, "resources", "secrets")).collect();
        assert_eq!(secrets.len(), 1);
        assert_eq!(secrets[0]["verbs"], json!(["get", "create", "patch"]));
    }

    #[test]
    fn each_binding_gives_the_role_of_its_name_to_the_account() {
        let objects: Vec<Value> = namespaced("db").into_iter().chain(cluster_scoped("db")).collect();
        let bindings: Vec<&Value> = objects.iter().filter(|object| object["roleRef"].is_object()).collect();
        assert_eq!(bindings.len(), 3);
        for binding in bindings {
            let (kind, name) = (&binding["roleRef"]["kind"], &binding["roleRef"]["name"]);
            let is_role = |object: &&Value| object["kind"] == *kind && object["metadata"]["name"] == *name;
            let role = objects.iter().find(is_role).expect("the role");
            assert_eq!(role["metadata"]["namespace"], binding["metadata"]["namespace"]);
            assert_eq!(binding["subjects"][0]["namespace"], "db");
        }
    }
}
