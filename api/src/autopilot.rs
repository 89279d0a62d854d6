//! The autopilot, which rebuilds the copies of lost nodes.

use serde::{Deserialize, Serialize};

/// The response of `/api/v1/admin/cluster/autopilot`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Autopilot {
    pub paused: bool,
    /// Set while an external program, such as the operator, heals the cluster instead.
    pub lease: Option<Lease>,
    /// The reason that a node past its grace period is not declared lost.
    pub held: Option<String>,
}

/// An external program's exclusive right to heal the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Lease {
    /// Name of the program that holds the lease.
    pub holder: String,
    /// Lifetime of the lease after each renewal, in seconds.
    pub ttl_s: u64,
}

/// The body of `POST /api/v1/admin/cluster/autopilot`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// Whether to stop declaring nodes lost.
    pub paused: bool,
}

/// The body of `POST /api/v1/admin/cluster/lease`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// Name of the program that requests the lease.
    pub holder: String,
    /// Lifetime of the lease in seconds. 0 releases it.
    pub ttl_s: u64,
}
