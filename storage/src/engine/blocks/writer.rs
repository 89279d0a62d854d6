//! Writes the blocks of a flush or a merge in bounded memory.
//!
//! A builder keeps its index in memory. When that, its size or its series reach their limit, the block is completed and another one with the
//! same time range continues, if necessary in the middle of a series. No block gets its name before all are complete.

use super::store::BlockStore;
use crate::Result;
use crate::block::{self, Slices};
use model::{Reservation, Samples, SeriesId, Shard, Share, TimeRange};
use std::sync::Arc;

/// Granularity of the reservation.
const STEP_BYTES: usize = 256 << 10;

pub(in crate::engine) struct BlockWriter<'a> {
    store: &'a BlockStore,
    shard: Shard,
    range: TimeRange,
    level: u8,
    /// See [`block::Builder::keep_free`].
    pub free_min: u64,
    builder: Option<block::Builder<'a>>,
    /// The blocks that reached a limit.
    full: Vec<block::Staged<'a>>,
    reservation: Reservation,
}

impl<'a> BlockWriter<'a> {
    pub fn new(store: &'a BlockStore, shard: Shard, range: TimeRange, level: u8) -> BlockWriter<'a> {
        let reservation = store.ledger.charge(Share::Maintenance, Slices::WORKING_BYTES as u64);
        let level = level.min(block::Header::FULL - 1);
        BlockWriter { store, shard, range, level, free_min: 0, builder: None, full: Vec::new(), reservation }
    }

    /// See [`block::Builder::add`].
    pub fn add<'l>(
        &mut self,
        id: SeriesId,
        labels: impl Into<block::SeriesLabels<'l>>,
        samples: &Samples,
    ) -> Result<()> {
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
        let is_full = bytes >= self.store.builder_bytes_max
            || builder.bytes() >= self.store.bytes_max
            || builder.series_count() + 1 >= self.store.series_max;
        if let Some(builder) = self.builder.take_if(|_| is_full) {
            self.full.push(builder.stage_full()?);
        }
        Ok(())
    }

    /// Makes the blocks durable and opens them. After an error, none of them remains.
    pub fn finish(self) -> Result<Vec<Arc<block::Reader>>> {
        let last = self.builder.map(block::Builder::stage).transpose()?;
        let mut blocks = Vec::new();
        for staged in self.full.into_iter().chain(last) {
            let block = self.store.publish(staged).inspect_err(|_| self.store.discard(&blocks))?;
            blocks.push(block);
        }
        Ok(blocks)
    }
}
