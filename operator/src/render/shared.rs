//! Renders the objects that all instances of a cluster share.

use super::{CLUSTER_PORT, HTTP_PORT, config, free, hash, map, names, owned, security, selector, typed};
use crate::api::SarsenCluster;
use crate::plan::Budget;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the cluster's shared objects, each annotated with its hash. The caller must skip the ServiceMonitor if its
/// CRD is not installed.
pub fn shared(cluster: &SarsenCluster, budget: Budget) -> Vec<DynamicObject> {
    let mut objects =
        vec![config_map(cluster), hash::stamped(&headless(cluster)), hash::stamped(&client(cluster))];
    if cluster.spec.disruption_budget.enabled {
        objects.push(hash::stamped(&disruptions(cluster, budget)));
    }
    if cluster.spec.monitoring.service_monitor {
        objects.push(hash::stamped(&monitor(cluster)));
    }
    let protecting = [security::network_policy(cluster), security::certificate(cluster)];
    objects.extend(protecting.iter().flatten().map(hash::stamped));
    objects
}

/// Returns a Secret without an owner, so that clients keep their access if the `SarsenCluster` is recreated for the
/// same PVCs.
pub fn secret(cluster: &SarsenCluster, name: String, data: BTreeMap<String, String>) -> Secret {
    Secret { metadata: free(cluster, name, "database"), string_data: Some(data), ..Secret::default() }
}

/// Returns the Secret with the join token. It has no owner, because PVCs that outlive the cluster are unusable without
/// the token.
pub fn token_secret(cluster: &SarsenCluster, token: &str) -> Secret {
    Secret {
        immutable: Some(true),
        ..secret(cluster, names::secret(&cluster.name_any()), map([(names::SECRET_KEY, token)]))
    }
}

/// Returns the ConfigMap with the nodes' configuration files.
pub fn config_map(cluster: &SarsenCluster) -> DynamicObject {
    hash::stamped(&ConfigMap {
        metadata: owned(cluster, config::name(cluster), "database"),
        data: Some(config::files(cluster)),
        immutable: Some(true),
        ..ConfigMap::default()
    })
}

/// Returns the headless Service. It includes unready pods, because nodes must find each other before they are ready.
fn headless(cluster: &SarsenCluster) -> Service {
    typed(json!({
        "metadata": owned(cluster, names::headless(&cluster.name_any()), "nodes"),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": selector(cluster),
            "ports": [port("http", HTTP_PORT), port("cluster", CLUSTER_PORT)],
        },
    }))
}

/// Returns the client Service, which routes writes and queries to ready pods. It sets no `type`, so that users can expose it.
fn client(cluster: &SarsenCluster) -> Service {
    // Named container ports would change the pods' hash.
    let listeners = config::listeners(cluster)
        .map(|(name, port, protocol)| json!({ "name": name, "port": port, "targetPort": port, "protocol": protocol }));
    typed(json!({
        "metadata": owned(cluster, cluster.name_any(), "client"),
        "spec": {
            "ipFamilyPolicy": cluster.spec.ip_family_policy,
            "selector": selector(cluster),
            "trafficDistribution": cluster.spec.traffic_distribution,
            "ports": Vec::from_iter([port("http", HTTP_PORT)].into_iter().chain(listeners)),
        },
    }))
}

fn port(name: &str, port: u16) -> Value {
    json!({ "name": name, "port": port, "targetPort": name, "protocol": "TCP" })
}

/// Returns the PodDisruptionBudget. It uses `minAvailable`, because with `maxUnavailable` Kubernetes blocks all
/// evictions of pods whose controller has no scale subresource.
fn disruptions(cluster: &SarsenCluster, budget: Budget) -> PodDisruptionBudget {
    let policy = if budget.guards_unready { "IfHealthyBudget" } else { "AlwaysAllow" };
    typed(json!({
        "metadata": owned(cluster, cluster.name_any(), "database"),
        "spec": {
            "minAvailable": i32::try_from(budget.ready).unwrap_or(i32::MAX),
            "selector": { "matchLabels": selector(cluster) },
            "unhealthyPodEvictionPolicy": policy,
        },
    }))
}

