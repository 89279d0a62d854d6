//! `spec.backup` and `spec.restoreFrom` of a `SarsenCluster`.

use super::Span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bucket and a path, in the spelling in which the database reports them.
pub(super) const LOCATION: &str = r"^(s3|gs|az)://[-._a-zA-Z0-9]+(/[-._a-zA-Z0-9]+)*$";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. The credentials come from `podTemplate.env`.
    #[schemars(length(max = 1000), regex(pattern = LOCATION))]
    pub location: String,

    /// Interval between backups.
    #[serde(default = "default_interval")]
    pub every: Span,

    /// Number of backups to keep. The default is all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub keep: Option<u32>,

    /// Upload limit for each node, in MiB per second. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub mebibytes_per_second: Option<u32>,
}

fn default_interval() -> Span {
    Span::hours(24)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreFrom {
    /// The location of the backup, as in `backup.location`.
    #[schemars(length(max = 1000), regex(pattern = LOCATION))]
    pub location: String,

    /// Name of the backup. The default is the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub backup: Option<String>,
}
