//! Renders an instance's pod.

use super::{
    CLUSTER_PORT, HTTP_PORT, TOKEN_VARIABLE, config, hash, names, owned, security, selector, sign_in, typed,
};
use crate::api::{self, Group, SarsenCluster, UserIds};
use crate::plan::thousandths;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Mount path of the data volume.
const DATA: &str = "/var/lib/sarsen";
/// Directory under which the user's Secrets and ConfigMaps are mounted.
const FILES: &str = "/etc/sarsen-files";
/// User and group ID of `nonroot` in common base images.
pub(super) const USER: u32 = 65532;
/// Placeholder instance name, used when hashing the pod template.
const ANY: &str = "any";

/// Returns the pod of `instance`, labeled with its spec hash.
pub fn pod(cluster: &SarsenCluster, group: &Group, instance: &str) -> Pod {
    let mut pod = template(cluster, group, instance);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(api::names::SPEC_HASH.into(), spec_hash(cluster, group));
    // Without a `preStop` hook, the node would stop before its endpoint is removed. This is added after hashing, so that
    // it restarts no pod, and as a variable, which earlier images ignore.
    if security::web_config(cluster).is_some() && !cluster.spec.config.contains_key("shutdown_delay") {
        let delay = typed(json!({ "name": "SARSEN_SHUTDOWN_DELAY", "value": "5s" }));
        pod.spec.get_or_insert_default().containers[0].env.get_or_insert_default().push(delay);
    }
    pod
}

/// Returns the hash of a group's pod template. It excludes the instance name and the cluster's UID.
pub fn spec_hash(cluster: &SarsenCluster, group: &Group) -> String {
    let Pod { metadata, spec, .. } = template(cluster, group, ANY);
    hash::of(&json!([metadata.labels, metadata.annotations, spec]))
}

fn template(cluster: &SarsenCluster, group: &Group, instance: &str) -> Pod {
    let more = &cluster.spec.pod_template;
    let mut metadata = owned(cluster, instance.into(), "database");
    // The operator finds pods by its own labels, so user labels must not override them.
    let mut labels = more.labels.clone();
    labels.append(metadata.labels.get_or_insert_default());
    labels.insert(api::names::GROUP.into(), group.name.clone());
    labels.insert(api::names::INSTANCE.into(), instance.into());
    metadata.labels = Some(labels);
    metadata.annotations = (!more.annotations.is_empty()).then(|| more.annotations.clone());
    let default = UserIds { run_as_user: Some(USER), run_as_group: Some(USER), fs_group: Some(USER) };
    let ids = more.security_context.unwrap_or(default);
    let spec = json!({
        "hostname": instance,
        "subdomain": names::headless(&cluster.name_any()),
        "containers": [container(cluster, group)],
        "volumes": volumes(cluster, instance),
        "affinity": affinity(cluster, group),
        "nodeSelector": (!more.node_selector.is_empty()).then_some(&more.node_selector),
        "tolerations": non_empty(&more.tolerations),
        "priorityClassName": more.priority_class_name,
        "serviceAccountName": more.service_account_name,
        "imagePullSecrets": non_empty(&cluster.spec.image_pull_secrets),
        "readinessGates": [{ "conditionType": api::names::GATE }],
        "restartPolicy": "Always",
        // Allows time for `/drain` to flush in-memory samples to blocks.
        "terminationGracePeriodSeconds": 120,
        // A Service named `sarsen` would inject environment variables that look like database settings.
        "enableServiceLinks": false,
        "automountServiceAccountToken": false,
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": ids.run_as_user,
            "runAsGroup": ids.run_as_group,
            "fsGroup": ids.fs_group,
            // By default, every start changes the ownership of all files, which is slow on a full volume.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": { "type": "RuntimeDefault" },
        },
    });
    typed(json!({ "metadata": metadata, "spec": spec }))
}