/// Returns the ServiceMonitor. It selects the headless Service, so that unready nodes are scraped too.
fn monitor(cluster: &SarsenCluster) -> Value {
    let monitoring = &cluster.spec.monitoring;
    let headless = headless(cluster);
    let mut metadata = owned(cluster, cluster.name_any(), "monitoring");
    let mut labels = monitoring.labels.clone();
    labels.append(metadata.labels.get_or_insert_default());
    metadata.labels = Some(labels);
    let mut endpoint = json!({ "port": "http", "path": "/metrics", "interval": monitoring.interval });
    security::admit_scraper(cluster, &mut endpoint);
    json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "ServiceMonitor",
        "metadata": metadata,
        "spec": {
            "selector": { "matchLabels": headless.metadata.labels },
            "jobLabel": "app.kubernetes.io/name",
            "targetLabels": [crate::api::names::CLUSTER],
            "podTargetLabels": [crate::api::names::GROUP],
            "endpoints": [endpoint],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Span;
    use crate::render::sample::{self, yaml};
    use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

    const BUDGET: Budget = Budget { ready: 5, guards_unready: false };

    fn kinds(objects: &[DynamicObject]) -> Vec<&str> {
        objects.iter().map(|object| object.types.as_ref().unwrap().kind.as_str()).collect()
    }

    #[test]
    fn shared_objects() {
        let objects = shared(&sample::cluster(), BUDGET);
        let texts: Vec<String> = objects.iter().map(yaml).collect();
        insta::assert_snapshot!(texts.join("---\n"));
    }

    #[test]
    fn token_secret_matches_snapshot() {
        insta::assert_snapshot!(yaml(&token_secret(&sample::cluster(), "secret words")));
    }

    #[test]
    fn disabled_objects_are_not_rendered() {
        let mut cluster = sample::cluster();
        let all = ["ConfigMap", "Service", "Service", "PodDisruptionBudget", "ServiceMonitor"];
        assert_eq!(kinds(&shared(&cluster, BUDGET)), all);
        cluster.spec.disruption_budget.enabled = false;
        cluster.spec.monitoring.service_monitor = false;
        assert_eq!(kinds(&shared(&cluster, BUDGET)), all[..3]);
    }

    #[test]
    fn the_budget_sets_min_available_and_the_eviction_policy() {
        for (guards_unready, policy) in [(false, "AlwaysAllow"), (true, "IfHealthyBudget")] {
            let spec = disruptions(&sample::cluster(), Budget { ready: 5, guards_unready }).spec.unwrap();
            assert_eq!(spec.min_available, Some(IntOrString::Int(5)));
            assert_eq!(spec.unhealthy_pod_eviction_policy.as_deref(), Some(policy));
        }
    }

    #[test]
    fn object_hash_depends_only_on_its_contents() {
        let hashes = |cluster: &SarsenCluster, ready| -> Vec<String> {
            let objects = shared(cluster, Budget { ready, ..BUDGET });
            objects.iter().map(|object| object.annotations()[hash::APPLIED_HASH].clone()).collect()
        };
        let changed = |a: &[String], b: &[String]| -> Vec<usize> {
            (0..a.len()).filter(|&index| a[index] != b[index]).collect()
        };
        let mut cluster = sample::cluster();
        let before = hashes(&cluster, 6);
        assert_eq!(before, hashes(&cluster, 6));
        assert_eq!(changed(&before, &hashes(&cluster, 7)), [3]);
        cluster.spec.monitoring.interval = Span::seconds(1);
        cluster.spec.image = "other".into();
        assert_eq!(changed(&before, &hashes(&cluster, 6)), [4]);
    }
}
