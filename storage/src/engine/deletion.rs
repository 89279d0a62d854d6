//! Deleting series: what there is of them goes, what comes later stays.
//!
//! ```text
//! log ─▶ out of the heads, hidden in blocks ([`crate::block`]) ─▶ note          all of it while no row comes in
//! later  the blocks are written anew without it ([`super::compact`])
//! ```
//!
//! Invariants:
//! * A deletion is made once. After a crash before the note it is made again, and until then no row comes in.
//! * Appends, flushes, merges, imports and repairs of damage hold [`Engine::deleted`] while rows are on their way, where a deletion does not find them.

mod noted;

pub(super) use noted::Noted;

use super::Engine;
use crate::faults::{Mistake, planted};
use crate::shard::{Change, ShardStore};
use crate::{Result, block, wal};
use model::Deletion;
use std::sync::Arc;

impl Engine {
    /// See [`model::Replica::delete`].
    pub(super) fn make_deletions(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<()> {
        let mut noted = self.deleted.write();
        if upto <= noted.made() {
            return Ok(());
        }
        let new: Vec<_> =
            deletions.iter().filter(|deletion| deletion.number > noted.made()).cloned().collect();
        if !new.is_empty() {
            let (log, mut record) = (self.log(), Vec::new());
            for deletion in &new {
                wal::encode_deletion(deletion, &mut record);
                self.log_record(&log, &record)?;
            }
            self.commit_log(&log)?;
            for shard in &self.shards {
                self.delete_in(shard, &new)?;
            }
        }
        self.delete_exemplars(upto, &new)?;
        let after = noted.after(upto, &new, self);
        after.write(&*self.vfs, &self.options.dir)?;
        *noted = after;
        Ok(())
    }

    /// As a copy of the data directory says it, with the blocks of this moment.
    pub(super) fn deletions_of_copy(&self) -> Noted {
        let noted = self.deleted.read();
        noted.after(noted.made(), &[], self).of_copy()
    }

    /// Takes deletions out of the note that no block has anything of any more: what they name may be secret.
    pub(super) fn forget_deletions(&self) -> Result<()> {
        if self.deleted.read().is_settled() {
            return Ok(());
        }
        let mut noted = self.deleted.write();
        let after = noted.after(noted.made(), &[], self);
        if after != *noted {
            after.write(&*self.vfs, &self.options.dir)?;
            *noted = after;
        }
        Ok(())
    }

    fn delete_in(&self, shard: &ShardStore, new: &[Arc<Deletion>]) -> Result<()> {
        // An import may have what was deleted, and its series are not known before it is complete.
        self.give_up_imports(shard, None)?;
        let now = (self.clock)().0;
        let mut state = shard.state.lock();
        for deletion in new {
            if !planted(Mistake::DeleteBlocksOnly) {
                state.head.delete(deletion, now)?;
            }
            state.changed(now, deletion.range);
        }
        if planted(Mistake::DeleteHeadOnly) {
            return Ok(());
        }
        let concerns = |block: &&Arc<block::Reader>| {
            new.iter().any(|deletion| deletion.range.overlaps(&block.meta().span))
        };
        let remove: Vec<_> = state.blocks.iter().filter(concerns).cloned().collect();
        let hiding = |block: &Arc<block::Reader>| {
            Arc::new(block.hiding(block.deletions().iter().chain(new).cloned().collect()))
        };
        let add = remove.iter().map(hiding).collect();
        state.change_blocks(now, Change { remove: remove.clone(), add, differs: None });
        drop(state);
        // Queries that read the old blocks go on, also when the files go.
        remove.iter().for_each(block::Reader::detach);
        Ok(())
    }

    /// A block of a shard that may still have something that was deleted.
    pub(super) fn to_be_freed(&self, shard: &ShardStore) -> Option<Arc<block::Reader>> {
        let state = shard.state.lock();
        state.blocks.iter().find(|block| !block.deletions().is_empty() && block.damaged().is_none()).cloned()
    }

    /// Takes note that a block has nothing that was deleted, if that is so.
    pub(super) fn settle_deletions(&self, shard: &ShardStore, block: &Arc<block::Reader>) -> Result<bool> {
        if block.hides_any()? {
            return Ok(false);
        }
        let change = Change {
            remove: vec![block.clone()],
            add: vec![Arc::new(block.hiding(Arc::default()))],
            differs: None,
        };
        if shard.state.lock().change_blocks((self.clock)().0, change) {
            block.detach();
        }
        Ok(true)
    }
}
