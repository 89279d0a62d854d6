//! The `SarsenCluster` resource, which describes one database.

use super::{Backup, ClusterStatus, Cold, Grace, RestoreFrom, Security, Span, schema};
use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ObjectMeta;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

// The rules on changes to groups are attached above the group list and look up the old group by name. A rule on a list
// element would be matched to the old element by key in an API server, but by index in other validators. The storage
// rules compare each group's effective storage (its own, or else the cluster's), so moving a value between the two is
// not a change.

// A group whose volumes hold no data (`sizeMin` is 0) may still be changed, so that typos can be corrected.

/// CEL rule: a group can be removed only when it wants no nodes and has finished draining.
const EMPTY_IF_REMOVED: &str = "oldSelf.spec.groups.all(o, self.spec.groups.exists(n, n.name == o.name) || (o.nodes == 0 \
&& (!has(oldSelf.status) || !has(oldSelf.status.groups) || !oldSelf.status.groups.exists(g, g.name == o.name \
&& (has(g.instances) && g.instances > 0 || has(g.leaving) && g.leaving > 0)))))";

/// CEL rule: a group's topology is immutable, including whether it has a topology.
const SAME_TOPOLOGY: &str = "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, \
oldSelf.status.groups.exists(g, g.name == n.name \
&& (has(g.lastSerial) && g.lastSerial == 0 || has(g.sizeMin) && g.sizeMin == '0')) \
|| oldSelf.spec.groups.all(o, n.name != o.name \
|| (has(n.topology) == has(o.topology) && (!has(n.topology) || n.topology == o.topology))))";

/// CEL rule: a group's size can be lowered only to the size of its existing volumes.
const NO_SMALLER_SIZE: &str = "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, \
oldSelf.status.groups.exists(g, g.name == n.name && has(g.sizeMin) \
&& (has(n.storage) ? quantity(n.storage.size) : quantity(self.spec.storage.size)).compareTo(quantity(g.sizeMin)) >= 0) \
|| oldSelf.spec.groups.all(o, n.name != o.name \
|| (has(n.storage) ? quantity(n.storage.size) : quantity(self.spec.storage.size))\
.compareTo(has(o.storage) ? quantity(o.storage.size) : quantity(oldSelf.spec.storage.size)) >= 0))";

/// CEL rule: a group's storage class is immutable. `-` is not a valid class name, so it can stand for an unset name,
/// which selects the default class. An empty name is different: it means no class.
const SAME_CLASS: &str = "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, \
oldSelf.status.groups.exists(g, g.name == n.name \
&& (has(g.lastSerial) && g.lastSerial == 0 || has(g.sizeMin) && g.sizeMin == '0')) \
|| oldSelf.spec.groups.all(o, n.name != o.name \
|| (has(n.storage) ? (has(n.storage.storageClassName) ? n.storage.storageClassName : '-') \
: (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName : '-')) \
== (has(o.storage) ? (has(o.storage.storageClassName) ? o.storage.storageClassName : '-') \
: (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : '-'))))";

/// CEL rule: neither the location of the cold tier nor that of backups contains the other.
const SEPARATE_LOCATIONS: &str = "!has(self.cold) || !has(self.backup) \
|| !((self.cold.location + '/').startsWith(self.backup.location + '/') \
|| (self.backup.location + '/').startsWith(self.cold.location + '/'))";

