//! Reads of the local replica. They bypass the wire format, so samples are read lazily as on a single node.

use super::coordinator::FailureReason;
use super::digests::digests;
use super::serve::readable;
use super::summary::{Summaries, summaries};
use super::union::ById;
use cluster_core::view::View;
use model::{Error, Replica, Selection, SeriesId, SeriesSet, Shard, ShardSet, TimeRange};
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// A request to the local replica.
#[derive(Clone, Debug)]
pub struct OwnAsk {
    /// The number to pass back in [`super::Event::Own`].
    pub number: u32,
    pub work: OwnWork,
}

/// An operation on the local replica.
#[derive(Clone)]
pub enum OwnWork {
    /// Get the shards' cached digests without reading samples. Must precede `Select`, so that the selected data
    /// includes everything that the summary covers.
    Summary { shards: ShardSet, range: TimeRange, with_arrivals: bool },
    /// Select the matching series.
    Select {
        /// The series to select. Its `shards` must not be `None`.
        selection: Selection,
        /// Whether to include shards that are known to be damaged.
        damaged: bool,
    },
    /// Compute a digest of each selected series in the given shards and range.
    Digests {
        /// The results of `Select`.
        sets: Vec<Arc<dyn SeriesSet>>,
        shards: ShardSet,
        /// The only series to hash, if not all.
        only: Option<Vec<SeriesId>>,
        range: TimeRange,
    },
}

impl fmt::Debug for OwnWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OwnWork::Summary { shards, range, .. } => write!(f, "Summary of {shards:?} in {range:?}"),
            OwnWork::Select { selection, .. } => write!(f, "{selection:?}"),
            OwnWork::Digests { shards, range, .. } => write!(f, "Digests of {shards:?} in {range:?}"),
        }
    }
}

/// The result of an [`OwnWork`].
pub enum OwnAnswer {
    Summary(Summaries),
    Select(Result<Own, Error>),
    /// One digest per series of all sets. It is 0 for series that were not asked for or have no samples in the range.
    Digests(Result<Vec<u64>, Error>),
}

/// The result of a local select.
pub struct Own {
    /// The matching series of the readable shards.
    pub(super) set: Arc<dyn SeriesSet>,
    pub(super) shards: ShardSet,
    pub(super) refused: Vec<(Shard, FailureReason)>,
}

impl OwnAsk {
    /// Performs the operation. Blocks.
    pub fn perform(
        &self,
        view: &View,
        replica: &dyn Replica,
        threads: usize,
        expired: &(dyn Fn() -> bool + Sync),
    ) -> OwnAnswer {
        match &self.work {
            OwnWork::Summary { shards, range, with_arrivals } => {
                let (shards, _) = readable(view, replica, shards, *range, false);
                OwnAnswer::Summary(summaries(replica, &shards, *range, *with_arrivals))
            }
            OwnWork::Select { selection, damaged } => {
                let all = ShardSet::default();
                let shards = selection.shards.as_ref().unwrap_or(&all);
                let (shards, refused) = readable(view, replica, shards, selection.range, *damaged);
                let selection = Selection { shards: Some(shards.clone()), ..selection.clone() };
                let set = replica.select(&selection);
                OwnAnswer::Select(set.map(|set| Own { set: set.into(), shards, refused }))
            }
            OwnWork::Digests { sets, shards, only, range } => {
                let only: Option<HashSet<_, ById>> = only.as_ref().map(|only| only.iter().copied().collect());
                let is_wanted = |id: SeriesId| {
                    shards.contains(id.shard(view.shards()))
                        && only.as_ref().is_none_or(|only| only.contains(&id))
                };
                let mut all = Vec::new();
                for set in sets {
                    let wanted: Vec<usize> = (0..set.len()).filter(|i| is_wanted(set.id(*i))).collect();
                    let first = all.len();
                    all.resize(first + set.len(), 0);
                    match digests(&**set, &wanted, *range, threads, expired) {
                        Ok(digests) => {
                            wanted.iter().zip(digests).for_each(|(i, digest)| all[first + i] = digest);
                        }
                        Err(error) => return OwnAnswer::Digests(Err(error)),
                    }
                }
                OwnAnswer::Digests(Ok(all))
            }
        }
    }
}
