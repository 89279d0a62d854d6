//! Drops a shard that this node no longer owns. Its head and blocks become invisible immediately, and the next
//! maintenance run deletes the files.
//!
//! A crash can bring the files back, and WAL replay can bring rows back. The caller must then forget the shard again.

use crate::engine::Engine;
use crate::engine::blocks::store::Disposal;
use crate::shard::Change;
use model::{Error, Forgotten, Shard};

impl Engine {
    /// See [`model::Replica::forget`].
    pub(in crate::engine) fn forget_shard(&self, shard: Shard) -> std::result::Result<Forgotten, Error> {
        // Proceed even if the disk is full, because dropping a shard frees space.
        if let Some(reason) = self.failed() {
            return Err(Error::ReadOnly { reason });
        }
        let shard = self.shard(shard)?;
        let busy = || Error::Busy(model::Busy::Maintenance);
        // Fail if a flush is running: it refers to this shard's in-memory series, and would add blocks afterwards.
        let _maintenance = self.tasks.maintenance.try_lock().ok_or_else(busy)?;
        let remove = shard.blocks();
        let blocks = remove.len() as u64;
        let head =
            self.blocks.change(shard, Change { remove, ..Change::default() }, Disposal::Delete, |state| {
                state.digests = crate::engine::Digests::default();
                state.summarized = crate::engine::Summarized::default();
                let head = std::mem::take(&mut state.head);
                self.count_head(state, head.series.len());
                head
            });
        let head = head.ok_or_else(busy)?;
        Ok(Forgotten { series: head.series.len() as u64, blocks })
    }
}