/// The desired state of a Sarsen database.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "sarsen.dev",
    version = "v1alpha1",
    kind = "SarsenCluster",
    plural = "sarsenclusters",
    shortname = "sarsen",
    namespaced,
    status = "ClusterStatus",
    derive = "PartialEq",
    doc = "A replicated Sarsen database, with one group of nodes in each failure domain.",
    validation = Rule::new("size(self.metadata.name) <= 40").message("metadata.name must have at most 40 characters, because pod and service names are derived from it"),
    validation = Rule::new("!self.metadata.name.contains('.') && self.metadata.name >= 'a'").message("metadata.name must be a valid service name, which begins with a letter and has no dots"),
    validation = Rule::new(EMPTY_IF_REMOVED).message("a group that has nodes cannot be removed: set its nodes to 0 first, and remove it when they are gone").field_path(".spec.groups"),
    validation = Rule::new(NO_SMALLER_SIZE).message("storage cannot shrink below the existing volumes (status.groups[].sizeMin): add a group with smaller volumes, and set the nodes of the old one to 0").field_path(".spec"),
    validation = Rule::new(SAME_CLASS).message("the storage class of a group cannot be changed: add a group with the new class, and set the nodes of this one to 0").field_path(".spec.groups"),
    validation = Rule::new(SAME_TOPOLOGY).message("the topology of a group cannot be changed: add a group with the new topology, and set the nodes of this one to 0").field_path(".spec.groups"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase", description = "Summary of the state"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready", description = "Ready and desired instances"),
    printcolumn(name = "Shards", type_ = "string", json_path = ".status.shards", description = "Fully replicated and total shards"),
    printcolumn(name = "Replacing", type_ = "string", json_path = ".status.replacing", description = "Number of replacements in progress"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1)
)]
#[x_kube(
    validation = Rule::new("self.groups.filter(g, g.nodes > 0).size() >= self.replicationFactor || self.paused").message("there are fewer groups with nodes than replicationFactor, and each copy of a shard needs its own group: add groups, or add nodes to empty groups"),
    validation = Rule::new("(has(self.shards) ? self.shards : 64) == (has(oldSelf.shards) ? oldSelf.shards : 64)").message("shards cannot be changed after the database is created"),
    validation = Rule::new(SEPARATE_LOCATIONS).message("cold.location overlaps backup.location, so one mistake could remove both: choose a separate bucket or path"),
)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// Container image of the database. Changing it starts a rolling update.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,

    /// Image pull policy: Always, IfNotPresent or Never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::pull_policy")]
    pub image_pull_policy: Option<String>,

    /// Secrets for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::references")]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Number of copies of each shard, each in a different group. Must be odd. Changing it restarts no pod.
    #[serde(default = "default_replication_factor")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("replicationFactor must be odd: an even number of copies needs a larger majority without tolerating more failures"))]
    pub replication_factor: u8,

    /// Number of shards, a power of two. The default is 64, or enough for `maxNodes`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024]").message("shards must be a power of two"))]
    pub shards: Option<u16>,

    /// Groups of nodes. A group is a failure domain, usually a zone, and holds at most one copy of each shard.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(merge_strategy = kube::core::ListMerge::Map(vec!["name".into()]))]
    pub groups: Vec<Group>,

    /// Time for which a node must be short of room before groups with `maxNodes` grow. The default is 20m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scale_out_delay: Option<Span>,

    /// Persistent volume of each node.
    pub storage: Storage,

    /// Compute resources of each node.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "schema::amounts")]
    #[schemars(schema_with = "schema::resources")]
    pub resources: Option<ResourceRequirements>,

    /// Database settings, as in its configuration file. Changing them starts a rolling update.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::settings")]
    pub config: BTreeMap<String, serde_json::Value>,

    /// Customizations of the database pods.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// When an instance counts as lost, and how it is replaced.
    #[serde(default)]
    pub failure_policy: FailurePolicy,

    /// Settings for rolling updates.
    #[serde(default)]
    pub rollout: Rollout,

    /// Protection against voluntary disruptions, such as draining a machine.
    #[serde(default)]
    pub disruption_budget: DisruptionBudget,

    /// Authentication, TLS and a NetworkPolicy.
    #[serde(default)]
    pub security: Security,

    /// IP family policy of the client Service: SingleStack, PreferDualStack or RequireDualStack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::ip_family_policy")]
    pub ip_family_policy: Option<String>,

    /// Traffic distribution of the client Service. PreferClose keeps clients in their zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["PreferClose", "PreferSameZone", "PreferSameNode"]))]
    pub traffic_distribution: Option<String>,

    /// Meaning of the header `X-Scope-OrgID`: `"off"`, `known` or `auto`. If omitted, the database keeps its setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["off", "known", "auto"]))]
    pub tenancy: Option<String>,

    /// Scraping of the database's own metrics.
    #[serde(default)]
    pub monitoring: Monitoring,

    /// Regular backups to an object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,

    /// The backup that a new database is filled from. It has no effect on a database that has data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,

    /// Moves the values of old blocks to an object store. If omitted, the database keeps its setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<Cold>,

    /// Stops the operator from making any changes to this cluster.
    #[serde(default)]
    pub paused: bool,
}

