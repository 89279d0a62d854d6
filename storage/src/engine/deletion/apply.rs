//! Series deletion. It removes the existing samples that match; samples written later are kept.
//!
//! ```text
//! now    log ─▶ remove from heads, hide in blocks ([`crate::block`]) ─▶ save the state    (appends are blocked)
//! later  remove the deleted samples from all files ([`super::clean`])
//! ```
//!
//! Invariants:
//! * A deletion is applied again until its state is saved. Rows that are accepted after a failed attempt count as
//!   earlier than the deletion.
//! * A deletion whose WAL record finds the disk full, or is lost, is *unlogged*, and a replay applies it after the last
//!   record. So the engine accepts no rows until a flush has emptied the WAL.
//! * Appends, flushes, compactions, imports and salvaging hold off deletions ([`super::DeletionLock`]) while they move rows
//!   that a deletion could not see.

use super::{DeletionState, UNLOGGED};
use crate::directory::if_room;
use crate::engine::Engine;
use crate::head::{Forgetting, Leftover};
use crate::shard::{Change, ShardStore};
use crate::{Result, block, wal};
use disk::log::SegmentNumber;
use model::{Deletion, Lane, TimeRange};
use planted::plant;
use std::sync::Arc;

/// Maximum number of series of a head that is tidied while appends are blocked. Maintenance tidies a larger one in steps.
const TIDIED_AT_ONCE: usize = 4096;

/// Returns a reader of `block` that also hides the samples of `new`, or `None` if none of them overlaps the block.
pub(super) fn hiding(block: &block::Reader, new: &[Arc<Deletion>]) -> Option<Arc<block::Reader>> {
    let overlaps = new.iter().any(|deletion| deletion.overlaps(&block.meta().span));
    overlaps.then(|| Arc::new(block.with_deletions(block.deletions().iter().chain(new).cloned().collect())))
}

