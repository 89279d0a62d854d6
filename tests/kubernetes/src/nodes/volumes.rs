//! Simulated storage drivers, which provision, expand and attach host-local and network volumes.
//!
//! ```text
//! claim, no volume ── scheduler annotates the node ── that node's provisioner creates directory and PV(claimRef)
//! PV Released      ── policy Delete: directory and PV are deleted, if the host is up
//! ```
//!
//! A local volume is pinned to its host by node affinity. A network volume is reachable from every host, but attached
//! to one at a time. The real control plane handles binding and deletion protection.

use super::affinity;
use super::parameters::Parameters;
use super::world::{OUT_OF_SERVICE, Snapshot, has_taint, is_over, node_of, readiness};
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use operator::plan::{bytes, thousandths};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The annotation with the node that the scheduler chose for a claim.
pub const SELECTED: &str = "volume.kubernetes.io/selected-node";
/// The annotation that names a volume's provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The provisioner of host-local volumes.
pub const LOCAL: &str = "local.nodes.test";
/// The provisioner of network volumes, which any host can attach.
pub const NETWORK: &str = "network.nodes.test";

/// The parameter of a local storage class with its volumes' node selector term, as JSON. `MACHINE` stands for the host.
pub const TERM: &str = "term";
/// The default value of [`TERM`].
pub const BY_HOSTNAME: &str =
    r#"{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["MACHINE"]}]}"#;

/// Size of the largest volume that can be provisioned.
const BYTES_MAX: u64 = 500 << 30;

/// An action for the volume controller to execute.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "there are a few at a time, and each is done at once")]
pub enum Action {
    /// Create a directory and a volume for the claim, on the selected node if there is one.
    Provision(PersistentVolumeClaim, Option<String>),
    /// Clear the claim's selected node, which did not provision a volume in time.
    Unselect(PersistentVolumeClaim),
    /// Delete the volume and its directory.
    Reclaim(PersistentVolume),
    /// Expand the volume to the size that its claim requests.
    Grow(PersistentVolumeClaim, PersistentVolume),
    /// Attach the volume to the named node.
    Attach(PersistentVolume, String),
    /// Delete the attachment.
    Detach(VolumeAttachment),
}

/// The actual state of the hosts, which may differ from the API server's view.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// Hosts that can provision volumes: powered on and connected to the API server.
    pub living: BTreeSet<String>,
    /// The `(host, volume)` pairs that are currently mounted.
    pub mounted: BTreeSet<(String, String)>,
}

/// The timers of the volume controller.
#[derive(Debug, Default)]
pub struct Volumes {
    /// Time at which each attachment became unused, by name.
    unused: BTreeMap<String, Instant>,
    /// Time at which each claim started waiting for its selected node, by uid.
    waiting: BTreeMap<String, Instant>,
}

impl Volumes {
    /// Returns the actions for one reconciliation pass.
    pub fn step(
        &mut self,
        now: Instant,
        world: &Snapshot,
        hosts: &Hosts,
        parameters: &Parameters,
    ) -> Vec<Action> {
        let mut actions = vec![];
        self.waiting
            .retain(|uid, _| world.claims.iter().any(|claim| claim.metadata.uid.as_ref() == Some(uid)));
        for claim in &world.claims {
            actions.extend(self.claim(now, claim, world, hosts, parameters));
        }
        for volume in &world.volumes {
            actions.extend(volume_action(volume, world, hosts));
        }
        self.attachments(now, world, hosts, parameters, &mut actions);
        actions
    }

