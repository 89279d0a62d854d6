//! The operator's custom resources, in `sarsen.dev/v1alpha1`.
//!
//! [`SarsenCluster`] describes a database, [`SarsenNamespace`] the settings of one of its namespaces, and
//! [`SarsenDrill`] a deliberate failure. Constraints on a spec, or on a change to it, are CEL rules that the API server
//! enforces. The planner checks constraints that depend on other objects and reports them in the `SpecValid` condition.

#[cfg(test)]
pub(crate) mod admission;
mod cluster;
mod drill;
mod duration;
mod namespace;
mod schema;
mod security;
mod status;

pub use cluster::*;
pub use drill::*;
pub use duration::{Grace, Span};
pub use namespace::*;
pub use schema::crds;
pub use security::*;
pub use status::*;

/// The API group, which is also the prefix of labels and annotations.
pub const GROUP: &str = "sarsen.dev";

/// Names of labels, annotations and finalizers. The operator persists its decisions only in PVC annotations and in the
/// database's placement.
pub mod names {
    /// Label on all of a cluster's objects: the cluster's name.
    pub const CLUSTER: &str = "sarsen.dev/cluster";
    /// Label on PVCs and pods: the group, which is the failure domain.
    pub const GROUP: &str = "sarsen.dev/group";
    /// Label on PVCs and pods: the instance name, which is never reused.
    pub const INSTANCE: &str = "sarsen.dev/instance";
    /// Label on pods: the hash of the rendered pod template.
    pub const SPEC_HASH: &str = "sarsen.dev/spec-hash";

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

    /// PVC annotation: the `SarsenDrill` that marked the instance. The pod stays down until the annotation is removed.
    pub const DRILL: &str = "sarsen.dev/drill";
    /// PVC annotation: the kind of loss that the drill simulates. With `Node`, the volume counts as lost too.
    pub const DRILL_LOSES: &str = "sarsen.dev/drill-loses";

    /// PVC annotation, set by users, that requests the immediate replacement of the instance.
    pub const REPLACE: &str = "sarsen.dev/replace";
    /// `SarsenCluster` annotation, set by users, that pauses reconciliation.
    pub const PAUSE: &str = "sarsen.dev/pause";

    /// The pod readiness gate that reports whether the instance has its shard replicas.
    pub const GATE: &str = "sarsen.dev/shards-available";
    /// Finalizer on a `SarsenCluster` whose PVCs must be deleted with it.
    pub const FINALIZER: &str = "sarsen.dev/cluster";
    /// Finalizer on a `SarsenDrill` that may have marked PVCs.
    pub const DRILL_FINALIZER: &str = "sarsen.dev/drill";
    /// Finalizer on a `SarsenNamespace` whose database namespace must be deleted with it.
    pub const NAMESPACE_FINALIZER: &str = "sarsen.dev/namespace";
}
