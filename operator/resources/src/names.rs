//! Names of instances, labels, annotations and finalizers. The operator persists its decisions only in PVC annotations
//! and in the database's placement.

/// Label on all of a cluster's objects: the cluster's name.
pub const CLUSTER: &str = "sarsen.dev/cluster";
/// Label on PVCs and pods: the group, which is the failure domain.
pub const GROUP: &str = "sarsen.dev/group";
/// Label on PVCs and pods: the instance name, which is never reused.
pub const INSTANCE: &str = "sarsen.dev/instance";
/// Label on pods: the hash of the rendered pod template.
pub const SPEC_HASH: &str = "sarsen.dev/spec-hash";
/// Label on the pods that check a new template: the cluster's name. They lack [`CLUSTER`], so nothing selects them.
pub const CHECK: &str = "sarsen.dev/check";
/// Annotation on the pod of a restored PVC: the instance that founds the separate cluster.
pub const FOUNDER: &str = "sarsen.dev/fork-founder";
/// Annotation on a ready pod: a short hash of the join token, and the start time of the container that read it.
pub const TOKEN_HASH: &str = "sarsen.dev/join-token-hash";

/// PVC annotation: the instance that this instance replaces. Removed when the replacement is complete.
pub const REPLACES: &str = "sarsen.dev/replaces";
/// PVC annotation: the reason for the replacement.
pub const REPLACES_WHY: &str = "sarsen.dev/replaces-reason";
/// PVC annotation: the start time of the replacement.
pub const REPLACES_SINCE: &str = "sarsen.dev/replaces-since";
/// PVC annotation: the time at which evidence of the instance's loss was first recorded.
pub const SUSPECT_SINCE: &str = "sarsen.dev/suspect-since";
/// PVC annotation: the kind of evidence of the instance's loss.
pub const SUSPECT_WHY: &str = "sarsen.dev/suspect-reason";
/// PVC annotation that marks the instance for removal. The value is the reason: scale-in or abandonment.
pub const LEAVING: &str = "sarsen.dev/leaving";
/// PVC annotation: the time at which the instance was recorded as permanently removed from the placement.
pub const RETIRED: &str = "sarsen.dev/retired-since";
/// PVC annotation: the ID of the database node.
pub const NODE_ID: &str = "sarsen.dev/node-id";
/// PVC annotation: the ID of the database whose data the volume holds, or [`NO_CLUSTER`]. A PVC without this
/// annotation was not created by the operator and may hold any data.
pub const CLUSTER_ID: &str = "sarsen.dev/cluster-id";
/// Value of [`CLUSTER_ID`] on a new PVC, until its node is part of a database that clients may write to.
pub const NO_CLUSTER: &str = "none";
/// PVC annotation that marks the instance that creates the cluster. Written before the create request is sent.
pub const CREATES: &str = "sarsen.dev/creates-cluster";
/// PVC annotation: the name of the machine that last ran the pod.
pub const HOST: &str = "sarsen.dev/host";
/// PVC annotation: the Node UID of the machine that last ran the pod.
pub const HOST_UID: &str = "sarsen.dev/host-uid";
/// PVC annotation: the machine ID of the machine that last ran the pod.
pub const HOST_MACHINE: &str = "sarsen.dev/host-machine-id";
/// PVC annotation: the UID of the PVC for which the machine was recorded. A restored PVC has another UID.
pub const HOST_CLAIM: &str = "sarsen.dev/host-claim-uid";
/// PVC annotation: the last template that worked, and the UID of the `SarsenCluster` that it came from, as JSON.
pub const TEMPLATE: &str = "sarsen.dev/template";
/// PVC annotation: the spec hash for which a rollout deleted the pod. Removed when the updated pod has worked.
pub const UPDATING: &str = "sarsen.dev/updating-to";
/// PVC annotation: the time at which a lost instance's pod was last deleted, so that its replacement can use the machine.
pub const VACATED: &str = "sarsen.dev/vacated";
/// PVC annotation: the ID of the node whose data is being copied to the instance's emptied volume again.
pub const REFILLS: &str = "sarsen.dev/refills-node";
/// PVC annotation: the start time of the refill.
pub const REFILLS_SINCE: &str = "sarsen.dev/refills-since";
/// PVC annotation that lets autoscalers remove the machine of a local volume.
pub const RELEASED: &str = "sarsen.dev/releases-machine";
/// PVC annotation: the namespace of the database. In any other namespace, the PVC is a copy.
pub const HOME: &str = "sarsen.dev/namespace";
/// Annotation on the restored PVC that founds the separate cluster: the namespace of that cluster.
pub const FOUNDS: &str = "sarsen.dev/founds-fork";
/// PVC annotation: the number of instances that each group has grown to.
pub const SCALED_TO: &str = "sarsen.dev/scaled-to";
/// PVC annotation: the figure behind the last step of that growth.
pub const SCALED_WHY: &str = "sarsen.dev/scaled-reason";
/// PVC annotation: the time since which the node has been short of room.
pub const SHORT_SINCE: &str = "sarsen.dev/short-of-room-since";

