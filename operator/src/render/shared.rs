//! What there is once in a cluster.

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

/// The objects of a cluster of which an eviction must leave so many pods, each stamped with its hash. A ServiceMonitor is of a kind that not every Kubernetes
/// knows: then the caller leaves it out.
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

/// A Secret without an owner: clients keep their access when a cluster object is made anew around its claims.
pub fn secret(cluster: &SarsenCluster, name: String, data: BTreeMap<String, String>) -> Secret {
    Secret { metadata: free(cluster, name, "database"), string_data: Some(data), ..Secret::default() }
}

/// The secret with the token that nodes must know to talk to each other. It has no owner, since the claims that outlive a cluster are of
/// no use without it.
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

/// Nodes meet by it before any of them is ready, so it names all.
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

/// A number of pods that must be there and not of those that may be away: for pods without a controller that has a scale,
/// Kubernetes allows no eviction at all by `maxUnavailable`.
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

/// Whether a budget says what that of this cluster is to say.
pub fn is_budget(found: &PodDisruptionBudget, cluster: &SarsenCluster, budget: Budget) -> bool {
    let wanted = disruptions(cluster, budget);
    found.metadata.name == wanted.metadata.name && found.spec == wanted.spec
}

/// By way of the headless service, so that nodes are watched that are not ready, too.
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