    fn claim(
        &mut self,
        now: Instant,
        claim: &PersistentVolumeClaim,
        world: &Snapshot,
        hosts: &Hosts,
        parameters: &Parameters,
    ) -> Option<Action> {
        let uid = claim.metadata.uid.clone().unwrap_or_default();
        let spec = claim.spec.as_ref()?;
        let own = world.volumes.iter().find(|volume| is_for(volume, claim));
        match (own, &spec.volume_name) {
            (Some(volume), _) => {
                self.waiting.remove(&uid);
                let may_grow =
                    world.class(claim).is_some_and(|class| class.allow_volume_expansion == Some(true));
                let wanted = requested(claim).and_then(thousandths)?;
                let is_larger = |capacity: Option<&Quantity>| {
                    capacity.and_then(thousandths).is_some_and(|now| now < wanted)
                };
                let granted =
                    claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
                (may_grow && is_larger(granted))
                    .then(|| Action::Grow(claim.clone(), PersistentVolume::clone(volume)))
            }
            (None, Some(_)) => None,
            (None, None) if claim.metadata.deletion_timestamp.is_some() => None,
            (None, None) if requested(claim).and_then(bytes) > Some(BYTES_MAX) => None,
            (None, None) => {
                let class = world.class(claim)?;
                if ![LOCAL, NETWORK].contains(&class.provisioner.as_str()) {
                    return None;
                }
                let is_immediate = class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer");
                let Some(node) = claim.annotations().get(SELECTED) else {
                    return is_immediate.then(|| Action::Provision(claim.clone(), None));
                };
                // The local provisioner runs on the host itself, so that host must be up.
                if class.provisioner == NETWORK || hosts.living.contains(node) {
                    return Some(Action::Provision(claim.clone(), Some(node.clone())));
                }
                let since = *self.waiting.entry(uid.clone()).or_insert(now);
                if now - since < parameters.bind_timeout {
                    return None;
                }
                self.waiting.remove(&uid);
                Some(Action::Unselect(claim.clone()))
            }
        }
    }

    fn attachments(
        &mut self,
        now: Instant,
        world: &Snapshot,
        hosts: &Hosts,
        parameters: &Parameters,
        actions: &mut Vec<Action>,
    ) {
        for volume in world.volumes.iter().filter(|volume| is_network_volume(volume)) {
            let is_attached = world
                .attachments
                .iter()
                .any(|attachment| attached(attachment) == volume.metadata.name.as_deref());
            if let Some(node) = users(volume, world).find_map(node_of)
                && !is_attached
            {
                actions.push(Action::Attach(PersistentVolume::clone(volume), node.into()));
            }
        }
        self.unused.retain(|name, _| {
            world.attachments.iter().any(|attachment| attachment.metadata.name.as_ref() == Some(name))
        });
        for attachment in &world.attachments {
            let Some(volume) = attached(attachment) else { continue };
            let node = &attachment.spec.node_name;
            let is_used = world
                .volume(volume)
                .is_some_and(|volume| users(volume, world).any(|pod| node_of(pod) == Some(node)));
            if is_used {
                self.unused.remove(&attachment.name_any());
                continue;
            }
            let since = *self.unused.entry(attachment.name_any()).or_insert(now);
            let place = world.node(node);
            let is_off = place.is_some_and(|place| has_taint(place, OUT_OF_SERVICE));
            let is_ready = place.is_some_and(|place| readiness(place) == "True");
            // A ready node reports when it has unmounted. Any other node needs a timeout or the out-of-service taint.
            let is_free = match is_ready {
                true => !hosts.mounted.contains(&(node.clone(), volume.to_string())),
                false => is_off || now - since >= parameters.detach_wait,
            };
            if is_free {
                actions.push(Action::Detach(VolumeAttachment::clone(attachment)));
            }
        }
    }
}

fn volume_action(volume: &PersistentVolume, world: &Snapshot, hosts: &Hosts) -> Option<Action> {
    let spec = volume.spec.as_ref()?;
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let is_ours =
        volume.annotations().get(PROVISIONED_BY).is_some_and(|by| [LOCAL, NETWORK].contains(&by.as_str()));
    let is_kept = spec.persistent_volume_reclaim_policy.as_deref() != Some("Delete");
    let is_reachable = is_network_volume(volume)
        || world
            .nodes
            .iter()
            .any(|node| hosts.living.contains(&node.name_any()) && is_reachable(volume, node));
    let is_deleted = volume.metadata.deletion_timestamp.is_some();
    (phase == Some("Released") && is_ours && !is_kept && is_reachable && !is_deleted)
        .then(|| Action::Reclaim(volume.clone()))
}

fn is_reachable(volume: &PersistentVolume, node: &k8s_openapi::api::core::v1::Node) -> bool {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    affinity.is_none_or(|affinity| affinity::allows(affinity, node))
}

