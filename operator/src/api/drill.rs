//! The `SarsenDrill` resource, which describes a deliberate failure and records its results.

#![expect(clippy::duplicated_attributes, reason = "columns of one type")]

use super::Span;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of runs kept in the status.
pub const RUNS_MAX: usize = 10;

/// Loses a node or a zone of a database on purpose, and reports how the database took it.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "sarsen.dev",
    version = "v1alpha1",
    kind = "SarsenDrill",
    plural = "sarsendrills",
    namespaced,
    status = "DrillStatus",
    derive = "PartialEq",
    doc = "Loses a node or a zone of a Sarsen database on purpose, once or on a schedule, and reports how the database took it.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Lose", type_ = "string", json_path = ".spec.lose"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(
        name = "Passed",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Passed')].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Passed')].reason"
    ),
    printcolumn(
        name = "Safe after",
        type_ = "integer",
        json_path = ".status.runs[0].secondsToSafety",
        description = "Seconds until every shard had all its copies again, in the latest run"
    ),
    printcolumn(name = "Last", type_ = "date", json_path = ".status.runs[0].began"),
    printcolumn(name = "Next", type_ = "string", json_path = ".status.next", priority = 1),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Passed')].message",
        priority = 1
    )
)]
#[x_kube(
    validation = Rule::new("self.lose == 'Zone' || !has(self.duration)").message("duration is for a zone: a node that is lost does not come back"),
)]
#[serde(rename_all = "camelCase")]
pub struct DrillSpec {
    /// The `SarsenCluster` in the same Kubernetes namespace.
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed: make another SarsenDrill"))]
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,

    /// What is lost: `Node`, one instance with its volume, or `Zone`, all instances of a group for a while.
    pub lose: Lose,

    /// The group that it is lost in. Another one each time if it is left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 15))]
    pub group: Option<String>,

    /// When, in the five fields of cron, in UTC: `0 10 * * TUE`. Once if it is left out, as soon as everything is well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = r"^[0-9A-Za-z*/,-]{1,40}( [0-9A-Za-z*/,-]{1,40}){4}$"))]
    pub schedule: Option<String>,

    /// No run begins while this is true.
    #[serde(default)]
    pub suspend: bool,

    /// How long a zone is away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<Span>,

    /// A run has failed if shards lack copies for so long, counted from the loss of a node or the return of a zone.
    #[serde(default = "default_deadline")]
    pub deadline: Span,

    /// The samples that are compared before and after.
    #[serde(default)]
    pub check: Check,
}

/// What is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Lose {
    /// One instance, for ever, with its volume.
    #[default]
    Node,
    /// All instances of a group, for a while. They keep their volumes.
    Zone,
}

impl fmt::Display for Lose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lose::Node => "Node",
            Lose::Zone => "Zone",
        })
    }
}

/// A range of the past to which nothing is written any more.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Check {
    /// How long before the run the range ends. Samples that arrive later than that fail the check.
    pub age: Span,
    /// How long the range is. Every node reads all of it.
    pub span: Span,
}

impl Default for Check {
    fn default() -> Check {
        Check { age: Span::hours(3), span: Span::hours(1) }
    }
}

/// How the database took it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrillStatus {
    /// The specification that this is about.
    pub observed_generation: i64,
    /// When the next run is due (RFC 3339).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next: String,
    /// The latest runs, the last one first.
    pub runs: Vec<DrillRun>,
    /// `Passed`.
    #[schemars(schema_with = "super::status::conditions")]
    pub conditions: Vec<Condition>,
}

/// One run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrillRun {
    /// What became of it.
    pub result: DrillResult,
    /// Why, in a word.
    pub reason: String,
    /// Why, in a sentence.
    pub message: String,
    /// What was lost.
    pub lose: Lose,
    /// The group that it was lost in.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The instances that were lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<String>,
    /// When it began (RFC 3339).
    pub began: String,
    /// When a zone comes back.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub back: String,
    /// When it ended.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ended: String,
    /// Seconds from its beginning until every shard had all its copies again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_to_safety: Option<u64>,
    /// The smallest number of live copies that a shard had meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies_min: Option<u32>,
    /// Every shard had a majority of its copies all the time, so that writes and reads worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub had_majority: Option<bool>,
    /// The data check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<DataCheck>,
}

/// What became of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillResult {
    /// It is at work.
    #[default]
    Running,
    /// The database healed in time, had a majority all the time, and lost nothing.
    Passed,
    /// It did not.
    Failed,
    /// Something else went wrong meanwhile, and what was taken was given back.
    Interrupted,
    /// It did not begin.
    Skipped,
}

/// A digest of all samples of a range, which all copies had in common.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataCheck {
    /// Where the range begins (RFC 3339).
    pub from: String,
    /// Where it ends.
    pub to: String,
    /// The digest before the loss.
    pub before: String,
    /// The digest after it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub after: String,
}

fn default_deadline() -> Span {
    Span::hours(2)
}
