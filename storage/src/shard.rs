//! One shard of the node: its head and its blocks behind one lock.
//!
//! Lock order: maintenance ▸ deletions ▸ an import's own ▸ what is left over of forgotten shards ▸ shard ▸ the engine's log, its state of health ▸ the log's own lock. No thread holds two shards' locks. Nothing that waits for the
//! disk happens under a shard's lock.

use crate::block;
use crate::engine::Digests;
use crate::head::Head;
use disk::log::{Log, Position};
use model::TimeRange;
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;

/// The head and the blocks of one shard.
pub(crate) struct ShardStore {
    /// Its number.
    pub number: model::Shard,
    pub state: Mutex<State>,
}

/// What a shard's lock protects.
pub(crate) struct State {
    pub head: Head,
    /// Where its records go.
    pub log: Arc<Log>,
    /// The WAL generation of this shard's records; all of a shard's records are in the order of its generations.
    pub generation: u32,
    /// The number that the next series defined in this generation gets.
    pub next_number: u32,
    /// The end of this shard's last record in the log.
    pub logged: Option<Position>,
    pub blocks: Blocks,
    /// The running time at which a block came last, otherwise than by merging.
    pub blocks_since_ms: u64,
    /// What is remembered of digests; appends forget what they change.
    pub digests: Digests,
}

/// The sealed blocks of a shard. Replaced as a whole, together with what leaves the head, so that a reader never misses a sample;
/// [`State::change_blocks`] is the only way.
pub(crate) struct Blocks(Arc<[Arc<block::Reader>]>);

impl Blocks {
    /// As they are found when the directory is opened.
    pub fn opened(blocks: Vec<Arc<block::Reader>>) -> Blocks {
        Blocks(blocks.into())
    }

    /// The blocks of this moment. Their address tells them from those of any other moment.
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

/// What happens to the blocks of a shard in one step.
#[derive(Default)]
pub(crate) struct Change {
    pub remove: Vec<Arc<block::Reader>>,
    pub add: Vec<Arc<block::Reader>>,
    /// Where the shard may have other samples afterwards than before.
    pub differs: Option<TimeRange>,
}

impl State {
    /// `false`, with nothing changed, if a block that is to leave is not there any more. A file that is there already is not added again.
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

    /// Whether all of these blocks are in use.
    pub fn has_blocks(&self, blocks: &[Arc<block::Reader>]) -> bool {
        blocks.iter().all(|block| self.blocks.iter().any(|other| Arc::ptr_eq(block, other)))
    }

    /// What the shard has of this time has changed, otherwise than by rows that [`crate::head::Minutes`] has counted.
    pub fn changed(&mut self, now: i64, range: TimeRange) {
        self.digests.changed(range);
        self.head.minutes.mix(now, range);
    }
}
