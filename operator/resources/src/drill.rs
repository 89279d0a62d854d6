//! The `SarsenDrill` resource, which describes a deliberate failure and records its results.

#![expect(clippy::duplicated_attributes, reason = "columns of one type")]

use super::Span;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of runs kept in the status.
pub const RUNS_MAX: usize = 10;

/// The failure to simulate, and its schedule.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "sarsen.dev",
    version = "v1alpha1",
    kind = "SarsenDrill",
    plural = "sarsendrills",
    namespaced,
    status = "DrillStatus",
    derive = "PartialEq",
    doc = "Simulates the loss of a node or a zone of a Sarsen database, once or on a schedule, and reports how the database recovered.",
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
    validation = Rule::new("self.lose == 'Zone' || !has(self.duration)").message("duration applies only to lose: Zone, because a lost node is replaced and does not return"),
)]
#[serde(rename_all = "camelCase")]
pub struct DrillSpec {
    /// Name of the target SarsenCluster, in the same namespace. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed: create another SarsenDrill"))]
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,

    /// `Node` permanently loses one instance and its volume. `Zone` temporarily stops all instances of a group.
    pub lose: Lose,

    /// The group to disrupt. By default, each run uses the next group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 15))]
    pub group: Option<String>,

    /// Cron schedule with five fields, in UTC, such as `0 10 * * TUE`. Without it, the drill runs once when the cluster is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = r"^[0-9A-Za-z*/,-]{1,40}( [0-9A-Za-z*/,-]{1,40}){4}$"))]
    pub schedule: Option<String>,

    /// Prevents new runs from starting.
    #[serde(default)]
    pub suspend: bool,

    /// Duration of a zone outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<Span>,

    /// Time allowed to restore all copies, counted from the loss of a node or the return of a zone. The default is 2 hours, and 4 more for each TB on the fullest node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Span>,

    /// The time range whose samples are compared before and after a run.
    #[serde(default)]
    pub check: Check,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Lose {
    #[default]
    Node,
    Zone,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Check {
    /// Age of the end of the range when the run starts. Samples written into the range during the run fail the check.
    pub age: Span,
    /// Length of the range. Every node reads all samples in it.
    pub span: Span,
}

impl Default for Check {
    fn default() -> Check {
        Check { age: Span::hours(3), span: Span::hours(1) }
    }
}

/// The results of the drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrillStatus {
    /// The `metadata.generation` that this status describes.
    pub observed_generation: i64,
    /// Time of the next scheduled run (RFC 3339).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next: String,
    /// The most recent runs, newest first.
    pub runs: Vec<DrillRun>,
    /// The `Passed` condition, which reports the result of the latest run.
    #[schemars(schema_with = "super::status::conditions")]
    pub conditions: Vec<Condition>,
}

impl DrillStatus {
    pub fn is_running(&self) -> bool {
        self.runs.first().is_some_and(|run| run.result == DrillResult::Running)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrillRun {
    /// Outcome of the run. Interrupted means that an unrelated failure or a user ended it, and Skipped that it never started.
    pub result: DrillResult,
    /// Machine-readable reason for the result.
    pub reason: String,
    /// Human-readable explanation of the result.
    pub message: String,
    /// The kind of failure that was simulated.
    pub lose: Lose,
    /// The group that was disrupted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The instances that were taken down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<String>,
    /// Start time (RFC 3339).
    pub began: String,
    /// Time at which the zone outage ends (RFC 3339).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub back: String,
    /// End time (RFC 3339).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ended: String,
    /// Seconds from the start until every shard was fully replicated again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_to_safety: Option<u64>,
    /// Lowest number of live copies of any shard during the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies_min: Option<u32>,
    /// Whether every shard kept a majority of its copies, so that writes and reads kept working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub had_majority: Option<bool>,
    /// Digests of the samples in the checked range. All copies agreed on each digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<DataCheck>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillResult {
    #[default]
    Running,
    Passed,
    Failed,
    Interrupted,
    Skipped,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataCheck {
    /// Start of the range (RFC 3339).
    pub from: String,
    /// End of the range (RFC 3339).
    pub to: String,
    /// Digest before the failure.
    pub before: String,
    /// Digest after recovery.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub after: String,
}
