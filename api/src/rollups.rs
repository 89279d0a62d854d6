//! Rollups across series.

use serde::{Deserialize, Serialize};

/// One rule of the setting `rollups`. It has either `without` or `by`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RollupRule {
    /// A regular expression for metric names.
    pub metrics: String,
    /// The labels to drop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without: Option<Vec<String>>,
    /// The labels to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Vec<String>>,
    /// The default is `1m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<String>,
    /// The age from which raw samples are replaced. The default is `forever`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_raw: Option<String>,
}

/// The time in which a rollup has replaced raw samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RolledUp {
    /// The rule, as in `istio_.* without (pod)`.
    pub rule: String,
    pub interval: String,
    pub after: String,
    /// The horizon.
    pub until: String,
    /// Whether the rule has been changed or removed since.
    pub is_former: bool,
}

/// The effect that a rollup rule would have, by the most recent series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RollupPreview {
    pub namespace: String,
    /// The rule, as in `istio_.* without (pod)`.
    pub rule: String,
    pub metrics: u64,
    pub series: u64,
    pub groups: u64,
    /// Estimated size of one day in one copy, as raw samples and as groups.
    pub bytes_before: u64,
    pub bytes_after: u64,
    /// The recording and alerting rules that would fail, because they need replaced samples.
    pub failing_rules: Vec<String>,
    /// The recent queries that would have no data behind the horizon.
    pub unanswered_queries: Vec<String>,
    pub warnings: Vec<String>,
}

/// A rollup that would shrink a metric to a tenth of its series or less.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RollupSuggestion {
    pub metric: String,
    pub without: Vec<String>,
    /// Number of series in the last hour, and of their groups.
    pub series: u64,
    pub groups: u64,
}
