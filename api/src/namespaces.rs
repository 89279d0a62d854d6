//! Namespaces and their settings. Values use the syntax of the configuration file.

use crate::Amount;
use serde::{Deserialize, Serialize};

/// An item of `GET /api/v1/admin/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Namespace {
    pub name: String,
    /// `forever`, or a duration.
    #[serde(default)]
    pub retention: String,
    /// `fsync` or `interval`.
    #[serde(default)]
    pub durability: String,
    /// `one`, `majority` or `all`.
    #[serde(default)]
    pub write_consistency: String,
    /// `one`, `majority` or `all`.
    #[serde(default)]
    pub read_consistency: String,
}

/// The response of `POST /api/v1/admin/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceChanges {
    /// False for a dry run.
    pub applied: bool,
    pub changes: Vec<SettingChange>,
    /// The samples on this node that a shorter retention hides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hides: Option<Hidden>,
}

/// A change to one setting of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SettingChange {
    pub namespace: String,
    pub setting: String,
    /// The old value.
    pub from: String,
    /// The new value.
    pub to: String,
    /// Whether the change removes samples.
    pub removes: bool,
}

/// Samples that a shorter retention hides.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hidden {
    #[serde(flatten)]
    pub amount: Amount,
    /// Node uptime after which the hidden samples are permanently removed.
    pub removed_after: String,
}

/// The response of `DELETE /api/v1/admin/namespaces/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceDeleted {
    /// Always true.
    pub deleted: bool,
}
