//! One shard of a node: its head and its blocks, protected by one lock.
//!
//! Lock order: maintenance ▸ deletions ▸ an import's lock ▸ obsolete block files ▸ shard ▸ the WAL handle
//! and its health ▸ the log's internal lock. No thread waits for the disk or for a shard lock while it
//! holds a shard lock.
//!
//! Work that visits the series of a head runs in steps ([`in_steps`], [`fold_head`], [`Pace`]), so that a write waits
//! for a fixed number of them. `docs/decisions/0020-compact-log.md` lists the exceptions.

use crate::block;
use crate::block::catalog::{Catalog, Group};
use crate::engine::{Additions, Counted, Digests, Summarized, Tenure};
use crate::head::{Head, Leftover};
use disk::log::{Log, Position};
use model::{Lane, TimeRange};
use parking_lot::{Mutex, MutexGuard};
use std::convert::Infallible;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// Number of series that a read or background work handles before it lets writes have the shard's lock.
pub(crate) const SLOTS_PER_LOCK: u32 = 256;

/// Splits `slots` into ranges of at most `len`.
pub(crate) fn steps(slots: Range<u32>, len: u32) -> impl Iterator<Item = Range<u32>> {
    slots.clone().step_by(len as usize).map(move |first| first..slots.end.min(first.saturating_add(len)))
}

/// The head and the blocks of one shard.
pub(crate) struct ShardStore {
    pub number: model::Shard,
    pub state: Mutex<State>,
    /// Separate from the state, because it is set while a view is accepted. No other lock is taken while it is held.
    pub tenure: Mutex<Tenure>,
}

impl ShardStore {
    /// Returns a copy of the current block list.
    pub fn blocks(&self) -> Vec<Arc<block::Reader>> {
        self.state.lock().blocks.to_vec()
    }

    pub fn catalogs(&self) -> Vec<Arc<Catalog>> {
        self.state.lock().blocks.catalogs()
    }

    /// Counts the samples in the head.
    pub fn head_samples(&self) -> u64 {
        fold_range(&mut self.state.lock(), Head::slots, |samples: &mut u64, head, slot| {
            *samples += head.series[slot as usize].samples() as u64;
        })
    }

    /// Runs [`in_steps`] over the head's slots. Later series are left out. Returns the lock, unless the head was rebuilt.
    pub fn in_steps(&self, step: impl FnMut(&mut Head, Range<u32>)) -> Option<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        let slots = state.head.slots();
        in_steps(&mut state, slots, step)?;
        Some(state)
    }
}

/// Lets waiting threads have the lock. Returns `None` if one has rebuilt the head, which renumbers its slots and labels.
fn yield_lock(state: &mut MutexGuard<'_, State>) -> Option<()> {
    let layout = state.head.layout.clone();
    MutexGuard::bump(state);
    Arc::ptr_eq(&layout, &state.head.layout).then_some(())
}

/// Counts the series or labels that a pass over a head has visited.
#[derive(Default)]
pub(crate) struct Pace(u32);

impl Pace {
    /// Lets waiting threads have the lock if a step is complete. Call it before each visit, and stop at `None`, which
    /// means that the head was rebuilt.
    #[inline]
    pub fn visit(&mut self, state: &mut MutexGuard<'_, State>) -> Option<()> {
        if self.0 == SLOTS_PER_LOCK {
            self.0 = 0;
            yield_lock(state)?;
        }
        self.0 += 1;
        Some(())
    }
}

/// Calls `step` for consecutive parts of `numbers`, and lets waiting threads have the lock in between. Stops with `None`
/// if the head is rebuilt meanwhile.
pub(crate) fn in_steps(
    state: &mut MutexGuard<'_, State>,
    numbers: Range<u32>,
    mut step: impl FnMut(&mut Head, Range<u32>),
) -> Option<()> {
    for part in steps(numbers.clone(), SLOTS_PER_LOCK) {
        if part.start > numbers.start {
            yield_lock(state)?;
        }
        step(&mut state.head, part);
    }
    Some(())
}

/// Adds each slot or label number that `select` returns to a sum, and lets waiting threads have the lock in between.
/// Starts again with a new sum if the head is rebuilt meanwhile.
///
/// A flush may move samples during the call, so a reader must list the blocks afterwards.
pub(crate) fn fold_head<T: Default, N: IntoIterator<Item = u32>, E>(
    state: &mut MutexGuard<'_, State>,
    mut select: impl FnMut(&Head) -> Result<N, E>,
    mut add: impl FnMut(&mut T, &Head, u32) -> Result<(), E>,
) -> Result<T, E> {
    'again: loop {
        let mut sum = T::default();
        let mut pace = Pace::default();
        for number in select(&state.head)? {
            if pace.visit(state).is_none() {
                continue 'again;
            }
            add(&mut sum, &state.head, number)?;
        }
        return Ok(sum);
    }
}

/// Like [`fold_head`], for all numbers of a range.
pub(crate) fn fold_range<T: Default>(
    state: &mut MutexGuard<'_, State>,
    range: impl Fn(&Head) -> Range<u32>,
    mut add: impl FnMut(&mut T, &Head, u32),
) -> T {
    let add = |sum: &mut T, head: &Head, number| {
        add(sum, head, number);
        Ok::<(), Infallible>(())
    };
    let Ok(sum) = fold_head(state, |head| Ok(range(head)), add);
    sum
}

/// The state protected by a shard's lock.
pub(crate) struct State {
    pub head: Head,
    /// The work that deletions have left in `head` for maintenance.
    pub leftover: Leftover,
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
    pub additions: Additions,
    /// Digest cache. Appends invalidate the entries that they affect.
    pub digests: Digests,
    pub summarized: Summarized,
}

/// The sealed blocks of a shard. Only [`State::change_blocks`] replaces the list. Flushed samples leave the head
/// after their blocks are listed, so a reader that takes the list after the head never misses a sample.
pub(crate) struct Blocks {
    all: Arc<[Arc<block::Reader>]>,
    /// The same blocks, divided by their catalogs.
    groups: Arc<[Group]>,
}

impl Blocks {
    /// Wraps the blocks found when the data directory is opened.
    pub fn opened(blocks: Vec<Arc<block::Reader>>) -> Blocks {
        Blocks { groups: Group::divide(&blocks, []).into(), all: blocks.into() }
    }

    /// Returns the current list. Every change allocates a new list, so pointer equality detects changes.
    pub fn shared(&self) -> &Arc<[Arc<block::Reader>]> {
        &self.all
    }

    pub fn groups(&self) -> &Arc<[Group]> {
        &self.groups
    }

    pub fn catalogs(&self) -> Vec<Arc<Catalog>> {
        self.groups.iter().filter_map(Group::catalog).cloned().collect()
    }

    /// Replaces the catalogs with those of `catalogs` whose blocks are listed.
    pub fn set_catalogs(&mut self, catalogs: Vec<Arc<Catalog>>) {
        self.groups = Group::divide(&self.all, catalogs).into();
    }

    pub fn has_ids(&self, ids: &[u128]) -> bool {
        ids.iter().all(|id| self.all.iter().any(|block| block.meta().id == *id))
    }
}

impl Deref for Blocks {
    type Target = [Arc<block::Reader>];

    fn deref(&self) -> &Self::Target {
        &self.all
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
            self.blocks.all = stay.into_iter().chain(add).collect();
            self.blocks.set_catalogs(self.blocks.catalogs());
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
