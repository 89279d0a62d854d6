//! Series ids and their assignment to shards.

use highway::{HighwayHash, HighwayHasher, Key};
use std::fmt;

/// The 128-bit keyed hash of a series' canonical label bytes.
///
/// The key is specific to the cluster, so a client cannot construct collisions. Labels are still compared when a series
/// is created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeriesId(pub u128);

impl fmt::Debug for SeriesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<SeriesId> for u128 {
    #[inline]
    fn from(id: SeriesId) -> u128 {
        id.0
    }
}

impl SeriesId {
    /// Stands for the series that a list of digests leaves out.
    pub const OMITTED: SeriesId = SeriesId(0);

    /// Returns the series' shard. It is the top bits of the id, so that a shard can later be split in two.
    ///
    /// `shards` must be a power of two, at most 65,536.
    #[inline]
    pub fn shard(self, shards: u32) -> Shard {
        debug_assert!(shards.is_power_of_two());
        Shard(((self.0 >> 112) as u32 >> (16 - shards.trailing_zeros())) as u16)
    }
}

/// A shard number, less than the cluster's shard count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shard(pub u16);

/// The secret 256-bit HighwayHash key that hashes labels to series ids. All nodes of a cluster use the same key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SeriesKey(pub [u64; 4]);

impl fmt::Debug for SeriesKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SeriesKey(<redacted>)")
    }
}

impl SeriesKey {
    /// Derives the key from the cluster id, so that all nodes compute the same key.
    pub fn of_cluster(cluster: u128) -> SeriesKey {
        let (high, low) = ((cluster >> 64) as u64, cluster as u64);
        // HighwayHash needs 256 bits. The second half is derived from the first and adds no strength; 128 bits suffice.
        SeriesKey([
            high,
            low,
            high.rotate_left(32) ^ 0x5361_7273_656e_2054,
            low.rotate_left(17) ^ 0x5344_4253_4b65_7973,
        ])
    }

    /// Returns the id of the series with these canonical label bytes.
    #[inline]
    pub fn id(&self, canonical: &[u8]) -> SeriesId {
        let (prefix, labels) = crate::namespace::split(canonical);
        SeriesId(self.hash(labels).0 ^ self.mask(prefix))
    }

    /// Returns the bits in which the ids of the namespace with this [prefix](crate::namespace::prefix) differ from those
    /// of `default`.
    #[inline]
    pub fn mask(&self, prefix: &[u8]) -> u128 {
        // Without the rotation, labels that equal the prefix would cancel it.
        if prefix.is_empty() { 0 } else { self.hash(prefix).0.rotate_left(1) }
    }

    /// Returns the id that a client's labels have in `default`. Unlike [`SeriesKey::id`], it finds no namespace in the
    /// bytes, so forged bytes cannot have the id of a stored series.
    #[inline]
    pub fn hash(&self, labels: &[u8]) -> SeriesId {
        let [low, high] = HighwayHasher::new(Key(self.0)).hash128(labels);
        SeriesId(u128::from(high) << 64 | u128::from(low))
    }
}
