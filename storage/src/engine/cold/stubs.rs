//! Replaces a block with a stub, a stub with another one, and a stub with a block.

use crate::Result;
use crate::block::cold::{CacheOptions, Cold, Fault, Object, Objects, Target};
use crate::block::{Reader, Staged};
use crate::directory::{COLD_CACHE_FILE, print_size};
use crate::engine::Engine;
use crate::engine::blocks::compact::Compacted;
use crate::engine::blocks::store::Disposal;
use crate::shard::{Change, ShardStore};
use model::{Digest, Error, Shard, TimeRange};
use std::slice::from_ref;
use std::sync::Arc;

/// Free space below which the cache on disk stops growing, and below which it is removed, as multiples of the disk
/// reserve. Catalogs stay for longer.
const CACHE_GROWTH_RESERVES: u64 = 3;
const CACHE_REMOVAL_RESERVES: u64 = 2;

/// A block whose values are in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stub {
    pub cold: Cold,
    /// Time range that the block covers.
    pub range: TimeRange,
    /// Size of the local file.
    pub bytes: u64,
    /// The fault of the object, if a read has found it missing or corrupt.
    pub fault: Option<Fault>,
}

fn stub_of(shard: &ShardStore, object: Object) -> Option<Arc<Reader>> {
    shard.blocks().into_iter().find(|block| block.meta().cold.is_some_and(|cold| cold.object == object))
}

impl Engine {
    /// Sets the source of the values of stubs, and the size of their cache on disk.
    pub fn connect_bucket(&self, objects: Arc<dyn Objects>, cache_bytes_max: u64) -> Result<()> {
        let cache = CacheOptions {
            path: self.dir.path.join(COLD_CACHE_FILE),
            bytes_max: cache_bytes_max,
            free_min: self.options.disk_reserve_bytes.saturating_mul(CACHE_GROWTH_RESERVES),
        };
        self.blocks.files.connect(objects, cache)
    }

    /// Returns the stubs of all shards.
    pub fn stubs(&self) -> Vec<Stub> {
        let describe = |block: &Arc<Reader>| {
            let meta = block.meta();
            let cold = meta.cold?;
            Some(Stub {
                cold,
                range: meta.range,
                bytes: meta.bytes,
                fault: self.blocks.files.fault_of(&cold.object),
            })
        };
        self.map_blocks(describe).into_iter().flatten().collect()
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

    /// Replaces the stub of `object` with a block that has its samples, except the deleted ones. Returns whether the stub
    /// is gone afterwards. Its file stays until the next maintenance. For `go_on`, see [`Engine::compact`].
    pub fn thaw(&self, object: Object, go_on: &mut dyn FnMut() -> bool) -> Result<bool, Error> {
        let _one_at_a_time = self.tasks.compaction.lock();
        let shard = self.shard(object.shard)?;
        let Some(stub) = stub_of(shard, object) else { return Ok(true) };
        if !self.dir.has_room(object.bytes, self.options.disk_reserve_bytes)? {
            let size = print_size(object.bytes);
            let why =
                format!("no room for a cold block of {size} and `limits.disk_free_min`; free some space");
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

    pub(in crate::engine) fn stub_target(&self, shard: Shard) -> Target<'_> {
        Target {
            vfs: &*self.dir.vfs,
            folder: self.dir.blocks(shard),
            id: (self.options.random)(),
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

    /// Removes the cache of cold pages if the disk is filling up.
    pub(in crate::engine) fn release_cold_cache(&self) -> Result<()> {
        let free_min = self.options.disk_reserve_bytes.saturating_mul(CACHE_REMOVAL_RESERVES);
        if self.blocks.files.cold_cache_bytes() > 0 && !self.dir.has_room(0, free_min)? {
            self.blocks.files.clear_cold_cache()?;
        }
        Ok(())
    }
}