/// Returns the node affinity of a volume on `host`, given a [`TERM`].
pub fn affinity(term: &str, host: &str) -> serde_json::Value {
    let term: serde_json::Value =
        serde_json::from_str(&term.replace("MACHINE", host)).expect("a term is JSON");
    serde_json::json!({"required": {"nodeSelectorTerms": [term]}})
}

/// Returns whether this is a network volume, which any host can attach.
pub fn is_network_volume(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.csi.as_ref()).is_some_and(|csi| csi.driver == NETWORK)
}

/// Returns the directory of a local or network volume.
pub fn path_of(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    let local = spec.local.as_ref().map(|local| local.path.as_str());
    local.or_else(|| spec.csi.as_ref().map(|csi| csi.volume_handle.as_str()))
}

/// Returns the name of an attachment's volume.
pub fn attached(attachment: &VolumeAttachment) -> Option<&str> {
    attachment.spec.source.persistent_volume_name.as_deref()
}

/// Returns the storage size that a claim requests.
pub fn requested(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// Returns whether a volume is bound to or reserved for this claim. A claim recreated under the same name differs.
fn is_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let Some(ObjectReference { namespace, name, uid, .. }) =
        volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref())
    else {
        return false;
    };
    let is_named = *namespace == claim.metadata.namespace && *name == claim.metadata.name;
    is_named && uid.as_ref().is_none_or(|uid| uid.is_empty() || Some(uid) == claim.metadata.uid.as_ref())
}

