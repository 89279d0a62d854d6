//! Digests of time ranges over all shards, which tell whether the result of an earlier read is still valid, or whether
//! summaries can replace the samples.
//!
//! They are fetched by a lookup ([`super::LookupKind::Digests`]), whose result is the union of the items of a quorum.
//! An item holds the digests of one shard, so replicas that agree yield one item, and replicas that differ yield more.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::digests::half;
use model::{Digest, Error, Replica, Shard, ShardSet, TimeRange};
use planted::plant;
use prost::Message;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Maximum number of ranges in a request.
pub const RANGES_MAX: usize = 256;

/// Maximum size of a message: a range takes up to 24 bytes.
const MESSAGE_BYTES_MAX: usize = 24 * RANGES_MAX;

/// Stands for a digest that is not known. All others are odd.
const UNKNOWN: u64 = 0;

#[derive(Message)]
struct Ranges {
    #[prost(message, repeated, tag = "1")]
    ranges: Vec<Range>,
}

#[derive(Message)]
struct Range {
    #[prost(sint64, tag = "1")]
    min: i64,
    #[prost(sint64, tag = "2")]
    max: i64,
}

#[derive(Message)]
struct Settings {
    #[prost(fixed64, tag = "1")]
    hash: u64,
}

pub(super) fn encode_settings(hash: u64) -> Vec<u8> {
    Settings { hash }.encode_to_vec()
}

/// Decodes untrusted bytes. Only the encoding of [`encode_settings`] is accepted.
pub(super) fn decode_settings(bytes: &[u8]) -> Option<u64> {
    Some(Settings::decode(bytes).ok()?.hash).filter(|hash| encode_settings(*hash) == bytes)
}

/// One replica's digests of a shard, in the order of the ranges.
#[derive(Message)]
pub(super) struct Item {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(fixed64, repeated, tag = "2")]
    digests: Vec<u64>,
}

pub(super) fn encode_ranges(ranges: &[TimeRange]) -> Vec<u8> {
    let ranges = ranges.iter().map(|range| Range { min: range.min.0, max: range.max.0 }).collect();
    Ranges { ranges }.encode_to_vec()
}

/// Decodes untrusted bytes. Only the encoding of [`encode_ranges`] is accepted.
pub(super) fn decode_ranges(bytes: &[u8]) -> Option<Vec<TimeRange>> {
    let Ranges { ranges } =
        Ranges::decode(Some(bytes).filter(|bytes| bytes.len() <= MESSAGE_BYTES_MAX)?).ok()?;
    let ranges: Vec<_> = ranges.iter().map(|range| TimeRange::new(range.min, range.max)).collect();
    let is_valid = ranges.len() <= RANGES_MAX && ranges.iter().all(|range| range.min <= range.max);
    (is_valid && encode_ranges(&ranges) == bytes).then_some(ranges)
}

impl Item {
    /// Decodes untrusted bytes as the item for a request with `ranges` ranges.
    pub fn parse(bytes: &[u8], ranges: usize) -> Option<Item> {
        let item = Item::decode(Some(bytes).filter(|bytes| bytes.len() <= MESSAGE_BYTES_MAX)?).ok()?;
        (item.digests.len() == ranges && item.shard <= u16::MAX.into()).then_some(item)
    }

    pub fn shard(&self) -> Shard {
        Shard(self.shard as u16)
    }
}

/// Returns the item of each shard. A range has no digest if reads of it would omit expired or damaged samples.
pub(super) fn items(replica: &dyn Replica, shards: &ShardSet, ranges: &[TimeRange]) -> Vec<Item> {
    let (visible, damage) = (replica.visible(TimeRange::ALL), replica.damage());
    let item = |shard: Shard| {
        let digests = ranges.iter().zip(replica.known_digests(shard, ranges)).map(|(range, digest)| {
            let is_damaged =
                damage.iter().any(|damage| damage.shard == shard && damage.range.overlaps(range));
            digest
                .filter(|_| visible.min <= range.min && !is_damaged)
                .map_or(UNKNOWN, |digest| half(digest) | 1)
        });
        Item { shard: shard.0.into(), digests: digests.collect() }
    };
    shards.iter().map(item).collect()
}

/// Returns the item of each shard, with the digest of `days` if the replica has summarized them.
pub(super) fn summarized(
    replica: &dyn Replica,
    shards: &ShardSet,
    days: TimeRange,
    settings: u64,
) -> Result<Vec<Item>, Error> {
    let item = |shard: Shard| {
        let digest = replica.summarized(shard, days, settings)?.map(|digest| half(digest) | 1);
        plant!(AgreeOnAnySamples, let digest = digest.and(Some(1)));
        Ok(Item { shard: shard.0.into(), digests: vec![digest.unwrap_or(UNKNOWN)] })
    };
    shards.iter().map(item).collect()
}

/// Returns the encoded item of each shard, with the low and the high half of its digest of `range`.
pub(super) fn scanned(
    replica: &dyn Replica,
    shards: &ShardSet,
    range: TimeRange,
) -> Result<Vec<Vec<u8>>, Error> {
    let item = |shard: Shard| {
        let Digest(digest) = replica.digest(shard, range)?;
        Ok(Item { shard: shard.0.into(), digests: vec![digest as u64, (digest >> 64) as u64] }
            .encode_to_vec())
    };
    shards.iter().map(item).collect()
}

/// Returns the digest in the results of [`scanned`] for one shard, if all are equal.
pub(super) fn agreed(items: &[Vec<u8>]) -> Option<Digest> {
    let [item] = items else { return None };
    let [low, high] = Item::parse(item, 2)?.digests.try_into().ok()?;
    Some(Digest(u128::from(high) << 64 | u128::from(low)))
}

/// Like [`super::ClusterSource::is_summarized_on`], for a node that has the only copy of every shard.
pub fn is_summarized_locally(replica: &dyn Replica, days: TimeRange, settings: u64) -> bool {
    let items = summarized(replica, &ShardSet::all(replica.shards()), days, settings).unwrap_or_default();
    combine(items, replica.shards(), 1) != [None]
}

/// Returns the sum over all `shards` shards for each of `ranges` ranges, if all items have the same digest for it.
pub(super) fn combine(items: impl IntoIterator<Item = Item>, shards: u32, ranges: usize) -> Vec<Option<u64>> {
    let mut agreed: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for Item { shard, digests } in items {
        match agreed.entry(shard) {
            Entry::Vacant(entry) => drop(entry.insert(digests)),
            Entry::Occupied(entry) => {
                let differing = entry.into_mut().iter_mut().zip(digests).filter(|(a, b)| **a != *b);
                differing.for_each(|(digest, _)| *digest = UNKNOWN);
            }
        }
    }
    let sum = |range: usize| {
        (0..shards).try_fold(0u64, |sum, shard| {
            Some(sum.wrapping_add(*agreed.get(&shard)?.get(range).filter(|digest| **digest != UNKNOWN)?))
        })
    };
    (0..ranges).map(sum).collect()
}

/// Like [`super::ClusterSource::digests`], for a node that has the only copy of every shard.
pub fn local_digests(replica: &dyn Replica, ranges: &[TimeRange]) -> Vec<Option<u64>> {
    combine(items(replica, &ShardSet::all(replica.shards()), ranges), replica.shards(), ranges.len())
}
