//! Cardinality statistics: the metrics and labels with the most series.

use serde::{Deserialize, Serialize};

/// The response of `/api/v1/status/cardinality`. Counts cover one hour; `*_before` counts cover the same hour a day earlier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Cardinality {
    /// Number of matching series.
    pub series: u64,
    /// Number of matching series a day earlier.
    pub series_before: u64,
    /// The metrics with the most series.
    pub metrics: Vec<MetricCount>,
    /// The metrics that gained the most series.
    pub growing: Vec<MetricCount>,
    /// The labels with the most values.
    pub labels: Vec<LabelCount>,
    /// The label-value pairs with the most series.
    pub pairs: Vec<PairCount>,
}

/// The series count of one metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MetricCount {
    pub name: String,
    pub series: u64,
    /// Number of series a day earlier.
    pub series_before: u64,
}

/// One label's contribution to cardinality.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LabelCount {
    pub name: String,
    /// Number of distinct values.
    pub values: u64,
    /// Number of distinct values a day earlier.
    pub values_before: u64,
    /// Number of series that have the label.
    pub series: u64,
    /// Number of matching series that would remain if the label were dropped.
    pub series_without: u64,
    /// Whether queries have used the label lately, or its series cannot be added, like those of `le`.
    pub is_needed: bool,
}

/// The series count of one label-value pair.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PairCount {
    pub name: String,
    pub value: String,
    pub series: u64,
    /// Number of series a day earlier.
    pub series_before: u64,
}
