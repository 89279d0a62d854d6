//! Variants of an instance's pod. They are applied after hashing, so an environment that needs one restarts no pod.

use super::pod::USER;
use super::{config, labels, names, typed};
use crate::api::{self, Group, SarsenCluster};
use crate::plan::fork_hash;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt;
use serde_json::json;

/// The unspecified IPv4 address, as it begins a listen address.
const ANY_IPV4: &str = "0.0.0.0:";

fn container(pod: &mut Pod) -> &mut Container {
    &mut pod.spec.as_mut().expect("BUG: a rendered pod has no spec").containers[0]
}

/// Returns the arguments of the database container. Other controllers may have added containers.
fn arguments(pod: &Pod) -> &[String] {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers
        .find(|container| container.name == "sarsen")
        .and_then(|it| it.args.as_deref())
        .unwrap_or_default()
}

/// Makes the pod listen on IPv6 as well as on IPv4.
pub fn listen_on_ipv6(pod: &mut Pod) {
    for argument in container(pod).args.iter_mut().flatten() {
        if let Some(port) = argument.strip_prefix(ANY_IPV4) {
            *argument = format!("[::]:{port}");
        }
    }
}

/// Returns whether the pod listens only on IPv4.
pub fn is_ipv4_only(pod: &Pod) -> bool {
    arguments(pod).iter().any(|argument| argument.starts_with(ANY_IPV4))
}

/// Returns the namespace that the pod was rendered for, from the address that it advertises.
pub fn namespace_of(pod: &Pod) -> Option<&str> {
    let mut arguments = arguments(pod).iter().skip_while(|argument| *argument != "--cluster-advertise");
    arguments.nth(1)?.split('.').nth(2)
}

/// Returns the pod without the default user and group IDs, or `None` if it has other IDs. OpenShift rejects IDs outside
/// the namespace's range, and assigns its own to a pod that has none.
pub fn without_default_ids(pod: &Pod) -> Option<Pod> {
    let mut pod = pod.clone();
    let context = pod.spec.as_mut()?.security_context.as_mut()?;
    let ids = [context.run_as_user.take(), context.run_as_group.take(), context.fs_group.take()];
    (ids == [Some(i64::from(USER)); 3]).then_some(pod)
}

/// Makes the pod move its volume to the separate cluster that `founder` founds. A node that is told to join itself
/// founds the cluster.
pub fn fork(pod: &mut Pod, cluster: &SarsenCluster, founder: &str) {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let all = names::join(&name, &namespace);
    let arguments = container(pod).args.get_or_insert_default();
    for argument in arguments.iter_mut().filter(|argument| **argument == all) {
        *argument = names::address(&name, &namespace, founder);
    }
    // A bare namespace such as `none` or `off` would not be read as a name.
    arguments.extend(["--fork".to_owned(), format!("namespace-{namespace}")]);
    pod.labels_mut().entry(api::names::SPEC_HASH.into()).and_modify(|hash| *hash = fork_hash(hash));
    pod.annotations_mut().insert(api::names::FOUNDER.into(), founder.into());
}

/// Returns a pod that checks the spec's image, configuration and Secrets for `instance`, and exits. It has no data
/// volume. Its readiness gate never opens, so that no Service sends it traffic.
pub fn check(cluster: &SarsenCluster, group: &Group, instance: &str, machine: Option<String>) -> Pod {
    let mut pod = super::pod(cluster, group, instance);
    pod.metadata.name = Some(names::check(instance));
    pod.labels_mut().extend(labels(cluster, "check"));
    pod.labels_mut().remove(api::names::CLUSTER);
    pod.labels_mut().insert(api::names::CHECK.into(), cluster.name_any());
    let container = container(&mut pod);
    container.args =
        Some(vec!["check".into(), "config".into(), format!("{}/{}", config::MOUNT, config::FILE)]);
    // Small enough to fit beside the running pod. A ResourceQuota may require all four amounts.
    container.resources = typed(json!({
        "requests": { "cpu": "10m", "memory": "32Mi" }, "limits": { "cpu": "500m", "memory": "128Mi" },
    }));
    (container.startup_probe, container.readiness_probe, container.liveness_probe) = (None, None, None);
    (container.ports, container.lifecycle) = (None, None);
    container.volume_mounts.get_or_insert_default().retain(|mount| mount.name != "data");
    let spec = pod.spec.get_or_insert_default();
    spec.volumes.get_or_insert_default().retain(|volume| volume.name != "data");
    spec.affinity.get_or_insert_default().pod_anti_affinity = None;
    (spec.hostname, spec.subdomain, spec.node_name) = (None, None, machine);
    // The kubelet repeats a failed check, which passes once a missing object is restored.
    spec.restart_policy = Some("OnFailure".into());
    pod
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{pod, sample, selector};

    fn sample_pod() -> Pod {
        let cluster = sample::cluster();
        pod(&cluster, &cluster.spec.groups[0], "metrics-a-1")
    }

    #[test]
    fn ipv6_changes_both_listeners_and_not_the_hash() {
        let mut pod = sample_pod();
        assert!(is_ipv4_only(&pod));
        listen_on_ipv6(&mut pod);
        assert!(!is_ipv4_only(&pod));
        assert!(arguments(&pod).join(" ").contains("--http-listen [::]:7420 --cluster-listen [::]:7421"));
        assert_eq!(pod.labels(), sample_pod().labels());
    }

    #[test]
    fn a_fork_joins_only_its_founder() {
        let mut pod = sample_pod();
        fork(&mut pod, &sample::cluster(), "metrics-b-1");
        let tail =
            "--join metrics-b-1.metrics-nodes.monitoring.svc:7421 --zone a --fork namespace-monitoring";
        assert!(arguments(&pod).join(" ").ends_with(tail), "{:?}", arguments(&pod));
        assert_eq!(namespace_of(&pod), Some("monitoring"));
    }

    #[test]
    fn only_the_default_ids_are_given_up() {
        let context = without_default_ids(&sample_pod()).unwrap().spec.unwrap().security_context.unwrap();
        assert_eq!(
            (context.run_as_user, context.fs_group, context.run_as_non_root),
            (None, None, Some(true))
        );
        let mut cluster = sample::cluster();
        cluster.spec.pod_template.security_context = Some(typed(json!({ "runAsUser": 1000 })));
        assert_eq!(without_default_ids(&pod(&cluster, &cluster.spec.groups[0], "metrics-a-1")), None);
    }

    #[test]
    fn a_check_is_not_selected_and_has_no_claim() {
        let cluster = sample::cluster();
        let check = check(&cluster, &cluster.spec.groups[0], "metrics-a-1", None);
        assert!(selector(&cluster).keys().all(|label| !check.labels().contains_key(label)));
        assert_eq!(check.labels()[api::names::SPEC_HASH], sample_pod().labels()[api::names::SPEC_HASH]);
        assert!(!json!(check).to_string().contains("persistentVolumeClaim"));
    }
}