fn container(cluster: &SarsenCluster, group: &Group) -> Value {
    let port = |name: &str, port: u16| json!({ "name": name, "containerPort": port, "protocol": "TCP" });
    let get = |path: &str| json!({ "path": path, "port": "http" });
    let probe = |path: &str, period: u32, timeout: u32, failures: u32| {
        json!({
            "httpGet": get(path), "periodSeconds": period, "timeoutSeconds": timeout, "failureThreshold": failures,
        })
    };
    let mut mounts = vec![
        json!({ "name": "data", "mountPath": DATA }),
        json!({ "name": "config", "mountPath": config::MOUNT, "readOnly": true }),
        json!({ "name": "tmp", "mountPath": "/tmp" }),
    ];
    for (name, _) in security::volumes(cluster) {
        let path = format!("{}/{name}", security::MOUNTS);
        mounts.push(json!({ "name": name, "mountPath": path, "readOnly": true }));
    }
    for (volume, path) in files(cluster).chain(sign_in::volumes(cluster)) {
        mounts.push(json!({ "name": volume["name"], "mountPath": path, "readOnly": true }));
    }
    let drain = json!({ "preStop": { "httpGet": get("/drain") } });
    json!({
        "name": "sarsen",
        "image": cluster.spec.image,
        "imagePullPolicy": cluster.spec.image_pull_policy,
        // The image's entry point is the database binary.
        "args": arguments(cluster, group),
        "env": environment(cluster),
        "ports": [port("http", HTTP_PORT), port("cluster", CLUSTER_PORT)],
        "resources": group.resources.as_ref().or(cluster.spec.resources.as_ref()),
        // A starting node passes the health check immediately, and becomes ready after replaying its log. The 30-minute
        // limit allows for slow volume mounts and overloaded machines.
        "startupProbe": probe("/-/healthy", 2, 5, 900),
        "readinessProbe": probe("/-/ready", 5, 5, 3),
        // Restarting does not help an overloaded node, so restart only after a minute without a response.
        "livenessProbe": probe("/-/healthy", 10, 10, 6),
        // A hook cannot read a token from a Secret. With authentication or TLS, the node flushes on SIGTERM instead.
        "lifecycle": security::web_config(cluster).is_none().then_some(drain),
        "volumeMounts": mounts,
        // Puts the reason for a crash into the pod's status.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
    })
}

/// Returns the container arguments. The first node starts like all others: the shard assignment and the node that
/// creates the cluster are decided at run time.
fn arguments(cluster: &SarsenCluster, group: &Group) -> Vec<String> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let flags = [
        ("--data-dir", DATA.to_owned()),
        ("--config", format!("{}/{}", config::MOUNT, config::FILE)),
        ("--http-listen", format!("0.0.0.0:{HTTP_PORT}")),
        ("--cluster-listen", format!("0.0.0.0:{CLUSTER_PORT}")),
        ("--cluster-advertise", names::address(&name, &namespace, "$(POD_NAME)")),
        ("--join", names::join(&name, &namespace)),
        ("--zone", group.name.clone()),
    ];
    let flags = flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
    ["server".to_owned()].into_iter().chain(flags).collect()
}

fn environment(cluster: &SarsenCluster) -> Vec<Value> {
    let token = |name: &str, secret: &str| {
        let key = json!({ "name": secret, "key": names::SECRET_KEY });
        json!({ "name": name, "valueFrom": { "secretKeyRef": key } })
    };
    let given = cluster.spec.security.join_token.as_ref();
    let secret = given.map_or_else(|| names::secret(&cluster.name_any()), |given| given.secret_name.clone());
    let mut variables = vec![
        json!({ "name": "POD_NAME", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } }),
        json!({ "name": "POD_IP", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } }),
        token(TOKEN_VARIABLE, &secret),
        // This setting has no command-line flag.
        json!({ "name": "SARSEN_STANDBY", "value": "yes" }),
    ];
    let previous = given.and_then(|given| given.previous_secret_name.as_ref());
    variables.extend(previous.map(|secret| token("SARSEN_JOIN_TOKEN_PREVIOUS", secret)));
    // Skip user variables that would duplicate the operator's own.
    let mut more = cluster.spec.pod_template.env.clone();
    more.retain(|variable| !variables.iter().any(|own| own["name"] == variable.name));
    variables.extend(more.iter().map(|variable| json!(variable)));
    variables
}