impl SarsenCluster {
    /// Returns whether `object` has an owner reference to this cluster. Its label proves nothing: users may set it too.
    pub fn owns(&self, object: &ObjectMeta) -> bool {
        object.owner_references.iter().flatten().any(|owner| Some(&owner.uid) == self.metadata.uid.as_ref())
    }
}

impl ClusterSpec {
    /// Returns the group with the given name.
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Returns whether any group scales out.
    pub fn scales(&self) -> bool {
        self.groups.iter().any(Group::scales)
    }

    /// Returns the group's storage settings, or the cluster's if the group has none.
    pub fn storage_of(&self, group: &str) -> &Storage {
        self.group(group).and_then(|group| group.storage.as_ref()).unwrap_or(&self.storage)
    }
}

/// The nodes of one failure domain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.maxNodes) || self.maxNodes >= self.nodes").message("maxNodes must be at least nodes: raise maxNodes, or lower nodes"))]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// Name of the group. The database uses it as the zone of the group's nodes.
    #[schemars(length(min = 1, max = 15), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,

    /// Restricts the group's pods to machines with a matching label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,

    /// Number of database nodes in the group, or their minimum if `maxNodes` is set.
    #[schemars(range(min = 0, max = 100))]
    pub nodes: u32,

    /// Number of nodes up to which the group grows automatically, when series or disks run short of room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub max_nodes: Option<u32>,

    /// Overrides `spec.storage` for this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,

    /// Overrides `spec.resources` for this group.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "schema::amounts")]
    #[schemars(schema_with = "schema::resources")]
    pub resources: Option<ResourceRequirements>,
}

