//! The autopilot, which makes the copies of lost nodes anew.

use serde::{Deserialize, Serialize};

/// `/api/v1/admin/cluster/autopilot`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Autopilot {
    /// Whether it is paused.
    pub paused: bool,
    /// Set while an outside program heals the cluster instead.
    pub lease: Option<Lease>,
    /// Why a node that has been away for too long is not taken for lost.
    pub held: Option<String>,
}

/// The right of an outside program to heal the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Lease {
    /// The program's name.
    pub holder: String,
    /// Seconds that the lease lasts after each renewal.
    pub ttl_s: u64,
}

/// The body of `POST /api/v1/admin/cluster/autopilot`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// Whether to stop taking nodes for lost.
    pub paused: bool,
}

/// The body of `POST /api/v1/admin/cluster/lease`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// The program's name.
    pub holder: String,
    /// Seconds that the lease lasts; 0 gives it up.
    pub ttl_s: u64,
}
