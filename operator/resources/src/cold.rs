//! `spec.cold` of a `SarsenCluster`.

use super::Span;
use super::backup::LOCATION;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// CEL rule: a duration is at least two hours. CEL's own durations have no days.
const TWO_HOURS_OR_MORE: &str =
    "self.contains('d') ? self.matches('[1-9][0-9]*d') : duration(self) >= duration('2h')";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct Cold {
    /// s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. The credentials and the key are those of backups.
    #[schemars(length(max = 1000), regex(pattern = LOCATION))]
    pub location: String,

    /// Age at which blocks go cold. At least 2h.
    #[serde(default = "default_age")]
    #[x_kube(validation = Rule::new(TWO_HOURS_OR_MORE).message("cold.after must be at least 2h, such as 30d"))]
    pub after: Span,
}

fn default_age() -> Span {
    Span::hours(30 * 24)
}
