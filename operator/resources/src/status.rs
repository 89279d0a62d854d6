//! The status of a `SarsenCluster`. The operator's decisions depend only on each group's highest serial number, and
//! on the replication factor. CEL rules also read the status, to check whether a group has instances, and what its volumes allow.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The observed state of the database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    /// The `metadata.generation` that this status describes.
    pub observed_generation: i64,
    /// One-word summary of the state, for display.
    pub phase: String,
    /// Human-readable explanation of the phase.
    pub message: String,
    /// Ready and desired instances, such as `6/6`.
    pub ready: String,
    /// Fully replicated and total shards, such as `64/64`.
    pub shards: String,
    /// Number of replacements in progress.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub replacing: String,
    /// Software version of the nodes. Lists all versions during an upgrade.
    pub version: String,
    /// The database's cluster ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_id: String,
    /// Version of the shard placement. It increases with every change.
    pub placement_epoch: u64,
    /// The last value of `spec.replicationFactor` that the database has taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u8>,
    /// Start time of the last good backup (RFC 3339), with `spec.backup`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_backup_time: String,
    /// Instance counts of each group.
    #[schemars(length(max = 64))]
    pub groups: Vec<GroupStatus>,
    /// Replacements in progress, and instances that may need one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replacements: Vec<ReplacementStatus>,
    /// Work that the operator has deferred.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<Waiting>,
    /// Standard Kubernetes conditions, such as `Ready` and `Available`.
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
}

impl ClusterStatus {
    /// Returns the highest instance serial number recorded for `group`, or 0 if there is none.
    pub fn last_serial(&self, group: &str) -> u64 {
        self.groups.iter().find(|reported| reported.name == group).map_or(0, |reported| reported.last_serial)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupStatus {
    /// Name of the group.
    #[schemars(length(max = 63))]
    pub name: String,
    /// Desired number of instances.
    pub desired: u32,
    /// Number of existing instances, excluding those that are being removed.
    pub instances: u32,
    /// Number of instances that are being removed.
    pub leaving: u32,
    /// Number of ready pods.
    pub ready: u32,
    /// Number of pods that match the current spec.
    pub updated: u32,
    /// Number of shard copies that the group is still receiving.
    pub initializing_shards: u32,
    /// Highest serial number ever used in an instance name of this group.
    pub last_serial: u64,
    /// Lowest `storage.size` that the existing volumes allow, or 0 while none of them holds data.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 32))]
    pub size_min: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplacementStatus {
    /// Name of the instance being replaced.
    pub old: String,
    /// Name of the new instance. Empty until it is created.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub new: String,
    /// Machine-readable reason for the replacement.
    pub reason: String,
    /// Current step: Suspect, Placing, Starting, Committing, Bootstrapping, Verifying or Refilling.
    pub step: String,
    /// Start time (RFC 3339).
    pub started_at: String,
    /// Bytes copied so far.
    pub bytes_done: u64,
    /// Total bytes to copy.
    pub bytes_total: u64,
    /// Estimated seconds remaining, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eta_seconds: Option<u64>,
    /// The reason for a delay, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Deferred work, with the reason.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Waiting {
    /// Name of the affected instance, group or object. Empty for the whole cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// Stable, machine-readable reason.
    pub reason: String,
    /// Human-readable explanation, with a suggested fix if there is one.
    pub message: String,
}

/// Returns the schema of a standard list of conditions, keyed by type.
pub(super) fn conditions(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["lastTransitionTime", "message", "reason", "status", "type"],
            "properties": {
                "lastTransitionTime": { "type": "string", "format": "date-time" },
                "message": { "type": "string", "maxLength": 32768 },
                "observedGeneration": { "type": "integer", "format": "int64", "minimum": 0 },
                "reason": { "type": "string" },
                "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
                "type": { "type": "string" },
            },
        },
    })
}
