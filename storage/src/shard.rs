//! One shard of a node: its head and its blocks, protected by one lock.
//!
//! Lock order: maintenance ▸ deletions ▸ an import's lock ▸ obsolete block files ▸ shard ▸ the WAL handle
//! and its health ▸ the log's internal lock. No thread holds two shard locks, or waits for the disk while it holds
//! a shard lock.

use crate::block;
use crate::engine::{Counted, Digests, Summarized};
use crate::head::Head;
use disk::log::{Log, Position};
use model::{Lane, TimeRange};
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;

/// The head and the blocks of one shard.
pub(crate) struct ShardStore {
    pub number: model::Shard,
    pub state: Mutex<State>,
}

impl ShardStore {
    /// Returns a copy of the current block list.
    pub fn blocks(&self) -> Vec<Arc<block::Reader>> {
        self.state.lock().blocks.to_vec()
    }
}

/// The state protected by a shard's lock.
pub(crate) struct State {
    pub head: Head,
    /// The part of the node's totals that `head` accounts for.
    pub counted: Counted,
    /// The WAL that this shard's records are appended to.
    pub log: Arc<Log>,
    /// Current WAL generation, within which series numbers are valid. A shard's records are logged in generation order.
    pub generation: u32,
    /// Number to assign to the next series whose labels are written to the WAL.
    pub next_number: u32,
    /// End position of this shard's last WAL record.
    pub logged: Option<Position>,
    pub blocks: Blocks,
    /// Uptime at which a block was last added, not counting compaction.
    pub blocks_since_ms: u64,
    /// Digest cache. Appends invalidate the entries that they affect.
    pub digests: Digests,
    pub summarized: Summarized,
}

/// The sealed blocks of a shard. Only [`State::change_blocks`] replaces the list, under the same lock that removes
/// flushed samples from the head, so a reader never misses a sample.
pub(crate) struct Blocks(Arc<[Arc<block::Reader>]>);

impl Blocks {
    /// Wraps the blocks found when the data directory is opened.
    pub fn opened(blocks: Vec<Arc<block::Reader>>) -> Blocks {
        Blocks(blocks.into())
    }

    /// Returns the current list. Every change allocates a new list, so pointer equality detects changes.
    pub fn shared(&self) -> &Arc<[Arc<block::Reader>]> {
        &self.0
    }
}

impl Deref for Blocks {
    type Target = [Arc<block::Reader>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Returns the greatest timestamp in `blocks`, apart from those that have only summaries.
pub(crate) fn last_sample(blocks: &[Arc<block::Reader>]) -> Option<i64> {
    let spans = blocks.iter().map(|block| block.meta().span);
    spans.filter(|span| Lane::of(*span) == Lane::Samples).map(|span| span.max.0).max()
}

/// An atomic change to a shard's block list.
#[derive(Default)]
pub(crate) struct Change {
    pub remove: Vec<Arc<block::Reader>>,
    pub add: Vec<Arc<block::Reader>>,
    /// Time range in which the change may alter the shard's samples.
    pub differs: Option<TimeRange>,
}

impl State {
    /// Applies `change`, skipping added blocks whose file is already listed. Returns `false` and changes nothing if a
    /// block to remove is no longer in the list.
    pub fn change_blocks(&mut self, now: i64, change: Change) -> bool {
        let Change { remove, mut add, differs } = change;
        let leaves = |block: &Arc<block::Reader>| remove.iter().any(|other| Arc::ptr_eq(block, other));
        let stay: Vec<_> = self.blocks.iter().filter(|block| !leaves(block)).cloned().collect();
        if stay.len() + remove.len() != self.blocks.len() {
            return false;
        }
        add.retain(|block| !stay.iter().any(|other| other.meta().path == block.meta().path));
        if !remove.is_empty() || !add.is_empty() {
            self.blocks = Blocks(stay.into_iter().chain(add).collect());
        }
        if let Some(range) = differs {
            self.changed(now, range);
        }
        true
    }

    /// Returns the greatest timestamp of a sample in the head and the blocks.
    pub fn newest(&self) -> Option<i64> {
        last_sample(&self.blocks).max(self.head.newest.filter(|newest| Lane::at(*newest) == Lane::Samples))
    }

    /// Returns whether all of `blocks` are still in the shard's block list.
    pub fn has_blocks(&self, blocks: &[Arc<block::Reader>]) -> bool {
        blocks.iter().all(|block| self.blocks.iter().any(|other| Arc::ptr_eq(block, other)))
    }

    /// Invalidates the digests of `range` after a change that the per-minute digests ([`crate::head::Minutes`]) do not
    /// reflect.
    pub fn changed(&mut self, now: i64, range: TimeRange) {
        self.digests.changed(range);
        self.head.minutes.mark_mixed(now, range);
    }
}
