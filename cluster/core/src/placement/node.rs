//! Inputs to placement: nodes, failure domains and the policy.

use super::error::Error;
use std::fmt;
use std::num::{NonZeroU8, NonZeroU32};
use std::str::FromStr;
use std::sync::Arc;

/// A node's id, generated once and stored in its data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u128);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{self}")
    }
}

/// A failure domain path, from the widest level to the narrowest, such as `eu/zone-a/rack-3`.
///
/// Paths may differ in depth. A node with an empty path has an unknown location and is assumed to fail independently.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Domain(Arc<[String]>);

impl Domain {
    /// Maximum length of a path, in bytes. Paths appear in messages and logs.
    pub const BYTES_MAX: usize = 255;

    /// Returns the path segments, widest first.
    pub fn segments(&self) -> &[String] {
        &self.0
    }

    pub(super) fn from_segments(segments: &[String]) -> Self {
        Self(segments.into())
    }

    /// Returns the number of leading segments that two paths share. A higher number means that the domains are closer.
    pub fn common_depth(&self, other: &Self) -> usize {
        self.0.iter().zip(other.segments()).take_while(|(a, b)| a == b).count()
    }
}

impl FromStr for Domain {
    type Err = Error;

    fn from_str(path: &str) -> Result<Self, Error> {
        let bad = |why| Error::Domain { path: path.to_owned(), why };
        if path.len() > Self::BYTES_MAX {
            return Err(bad("is longer than 255 bytes"));
        }
        if path.is_empty() {
            return Ok(Self::default());
        }
        let segments: Vec<String> = path.split('/').map(str::to_owned).collect();
        if segments.iter().any(String::is_empty) {
            return Err(bad("has an empty name"));
        }
        if path.chars().any(|c| c.is_control() || c.is_whitespace()) {
            return Err(bad("has a space or a control character"));
        }
        Ok(Self(segments.into()))
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("/"))
    }
}

impl fmt::Debug for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A node's state for the purpose of placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeState {
    /// A member that is not ready for replicas and is assigned none.
    Joining,
    /// Holds replicas and accepts new ones.
    Up,
    /// Temporarily unreachable. Keeps its share, so that a restart moves no data, but its replicas are not live.
    Away,
    /// Being emptied. Its replicas count as live until they have moved.
    Draining,
    /// Unreachable for so long that its replicas are rebuilt elsewhere. Has no share until it returns.
    Lost,
    /// Permanently removed, together with its replicas.
    Gone,
}

impl NodeState {
    /// Returns whether a node in this state is assigned a share of the replicas.
    pub fn has_share(self) -> bool {
        matches!(self, Self::Up | Self::Away)
    }

    /// Returns whether replicas on a node in this state are currently readable.
    pub fn is_live(self) -> bool {
        matches!(self, Self::Up | Self::Draining)
    }
}

/// A cluster member, reduced to the properties that placement needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: NodeId,
    pub domain: Domain,
    /// Relative capacity, in any unit common to all nodes (such as GiB of disk). Use `Draining` to empty a node.
    pub capacity: NonZeroU32,
    pub state: NodeState,
}

/// The parameters that a placement must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Number of replicas per shard.
    pub replication_factor: NonZeroU8,
    /// Number of shards: a power of two, at most 65,536, fixed when the cluster is created.
    pub shards: u32,
}

impl Policy {
    pub(super) fn check(self) -> Result<Self, Error> {
        match self.shards.is_power_of_two() && self.shards <= 1 << 16 {
            true => Ok(self),
            false => Err(Error::ShardCount { got: self.shards }),
        }
    }
}
