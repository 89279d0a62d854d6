//! Replaces a block with a stub, a stub with another one, and a stub with a block.

use super::walk::walk;
use crate::Result;
use crate::block::cold::{Cold, Fault, Object, Target};
use crate::block::{Builder, Header, Meta, Reader, Staged};
use crate::directory::print_size;
use crate::engine::Engine;
use crate::engine::blocks::compact::{Compacted, Input, Merge};
use crate::engine::blocks::store::Disposal;
use crate::shard::{Change, ShardStore};
use model::{Busy, Digest, Error, Shard, TimeRange};
use std::path::Path;
use std::slice::from_ref;
use std::sync::Arc;

/// One of this many parts of the disk stays free after a thaw. Unlike a write, a thaw can wait.
const FREE_PARTS: u64 = 10;

/// A block whose values are in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stub {
    pub cold: Cold,
    /// Id of the local file.
    pub id: u128,
    /// Time range that the block covers.
    pub range: TimeRange,
    /// Size of the local file.
    pub bytes: u64,
    /// Number of samples in the object.
    pub samples: u64,
    /// Whether deletions may hide samples that [`Cold::deleted_bytes`] does not count yet.
    pub has_pending_deletions: bool,
    /// The fault of the object, if a read has found it missing or corrupt.
    pub fault: Option<Fault>,
}

pub(super) fn stub_of(shard: &ShardStore, object: Object) -> Option<Arc<Reader>> {
    shard.blocks().into_iter().find(|block| block.meta().cold.is_some_and(|cold| cold.object == object))
}

impl Engine {
    /// Returns the stubs of all shards.
    pub fn stubs(&self) -> Vec<Stub> {
        self.shards.iter().flat_map(|shard| self.stubs_of(shard.number)).collect()
    }

    pub fn stubs_of(&self, shard: Shard) -> Vec<Stub> {
        let describe = |block: Arc<Reader>| {
            let meta = block.meta();
            let cold = meta.cold?;
            Some(Stub {
                cold,
                id: meta.id,
                range: meta.range,
                bytes: meta.bytes,
                samples: meta.samples,
                has_pending_deletions: !block.deletions().is_empty(),
                fault: self.blocks.files.fault_of(&cold.object),
            })
        };
        self.shard(shard).into_iter().flat_map(ShardStore::blocks).filter_map(describe).collect()
    }

    /// Returns the objects of the dropped stubs that a crash would bring back, because their files wait for maintenance.
    pub fn objects_of_dropped_stubs(&self) -> Vec<Object> {
        self.blocks.obsolete_objects()
    }

    /// Returns the blocks of a shard that are no stubs.
    pub fn local_blocks_of(&self, shard: Shard) -> Vec<Meta> {
        let blocks = self.shard(shard).into_iter().flat_map(ShardStore::blocks);
        blocks.filter(|block| block.meta().cold.is_none()).map(|block| block.meta().clone()).collect()
    }

