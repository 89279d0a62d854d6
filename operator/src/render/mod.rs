//! Pure functions that render a `SarsenCluster` into Kubernetes objects.
//!
//! ```text
//! SarsenCluster ─┬─ created once ─► Secrets (no owner)
//!                ├─ shared ───────► ConfigMap, 2 Services, PodDisruptionBudget, ServiceMonitor, NetworkPolicy,
//!                │                  Certificate
//!                └─ per instance ─► PersistentVolumeClaim (no owner), Pod
//! ```
//!
//! # Invariants
//!
//! * The same spec renders to the same bytes in every operator version, unless an object must change. This matters
//!   because a different [`spec_hash`] restarts the pods.
//! * Objects that must outlive their `SarsenCluster` have no owner reference, so they are not garbage-collected.
//!   They are also marked against pruning, because they carry a label by which GitOps tools recognize their own objects.

mod claim;
mod config;
mod drift;
pub mod hash;
pub mod names;
mod pod;
#[cfg(test)]
pub(crate) mod sample;
pub mod security;
mod shared;
pub mod sign_in;
pub mod variants;

pub use claim::claim;
pub use config::invalid_settings;
pub use drift::correction;
pub use names::instance_of_address;
pub use pod::{pod, requests_more, spec_hash};
pub use shared::{config_map, secret, shared, token_secret};

use crate::api::{self, SarsenCluster};
use crate::plan::group_of;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::ApiResource;
use kube::core::GroupVersionKind;
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;

/// The operator's name in `app.kubernetes.io/managed-by`, and its field manager name.
pub const MANAGER: &str = "sarsen-operator";

/// Port of the HTTP API of each node.
pub const HTTP_PORT: u16 = 7420;
/// Port for traffic between database nodes.
pub const CLUSTER_PORT: u16 = 7421;

/// The environment variable with the join token.
pub const TOKEN_VARIABLE: &str = "SARSEN_JOIN_TOKEN";

/// Annotations that keep Argo CD, Flux and Helm from deleting an object that is not in their manifests.
pub const KEEP: [(&str, &str); 4] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("helm.sh/resource-policy", "keep"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

/// Annotations that keep autoscalers from evicting a pod. They are set once its volume is known to be local.
pub const PINNED: [(&str, &str); 2] =
    [("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"), ("karpenter.sh/do-not-disrupt", "true")];

/// Annotations that keep autoscalers from removing a machine, even if it has no pods.
pub const HELD: [(&str, &str); 2] = [
    ("cluster-autoscaler.kubernetes.io/scale-down-disabled", "true"),
    ("karpenter.sh/do-not-disrupt", "true"),
];

/// Returns the API resource of a kind that the operator creates. Panics for any other kind.
pub fn resource(kind: &str) -> ApiResource {
    match kind {
        "Pod" => ApiResource::erase::<Pod>(&()),
        "PersistentVolumeClaim" => ApiResource::erase::<PersistentVolumeClaim>(&()),
        "ConfigMap" => ApiResource::erase::<ConfigMap>(&()),
        "Service" => ApiResource::erase::<Service>(&()),
        "PodDisruptionBudget" => ApiResource::erase::<PodDisruptionBudget>(&()),
        "Secret" => ApiResource::erase::<Secret>(&()),
        "NetworkPolicy" => ApiResource::erase::<NetworkPolicy>(&()),
        "Certificate" => {
            ApiResource::from_gvk(&GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate"))
        }
        "ServiceMonitor" => {
            ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "ServiceMonitor"))
        }
        other => unreachable!("BUG: unmanaged kind {other}"),
    }
}

/// Returns the label selector for a cluster's pods and PVCs.
pub fn selector(cluster: &SarsenCluster) -> BTreeMap<String, String> {
    map([(api::names::CLUSTER, &cluster.name_any())])
}

/// Returns the labels by which the operator finds an instance's pod and PVC.
pub fn instance_labels(cluster: &SarsenCluster, instance: &str) -> BTreeMap<String, String> {
    let name = cluster.name_any();
    let group = group_of(&name, instance);
    map([(api::names::CLUSTER, &name), (api::names::GROUP, group), (api::names::INSTANCE, instance)])
}

