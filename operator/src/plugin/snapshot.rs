//! A snapshot of one cluster's Kubernetes objects, from which the plugin builds its reports.

use crate::act::GATE_CLOSED;
use crate::api::SarsenCluster;
use crate::observe::convert;
use crate::plan::{Instance, Instances, Leaving, Ms, Observed, Role};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use std::sync::Arc;

/// The standard zone label, used for groups without a topology.
const ZONE: &str = "topology.kubernetes.io/zone";

/// A snapshot of one cluster.
pub struct Snapshot {
    pub cluster: SarsenCluster,
    /// PVCs, pods and machines, in the planner's types.
    pub observed: Observed,
    pub operator: Operator,
}

/// Whether an operator is running in the namespace, according to its Lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operator {
    /// The named process holds the Lease.
    Holds(String),
    /// The Lease is missing, released or expired.
    Gone,
    /// The user may not read the Lease.
    Unknown,
}

impl Operator {
    /// Derives the state from the Lease, if it exists.
    pub fn of(lease: Option<&Lease>, now: Ms) -> Operator {
        let held = lease.and_then(|lease| {
            let spec = lease.spec.as_ref()?;
            let renewed = spec.renew_time.as_ref()?.0.as_millisecond();
            let end = renewed + i64::from(spec.lease_duration_seconds.unwrap_or(0)) * 1000;
            spec.holder_identity.clone().filter(|holder| !holder.is_empty() && now < end)
        });
        held.map_or(Operator::Gone, Operator::Holds)
    }
}

/// An instance in the plugin's text and JSON output.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceReport {
    /// Name of the instance and of its pod.
    pub name: String,
    pub group: String,
    /// The current machine, or else the last recorded machine.
    pub machine: Option<String>,
    /// Zone of the machine.
    pub zone: Option<String>,
    /// Whether the pod is ready.
    pub ready: bool,
    #[serde(flatten)]
    pub role: RoleReport,
    pub evidence: Option<Evidence>,
    /// The reason that the pod is not ready.
    pub trouble: Option<String>,
}

/// An instance's role in the plugin's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "role", rename_all = "camelCase")]
pub enum RoleReport {
    /// Counts toward the desired size of its group.
    Member,
    /// Is replacing the instance `other`.
    Replaces { other: String },
    /// Is being replaced by the instance `other`.
    ReplacedBy { other: String },
    /// Is being drained because its group is scaling in.
    Leaving,
    /// Turned out not to be needed, and is being deleted.
    Abandoned,
    /// Was permanently removed from the database. Its PVC is retained for a while.
    Gone,
}

/// Evidence that an instance is lost.
#[derive(Clone, Debug, Serialize)]
pub struct Evidence {
    /// The kind of evidence.
    pub reason: String,
    /// Time at which the evidence was first recorded. Serialized as RFC 3339.
    pub since: Timestamp,
}

impl Snapshot {
    /// Builds the snapshot from the cluster's own PVCs and pods. `machines` is `None` if the user may not read Nodes.
    pub fn new(
        cluster: SarsenCluster,
        claims: &[PersistentVolumeClaim],
        pods: &[Pod],
        machines: Option<&[Node]>,
        operator: Operator,
        now: Ms,
    ) -> Snapshot {
        let observed = Observed {
            now,
            claims: claims.iter().filter_map(convert::claim).collect(),
            pods: pods.iter().filter_map(convert::pod).collect(),
            machines: machines.map(|list| Arc::new(list.iter().filter_map(convert::machine).collect())),
            spec: Some(cluster.spec.clone()),
            status: cluster.status.clone().unwrap_or_default(),
            name: cluster.name_any(),
            ..Observed::default()
        };
        Snapshot { cluster, observed, operator }
    }

    /// Returns a report for each instance, sorted by name.
    pub fn instances(&self) -> Vec<InstanceReport> {
        let instances = Instances::of(&self.observed);
        instances.all.values().map(|instance| self.report(&instances, instance)).collect()
    }

    fn report(&self, instances: &Instances, instance: &Instance) -> InstanceReport {
        let machine = instances.machine(instance).map(str::to_owned);
        let suspect = instance.claim.and_then(|claim| claim.suspect.as_ref());
        let evidence = suspect.map(|suspect| Evidence {
            reason: suspect.why.clone(),
            since: Timestamp::from_millisecond(suspect.since).unwrap_or_default(),
        });
        InstanceReport {
            name: instance.name.into(),
            group: instance.group.into(),
            zone: self.zone(instances, instance),
            machine,
            ready: instance.pod.is_some_and(|pod| pod.ready.is_some() && !pod.deleting),
            role: role(instances, instance),
            evidence,
            trouble: trouble(instance),
        }
    }

    /// Returns the value of the group's topology label on the instance's machine.
    fn zone(&self, instances: &Instances, instance: &Instance) -> Option<String> {
        let group = self.cluster.spec.groups.iter().find(|group| group.name == instance.group);
        let label = group.and_then(|group| group.topology.as_ref()).map_or(ZONE, |topology| &topology.key);
        instances.machine_object(instance)?.labels.get(label).cloned()
    }
}

fn role(instances: &Instances, instance: &Instance) -> RoleReport {
    match (instance.role, instances.successor(instance.name), instance.replaces()) {
        (Role::Leaving(Leaving::ScaleIn), ..) => RoleReport::Leaving,
        (Role::Leaving(Leaving::Abandoned), ..) => RoleReport::Abandoned,
        (_, Some(new), _) => RoleReport::ReplacedBy { other: new.name.into() },
        (Role::Retired, ..) => RoleReport::Gone,
        (_, _, Some(replaces)) => RoleReport::Replaces { other: replaces.old.clone() },
        (Role::Member | Role::Replacement, ..) => RoleReport::Member,
    }
}

/// Returns the reason that the instance's pod is missing or not ready.
fn trouble(instance: &Instance) -> Option<String> {
    let Some(pod) = instance.pod else {
        return (instance.role != Role::Retired).then(|| "there is no pod".into());
    };
    if let Some(trouble) = &pod.trouble {
        return Some(format!("{}: {}", trouble.kind.words(), trouble.message));
    }
    if let Some(why) = &pod.ended {
        return Some(format!("Kubernetes terminated its pod: {why}"));
    }
    if let Some(why) = &pod.unschedulable {
        return Some(format!("it cannot be scheduled: {why}"));
    }
    match (pod.deleting, pod.ready, pod.containers_ready) {
        (true, ..) => Some("its pod is being deleted".into()),
        (_, Some(_), _) => None,
        (_, None, true) if pod.gate != Some(true) => Some(GATE_CLOSED.into()),
        (_, None, true) => Some("its machine is unreachable".into()),
        (_, None, false) => Some("its container is not ready".into()),
    }
}
