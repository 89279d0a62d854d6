//! Writes the blocks of a flush or a merge in bounded memory.
//!
//! A builder keeps its index in memory. When that reaches the limit, the block is completed and another one with the
//! same time range continues, if necessary in the middle of a series. No block gets its name before all are complete.

use super::blocks::BlockStore;
use crate::Result;
use crate::block::{self, Slices};
use model::{Labels, Reservation, Samples, SeriesId, Shard, Share, TimeRange};
use std::sync::Arc;

/// Granularity of the reservation.
const STEP_BYTES: usize = 256 << 10;

pub(super) struct BlockWriter<'a> {
    store: &'a BlockStore,
    shard: Shard,
    range: TimeRange,
    level: u8,
    /// See [`block::Builder::keep_free`].
    pub free_min: u64,
    builder: Option<block::Builder<'a>>,
    /// The blocks that reached the memory limit.
    full: Vec<block::Staged<'a>>,
    reservation: Reservation,
}

impl<'a> BlockWriter<'a> {
    pub fn new(store: &'a BlockStore, shard: Shard, range: TimeRange, level: u8) -> BlockWriter<'a> {
        let reservation = store.ledger.charge(Share::Maintenance, Slices::WORKING_BYTES as u64);
        BlockWriter { store, shard, range, level, free_min: 0, builder: None, full: Vec::new(), reservation }
    }

    /// See [`block::Builder::add`].
    pub fn add(&mut self, id: SeriesId, labels: &Labels, samples: &Samples) -> Result<()> {
        if samples.is_empty() {
            return Ok(());
        }
        let builder = match &mut self.builder {
            Some(builder) => builder,
            none => none.insert(self.store.builder(self.shard, self.range, self.level)?),
        };
        builder.keep_free(self.free_min);
        builder.add(id, labels, samples)?;
        let bytes = builder.memory();
        self.reservation.set((Slices::WORKING_BYTES + bytes.next_multiple_of(STEP_BYTES)) as u64);
        if let Some(builder) = self.builder.take_if(|_| bytes >= self.store.builder_bytes_max) {
            self.full.push(builder.stage()?);
        }
        Ok(())
    }

    /// Makes the blocks durable and opens them. After an error, none of them remains.
    pub fn finish(self) -> Result<Vec<Arc<block::Reader>>> {
        let last = self.builder.map(block::Builder::stage).transpose()?;
        let full = self.full.into_iter().map(|block| (block, true));
        let mut blocks = Vec::new();
        for (staged, is_full) in full.chain(last.map(|block| (block, false))) {
            let path = staged.path().to_owned();
            let opened = self.store.adopt(&path, || staged.publish());
            let block = opened.inspect_err(|_| self.store.discard(&blocks))?;
            if is_full {
                self.store.full.lock().insert(block.meta().id);
            }
            blocks.push(block);
        }
        Ok(blocks)
    }
}