/// PVC annotation: the `SarsenDrill` that marked the instance. The pod stays down until the annotation is removed.
pub const DRILL: &str = "sarsen.dev/drill";
/// PVC annotation: the kind of loss that the drill simulates. With `Node`, the volume counts as lost too.
pub const DRILL_LOSES: &str = "sarsen.dev/drill-loses";

/// PVC annotation, set by users, that requests the immediate replacement of the instance.
pub const REPLACE: &str = "sarsen.dev/replace";
/// PVC annotation, set by users: an empty volume has lost its data for good, and is to be filled again.
pub const REFILL: &str = "sarsen.dev/refill";
/// `SarsenCluster` annotation, set by users, that pauses reconciliation.
pub const PAUSE: &str = "sarsen.dev/pause";
/// `SarsenCluster` annotation, set by the plugin, with a request to preview or accept a loss.
pub const LOSS_REQUEST: &str = "sarsen.dev/accept-loss";
/// `SarsenCluster` annotation with the operator's response to [`LOSS_REQUEST`].
pub const LOSS_RESPONSE: &str = "sarsen.dev/accept-loss-response";

/// Prefix of a Node annotation that lists the PVCs for which the machine is protected. Their namespace follows it.
pub const HELD_CLAIMS: &str = "claims.sarsen.dev/";

/// The pod readiness gate that reports whether the instance has its shard replicas.
pub const GATE: &str = "sarsen.dev/shards-available";
/// Finalizer on a `SarsenCluster` whose PVCs must be deleted with it.
pub const FINALIZER: &str = "sarsen.dev/cluster";
/// Finalizer on a `SarsenDrill` that may have marked PVCs.
pub const DRILL_FINALIZER: &str = "sarsen.dev/drill";
/// Finalizer on a `SarsenNamespace` whose database namespace or tokens must be deleted with it.
pub const NAMESPACE_FINALIZER: &str = "sarsen.dev/namespace";

/// Returns the name of an instance and of its pod, such as `metrics-a-7`. Serial numbers only increase, so names are
/// never reused.
pub fn instance(cluster: &str, group: &str, serial: u64) -> String {
    format!("{cluster}-{group}-{serial}")
}

/// Parses the serial number at the end of an instance name.
pub fn serial_of(instance: &str) -> Option<u64> {
    let serial = instance.rsplit_once('-')?.1;
    // `parse` would also accept a sign and leading zeros.
    serial.parse().ok().filter(|number: &u64| number.to_string() == serial)
}

/// Returns the name of an instance's PVC.
pub fn claim(instance: &str) -> String {
    format!("data-{instance}")
}

/// Returns the name of the Secret with the join token, which nodes need to talk to each other.
pub fn secret(cluster: &str) -> String {
    format!("{cluster}-join-token")
}
