//! Converts PersistentVolumes, StorageClasses and CSIDrivers into the planner's types.

use crate::plan::{Affinity, Class, Term, Volume};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::ResourceExt;
use std::collections::BTreeMap;

/// The annotation that marks the default storage class.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// The provisioner of a storage class whose volumes are created in advance.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The fields of a CSIDriver that affect its volumes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Driver {
    attaches: bool,
    publishes_capacity: bool,
}

/// A parsed PersistentVolume and the name of its CSI driver.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedVolume {
    volume: Volume,
    driver: Option<String>,
}

impl ParsedVolume {
    pub fn affinity(&self) -> &Affinity {
        &self.volume.affinity
    }

    pub fn is_free(&self) -> bool {
        self.volume.free_in.is_some()
    }

    /// Returns the volume. If the `drivers` are unknown, no CSI volume counts as exclusive.
    pub fn volume(&self, drivers: Option<&BTreeMap<String, Driver>>) -> Volume {
        let driver = self.driver.as_ref().and_then(|name| drivers?.get(name));
        let attaches = self.driver.is_none() || drivers.is_some() && driver.is_none_or(|it| it.attaches);
        Volume {
            exclusive: self.volume.exclusive && attaches,
            is_scheduled_by_capacity: driver.is_some_and(|driver| driver.publishes_capacity),
            ..self.volume.clone()
        }
    }
}

/// Returns the name and the parsed fields of a PersistentVolume.
pub fn volume(object: &core::PersistentVolume) -> Option<(String, ParsedVolume)> {
    let spec = object.spec.as_ref();
    let affinity = spec.and_then(|spec| spec.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required.as_ref());
    let phase = object.status.as_ref().and_then(|status| status.phase.as_deref());
    let volume = Volume {
        failed: phase == Some("Failed"),
        affinity: Affinity(required.iter().flat_map(|it| &it.node_selector_terms).map(term).collect()),
        exclusive: spec.is_some_and(exclusive),
        is_scheduled_by_capacity: false,
        free_in: spec.and_then(|spec| spec.storage_class_name.clone()).filter(|_| phase == Some("Available")),
    };
    let driver = spec.and_then(|spec| spec.csi.as_ref()).map(|csi| csi.driver.clone());
    Some((object.name_any(), ParsedVolume { volume, driver }))
}