fn volumes(cluster: &SarsenCluster, instance: &str) -> Vec<Value> {
    let mut volumes = vec![
        json!({ "name": "data", "persistentVolumeClaim": { "claimName": names::claim(instance) } }),
        json!({ "name": "config", "configMap": { "name": config::name(cluster) } }),
        json!({ "name": "tmp", "emptyDir": { "sizeLimit": "64Mi" } }),
    ];
    for (name, secret) in security::volumes(cluster) {
        volumes.push(json!({ "name": name, "secret": { "secretName": secret, "defaultMode": 0o440 } }));
    }
    volumes.extend(files(cluster).chain(sign_in::volumes(cluster)).map(|(volume, _)| volume));
    volumes
}

/// Returns the volumes for `podTemplate.secrets` and `podTemplate.configMaps`, each with its mount path.
fn files(cluster: &SarsenCluster) -> impl Iterator<Item = (Value, String)> {
    let more = &cluster.spec.pod_template;
    let secrets = more.secrets.iter().enumerate().map(|(index, name)| {
        let source = json!({ "secretName": name, "defaultMode": 0o440 });
        (json!({ "name": format!("secret-{index}"), "secret": source }), format!("{FILES}/secrets/{name}"))
    });
    secrets.chain(more.config_maps.iter().enumerate().map(|(index, name)| {
        (
            json!({ "name": format!("configmap-{index}"), "configMap": { "name": name } }),
            format!("{FILES}/configmaps/{name}"),
        )
    }))
}

/// Returns an affinity that restricts pods to the group's machines, with one pod per machine. Topology spread
/// constraints are avoided, because they can become unsatisfiable after an outage when volumes cannot move.
fn affinity(cluster: &SarsenCluster, group: &Group) -> Value {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let machines = group.topology.as_ref().map(|topology| {
        let requirement = json!({ "key": topology.key, "operator": "In", "values": topology.values });
        json!({ REQUIRED: { "nodeSelectorTerms": [{ "matchExpressions": [requirement] }] } })
    });
    let pods = json!({ "matchLabels": selector(cluster) });
    let one_per_machine = json!({ "labelSelector": pods, "topologyKey": "kubernetes.io/hostname" });
    json!({ "nodeAffinity": machines, "podAntiAffinity": { REQUIRED: [one_per_machine] } })
}

fn non_empty<T>(list: &[T]) -> Option<&[T]> {
    (!list.is_empty()).then_some(list)
}

