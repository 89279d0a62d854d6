//! The cold tier, which keeps the values of old blocks in a bucket or a folder.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The response of `GET /api/v1/admin/cold`. Sizes are those of one copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ColdTier {
    /// The location of new objects. Null while the tier is off.
    pub location: Option<String>,
    /// The age at which blocks go cold, such as `30d`. Null while the tier is off.
    pub after: Option<String>,
    /// Earlier locations that still have objects, and those of the original of a fork.
    pub other_locations: BTreeSet<String>,
    /// The objects whose grace period is over, so that the nodes keep only their index.
    pub stored: ColdAmount,
    /// The objects that are being uploaded or verified, or wait for the grace period. The nodes still have their blocks.
    pub leaving: ColdAmount,
    /// The objects whose blocks return to the nodes.
    pub returning: ColdAmount,
    /// The objects that are no longer needed, and are deleted after the grace period.
    pub released: ColdAmount,
    /// The missing and corrupt objects, up to 1,000.
    pub faults: Vec<ColdFault>,
    /// The reason why the asked node cannot use a location or move blocks, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Grows with each change of an object.
    pub revision: u64,
}

/// The total of some objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ColdAmount {
    pub objects: u64,
    pub bytes: u64,
    /// The first and last time that the objects cover, in Unix milliseconds.
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
}

/// An object that cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ColdFault {
    /// The full name, with the location.
    pub object: String,
    /// The predicate of a sentence about the object, such as `is missing`.
    pub fault: String,
    pub shard: u16,
    /// The first and last time that the object covers, in Unix milliseconds.
    pub from_ms: i64,
    pub to_ms: i64,
}

/// The body of `POST /api/v1/admin/cold/set`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetCold {
    /// A folder that all nodes share, or a bucket with a path. Defaults to the current location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The age at which blocks go cold. Defaults to the current one, or to `30d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Try the location from every node, and change nothing.
    pub dry_run: bool,
}

/// The body of `POST /api/v1/admin/cold/off`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TurnColdOff {
    pub dry_run: bool,
}

/// The response of `POST /api/v1/admin/cold/set` and `off`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColdChange {
    /// The settings afterwards, also in a dry run.
    pub location: Option<String>,
    pub after: Option<String>,
    /// Size of one copy of the blocks that move because of the change.
    pub bytes: u64,
    /// Number of nodes that have written, read and deleted an object at the location.
    pub nodes_tried: u32,
    pub warnings: Vec<String>,
}

/// The body of `POST /api/v1/admin/cold/discard`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiscardCold {
    /// The `revision` of the status that has listed the faults. Later faults are spared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}
