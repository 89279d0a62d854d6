//! The `SarsenNamespace` resource, which holds the settings of a database namespace.

#![expect(clippy::duplicated_attributes, reason = "columns of one type")]

use super::DeletePolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The desired settings. Omitted settings keep their current values.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "sarsen.dev",
    version = "v1alpha1",
    kind = "SarsenNamespace",
    plural = "sarsennamespaces",
    namespaced,
    status = "NamespaceStatus",
    derive = "PartialEq",
    doc = "The settings of a namespace of a Sarsen database. Deleting this object keeps the data, unless deletionPolicy is Delete.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Namespace", type_ = "string", json_path = ".spec.name"),
    printcolumn(name = "Retention", type_ = "string", json_path = ".spec.retention"),
    printcolumn(
        name = "Applied",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Applied')].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceSpec {
    /// Name of the SarsenCluster, in the same Kubernetes namespace. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed: create another SarsenNamespace"))]
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,

    /// Name of the namespace in the database. Immutable.
    #[serde(default = "default_name")]
    #[x_kube(validation = Rule::new("self == oldSelf").message("name cannot be changed: create another SarsenNamespace"))]
    #[schemars(length(min = 1, max = 63))]
    pub name: String,

    /// How long samples are kept: a duration such as `90d`, or `forever`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^(forever|([0-9]{1,9}(ms|s|m|h|d|w|y))+)$"))]
    pub retention: Option<String>,

    /// `fsync` acknowledges a write once it is on disk. `interval` acknowledges it earlier, and syncs periodically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["fsync", "interval"]))]
    pub durability: Option<String>,

    /// Number of copies that a query reads: `majority`, `all` or `one`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["majority", "all", "one"]))]
    pub read_consistency: Option<String>,

    /// Number of copies that must acknowledge a write: `majority`, `all` or `one`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["majority", "all", "one"]))]
    pub write_consistency: Option<String>,

    /// Selectors with shorter retentions, in the syntax of `sarsen ns apply`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65536))]
    pub retention_rules: Option<String>,

    /// Resolutions of summaries with their retentions, such as `5m:1y,1h:5y`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub downsample: Option<String>,

    /// Rollup rules, which replace old samples with aggregates across series, as the text of a YAML list, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65536))]
    pub rollups: Option<String>,

    /// Maximum number of active series, or 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 2147483647))]
    pub series_max: Option<u32>,

    /// Maximum rate of written samples, or 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 2147483647))]
    pub samples_per_second_max: Option<u32>,

    /// Maximum number of concurrent queries, or 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 2147483647))]
    pub query_concurrency_max: Option<u32>,

    /// Maximum number of samples that one query holds, or 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 2147483647))]
    pub query_samples_max: Option<u32>,

    /// The label that names a replica of a sender, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub ha_replica_label: Option<String>,

    /// The labels that name a group of replicas, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub ha_group_labels: Option<String>,

    /// The interval in which reads return one sample, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub dedup_interval: Option<String>,

    /// The steps of Graphite's series by pattern, such as `stats.**:10s;carbon.**:1m`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16384))]
    pub graphite_steps: Option<String>,

    /// Relabelling rules for written series, as the text of a YAML list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65536))]
    pub write_relabel_configs: Option<String>,

    /// Label selector for the PrometheusRules to load. An empty one selects all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub rule_selector: Option<String>,

    /// Label selector for the Kubernetes namespaces of the PrometheusRules. An empty one selects all. The default is this object's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub rule_namespace_selector: Option<String>,

    /// Name of a Secret with tokens that reach only this namespace, under keys such as `write` and `read-grafana`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tokens_secret_name: Option<String>,

    /// Whether to Retain or Delete the database namespace when this object is deleted.
    #[serde(default)]
    pub deletion_policy: DeletePolicy,
}

/// The result of applying the settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NamespaceStatus {
    /// The `metadata.generation` that this status describes.
    pub observed_generation: i64,
    /// The `Applied` condition, which reports whether the settings are in effect.
    #[schemars(schema_with = "super::status::conditions")]
    pub conditions: Vec<Condition>,
}

fn default_name() -> String {
    "default".into()
}
