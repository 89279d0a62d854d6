//! Renders an instance's PVC, which holds all of its persistent state.

use super::{free, names, typed};
use crate::api::{self, Group, SarsenCluster};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::json;
use std::collections::BTreeMap;

/// Returns the PVC for a new instance, with `annotations` and an annotation that marks it as empty. It has no owner
/// reference, so it is never garbage-collected.
pub fn claim(
    cluster: &SarsenCluster,
    group: &Group,
    instance: &str,
    mut annotations: BTreeMap<String, String>,
) -> PersistentVolumeClaim {
    let storage = group.storage.as_ref().unwrap_or(&cluster.spec.storage);
    let mut metadata = free(cluster, names::claim(instance), "database");
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(api::names::GROUP.into(), group.name.clone());
    labels.insert(api::names::INSTANCE.into(), instance.into());
    annotations.insert(api::names::CLUSTER_ID.into(), api::names::NO_CLUSTER.into());
    annotations.insert(api::names::HOME.into(), metadata.namespace.clone().unwrap_or_default());
    metadata.annotations.get_or_insert_default().extend(annotations);
    typed(json!({
        "metadata": metadata,
        "spec": {
            // Local volume provisioners without CSI do not support ReadWriteOncePod.
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.storage_class_name,
            "resources": { "requests": { "storage": storage.size } },
        },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::sample::{self, yaml};

    #[test]
    fn claim_matches_snapshot() {
        let cluster = sample::cluster();
        let annotations = [(api::names::REPLACES.to_owned(), "metrics-a-1".to_owned())].into();
        insta::assert_snapshot!(yaml(&claim(&cluster, &cluster.spec.groups[0], "metrics-a-4", annotations)));
    }

    #[test]
    fn group_storage_overrides_cluster_storage() {
        let cluster = sample::cluster();
        let of = |group: usize| {
            let claim = claim(&cluster, &cluster.spec.groups[group], "x", BTreeMap::new()).spec.unwrap();
            (claim.resources.unwrap().requests.unwrap()["storage"].0.clone(), claim.storage_class_name)
        };
        assert_eq!(of(0), ("100Gi".into(), Some("local-nvme".into())));
        assert_eq!(of(2), ("200Gi".into(), None));
    }
}