impl Engine {
    /// See [`model::Replica::delete`].
    pub(in crate::engine) fn apply_deletions(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<()> {
        let exclusive = self.deleted.exclusive();
        let applied = self.deleted.read().applied();
        if upto <= applied {
            return Ok(());
        }
        let new: Vec<_> = deletions.iter().filter(|deletion| deletion.number > applied).cloned().collect();
        let families = self.families_leaving_blocks(&new);

        let mut deletion_state = exclusive.write();
        let mut logged = Vec::new();
        if !new.is_empty() {
            let segment = if_room(self.log_deletions(&new))?;
            let outdated = Vec::from_iter(new.iter().filter_map(|one| self.summaries.outdated_by(one)));
            for shard in &self.shards {
                self.delete_in(shard, &new, &outdated)?;
            }
            // Running series return with their next sample, and must not count twice.
            self.recount_namespaces();
            let segment = if_room(self.delete_metadata(families))?.and(segment).unwrap_or(UNLOGGED);
            logged.extend(new.iter().map(|deletion| (segment, deletion.clone())));
        }
        self.exemplars.delete(upto, &new)?;

        let after = deletion_state.after(upto, &logged, self);
        self.advance_deletions(&mut deletion_state, after)
    }

    /// Makes the WAL records of `new` durable, and returns the last segment that can have them.
    fn log_deletions(&self, new: &[Arc<Deletion>]) -> Result<SegmentNumber> {
        let log = self.wal.log();
        let mut record = Vec::new();
        for deletion in new {
            wal::encode_deletion(deletion, &mut record);
            self.wal.append(&log, &record)?;
        }
        self.wal.commit(&log)?;
        Ok(log.segments().last().expect("BUG: a commit without a segment").segment)
    }

    /// Records that a flush has removed the rows of the unlogged deletions up to the number `last` from the WAL.
    pub(in crate::engine) fn settle_unlogged(&self, state: &mut DeletionState, last: i64) -> Result<()> {
        let after = state.without_unlogged(last).after(state.applied(), &[], self);
        self.advance_deletions(state, after)
    }

    /// Saves `after` and makes it the current state, if it differs from `state`.
    fn advance_deletions(&self, state: &mut DeletionState, after: DeletionState) -> Result<()> {
        if after != *state {
            // `after` omits repaired files, which a start would read again if their damage were still recorded.
            self.damage.save_through(&self.reserved_dir)?;
            after.write(&self.reserved_dir)?;
            *state = after;
        }
        Ok(())
    }

    /// Returns the deletion state to write into a snapshot of the current blocks.
    pub(in crate::engine) fn deletions_for_snapshot(&self) -> DeletionState {
        let deletion_state = self.deleted.read();
        deletion_state.after(deletion_state.applied(), &[], self).for_snapshot()
    }

    /// Drops fully applied deletions from the `deletions` state file, because their selectors may contain sensitive
    /// data.
    pub(in crate::engine) fn forget_deletions(&self) -> Result<()> {
        if self.deleted.read().is_settled() {
            return Ok(());
        }
        let exclusive = self.deleted.exclusive();
        let mut deletion_state = exclusive.write();
        let after = deletion_state.after(deletion_state.applied(), &[], self);
        self.advance_deletions(&mut deletion_state, after)
    }

    fn delete_in(&self, shard: &ShardStore, new: &[Arc<Deletion>], outdated: &[TimeRange]) -> Result<()> {
        // Abort block copies from other nodes. They may contain deleted series, and cannot be filtered until complete.
        self.discard_imports(shard, None)?;
        let now = self.clock.now().0;
        let mut state = shard.state.lock();
        for deletion in new {
            state.changed(now, deletion.range);
            state.changed(now, Lane::Summaries.rows());
            state.summarized.job = None;
            plant!(DeleteBlocksOnly, continue);
            state.leftover = state.head.delete(deletion, now)?.max(state.leftover);
        }
        for times in outdated {
            state.summarized.changed(*times);
        }
        let is_small = state.head.series.len() <= TIDIED_AT_ONCE;
        let leftover = if is_small { std::mem::take(&mut state.leftover) } else { Leftover::Nothing };
        if leftover >= Leftover::Totals {
            state.head.recount();
        }
        let dropped = if leftover == Leftover::Series { state.head.drop_idle() } else { 0 };
        self.count_head(&mut state, dropped);
        plant!(DeleteHeadOnly, return Ok(()));
        let replacements = state.blocks.iter().filter_map(|block| Some((block.clone(), hiding(block, new)?)));
        let (remove, add): (Vec<_>, Vec<_>) = replacements.unzip();
        state.change_blocks(now, Change { remove: remove.clone(), add, differs: None });
        drop(state);
        // Running queries that use the replaced block readers must keep working even after the files are deleted.
        remove.iter().for_each(block::Reader::detach);
        Ok(())
    }

    /// Does the work that deletions have left in large heads.
    pub(in crate::engine) fn release_deleted(
        &self,
        _only_maintenance: &crate::engine::blocks::flush::Maintenance,
    ) {
        for shard in &self.shards {
            let leftover = std::mem::take(&mut shard.state.lock().leftover);
            if leftover >= Leftover::Totals {
                let _no_deletion = self.deleted.hold_off();
                let mut state = crate::engine::blocks::flush::forget(shard, &mut Forgetting::default());
                self.count_head(&mut state, 0);
            }
            if leftover == Leftover::Series {
                self.drop_unused(shard, f64::MIN_POSITIVE);
            }
        }
    }

    /// Clears a block's pending deletions if none of them affects it, and returns whether that was the case.
    pub(in crate::engine) fn clear_unused_deletions(
        &self,
        shard: &ShardStore,
        block: &Arc<block::Reader>,
    ) -> Result<bool> {
        if block.hides_any()? {
            return Ok(false);
        }
        let change = Change {
            remove: vec![block.clone()],
            add: vec![Arc::new(block.with_deletions(Arc::default()))],
            differs: None,
        };
        if shard.state.lock().change_blocks(self.clock.now().0, change) {
            block.detach();
        }
        Ok(true)
    }
}
