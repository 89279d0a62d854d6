//! Which metrics and labels make the most series.

use serde::{Deserialize, Serialize};

/// `/api/v1/status/cardinality`: the series of one hour, and of the same hour a day earlier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Cardinality {
    /// All series that match.
    pub series: u64,
    /// The same a day earlier.
    pub series_before: u64,
    /// The metrics with the most series.
    pub metrics: Vec<MetricCount>,
    /// The metrics that gained the most series.
    pub growing: Vec<MetricCount>,
    /// The labels with the most values.
    pub labels: Vec<LabelCount>,
    /// The pairs of label and value with the most series.
    pub pairs: Vec<PairCount>,
}

/// The series of one metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MetricCount {
    /// The metric.
    pub name: String,
    /// Its series.
    pub series: u64,
    /// The same a day earlier.
    pub series_before: u64,
}

/// What one label costs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LabelCount {
    /// The label.
    pub name: String,
    /// Its distinct values.
    pub values: u64,
    /// The same a day earlier.
    pub values_before: u64,
    /// Series that have it.
    pub series: u64,
    /// What would be left of all matching series if the label were dropped.
    pub series_without: u64,
}

/// The series with one value of a label.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PairCount {
    /// The label.
    pub name: String,
    /// The value.
    pub value: String,
    /// Series that have it.
    pub series: u64,
    /// The same a day earlier.
    pub series_before: u64,
}