/// Returns whether any total request or limit of `pod` exceeds that of `than`, as a ResourceQuota counts them.
pub fn requests_more(pod: &Pod, than: &Pod) -> bool {
    let asked = |pod: &Pod| {
        let mut sums = BTreeMap::<String, u128>::new();
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        for resources in containers.filter_map(|container| container.resources.as_ref()) {
            for (kind, amounts) in [("limits", &resources.limits), ("requests", &resources.requests)] {
                for (resource, amount) in amounts.iter().flatten() {
                    *sums.entry(format!("{kind}.{resource}")).or_default() +=
                        thousandths(amount).unwrap_or(0);
                }
            }
        }
        sums
    };
    let there = asked(than);
    asked(pod).into_iter().any(|(resource, amount)| amount > there.get(&resource).copied().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::sample::{self, yaml};
    use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements};
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    #[test]
    fn pod_matches_snapshot() {
        let cluster = sample::cluster();
        insta::assert_snapshot!(yaml(&pod(&cluster, &cluster.spec.groups[0], "metrics-a-1")));
    }

    #[test]
    fn a_pod_with_all_additions() {
        let (cluster, group) = sample::decorated();
        insta::assert_snapshot!(yaml(&pod(&cluster, &group, "metrics-c-3")));
    }

    /// A changed hash restarts every database. If this test fails, revert the change unless the pod really must change.
    #[test]
    fn the_hash_of_the_sample_stays_the_same() {
        let cluster = sample::cluster();
        assert_eq!(spec_hash(&cluster, &cluster.spec.groups[0]), "9c567df0b583");
    }

    #[test]
    fn the_hash_depends_only_on_the_pod_template() {
        let cluster = sample::cluster();
        let hash = |change: &dyn Fn(&mut SarsenCluster)| {
            let mut changed = cluster.clone();
            change(&mut changed);
            spec_hash(&changed, &changed.spec.groups[0])
        };
        let before = hash(&|_| ());
        let restarts: [&dyn Fn(&mut SarsenCluster); 6] = [
            &|c| c.spec.image = "other".into(),
            &|c| drop(c.spec.config.insert("retention".into(), "1d".into())),
            &|c| drop(c.spec.pod_template.labels.insert("a".into(), "b".into())),
            &|c| drop(c.spec.pod_template.annotations.insert("a".into(), "b".into())),
            &|c| c.spec.groups[0].resources = Some(ResourceRequirements::default()),
            &|c| c.spec.pod_template.priority_class_name = Some("high".into()),
        ];
        for (number, change) in restarts.iter().enumerate() {
            assert_ne!(hash(change), before, "change {number}");
        }
        let nothing: [&dyn Fn(&mut SarsenCluster); 5] = [
            &|c| c.metadata.uid = Some("another".into()),
            &|c| c.metadata.generation = Some(7),
            &|c| c.spec.groups[0].nodes = 9,
            &|c| c.spec.storage.size = Quantity("1Ti".into()),
            &|c| c.spec.failure_policy.max_concurrent_replacements = 2,
        ];
        for (number, change) in nothing.iter().enumerate() {
            assert_eq!(hash(change), before, "change {number}");
        }
    }

    #[test]
    fn a_recorded_template_renders_the_same_pod_whatever_the_spec_has_become() {
        let (mut cluster, group) = sample::decorated();
        cluster.spec.security = serde_json::from_value(json!({ "tls": {}, "networkPolicy": {} })).unwrap();
        let returned = sample::cluster().with_template(&cluster.spec.template(&group.name));
        assert_eq!(
            pod(&returned, &returned.spec.groups[2], "metrics-c-1"),
            pod(&cluster, &group, "metrics-c-1")
        );
    }

    #[test]
    fn instances_of_a_group_have_one_hash_and_groups_have_their_own() {
        let cluster = sample::cluster();
        let label = |group: usize, instance: &str| {
            pod(&cluster, &cluster.spec.groups[group], instance).labels()[api::names::SPEC_HASH].clone()
        };
        assert_eq!(label(0, "metrics-a-1"), label(0, "metrics-a-2"));
        assert_ne!(label(0, "metrics-a-1"), label(1, "metrics-b-1"));
    }

    #[test]
    fn pod_template_cannot_override_reserved_labels_and_variables() {
        let mut cluster = sample::cluster();
        let group = cluster.spec.groups[0].clone();
        cluster.spec.pod_template.labels = BTreeMap::from([
            (api::names::CLUSTER.into(), "x".into()),
            (api::names::GROUP.into(), "x".into()),
        ]);
        let variable =
            |name: &str| EnvVar { name: name.into(), value: Some("x".into()), ..EnvVar::default() };
        cluster.spec.pod_template.env = vec![variable("POD_NAME"), variable("GOGC")];
        let pod = pod(&cluster, &group, "metrics-a-1");
        assert_eq!(pod.labels()[api::names::CLUSTER], "metrics");
        assert_eq!(pod.labels()[api::names::GROUP], "a");
        let environment = pod.spec.unwrap().containers[0].env.clone().unwrap();
        let names: Vec<&str> = environment.iter().map(|variable| variable.name.as_str()).collect();
        assert_eq!(names, ["POD_NAME", "POD_IP", "SARSEN_JOIN_TOKEN", "SARSEN_STANDBY", "GOGC"]);
    }
}