/// Returns the unfinished pods that reference the volume's claim.
fn users<'a>(volume: &'a PersistentVolume, world: &'a Snapshot) -> impl Iterator<Item = &'a Pod> {
    let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    world.pods.iter().map(|pod| pod.as_ref()).filter(move |pod| {
        owner.is_some_and(|owner| {
            owner.namespace == pod.metadata.namespace
                && !is_over(pod)
                && Snapshot::claims_of(pod).any(|name| owner.name.as_deref() == Some(name))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;
    use std::time::Duration;

    /// Fixture with two ready nodes, `a1` and `a2`, and the storage class `local`.
    struct Case {
        world: Snapshot,
        hosts: Hosts,
        volumes: Volumes,
        now: Instant,
    }

    fn objects<T: k8s_openapi::serde::de::DeserializeOwned>(values: Vec<Value>) -> Vec<Arc<T>> {
        values.into_iter().map(|value| Arc::new(from_value(value).expect("an object"))).collect()
    }

    fn claim() -> Value {
        json!({"metadata": {"name": "data", "namespace": "db", "uid": "c1", "annotations": {SELECTED: "a1"}},
            "spec": {"storageClassName": "local", "resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": "Pending"}})
    }

    fn bound() -> Value {
        let mut claim = claim();
        claim["spec"]["volumeName"] = json!("pv");
        claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        claim
    }

    fn volume(phase: &str) -> Value {
        json!({"metadata": {"name": "pv", "annotations": {PROVISIONED_BY: LOCAL}},
            "spec": {"claimRef": {"namespace": "db", "name": "data", "uid": "c1"}, "persistentVolumeReclaimPolicy": "Delete",
                "local": {"path": "/disk/pv"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                    {"key": "kubernetes.io/hostname", "operator": "In", "values": ["a1"]}]}]}}},
            "status": {"phase": phase}})
    }

    fn of_network(phase: &str) -> Value {
        let mut volume = volume(phase);
        let spec = volume["spec"].as_object_mut().expect("fields");
        spec.remove("local");
        spec.remove("nodeAffinity");
        spec.insert("csi".into(), json!({"driver": NETWORK, "volumeHandle": "/network/pv"}));
        volume
    }

    fn pod(node: Option<&str>) -> Value {
        json!({"metadata": {"name": "pod", "namespace": "db"}, "spec": {"containers": [], "nodeName": node,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}})
    }

    impl Case {
        fn new() -> Case {
            let nodes = ["a1", "a2"].map(|name| {
                json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
            });
            let world = Snapshot {
                nodes: objects(nodes.to_vec()),
                classes: objects(vec![json!({"metadata": {"name": "local"}, "provisioner": LOCAL,
                    "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true})]),
                ..Snapshot::default()
            };
            let living = ["a1", "a2"].map(String::from).into();
            Case {
                world,
                hosts: Hosts { living, ..Hosts::default() },
                volumes: Volumes::default(),
                now: Instant::now(),
            }
        }

        fn with(mut self, claim: Option<Value>, volume: Option<Value>, pod: Option<Value>) -> Case {
            self.world.claims = objects(claim.into_iter().collect());
            self.world.volumes = objects(volume.into_iter().collect());
            self.world.pods = objects(pod.into_iter().collect());
            self
        }

        /// Returns the names of the actions decided `seconds` after the start.
        fn at(&mut self, seconds: u64) -> Vec<String> {
            let now = self.now + Duration::from_secs(seconds);
            let actions = self.volumes.step(now, &self.world, &self.hosts, &Parameters::default());
            let name = |action: &Action| match action {
                Action::Attach(_, node) => format!("Attach {node}"),
                Action::Provision(_, node) => format!("Provision {}", node.as_deref().unwrap_or("anywhere")),
                other => format!("{other:?}").split('(').next().unwrap_or_default().to_string(),
            };
            actions.iter().map(name).collect()
        }
    }

    #[test]
    fn a_folder_is_made_by_a_living_host() {
        let mut case = Case::new().with(Some(claim()), None, Some(pod(None)));
        assert_eq!(case.at(0), ["Provision a1"]);
        case.hosts.living.remove("a1");
        assert!(case.at(1).is_empty(), "its host is dead");
        assert_eq!(case.at(11), ["Unselect"], "the scheduler may choose again");
        let mut case = Case::new().with(Some(bound()), Some(volume("Bound")), Some(pod(Some("a1"))));
        assert!(case.at(0).is_empty(), "all is as it should be");
    }

    #[test]
    fn a_released_folder_goes_only_while_its_host_lives_and_only_by_policy() {
        let mut case = Case::new().with(None, Some(volume("Released")), None);
        assert_eq!(case.at(0), ["Reclaim"]);
        case.hosts.living.remove("a1");
        assert!(case.at(0).is_empty(), "no host can remove the folder");
        let mut kept = volume("Released");
        kept["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        let mut case = Case::new().with(None, Some(kept), None);
        assert!(case.at(0).is_empty());
    }

    #[test]
    fn a_claim_grows_where_its_class_lets_it() {
        let mut larger = bound();
        larger["spec"]["resources"]["requests"]["storage"] = json!("2Gi");
        let mut case = Case::new().with(Some(larger), Some(volume("Bound")), None);
        assert_eq!(case.at(0), ["Grow"]);
        let mut class = (*case.world.classes[0]).clone();
        class.allow_volume_expansion = None;
        case.world.classes = vec![Arc::new(class)];
        assert!(case.at(0).is_empty());
    }

    #[test]
    fn a_volume_of_the_network_is_attached_to_one_host_at_a_time() {
        let mut case = Case::new().with(Some(bound()), Some(of_network("Bound")), Some(pod(Some("a1"))));
        assert_eq!(case.at(0), ["Attach a1"]);
        let attachment = json!({"metadata": {"name": "att"}, "spec": {"attacher": NETWORK, "nodeName": "a1",
            "source": {"persistentVolumeName": "pv"}}});
        case.world.attachments = objects(vec![attachment]);
        assert!(case.at(0).is_empty());
        // Replace the pod with one on another node.
        case.world.pods = objects(vec![pod(Some("a2"))]);
        case.hosts.mounted.insert(("a1".into(), "pv".into()));
        assert!(case.at(1).is_empty(), "the host says that it has it mounted");
        case.hosts.mounted.clear();
        assert_eq!(case.at(2), ["Detach"]);
        // Repeat with an unresponsive host.
        let mut node = (*case.world.nodes[0]).clone();
        node.status = None;
        case.world.nodes[0] = Arc::new(node);
        case.volumes = Volumes::default();
        assert!(case.at(2).is_empty());
        assert_eq!(case.at(7), ["Detach"], "after a long wait");
    }
}
