//! Gaps: the shards and times in which acknowledged samples may be gone for good.
//!
//! A replica records a gap for its [`Damage`] once the other replicas have given what they have, without a proof that
//! this is everything. The gap *covers* the damage: the replica serves what is left, and every read of that time gets
//! a warning. Recording starts a new epoch, so a node that reads from the replica knows the gap too.
//!
//! ```text
//! damage ─▶ open ─┬─ the samples are back, or have expired ──────────────────────────▶ withdrawn
//!                 └─ an administrator accepts it ─▶ the replica drops its damage record ─▶ withdrawn
//! ```

use crate::layout;
use crate::placement::NodeId;
use crate::wire::Id;
use crate::wire::Plain;
use model::downsample::Resolution;
use model::{Damage, Lane, Shard, TimeRange};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of gaps. Further damage stays uncovered, so reads of it fail.
pub const GAPS_MAX: usize = 8192;
/// Maximum number of shards that a description names.
const NAMED_MAX: usize = 8;

/// The gaps of a cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Gaps {
    /// The last id assigned. Ids are never reused.
    #[prost(uint64, tag = "1")]
    pub given: u64,
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub all: BTreeMap<u64, Gap>,
}

/// The damage of one replica that no other replica can make up for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Gap {
    #[prost(message, required, tag = "1")]
    node: Id,
    /// The [`Damage::number`] on that node.
    #[prost(uint64, tag = "2")]
    damage: u64,
    #[prost(uint32, tag = "3")]
    shard: u32,
    #[prost(sint64, tag = "4")]
    min: i64,
    #[prost(sint64, tag = "5")]
    max: i64,
    #[prost(bool, tag = "6")]
    pub is_accepted: bool,
}

layout! {
    Gap as Plain: |gap, out| out.message(gap), |input| input.message();
}

/// Identifies the damage that a gap covers.
pub type Key = (NodeId, u64, u32, i64, i64);

impl Gap {
    pub fn new(node: NodeId, damage: &Damage) -> Gap {
        Gap {
            node: Id::of(&node),
            damage: damage.number,
            shard: damage.shard.0.into(),
            min: damage.range.min.0,
            max: damage.range.max.0,
            is_accepted: false,
        }
    }

    pub fn key(&self) -> Key {
        (self.node(), self.damage, self.shard, self.min, self.max)
    }

    pub fn node(&self) -> NodeId {
        self.node.node()
    }

    pub fn shard(&self) -> Shard {
        Shard(self.shard as u16)
    }

    /// Returns the timestamps of the rows that may be missing.
    pub fn rows(&self) -> TimeRange {
        TimeRange::new(self.min, self.max)
    }

    /// Returns the time that these rows describe, which differs from their timestamps for summaries.
    pub fn times(&self) -> TimeRange {
        let summarized = Resolution::all().filter_map(|resolution| resolution.times(self.rows()));
        match Lane::of(self.rows()) {
            Lane::Samples => self.rows(),
            Lane::Summaries => summarized.reduce(TimeRange::hull).unwrap_or(TimeRange::ALL),
        }
    }
}

/// Describes the extent of some gaps, if there are any: "in shards 1, 5 from … to …".
pub fn describe<'a>(gaps: impl Iterator<Item = &'a Gap>) -> Option<String> {
    let (shards, times): (BTreeSet<Shard>, Vec<TimeRange>) =
        gaps.map(|gap| (gap.shard(), gap.times())).unzip();
    let times = times.into_iter().reduce(TimeRange::hull)?;
    let names = Vec::from_iter(shards.iter().take(NAMED_MAX).map(|shard| shard.0.to_string())).join(", ");
    let shards = match shards.len() {
        1 => format!("shard {names}"),
        count if count <= NAMED_MAX => format!("shards {names}"),
        count => format!("shards {names} and {} more", count - NAMED_MAX),
    };
    let second = |ms: i64| jiff::Timestamp::from_second(ms.div_euclid(1000));
    Some(match (second(times.min.0), second(times.max.0.saturating_add(999))) {
        (Ok(from), Ok(to)) => format!("in {shards} from {from} to {to}"),
        _ => format!("in {shards} at any time"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_names_the_shards_and_the_time_of_samples_and_summaries() {
        let gap = |shard, range| {
            Gap::new(NodeId(1), &Damage { number: 0, shard: Shard(shard), range, what: String::new() })
        };
        let hours = TimeRange::new(7_200_000, 14_399_999);
        assert_eq!(describe([].iter()), None);
        assert_eq!(
            describe([gap(5, hours), gap(1, hours), gap(5, hours)].iter()).unwrap(),
            "in shards 1, 5 from 1970-01-01T02:00:00Z to 1970-01-01T04:00:00Z"
        );
        let all = Vec::from_iter((0..10).map(|shard| gap(shard, TimeRange::ALL)));
        assert_eq!(describe(all.iter()).unwrap(), "in shards 0, 1, 2, 3, 4, 5, 6, 7 and 2 more at any time");
        let summaries = gap(3, Resolution::all().next().unwrap().rows(hours));
        assert_eq!(
            describe([summaries].iter()).unwrap(),
            "in shard 3 from 1970-01-01T00:00:00Z to 1970-01-01T08:00:00Z"
        );
    }
}