impl Group {
    /// Returns whether the operator may add instances to the group.
    pub const fn scales(&self) -> bool {
        self.max_nodes.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Topology {
    /// Key of a Kubernetes Node label.
    #[serde(default = "default_topology_key")]
    #[schemars(length(min = 1, max = 317))]
    pub key: String,
    /// Accepted values of the label.
    #[schemars(length(min = 1, max = 32), inner(length(max = 63)))]
    pub values: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Volume size. Volumes can only grow: in place if the storage class allows expansion, otherwise by replacing one instance at a time.
    #[schemars(schema_with = "schema::quantity")]
    pub size: Quantity,

    /// Size up to which a group's volumes grow automatically, by half, when one is 80 % full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::quantity")]
    pub max_size: Option<Quantity>,

    /// Name of the StorageClass. Defaults to the default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,

    /// Whether to Retain or Delete the claims of removed nodes, and all claims when the SarsenCluster is deleted.
    #[serde(default)]
    pub delete_policy: DeletePolicy,
}

/// Whether data is deleted once its Kubernetes object is no longer needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletePolicy {
    #[default]
    Retain,
    Delete,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Additional pod labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Additional pod annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a machine must have to run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations of the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::tolerations")]
    pub tolerations: Vec<Toleration>,
    /// Additional environment variables of the database container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::variables")]
    #[x_kube(validation = Rule::new("self.all(v, !v.name.startsWith('SARSEN_') && v.name != 'POD_NAME' && v.name != 'POD_IP')").message("variables that begin with SARSEN_ are database settings: write them into spec.config; POD_NAME and POD_IP are set by the operator"))]
    pub env: Vec<EnvVar>,
    /// Secrets to mount, each at `/etc/sarsen-files/secrets/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::object_names")]
    pub secrets: Vec<String>,
    /// ConfigMaps to mount, each at `/etc/sarsen-files/configmaps/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::object_names")]
    pub config_maps: Vec<String>,
    /// Name of the pods' PriorityClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Name of the pods' ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// User and group IDs of the pods, in place of 65532. An omitted ID is left to the platform or the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<UserIds>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserIds {
    /// User ID of the database process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2147483647))]
    pub run_as_user: Option<u32>,
    /// Group ID of the database process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2147483647))]
    pub run_as_group: Option<u32>,
    /// Group ID that owns the volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2147483647))]
    pub fs_group: Option<u32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailureMode {
    #[default]
    Automatic,
    Manual,
    Off,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FailurePolicy {
    /// Automatic replaces lost instances after a grace period, Manual only those whose claim has the annotation `sarsen.dev/replace`, and Off none.
    pub mode: FailureMode,
    /// Grace period after an instance's volume is lost, or its Node object is deleted or taken over by another machine.
    pub node_gone_grace: Span,
    /// Grace period while a machine is not ready and the other database nodes cannot reach its instance, or while the database finds an instance sick.
    pub node_not_ready_grace: Span,
    /// Grace period while a pod is unschedulable because its volume is on a machine that does not exist.
    pub pending_volume_grace: Span,
    /// How long a whole group may be unavailable before its copies are rebuilt in the other groups, or `Never`.
    pub zone_loss_grace: Grace,
    /// Maximum number of concurrent replacements in a group. Only one group is repaired at a time.
    #[schemars(range(min = 1, max = 10))]
    pub max_concurrent_replacements: u32,
    /// Percentage of unavailable machines above which the operator assumes a network failure and replaces nothing.
    #[schemars(range(min = 1, max = 100))]
    pub max_affected_nodes_percent: u32,
    /// How long to keep the claim of a replaced instance whose machine may still come back.
    pub retain_lost_volumes: Span,
}

impl Default for FailurePolicy {
    fn default() -> FailurePolicy {
        FailurePolicy {
            mode: FailureMode::default(),
            node_gone_grace: Span::seconds(60),
            node_not_ready_grace: Span::minutes(15),
            pending_volume_grace: Span::minutes(5),
            zone_loss_grace: Grace::After(Span::hours(1)),
            max_concurrent_replacements: 1,
            max_affected_nodes_percent: 30,
            retain_lost_volumes: Span::hours(24),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rollout {
    /// Maximum number of unavailable pods in a group during an update. Only one group is updated at a time.
    #[schemars(range(min = 1, max = 10))]
    pub max_unavailable_in_group: u32,
    /// Seconds that an updated pod must be ready before the next pod is updated.
    #[schemars(range(min = 0, max = 86400))]
    pub min_ready_seconds: u32,
    /// The rollout stops if an updated pod is not ready within this time.
    pub progress_deadline: Span,
    /// Pauses rolling updates. Lost instances are still replaced.
    pub paused: bool,
}

impl Default for Rollout {
    fn default() -> Rollout {
        Rollout {
            max_unavailable_in_group: 1,
            min_ready_seconds: 30,
            progress_deadline: Span::hours(2),
            paused: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DisruptionBudget {
    /// Creates a PodDisruptionBudget that allows one eviction at a time, and none while the database is not safe. Also keeps autoscalers from removing machines with local volumes.
    pub enabled: bool,
    /// Replaces an instance with a local volume when its machine is cordoned, and allows no eviction before. For clouds that delete drained machines.
    pub replace_on_cordon: bool,
}

impl Default for DisruptionBudget {
    fn default() -> DisruptionBudget {
        DisruptionBudget { enabled: true, replace_on_cordon: false }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Monitoring {
    /// Creates a ServiceMonitor, if that CRD is installed.
    pub service_monitor: bool,
    /// Additional ServiceMonitor labels, for Prometheus to select it by.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Scrape interval.
    pub interval: Span,
}

impl Default for Monitoring {
    fn default() -> Monitoring {
        Monitoring { service_monitor: true, labels: BTreeMap::new(), interval: Span::seconds(30) }
    }
}

fn default_replication_factor() -> u8 {
    3
}

fn default_topology_key() -> String {
    "topology.kubernetes.io/zone".into()
}
