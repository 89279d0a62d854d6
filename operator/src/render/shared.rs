//! Renders the objects that all instances of a cluster share.

use super::{CLUSTER_PORT, HTTP_PORT, config, free, hash, map, names, owned, security, selector};
use crate::api::SarsenCluster;
use crate::plan::Budget;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the cluster's shared objects, each annotated with its hash. The caller must skip the ServiceMonitor if its
/// CRD is not installed.
pub fn shared(cluster: &SarsenCluster, budget: Budget) -> Vec<DynamicObject> {
    let mut objects = vec![
        hash::stamped(&config_map(cluster)),
        hash::stamped(&headless(cluster)),
        hash::stamped(&client(cluster)),
    ];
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

fn config_map(cluster: &SarsenCluster) -> ConfigMap {
    ConfigMap {
        metadata: owned(cluster, config::name(cluster), "database"),
        data: Some(config::files(cluster)),
        immutable: Some(true),
        ..ConfigMap::default()
    }
}

/// Returns the headless Service. It includes unready pods, because nodes must find each other before they are ready.
fn headless(cluster: &SarsenCluster) -> Service {
    Service {
        metadata: owned(cluster, names::headless(&cluster.name_any()), "nodes"),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".into()),
            publish_not_ready_addresses: Some(true),
            selector: Some(selector(cluster)),
            ports: Some(vec![port("http", HTTP_PORT), port("cluster", CLUSTER_PORT)]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn client(cluster: &SarsenCluster) -> Service {
    Service {
        metadata: owned(cluster, names::client(&cluster.name_any()), "client"),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            selector: Some(selector(cluster)),
            ports: Some(vec![port("http", HTTP_PORT)]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn port(name: &str, port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: port.into(),
        target_port: Some(IntOrString::String(name.into())),
        protocol: Some("TCP".into()),
        ..ServicePort::default()
    }
}

/// Returns the PodDisruptionBudget. It uses `minAvailable`, because with `maxUnavailable` Kubernetes blocks all
/// evictions of pods whose controller has no scale subresource.
fn disruptions(cluster: &SarsenCluster, budget: Budget) -> PodDisruptionBudget {
    let policy = if budget.guards_unready { "IfHealthyBudget" } else { "AlwaysAllow" };
    PodDisruptionBudget {
        metadata: owned(cluster, names::budget(&cluster.name_any()), "database"),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(i32::try_from(budget.ready).unwrap_or(i32::MAX))),
            selector: Some(LabelSelector {
                match_labels: Some(selector(cluster)),
                ..LabelSelector::default()
            }),
            unhealthy_pod_eviction_policy: Some(policy.into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}

/// Returns whether `found` has the name and spec of the cluster's desired PodDisruptionBudget.
pub fn is_budget(found: &PodDisruptionBudget, cluster: &SarsenCluster, budget: Budget) -> bool {
    let wanted = disruptions(cluster, budget);
    found.metadata.name == wanted.metadata.name && found.spec == wanted.spec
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

    const BUDGET: Budget = Budget { ready: 5, guards_unready: false };

    fn kinds(objects: &[DynamicObject]) -> Vec<&str> {
        objects.iter().map(|object| object.types.as_ref().unwrap().kind.as_str()).collect()
    }

    #[test]
    fn what_there_is_once() {
        let objects = shared(&sample::cluster(), BUDGET);
        let texts: Vec<String> = objects.iter().map(yaml).collect();
        insta::assert_snapshot!(texts.join("---\n"));
    }

    #[test]
    fn a_token() {
        insta::assert_snapshot!(yaml(&token_secret(&sample::cluster(), "secret words")));
    }

    #[test]
    fn what_is_switched_off_is_left_out() {
        let mut cluster = sample::cluster();
        let all = ["ConfigMap", "Service", "Service", "PodDisruptionBudget", "ServiceMonitor"];
        assert_eq!(kinds(&shared(&cluster, BUDGET)), all);
        cluster.spec.disruption_budget.enabled = false;
        cluster.spec.monitoring.service_monitor = false;
        assert_eq!(kinds(&shared(&cluster, BUDGET)), all[..3]);
    }

    #[test]
    fn a_budget_says_what_must_be_left() {
        for (guards_unready, policy) in [(false, "AlwaysAllow"), (true, "IfHealthyBudget")] {
            let spec = disruptions(&sample::cluster(), Budget { ready: 5, guards_unready }).spec.unwrap();
            assert_eq!(spec.min_available, Some(IntOrString::Int(5)));
            assert_eq!(spec.unhealthy_pod_eviction_policy.as_deref(), Some(policy));
        }
    }

    #[test]
    fn a_budget_that_somebody_has_changed_is_none_of_ours() {
        let cluster = sample::cluster();
        let mut found = disruptions(&cluster, BUDGET);
        assert!(is_budget(&found, &cluster, BUDGET));
        found.spec.as_mut().unwrap().min_available = Some(IntOrString::Int(0));
        assert!(!is_budget(&found, &cluster, BUDGET));
    }

    #[test]
    fn the_hash_of_an_object_changes_with_it_and_with_nothing_else() {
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
