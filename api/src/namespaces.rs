//! Namespaces and their settings. Values use the syntax of the configuration file.

use crate::{Amount, Removal, RolledUp, RollupPreview};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An item of `GET /api/v1/admin/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Namespace {
    pub name: String,
    /// `forever`, or a duration.
    #[serde(default)]
    pub retention: String,
    /// `fsync` or `interval`.
    #[serde(default)]
    pub durability: String,
    /// `one`, `majority` or `all`.
    #[serde(default)]
    pub write_consistency: String,
    /// `one`, `majority` or `all`.
    #[serde(default)]
    pub read_consistency: String,
    /// The label that names a replica of a sender. This and the following settings are absent at their defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ha_replica_label: Option<String>,
    /// The labels that name a group of replicas, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ha_group_labels: Option<String>,
    /// The interval in which reads return one sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_interval: Option<String>,
    /// The steps of Graphite's series by pattern, such as `stats.**:10s;carbon.**:1m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub graphite_steps: Option<String>,
    /// A JSON list of relabelling rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_relabel_configs: Option<String>,
    /// The resolutions of summaries with their retentions, as in `5m:1y,1h:5y`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downsample: Option<String>,
    /// The time up to which summaries have replaced the samples. This is not a setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downsampled_until: Option<String>,
    /// A JSON list of rollup rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollups: Option<String>,
    /// The times in which rollups have replaced raw samples. This is not a setting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_up: Vec<RolledUp>,
    /// Shorter retentions for some series, as in `{env="dev"}:7d`, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_rules: Option<String>,
    /// Maximum number of active series. Like the following limits, it is for the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series_max: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub samples_per_second_max: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_concurrency_max: Option<String>,
    /// Maximum number of samples that one query holds in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_samples_max: Option<String>,
    /// The elected replica by group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub elected: BTreeMap<String, String>,
    /// Settings that have no field of their own.
    #[serde(flatten)]
    #[cfg_attr(test, schemars(skip))]
    pub other: BTreeMap<String, serde_json::Value>,
}

/// One rule of `write_relabel_configs`, as in Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RelabelRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_labels: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub separator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modulus: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement: Option<String>,
}

/// The effect that relabelling rules would have on the series of the last hour.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RelabelPreview {
    /// Number of series examined.
    pub series: u64,
    /// Whether those are only a random part of all series.
    pub is_sample: bool,
    pub rules: Vec<RuleEffect>,
    /// Number of series that would get the labels of another one.
    pub merged: u64,
    /// Number of series that would lose their metric name, and not be stored.
    pub unnamed: u64,
}

/// The numbers of series that one rule would drop or change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RuleEffect {
    pub dropped: u64,
    pub changed: u64,
    /// Some of these series, as they are stored.
    pub examples: Vec<String>,
}

/// The response of `POST /api/v1/admin/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceChanges {
    /// False for a dry run.
    pub applied: bool,
    pub changes: Vec<SettingChange>,
    /// The new namespaces. Their changes are relative to the settings of `default`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub created: Vec<String>,
    /// The samples on this node that a shorter retention hides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hides: Option<Hidden>,
    /// The data that the changes hide in the whole cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removes: Vec<Removal>,
    /// Reasons why the numbers may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The space that the tiers of a changed `downsample` will take.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub summaries: Vec<TierEstimate>,
    /// In a dry run, the effect of the given `write_relabel_configs`. Absent if the series cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relabeling: Option<RelabelPreview>,
    /// In a dry run, the effect of each rule of a changed `rollups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rollups: Vec<RollupPreview>,
}

/// The estimated size on this node of the summaries of one resolution, for the series that are active now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TierEstimate {
    pub namespace: String,
    pub resolution: String,
    /// The time that `bytes` is for: the tier's retention, or a year if it has none.
    pub period: String,
    pub bytes: u64,
}

/// A change to one setting of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SettingChange {
    pub namespace: String,
    pub setting: String,
    /// The old value.
    pub from: String,
    /// The new value.
    pub to: String,
    /// Whether the change removes samples.
    pub removes: bool,
}

/// Samples that a shorter retention hides.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hidden {
    #[serde(flatten)]
    pub amount: Amount,
    /// Node uptime after which the hidden samples are permanently removed.
    pub removed_after: String,
    /// Whether summaries will replace the samples, which stay visible until then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_downsampled: bool,
    /// The same for rollups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_up: bool,
}

/// The response of `DELETE /api/v1/admin/namespaces/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceDeleted {
    /// Always true.
    pub deleted: bool,
}

/// The request and the response of `/api/v1/admin/tenancy`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Tenancy {
    /// The meaning of the header `X-Scope-OrgID`: `off`, `known` or `auto`.
    pub mode: String,
    /// Confirms that `off` sends the requests of all tenants to `default`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub merge: bool,
}
