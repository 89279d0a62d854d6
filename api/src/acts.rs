//! The record of what administrators have done.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A request that needs the role `admin`, and has changed something. It contains no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Act {
    /// Time at which the request succeeded, in Unix milliseconds.
    pub time_ms: u64,
    /// The name of the user, token or certificate. Null for an anonymous client.
    pub user: Option<String>,
    /// The client's IP address.
    pub address: String,
    /// Id of the node that got the request.
    pub node: String,
    /// The method and the route, such as `DELETE /api/v1/admin/namespaces/{name}`.
    pub route: String,
    /// The namespace that the request addressed, if its route has one.
    pub namespace: Option<String>,
    /// The effect of the request.
    pub changes: String,
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match &self.user {
            Some(user) => write!(f, "`{user}` at {}", self.address)?,
            None => write!(f, "an anonymous client at {}", self.address)?,
        }
        write!(f, ": {}", self.changes)?;
        self.namespace.iter().try_for_each(|namespace| write!(f, " in `{namespace}`"))
    }
}
