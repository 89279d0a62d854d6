//! Fragments: the pieces of an aggregation that can be evaluated where the shards are.
//!
//! A [`Source`] knows how its series are divided and who owns them. The query engine knows what a fragment computes,
//! and the source passes that along as opaque bytes.

use crate::{Account, Matcher, Selection, Shard, ShardSet, Source};
use std::ops::ControlFlow;

/// The division of a source's shards into parts that are aggregated separately.
#[derive(Clone, Debug)]
pub struct Division {
    /// Total number of shards.
    pub shards: u32,
    /// Disjoint parts that cover all shards, ordered by their first shard. Results are combined in this order, so the
    /// parts must not depend on the node that is asked.
    pub parts: Vec<Part>,
    /// Estimated number of selected series in one shard. It may differ between nodes.
    pub series_per_shard: usize,
    /// Number of series below which aggregating by part costs more than it can save. It must not differ between nodes.
    pub series_min: usize,
    /// Whether the selection is large enough for [`Source::delegate`] to pay off.
    pub is_delegated: bool,
}

/// The shards that one node aggregates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub shards: ShardSet,
    /// Id of the node.
    pub owner: u128,
}

/// A computation to run on each [`Part`].
#[derive(Clone, Debug)]
pub struct Fragment {
    /// The computation, encoded by the query engine.
    pub program: Vec<u8>,
    /// Selectors of which a series must match at least one to be read. Empty means no restriction.
    pub filters: Vec<Vec<Matcher>>,
    /// The request that pays for the memory, and that can cancel the work.
    pub account: Account,
}

/// An owner's result for its [`Part`].
#[derive(Clone, Debug)]
pub struct Reply {
    /// The owner's name, for display.
    pub owner: String,
    /// The result, encoded by the query engine.
    pub bytes: Vec<u8>,
}

/// Callback for the index of a part and its owner's reply. Without a reply, the callback evaluates the part itself.
pub type EachPart<'a> = &'a mut dyn FnMut(usize, Option<Reply>) -> ControlFlow<()>;

impl Division {
    /// Returns the division of a source that has all of its shards on this node.
    pub fn local(source: &dyn Source, shards: u32, selection: &Selection) -> Division {
        /// Number of shards below which counting one of them would be a noticeable part of a query.
        const SHARDS_MIN: u32 = 16;
        let series_per_shard = if shards < SHARDS_MIN { 0 } else { count(source, Shard(0), selection) };
        let parts = vec![Part { shards: ShardSet::all(shards), owner: 0 }];
        Division { shards, parts, series_per_shard, series_min: 0, is_delegated: false }
    }
}

/// Counts the series of `selection` in one shard, as a sample of all shards. Errors are left to the read that follows.
pub fn count(source: &dyn Source, shard: Shard, selection: &Selection) -> usize {
    let shards = Some([shard].into_iter().collect());
    match source.select(&Selection { shards, ..selection.clone() }) {
        Ok(set) => set.len(),
        Err(crate::Error::Limit { .. }) => selection.series_max,
        Err(_) => 0,
    }
}