/// Returns whether an object has all the annotations in [`KEEP`]. The user may have changed their values.
pub fn is_kept(object: &impl ResourceExt) -> bool {
    KEEP.iter().all(|(key, _)| object.annotations().contains_key(*key))
}

/// Returns the labels common to all of a cluster's objects. Values of `component` include `database` for pods and PVCs,
/// and `nodes` or `client` for Services.
fn labels(cluster: &SarsenCluster, component: &str) -> BTreeMap<String, String> {
    let name = cluster.name_any();
    map([
        ("app.kubernetes.io/name", "sarsen"),
        ("app.kubernetes.io/instance", &name),
        ("app.kubernetes.io/component", component),
        ("app.kubernetes.io/managed-by", MANAGER),
        (api::names::CLUSTER, &name),
    ])
}

/// Returns the metadata for an object that is garbage-collected with the cluster.
fn owned(cluster: &SarsenCluster, name: String, component: &str) -> ObjectMeta {
    ObjectMeta {
        owner_references: owner(cluster).map(|owner| vec![owner]),
        annotations: None,
        ..free(cluster, name, component)
    }
}

/// Returns a controller owner reference to the cluster, or `None` if the cluster has no UID yet.
pub fn owner(cluster: &SarsenCluster) -> Option<OwnerReference> {
    let owner = cluster.controller_owner_ref(&())?;
    Some(OwnerReference { block_owner_deletion: Some(true), ..owner })
}

/// Returns the metadata for an object that outlives the cluster.
fn free(cluster: &SarsenCluster, name: String, component: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: cluster.namespace(),
        labels: Some(labels(cluster, component)),
        annotations: Some(map(KEEP)),
        ..ObjectMeta::default()
    }
}

/// Converts a manifest to its Kubernetes type. Null fields are omitted.
fn typed<K: DeserializeOwned>(manifest: Value) -> K {
    serde_json::from_value(manifest).expect("BUG: a rendered manifest does not match its type")
}

fn map<const N: usize>(entries: [(&str, &str); N]) -> BTreeMap<String, String> {
    entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Budget;

    #[test]
    fn only_claims_and_secrets_have_no_owner() {
        let cluster = sample::cluster();
        let group = &cluster.spec.groups[0];
        assert_eq!(claim(&cluster, group, "metrics-a-1", BTreeMap::new()).owner_references(), []);
        assert_eq!(token_secret(&cluster, "t").owner_references(), []);

        let pod = pod(&cluster, group, "metrics-a-1");
        let shared = shared(&cluster, Budget::default());
        assert_eq!(shared.len(), 5);
        for meta in shared.iter().map(|object| &object.metadata).chain([&pod.metadata]) {
            let owner = &meta.owner_references.as_ref().expect("an owner")[0];
            assert_eq!((owner.kind.as_str(), owner.name.as_str()), ("SarsenCluster", "metrics"));
            assert_eq!((owner.controller, owner.block_owner_deletion), (Some(true), Some(true)));
        }
    }

    #[test]
    fn every_rendered_kind_has_its_api_resource() {
        for object in shared(&sample::cluster(), Budget::default()) {
            let types = object.types.expect("a kind");
            let resource = resource(&types.kind);
            assert_eq!((resource.api_version, resource.kind), (types.api_version, types.kind));
        }
    }

    #[test]
    fn all_objects_match_the_cluster_selector() {
        let cluster = sample::cluster();
        let group = &cluster.spec.groups[0];
        let metas = [
            pod(&cluster, group, "metrics-a-1").metadata,
            claim(&cluster, group, "metrics-a-1", BTreeMap::new()).metadata,
            token_secret(&cluster, "t").metadata,
        ];
        for meta in metas
            .into_iter()
            .chain(shared(&cluster, Budget::default()).into_iter().map(|object| object.metadata))
        {
            let labels = meta.labels.expect("labels");
            assert!(
                selector(&cluster).iter().all(|(key, value)| labels.get(key) == Some(value)),
                "{labels:?}"
            );
            assert_eq!(meta.namespace.as_deref(), Some("monitoring"));
        }
    }
}
