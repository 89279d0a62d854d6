//! Converts PersistentVolumes, StorageClasses and CSIDrivers into the planner's types.

use crate::plan::{Class, Volume};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::ResourceExt;
use std::collections::{BTreeMap, BTreeSet};

/// The annotation that marks the default storage class.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// A parsed PersistentVolume and its CSI driver, which also determines whether the volume is exclusive.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedVolume {
    volume: Volume,
    driver: Option<String>,
}

impl ParsedVolume {
    /// Returns the volume, given the drivers that do not attach their volumes. If `attachless` is `None`, the drivers
    /// are unknown and no CSI volume counts as exclusive.
    pub fn volume(&self, attachless: Option<&BTreeMap<String, ()>>) -> Volume {
        let attaches =
            |driver: &String| attachless.is_some_and(|attachless| !attachless.contains_key(driver));
        let exclusive = self.volume.exclusive && self.driver.as_ref().is_none_or(attaches);
        Volume { exclusive, ..self.volume.clone() }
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
        pinned: required.and_then(|required| pinned(&required.node_selector_terms)),
        exclusive: spec.is_some_and(exclusive),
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

/// Returns the driver's name if it does not attach its volumes.
pub fn attachless(object: &CSIDriver) -> Option<(String, ())> {
    (object.spec.attach_required == Some(false)).then(|| (object.name_any(), ()))
}

/// Returns the label key and values that tie a volume to specific machines. Ignores zone and region labels, because the
/// volume can follow its pod within a zone. The planner checks whether several machines share any other label.
fn pinned(terms: &[core::NodeSelectorTerm]) -> Option<(String, BTreeSet<String>)> {
    let requirements = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
    let of_a_machine = |label: &str| {
        let name = label.rsplit('/').next().unwrap_or(label);
        !label.starts_with("topology.kubernetes.io/")
            && !label.starts_with("failure-domain.")
            && !["zone", "region", "location"].iter().any(|place| name.contains(place))
    };
    let mut found: Option<(String, BTreeSet<String>)> = None;
    for requirement in
        requirements.filter(|requirement| requirement.operator == "In" && of_a_machine(&requirement.key))
    {
        let values = requirement.values.iter().flatten().cloned();
        match &mut found {
            Some((key, known)) if *key == requirement.key => known.extend(values),
            Some(_) => {}
            None => found = Some((requirement.key.clone(), values.collect())),
        }
    }
    found
}

/// Returns the name and the parsed fields of a StorageClass.
pub fn class(object: &StorageClass) -> Option<(String, Class)> {
    let class = Class {
        expands: object.allow_volume_expansion.unwrap_or(false),
        is_default: object.annotations().get(DEFAULT_CLASS).is_some_and(|text| text == "true"),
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
    fn a_volume_is_pinned_by_a_label_of_one_machine_and_not_by_its_zone() {
        let read = |terms: Value| {
            let object = json!({
                "metadata": { "name": "pv-1" },
                "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } },
                "status": { "phase": "Failed" },
            });
            let (name, known) = volume(&of(object)).unwrap();
            let volume = known.volume(None);
            assert_eq!((name.as_str(), volume.failed), ("pv-1", true));
            volume.pinned
        };
        let is = |key: &str, values: &[&str]| json!({ "key": key, "operator": "In", "values": values });
        let pinned = |key: &str, values: &[&str]| {
            Some((key.to_owned(), values.iter().map(|value| (*value).to_owned()).collect()))
        };
        let host = is("kubernetes.io/hostname", &["machine-1"]);
        let zone = is("topology.kubernetes.io/zone", &["eu-1a"]);
        let by_host = pinned("kubernetes.io/hostname", &["machine-1"]);
        assert_eq!(read(json!([{ "matchExpressions": [host] }])), by_host);
        assert_eq!(read(json!([{ "matchExpressions": [zone, host] }])), by_host);
        let own = is("topology.topolvm.io/node", &["machine-1"]);
        assert_eq!(
            read(json!([{ "matchExpressions": [own] }])),
            pinned("topology.topolvm.io/node", &["machine-1"])
        );
        for key in [
            "topology.kubernetes.io/zone",
            "failure-domain.beta.kubernetes.io/zone",
            "topology.ebs.csi.aws.com/zone",
            "topology.csi.vmware.com/k8s-zone",
            "csi.hetzner.cloud/location",
            "region",
        ] {
            assert_eq!(read(json!([{ "matchExpressions": [is(key, &["eu-1a"])] }])), None, "{key}");
        }
        let two = json!([
            { "matchExpressions": [host] },
            { "matchExpressions": [is("kubernetes.io/hostname", &["machine-2"])] },
        ]);
        assert_eq!(read(two), pinned("kubernetes.io/hostname", &["machine-1", "machine-2"]));
        assert_eq!(read(json!([{ "matchExpressions": [{ "key": "gpu", "operator": "Exists" }] }])), None);
        let network =
            of(json!({ "metadata": { "name": "pv-2" }, "spec": {}, "status": { "phase": "Bound" } }));
        assert_eq!(volume(&network).unwrap().1.volume(None), Volume::default());
    }

    #[test]
    fn a_volume_is_exclusive_if_it_is_attached_and_to_one_machine_at_a_time() {
        let driver = |attaches: Value| {
            let object = json!({ "metadata": { "name": "shares.example.org" }, "spec": { "attachRequired": attaches } });
            attachless(&of(object))
        };
        let attachless = BTreeMap::from_iter(driver(json!(false)));
        assert_eq!((attachless.len(), driver(json!(true)), driver(Value::Null)), (1, None, None));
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
            assert_eq!(known.volume(Some(&attachless)).exclusive, exclusive, "{source} {modes}");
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
        assert_eq!(read(more), Class { expands: true, is_default: true });
    }
}
