//! The settings of the cold tier, and the catalogue of its objects.
//!
//! A [`Period`] has the objects of one shard and time. Each change names the revision that it has seen, so of two nodes
//! that act on a period, one is refused.
//!
//! ```text
//! Uploading ─▶ Uploaded ─ another node reads it back ─▶ Stored ─▶ Retired ─ no replica has a stub ─▶ Released ─▶ Deleting
//!     └───────────┴────────────────────── abandoned ────────────────────────────────────────────────────▲
//! ```
//!
//! Invariants:
//! * An object is in the catalogue before it is written, and until it is deleted. Nothing needs a listing.
//! * Stubs are made only of a period that has been stored for the grace period.
//! * Objects are deleted only from an own store, after their period has been released for the grace period.
//! * An upload overlaps no period of its shard that is not released.
//! * The grace period is counted in running time of leaders, so no wrong clock shortens it.

mod change;
#[cfg(test)]
mod tests;

pub use change::{Adopt, Change, Event, Fault, Set, Tick};

use crate::wire::{Id, Shared};
use model::{Digest, Shard, TimeRange};
use prost::{Enumeration, Message};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Cold {
    /// Every location that was set. Periods refer to their positions.
    #[prost(message, repeated, tag = "1")]
    pub stores: Vec<Store>,
    /// `None` in a fork, which leaves its cold blocks as they are until it is set.
    #[prost(message, optional, tag = "2")]
    pub setting: Option<Setting>,
    /// The running time that leaders have counted while a period was waiting.
    #[prost(uint64, tag = "3")]
    pub clock_ms: u64,
    /// Number of changes of periods. It provides their ids and revisions.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
    #[prost(btree_map = "uint32, message", tag = "5")]
    shards: BTreeMap<u32, Shared<Periods>>,
}

/// The folder of one cluster at a location.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Store {
    /// The random name of the folder.
    #[prost(message, required, tag = "1")]
    pub owner: Id,
    #[prost(string, tag = "2")]
    pub location: String,
    /// False if it belongs to the original of a fork.
    #[prost(bool, tag = "3")]
    pub is_own: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Setting {
    /// The store of new objects, or `None` if the tier is off.
    #[prost(uint32, optional, tag = "1")]
    pub store: Option<u32>,
    /// Age at which blocks go cold.
    #[prost(uint64, tag = "2")]
    pub after_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Periods {
    #[prost(btree_map = "uint64, message", tag = "1")]
    by_id: BTreeMap<u64, Period>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum Stage {
    Uploading = 0,
    Uploaded = 1,
    Stored = 2,
    /// The replicas turn their stubs into local blocks.
    Retired = 3,
    Released = 4,
    /// The objects may be gone.
    Deleting = 5,
}

/// The objects of one shard and time.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Period {
    #[prost(sint64, tag = "1")]
    pub min: i64,
    #[prost(sint64, tag = "2")]
    pub max: i64,
    /// A position in [`Cold::stores`].
    #[prost(uint32, tag = "3")]
    pub store: u32,
    #[prost(enumeration = "Stage", tag = "4")]
    pub stage: i32,
    #[prost(uint64, tag = "5")]
    pub revision: u64,
    /// The [`Cold::clock_ms`] at which the grace period of the stage ends.
    #[prost(uint64, tag = "6")]
    pub due_ms: u64,
    #[prost(message, required, tag = "7")]
    pub uploader: Id,
    #[prost(message, repeated, tag = "8")]
    pub objects: Vec<Object>,
    /// Whether a user may have deleted samples of the objects. Only stubs know which.
    #[prost(bool, tag = "9")]
    pub has_deletions: bool,
    /// Whether a loss was accepted since the upload, so that the objects may have samples that no replica has.
    #[prost(bool, tag = "10")]
    pub was_lost: bool,
    /// Whether a user has asked to remove deleted samples from all files.
    #[prost(bool, tag = "11")]
    pub needs_cleaning: bool,
}

/// A block file in a store.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Object {
    /// Random, so that no upload reuses the name of an object that is being deleted.
    #[prost(message, required, tag = "1")]
    pub key: Id,
    /// Id of the uploader's block.
    #[prost(message, required, tag = "2")]
    pub block: Id,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Zero if the object was adopted.
    #[prost(message, required, tag = "4")]
    pub digest: Id,
    /// The predicate of a sentence about the object, such as "is missing", or empty.
    #[prost(string, tag = "5")]
    pub fault: String,
    /// Whether an administrator has given up its samples.
    #[prost(bool, tag = "6")]
    pub is_discarded: bool,
}

