//! Joins the replicas' responses by series and finds the series that differ.

use super::answer::Packed;
use super::digests::half;
use super::set::FetchedRows;
use super::wire::Group;
use cluster_core::placement::NodeId;
use model::{Digest, Labels, SeriesId, Shard, ShardSet, TimeRange, Timestamp, Warning};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

/// All responses of a select, indexed by series.
#[derive(Default)]
pub(super) struct Union {
    /// Number of local series. They have the lowest indexes.
    pub owned: usize,
    /// Number of local results that hold those series. One that arrives during the fetches has no indexes.
    pub own_sets: usize,
    /// The indexes of the series that any peer has listed.
    pub index: HashMap<SeriesId, u32, ById>,
    /// Per series, the digest of the first copy seen, over the whole range. 0 if no digest was requested.
    pub digests: Vec<u64>,
    pub others: Vec<(SeriesId, Labels)>,
    pub parts: Vec<FetchedRows>,
    /// For each full-data request number, the (series index, section index) pairs to keep.
    pub whole: BTreeMap<u32, Vec<(u32, u32)>>,
    pub warnings: Vec<Warning>,
    pub differing: ShardSet,
    /// A range that covers all differences.
    pub differing_range: Option<TimeRange>,
    planned: BTreeSet<(SeriesId, u64)>,
    groups: BTreeMap<Lacking, Vec<SeriesId>>,
}

/// Key that groups the series to fetch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lacking {
    node: NodeId,
    from: Timestamp,
    until: Timestamp,
    shard: Shard,
    /// Whether the fetch must include labels, because no other replica has provided them.
    labels: bool,
}

/// The series to fetch from one node for one time range.
pub(super) struct Wanted {
    pub node: NodeId,
    pub range: TimeRange,
    pub groups: Vec<Group>,
}

impl Union {
    pub fn count(&self) -> usize {
        self.owned + self.others.len()
    }

    fn other(&mut self, id: SeriesId, labels: Labels, digest: u64) -> u32 {
        let series = self.count() as u32;
        self.others.push((id, labels));
        self.index.insert(id, series);
        self.digests.resize(series as usize, 0);
        self.digests.push(digest);
        series
    }

    /// Adds a full-data response for the `covered` shards. Skips series whose digest matches the known one.
    pub fn add_whole(
        &mut self,
        number: u32,
        sections: &[Packed],
        shards: u32,
        covered: &ShardSet,
        range: TimeRange,
    ) {
        let mut rows = Vec::new();
        // The sections of a series are contiguous.
        let mut next = 0;
        for same in sections.chunk_by(|a, b| a.id == b.id) {
            let first = next;
            next += same.len();
            let id = same[0].id;
            if !covered.contains(id.shard(shards)) {
                continue;
            }
            let digest = half(same.iter().map(|packed| packed.digest).sum::<Digest>());
            let series = match self.index.get(&id) {
                Some(series) if self.digests[*series as usize] == digest => continue,
                Some(series) => {
                    self.differing.insert(id.shard(shards));
                    self.differing_range = Some(range);
                    *series
                }
                None => {
                    let labels = same[0].labels.clone();
                    self.other(id, labels.expect("BUG: rows without labels were accepted"), digest)
                }
            };
            rows.extend((first..first + same.len()).map(|at| (series, at as u32)));
        }
        self.whole.insert(number, rows);
    }

    /// Adds a replica's digest of a series, and plans a fetch if it differs. If only part of the selection's range was
    /// compared, `own` holds the local digests for that part.
    pub fn add_digest(
        &mut self,
        (node, shard, range): (NodeId, Shard, TimeRange),
        (id, digest): (SeriesId, u64),
        own: Option<&[u64]>,
    ) {
        let labels = match self.index.entry(id) {
            Entry::Occupied(known) => {
                let at = *known.get() as usize;
                let first = own.and_then(|own| own.get(at)).unwrap_or(&self.digests[at]);
                if *first == digest || !self.planned.insert((id, digest)) {
                    return;
                }
                false
            }
            Entry::Vacant(_) => {
                self.other(id, Labels::default(), digest);
                true
            }
        };
        self.differing.insert(shard);
        self.differing_range = Some(self.differing_range.map_or(range, |known| known.hull(range)));
        let lacking = Lacking { node, from: range.min, until: range.max, shard, labels };
        self.groups.entry(lacking).or_default().push(id);
    }

    /// Removes and returns the planned fetches.
    pub fn wanted(&mut self) -> Vec<Wanted> {
        let mut all: Vec<Wanted> = Vec::new();
        for (Lacking { node, from, until, shard, labels }, mut series) in std::mem::take(&mut self.groups) {
            series.sort_unstable();
            let group = Group { shard, labels, series };
            let range = TimeRange { min: from, max: until };
            match all.last_mut().filter(|wanted| wanted.node == node && wanted.range == range) {
                Some(wanted) => wanted.groups.push(group),
                None => all.push(Wanted { node, range, groups: vec![group] }),
            }
        }
        all
    }
}

/// Pass-through hasher for series ids, which are already hashes.
#[derive(Default)]
pub(super) struct IdHasher(u64);

pub(super) type ById = BuildHasherDefault<IdHasher>;

impl Hasher for IdHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("BUG: an id is hashed as a number");
    }

    fn write_u128(&mut self, id: u128) {
        self.0 = id as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
