//! Namespaces and their settings. Values are written as in the configuration.

use crate::Amount;
use serde::{Deserialize, Serialize};

/// An item of `GET /api/v1/admin/namespaces`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Namespace {
    /// Its name.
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

/// `POST /api/v1/admin/namespaces`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceChanges {
    /// False for a dry run.
    pub applied: bool,
    /// The settings that differ.
    pub changes: Vec<SettingChange>,
    /// What a shorter retention hides on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hides: Option<Hidden>,
}

/// One setting that changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SettingChange {
    /// The namespace.
    pub namespace: String,
    /// The setting.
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
    /// How many they are.
    #[serde(flatten)]
    pub amount: Amount,
    /// The running time after which they are removed for good.
    pub removed_after: String,
}

/// `DELETE /api/v1/admin/namespaces/{name}`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceDeleted {
    /// Always true.
    pub deleted: bool,
}