impl Object {
    pub fn digest(&self) -> Digest {
        Digest(self.digest.get())
    }

    pub fn has_fault(&self) -> bool {
        !self.fault.is_empty()
    }
}

impl Period {
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.min, self.max)
    }

    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|object| object.bytes).sum()
    }

    /// Returns whether replicas may have stubs of the objects.
    pub fn is_in_use(&self) -> bool {
        matches!(self.stage(), Stage::Stored | Stage::Retired)
    }
}

impl Cold {
    /// Returns the periods of a shard, each with its id.
    pub fn periods_of(&self, shard: Shard) -> impl Iterator<Item = (u64, &Period)> {
        let periods = self.shards.get(&shard.0.into());
        periods.into_iter().flat_map(|periods| &periods.by_id).map(|(id, period)| (*id, period))
    }

    pub fn period(&self, shard: Shard, id: u64) -> Option<&Period> {
        self.shards.get(&shard.0.into())?.by_id.get(&id)
    }

    pub fn periods(&self) -> impl Iterator<Item = (Shard, &Period)> {
        let all = self.shards.iter();
        all.flat_map(|(shard, periods)| periods.by_id.values().map(|period| (Shard(*shard as u16), period)))
    }

    /// Returns the object with a key, and its period with its id.
    pub fn find(&self, shard: Shard, key: u128) -> Option<(u64, &Period, &Object)> {
        self.periods_of(shard).find_map(|(id, period)| {
            Some((id, period, period.objects.iter().find(|object| object.key.get() == key)?))
        })
    }

    /// Returns whether `range` overlaps a period that is not released.
    pub fn covers(&self, shard: Shard, range: TimeRange) -> bool {
        self.periods_of(shard)
            .any(|(_, period)| period.stage() < Stage::Released && period.range().overlaps(&range))
    }

    pub fn store_of(&self, period: &Period) -> &Store {
        &self.stores[period.store as usize]
    }

    /// Returns the store of new objects, unless the tier is off.
    pub fn current(&self) -> Option<&Store> {
        self.stores.get(self.setting?.store? as usize)
    }

    /// Returns the age at which blocks go cold, unless the tier is off.
    pub fn after_ms(&self) -> Option<i64> {
        self.current().and(self.setting).map(|setting| setting.after_ms as i64)
    }

    /// Returns whether the grace period of a period's stage is over.
    pub fn is_due(&self, period: &Period) -> bool {
        self.clock_ms >= period.due_ms
    }

    /// Returns whether replicas may have stubs.
    pub fn is_in_use(&self) -> bool {
        self.periods().any(|(_, period)| period.is_in_use())
    }

    /// Returns the size of the objects that replicas read instead of local blocks.
    pub fn bytes_in_use(&self) -> u64 {
        let used = self.periods().filter(|(_, period)| period.is_in_use() && self.is_due(period));
        used.map(|(_, period)| period.bytes()).sum()
    }

    /// Returns the missing and corrupt objects that are still needed, each with its shard and period.
    pub fn faults(&self) -> impl Iterator<Item = (Shard, &Period, &Object)> {
        self.periods().filter(|(_, period)| period.is_in_use()).flat_map(|(shard, period)| {
            let faulty = period.objects.iter().filter(|object| object.has_fault() && !object.is_discarded);
            faulty.map(move |object| (shard, period, object))
        })
    }

    /// Returns the full name of an object.
    pub fn url(&self, shard: Shard, period: &Period, object: &Object) -> String {
        let Store { owner, location, .. } = self.store_of(period);
        format!("{location}/{:032x}/{}/{:032x}.block", owner.get(), shard.0, object.key.get())
    }

    /// Describes the [faults](Cold::faults), if there are any.
    pub fn describe_faults(&self) -> Option<String> {
        let mut faults = self.faults();
        let (shard, period, object) = faults.next()?;
        let more = match faults.count() {
            0 => String::new(),
            count => format!(", and {count} more cannot be read"),
        };
        Some(format!(
            "the cold object {} {}{more}; queries that need it fail. Put it back or restore a backup; \
             `sarsen cold status` lists the objects, and `sarsen cold discard` gives them up",
            self.url(shard, period, object),
            object.fault
        ))
    }
}