/// Returns whether Kubernetes attaches the volume to only one machine at a time.
///
/// Kubernetes decides this from the access modes of the volume, not of the PVC. The volume type must also use
/// attachment: a file share can be mounted anywhere, even if it is declared *ReadWriteOnce*.
fn exclusive(spec: &core::PersistentVolumeSpec) -> bool {
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    let one = !modes.is_empty()
        && modes.iter().all(|mode| matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod"));
    // In-tree cloud disk types, which have been migrated to CSI drivers that attach.
    let of_old = spec.aws_elastic_block_store.is_some()
        || spec.azure_disk.is_some()
        || spec.cinder.is_some()
        || spec.gce_persistent_disk.is_some()
        || spec.vsphere_volume.is_some();
    one && (spec.csi.is_some() || of_old)
}

/// Returns the name and the parsed fields of a CSIDriver.
pub fn driver(object: &CSIDriver) -> Option<(String, Driver)> {
    let attaches = object.spec.attach_required != Some(false);
    let publishes_capacity = object.spec.storage_capacity == Some(true);
    Some((object.name_any(), Driver { attaches, publishes_capacity }))
}

/// Returns the requirements that may tie a volume to specific machines. Ignores zone and region labels, because the
/// volume can follow its pod within a zone, even if that has only one machine now.
fn term(term: &core::NodeSelectorTerm) -> Term {
    let of_a_machine = |label: &str| {
        let name = label.rsplit('/').next().unwrap_or(label);
        !label.starts_with("topology.kubernetes.io/")
            && !label.starts_with("failure-domain.")
            && !["zone", "region", "location"].iter().any(|place| name.contains(place))
    };
    let requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
    requirements
        .filter(|requirement| requirement.operator == "In" && of_a_machine(&requirement.key))
        .map(|requirement| (requirement.key.clone(), requirement.values.iter().flatten().cloned().collect()))
        .collect()
}

/// Returns the name and the parsed fields of a StorageClass.
pub fn class(object: &StorageClass) -> Option<(String, Class)> {
    let class = Class {
        expands: object.allow_volume_expansion.unwrap_or(false),
        is_default: object.annotations().get(DEFAULT_CLASS).is_some_and(|text| text == "true"),
        is_static: object.provisioner == NO_PROVISIONER,
    };
    Some((object.name_any(), class))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn of<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn affinity_keeps_every_key_except_those_of_zones() {
        let read = |terms: Value| {
            let object = json!({
                "metadata": { "name": "pv-1" },
                "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } },
                "status": { "phase": "Failed" },
            });
            let (name, known) = volume(&of(object)).unwrap();
            assert_eq!((name.as_str(), known.volume(None).failed), ("pv-1", true));
            json!(known.affinity().0)
        };
        let is = |key: &str| json!({ "key": key, "operator": "In", "values": ["x"] });
        let direct =
            ["identity", "rack", "zone", "region", "node"].map(|key| is(&format!("directpv.min.io/{key}")));
        assert_eq!(
            read(json!([{ "matchExpressions": direct }])),
            json!([{ "directpv.min.io/identity": ["x"], "directpv.min.io/rack": ["x"], "directpv.min.io/node": ["x"] }])
        );
        assert_eq!(
            read(json!([{ "matchFields": [is("metadata.name")] }, { "matchExpressions": [is("host")] }])),
            json!([{ "metadata.name": ["x"] }, { "host": ["x"] }])
        );
        for key in [
            "topology.kubernetes.io/zone",
            "failure-domain.beta.kubernetes.io/zone",
            "topology.ebs.csi.aws.com/zone",
            "topology.csi.vmware.com/k8s-zone",
            "csi.hetzner.cloud/location",
            "region",
        ] {
            assert_eq!(read(json!([{ "matchExpressions": [is(key)] }])), json!([{}]), "{key}");
        }
        assert_eq!(
            read(json!([{ "matchExpressions": [{ "key": "gpu", "operator": "Exists" }] }])),
            json!([{}])
        );
        let network =
            of(json!({ "metadata": { "name": "pv-2" }, "spec": {}, "status": { "phase": "Bound" } }));
        assert_eq!(volume(&network).unwrap().1.volume(None), Volume::default());
    }

    #[test]
    fn a_volume_is_exclusive_if_it_is_attached_and_to_one_machine_at_a_time() {
        let specs = [
            ("shares.example.org", json!({ "attachRequired": false, "storageCapacity": true })),
            ("disks.example.org", json!({ "attachRequired": true })),
            ("plain.example.org", json!({})),
        ];
        let read = |(name, spec)| driver(&of(json!({ "metadata": { "name": name }, "spec": spec })));
        let drivers = BTreeMap::from_iter(specs.into_iter().filter_map(read));
        assert!(drivers["plain.example.org"].attaches);
        let csi = |driver: &str| json!({ "csi": { "driver": driver, "volumeHandle": "1" } });
        let (disk, share) = (csi("disks.example.org"), csi("shares.example.org"));
        let nfs = json!({ "nfs": { "server": "files", "path": "/1" } });
        let cinder = json!({ "cinder": { "volumeID": "1" } });
        for (source, modes, exclusive) in [
            (&disk, json!(["ReadWriteOnce"]), true),
            (&disk, json!(["ReadWriteOncePod"]), true),
            (&cinder, json!(["ReadWriteOnce"]), true),
            // As in Kubernetes, the volume's most permissive access mode counts, not the mode that the PVC requests.
            (&disk, json!(["ReadWriteOnce", "ReadWriteMany"]), false),
            (&disk, json!(["ReadOnlyMany", "ReadWriteOnce"]), false),
            (&disk, json!([]), false),
            (&share, json!(["ReadWriteOnce"]), false),
            (&nfs, json!(["ReadWriteOnce"]), false),
        ] {
            let mut object = json!({ "metadata": { "name": "pv-1" }, "spec": source });
            object["spec"]["accessModes"] = modes.clone();
            let (_, known) = volume(&of(object)).unwrap();
            assert_eq!(known.volume(Some(&drivers)).exclusive, exclusive, "{source} {modes}");
            assert_eq!(known.volume(Some(&drivers)).is_scheduled_by_capacity, *source == share);
            // If CSIDrivers are unreadable, only in-tree volume types count as exclusive.
            let is_trusted = exclusive && source.get("cinder").is_some();
            assert_eq!(known.volume(None).exclusive, is_trusted, "{source} {modes}");
        }
    }

    #[test]
    fn a_plain_storage_class_does_not_expand_and_is_not_the_default() {
        let read = |more: Value| {
            let mut object = json!({ "metadata": { "name": "local" }, "provisioner": "local" });
            object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            class(&of(object)).unwrap().1
        };
        assert_eq!(read(json!({})), Class::default());
        let annotation = json!({ "storageclass.kubernetes.io/is-default-class": "true" });
        let more = json!({ "allowVolumeExpansion": true, "metadata": { "name": "local", "annotations": annotation } });
        assert_eq!(read(more), Class { expands: true, is_default: true, is_static: false });
        assert!(read(json!({ "provisioner": NO_PROVISIONER })).is_static);
    }
}
