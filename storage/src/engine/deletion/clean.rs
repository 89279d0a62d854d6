//! Cleaning: removes deleted samples, their labels and the deletions' selectors from all files of the engine.
//!
//! ```text
//! rewrite blocks ─▶ salvage damaged ones ─▶ flush, which truncates the WAL ─▶ quarantine/ ─▶ forget the deletions
//! ```
//!
//! Exemplars and partial imports are cleaned by the deletion itself. The other steps, except for `quarantine/`, also
//! happen in the background. Snapshots are never changed, and a file in `quarantine/` is never removed here.
//!
//! A stub only gets tombstones, for which the deleted samples are read once. Its labels and the values in its object stay until it is thawed.
//!
//! Cleaning frees space, so it may use the disk reserve, down to [`Engine::free_floor`].
//!
//! Invariant: a deletion is forgotten only after every file that it may affect is durably removed.

use crate::directory::QUARANTINE_FOLDER;
use crate::engine::Engine;
use crate::engine::blocks::compact::{Compacted, Merge};
use crate::engine::blocks::flush::{Maintained, Maintenance};
use crate::shard::ShardStore;
use crate::{Error, Result, block};
use model::Deletion;
use std::sync::Arc;

/// Determines whether a block is rewritten when a copy of it would not fit on the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Effort {
    /// Skip the block, because a failed attempt would be repeated every few seconds.
    Background,
    /// Try anyway, because the block without its deleted samples may fit.
    Requested,
}

impl Engine {
    /// Immediately removes everything that was deleted before this call from all files. For `go_on`, see
    /// [`Engine::compact`].
    ///
    /// # Errors
    /// Fails on a disk error, and with [`Error::Refused`] if there is too little space, or if a quarantined file may have
    /// samples that a user has deleted. Finished work is kept.
    pub fn clean(&self, go_on: &mut dyn FnMut() -> bool) -> Result<Compacted> {
        let _one_at_a_time = self.tasks.compaction.lock();
        let (applied, mut done) = (self.deleted.read().applied(), Compacted::default());
        if self.cleaned() >= applied {
            return Ok(done);
        }
        let refused = |why: String| Err(self.dir.refusal(why));
        if let Some(why) = self.failed() {
            return refused(why);
        }
        // Each rewritten block may free the space that a skipped one needs.
        let mut before = None;
        while before.replace(done) != Some(done) {
            for shard in &self.shards {
                if self.clean_shard(shard, Effort::Requested, go_on, &mut done)? == Merge::Cancelled {
                    return refused("cleaning was cancelled; run it again".to_owned());
                }
            }
        }
        self.blocks.await_catalogs();
        let quarantined = self.clean_other_files(&mut self.tasks.maintenance.lock())?;
        if quarantined.iter().any(|deletion| !deletion.is_expiry()) {
            return refused(format!(
                "missing blocks or damaged files in `{}` may contain deleted samples, and the only copy of others; clean again after they are repaired, or after you have accepted their loss",
                QUARANTINE_FOLDER
            ));
        }
        let is_rest_clean = || {
            !self.deleted.read().is_logged()
                && !self.map_blocks(|block| block.deletions().is_empty()).contains(&false)
        };
        if self.cleaned() >= applied || !quarantined.is_empty() && is_rest_clean() {
            return Ok(done);
        }
        if let Some(stub) = self.stubs().into_iter().find(|stub| stub.has_pending_deletions) {
            let object = stub.cold.object;
            return refused(format!(
                "the cold object {object} cannot be read; see `sarsen cold status`, and clean again"
            ));
        }
        let free = self.dir.free_bytes()?;
        refused(format!(
            "some files still contain deleted samples, because {free} free bytes are too few to rewrite them; free some space and clean again"
        ))
    }

    /// Returns the highest deletion number up to which all deletions are physically complete: no file contains their
    /// samples, labels or selectors.
    pub fn cleaned(&self) -> i64 {
        self.deleted.read().cleaned()
    }

    /// Rewrites the shard's blocks that have pending deletions, smallest first.
    pub(in crate::engine) fn clean_shard(
        &self,
        shard: &ShardStore,
        effort: Effort,
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        let mut blocks = shard.blocks();
        blocks.retain(|block| !block.deletions().is_empty() && block.problem().is_none());
        blocks.sort_by_key(|block| block.meta().bytes);
        // Consume the list, so that each block's reader is dropped once it is rewritten. An open reader keeps the old
        // file's disk space in use.
        for block in blocks {
            match self.clean_block(shard, block, effort, go_on, done) {
                Ok(Merge::Cancelled) => return Ok(Merge::Cancelled),
                // Skip a corrupt block. The next maintenance run recovers its readable series.
                Ok(Merge::Finished) | Err(Error::Corrupt { .. }) => {}
                Err(Error::Cold { .. }) => {}
                Err(Error::Disk(error)) if error.is_full() && !error.is_out_of_files() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Merge::Finished)
    }

    fn clean_block(
        &self,
        shard: &ShardStore,
        block: Arc<block::Reader>,
        effort: Effort,
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        if self.clear_unused_deletions(shard, &block)? {
            return Ok(Merge::Finished);
        }
        let bytes = block.meta().bytes;
        if !self.dir.has_room(bytes, self.options.disk_reserve_bytes)? {
            self.sweep(&self.tasks.maintenance.lock())?;
            if effort == Effort::Background && !self.dir.has_room(bytes, self.free_floor())? {
                return Ok(Merge::Finished);
            }
        }
        if block.meta().cold.is_some() {
            done.written += u64::from(!self.has_fault(&block) && self.rewrite_stub(shard, &block)?);
            return Ok(Merge::Finished);
        }
        self.merge(shard, &[block], go_on, done)
    }

    /// Returns the deletions that may affect quarantined files.
    fn clean_other_files(&self, maintenance: &mut Maintenance) -> Result<Vec<Arc<Deletion>>> {
        self.sweep(maintenance)?;
        self.check_free_space(maintenance)?;
        self.quarantine(maintenance)?;
        let is_logged = self.deleted.read().is_logged();
        if is_logged && self.has_room_to_flush()? {
            self.flush_everything(maintenance, &mut Maintained::default())?;
        }
        let quarantined = self.check_quarantine()?;
        self.forget_deletions()?;
        self.check_free_space(maintenance).map(|()| quarantined)
    }

    /// Marks a quarantined file as clean if its time range or its intact index shows that no deletion affects it. Returns
    /// the deletions of the other files, which cannot be rewritten and stay until they are replaced.
    fn check_quarantine(&self) -> Result<Vec<Arc<Deletion>>> {
        let exclusive = self.deleted.exclusive();
        let mut remaining = Vec::new();
        for file in self.damage.files() {
            let mut pending = self.deleted.read().pending(file.id);
            pending.retain(|deletion| deletion.overlaps(&file.range));
            let is_unaffected = pending.is_empty() || {
                let opened = block::Reader::open_as(&self.blocks.files, &file.path(&self.dir));
                match opened.and_then(|block| block.with_deletions(pending.clone().into()).hides_any()) {
                    Ok(hides_any) => !hides_any,
                    Err(Error::Corrupt { .. }) => false,
                    // A missing file may be put back.
                    Err(Error::Disk(error)) if error.is_not_found() => false,
                    Err(error) => return Err(error),
                }
            };
            if is_unaffected {
                exclusive.write().release(file.id);
            } else {
                remaining.extend(pending);
            }
        }
        Ok(remaining)
    }
}
