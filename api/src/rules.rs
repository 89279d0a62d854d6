//! Loading rule files, and evaluating them over past data.

use serde::{Deserialize, Serialize};

/// The response of `POST /api/v1/admin/rules`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleChanges {
    /// False after a dry run.
    pub applied: bool,
    pub changes: Vec<GroupChange>,
    /// The files that `skip_invalid` left as they were.
    pub skipped: Vec<SkippedFile>,
}

/// A rule group that is added, changed or deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupChange {
    pub file: String,
    pub group: String,
    /// The group as YAML before the change, unless it is new.
    pub from: Option<String>,
    /// The group as YAML after the change, unless it is deleted.
    pub to: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SkippedFile {
    pub file: String,
    pub error: String,
}

/// One element of the response of `POST /api/v1/admin/rules/backfill`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackfilledRule {
    pub group: String,
    pub name: String,
    pub is_alert: bool,
    /// Number of samples that a recording rule produced.
    pub samples: u64,
    /// Number of times that an alert of the rule would have begun to fire.
    pub firings: u64,
    /// The first of those firings.
    pub periods: Vec<FiringPeriod>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FiringPeriod {
    /// The alert's labels, as a selector.
    pub labels: String,
    /// Unix milliseconds.
    pub start_ms: i64,
    /// Missing if the alert still fired at the end of the range.
    pub end_ms: Option<i64>,
}
