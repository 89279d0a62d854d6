//! Drops the rows from a shard's blocks that its stubs have too.
//!
//! A replica needs this if it got a stub from a peer, because none of its own blocks had the pages of the object.

use super::walk::walk;
use crate::block::Reader;
use crate::engine::Engine;
use crate::engine::blocks::compact::{Input, Merge};
use crate::engine::blocks::store::Disposal;
use crate::engine::blocks::writer::BlockWriter;
use crate::shard::{Change, ShardStore};
use crate::{Result, merge};
use model::{Error, Samples, Shard, TimeRange};
use std::slice::from_ref;
use std::sync::Arc;

impl Engine {
    /// Drops the local rows in `range` that stubs have too. Reads the objects, unless equal digests prove this for a whole
    /// block. Returns `false` if it must be called again. For `go_on`, see [`Engine::compact`].
    pub fn subtract_stubs(
        &self,
        shard: Shard,
        range: TimeRange,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Error> {
        let _one_at_a_time = self.tasks.compaction.lock();
        let shard = self.shard(shard)?;
        let (mut stubs, local): (Vec<_>, Vec<_>) =
            shard.blocks().into_iter().partition(|block| block.meta().cold.is_some());
        // The local rows may be a restore of a faulty object.
        stubs.retain(|stub| stub.meta().span.overlaps(&range) && !self.has_fault(stub));

        let mut is_done = true;
        for block in local.iter().filter(|block| block.meta().span.overlaps(&range)) {
            let overlaps = |stub: &&Arc<Reader>| stub.meta().span.overlaps(&block.meta().span);
            let overlapping = Vec::from_iter(stubs.iter().filter(overlaps).cloned());
            if !overlapping.is_empty() {
                is_done &= self.subtract_from(shard, block, &overlapping, go_on)? == Merge::Finished;
            }
        }
        Ok(is_done)
    }

    fn subtract_from(
        &self,
        shard: &ShardStore,
        block: &Arc<Reader>,
        stubs: &[Arc<Reader>],
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Merge> {
        let meta = block.meta();
        let mut rest = BlockWriter::new(&self.blocks, shard.number, meta.range, meta.level);
        rest.free_min = self.free_floor();

        let is_equal =
            |stub: &&Arc<Reader>| meta.digest.is_some() && stub.digest(TimeRange::ALL) == meta.digest;
        let used = match stubs.iter().find(is_equal) {
            Some(stub) => from_ref(stub),
            None => match self.write_difference(block, stubs, &mut rest, go_on)? {
                None => return Ok(Merge::Cancelled),
                Some(0) => return Ok(Merge::Finished),
                Some(_) => stubs,
            },
        };
        // The rows may have come from the cache.
        for stub in used {
            stub.check_object()?;
        }

        // Hold off series deletions, so that each finds either the block or its rest.
        let _no_deletion = self.deleted.hold_off();
        if !shard.state.lock().has_blocks(&[used, from_ref(block)].concat()) {
            return Ok(Merge::Cancelled);
        }
        let add = rest.finish()?;
        let change = Change { remove: vec![block.clone()], add: add.clone(), differs: None };
        if self.blocks.change(shard, change, Disposal::Replace, |_| ()).is_none() {
            self.blocks.discard(&add);
            return Ok(Merge::Cancelled);
        }
        Ok(Merge::Finished)
    }

    /// Writes the rows of `block` that `stubs` lack. Returns the number of the others, or `None` if cancelled.
    fn write_difference(
        &self,
        block: &Arc<Reader>,
        stubs: &[Arc<Reader>],
        writer: &mut BlockWriter<'_>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<usize>> {
        let mut rest = Samples::default();
        let mut dropped = 0;
        let end = walk(Input::new(block)?, stubs, &mut |labels, in_block, in_stubs| {
            merge::lacking(in_stubs, in_block, &mut rest);
            dropped += in_block.len() - rest.len();
            writer.add(self.key.id(labels.as_bytes()), labels, &rest)?;
            Ok(go_on())
        })?;
        Ok((end == Merge::Finished).then_some(dropped))
    }
}