    /// Writes the samples of a stub to a new block in `folder`, unless it has none. For `go_on`, see [`Engine::compact`].
    pub fn export_stub(
        &self,
        stub: &Stub,
        folder: &Path,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Meta>, Error> {
        let object = stub.cold.object;
        let block = self.find_block(object.shard, stub.id)?.ok_or(Error::Busy(Busy::Maintenance))?;

        let header = Header { shard: object.shard, range: stub.range, level: 0, id: (self.options.random)() };
        let mut builder = Builder::new(&*self.dir.vfs, folder, header, block.digest_interval_ms())?;
        builder.keep_free(self.options.disk_reserve_bytes);
        let mut memory = self.budget.ledger.charge(model::Share::Maintenance, 0);
        let end = walk(Input::new(&block)?, &[], &mut |labels, samples, _| {
            builder.add(self.key.id(labels.as_bytes()), labels, samples)?;
            memory.set(builder.memory() as u64);
            Ok(go_on())
        })?;

        match end {
            Merge::Cancelled => Err(Error::Canceled),
            Merge::Finished if builder.is_empty() => Ok(None),
            Merge::Finished => Ok(Some(builder.finish()?)),
        }
    }

    /// Replaces a block with a stub of `object`, whose samples have `digest`. That needs a block with the same pages.
    /// Returns whether the shard has the stub afterwards. For `go_on`, see [`Engine::compact`].
    ///
    /// The caller must have proof that the whole object is intact.
    pub fn swap_for_stub(
        &self,
        object: Object,
        digest: Digest,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Error> {
        let _one_at_a_time = self.tasks.compaction.lock();
        let shard = self.shard(object.shard)?;
        if stub_of(shard, object).is_some() {
            return Ok(true);
        }

        let is_equal =
            |block: &Arc<Reader>| block.meta().cold.is_none() && block.meta().digest == Some(digest);
        let Some(block) = shard.blocks().into_iter().find(is_equal) else { return Ok(false) };
        let Some(staged) = block.stage_stub(object, self.stub_target(shard.number), go_on)? else {
            return Ok(false);
        };
        Ok(self.replace_with_stub(shard, &block, staged)?)
    }

    /// Returns the number of bytes that may be [thawed](Engine::thaw).
    pub fn room_to_thaw(&self) -> Result<u64> {
        let total = self.dir.vfs.space(&self.dir.path)?.total;
        Ok(self.dir.free_bytes()?.saturating_sub(self.options.disk_reserve_bytes.max(total / FREE_PARTS)))
    }

    /// Replaces the stub of `object` with a block that has its samples, except the deleted ones. Returns whether the stub
    /// is gone afterwards. Its file stays until the next maintenance. For `go_on`, see [`Engine::compact`].
    pub fn thaw(&self, object: Object, go_on: &mut dyn FnMut() -> bool) -> Result<bool, Error> {
        let _one_at_a_time = self.tasks.compaction.lock();
        let shard = self.shard(object.shard)?;
        let Some(stub) = stub_of(shard, object) else { return Ok(true) };
        let bytes = object.bytes.saturating_sub(stub.meta().cold.map_or(0, |cold| cold.deleted_bytes));
        if bytes > self.room_to_thaw()? {
            let size = print_size(bytes);
            let why = format!(
                "a cold block of {size} would leave less than a tenth of the disk or `limits.disk_free_min`; free some space"
            );
            return Err(self.dir.refusal(why).into());
        }

        self.merge(shard, from_ref(&stub), go_on, &mut Compacted::default())?;
        if stub.may_have_deleted() {
            self.blocks.files.clear_cold_cache()?;
        }
        Ok(stub_of(shard, object).is_none())
    }

    /// Replaces a stub with one that lists its pending deletions.
    pub(in crate::engine) fn rewrite_stub(&self, shard: &ShardStore, stub: &Arc<Reader>) -> Result<bool> {
        self.replace_with_stub(shard, stub, stub.restage_stub(self.stub_target(shard.number))?)
    }

    /// Rewrites the stubs in `range` that have pending deletions. That reads less than a scan, which their digests replace.
    pub(in crate::engine) fn rewrite_stubs_in(&self, shard: &ShardStore, range: TimeRange) -> Result<()> {
        let is_needed =
            |block: &Arc<Reader>| block.meta().cold.is_some() && block.meta().span.overlaps(&range);
        for stub in shard.blocks().into_iter().filter(is_needed) {
            if stub.hides_any()? && self.wal.health.check_writable().is_ok() {
                self.rewrite_stub(shard, &stub)?;
            }
        }
        Ok(())
    }

    pub(in crate::engine) fn stub_target(&self, shard: Shard) -> Target<'_> {
        Target {
            vfs: &*self.dir.vfs,
            folder: self.dir.blocks(shard),
            id: (self.options.random)(),
            key: self.key,
            free_min: self.free_floor(),
        }
    }

    /// Returns `false` and changes nothing if `old` is no longer listed.
    fn replace_with_stub(&self, shard: &ShardStore, old: &Arc<Reader>, staged: Staged<'_>) -> Result<bool> {
        // Hold off series deletions, so that each finds either the old block or the stub.
        let _no_deletion = self.deleted.hold_off();
        if !shard.state.lock().has_blocks(from_ref(old)) {
            return Ok(false);
        }

        let new = self.blocks.publish(staged)?;
        let change = Change { remove: vec![old.clone()], add: vec![new.clone()], differs: None };
        let is_replaced = self.blocks.change(shard, change, Disposal::Replace, |_| ()).is_some();
        if !is_replaced {
            self.blocks.discard([&new]);
        }
        Ok(is_replaced)
    }
}
