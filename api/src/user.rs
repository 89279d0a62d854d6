//! The identity of a client.

use serde::{Deserialize, Serialize};

/// The response of `GET /api/v1/status/user`: the sender of the request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct User {
    /// Name of the user, the token or the client certificate. Null for an anonymous client.
    pub name: Option<String>,
    /// The client's roles, out of `read`, `write` and `admin`. An admin has all three.
    pub roles: Vec<String>,
    /// The namespaces that the client's credentials or its request confine it to. Absent if there is no such limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
}
