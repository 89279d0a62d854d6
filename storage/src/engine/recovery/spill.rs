//! Replays a WAL that does not fit into memory, by writing its samples to blocks.
//!
//! Rows refer to series by number, so a shard's series stay in memory until the end of the log. The log is therefore
//! read once for each group of shards whose series fit. Their samples are written whenever they fill the other half of
//! the memory.
//!
//! The WAL is not changed. After a crash the replay starts over, and the conflict rule resolves the duplicates.
//!
//! Invariant: a block has no deleted samples, because the deletions later in the log are applied before it is written.

use super::replay::{Replay, Setup};
use crate::engine::blocks::store::{BlockStore, Disposal};
use crate::engine::deletion::DeletionState;
use crate::head::{Flushing, Head};
use crate::shard::{Change, ShardStore};
use crate::{Progress, Result, wal};
use disk::log::Log;
use model::{Deletion, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// Bytes of records between two checks of the memory.
const CHECK_BYTES: usize = 1 << 20;

pub(super) struct Spill<'a> {
    pub setup: &'a Setup,
    pub options: &'a disk::log::Options,
    pub store: &'a BlockStore,
    pub shards: &'a [ShardStore],
    pub deleted: &'a DeletionState,
}

/// Divides the shards into groups of at most `weight_max`, or of one shard.
fn groups(weights: &[usize], weight_max: usize) -> Vec<Range<usize>> {
    let (mut groups, mut sum) = (Vec::<Range<usize>>::new(), 0);
    for (shard, &weight) in weights.iter().enumerate().filter(|(_, weight)| **weight > 0) {
        sum += weight;
        match groups.last_mut().filter(|_| sum <= weight_max) {
            Some(group) => group.end = shard + 1,
            None => {
                groups.push(shard..shard + 1);
                sum = weight;
            }
        }
    }
    groups
}

impl Spill<'_> {
    /// Writes all samples of the WAL to blocks. For `weights`, see [`super::replay::Replayed`].
    pub fn run(&self, weights: &[usize], log_bytes: u64, progress: &dyn Fn(Progress)) -> Result<()> {
        let half = (self.setup.series_bytes_max / 2) as usize;
        let (groups, dir) = (groups(weights, half), &self.store.dir);
        let (mut done_bytes, total_bytes) = (0, log_bytes * groups.len() as u64);
        let setup = Setup { bytes_max: u64::MAX, series_bytes_max: u64::MAX, ..self.setup.clone() };
        for group in groups {
            let heads = self.shards.iter().map(|_| Head::default()).collect();
            let (mut written, mut unchecked) = (Ok(()), 0);
            let (read, mut replayed) = Replay::run(Some(1), &setup, heads, self.deleted.logged(), |replay| {
                Log::read(dir.vfs.clone(), &dir.wal(), self.options.clone(), &mut |record| {
                    done_bytes += record.payload.len() as u64;
                    let shard = wal::shard_of(record.payload).map(|shard| usize::from(shard.0));
                    if written.is_err() || shard.is_some_and(|shard| !group.contains(&shard)) {
                        return;
                    }
                    unchecked += record.payload.len();
                    replay.record(record);
                    if unchecked >= CHECK_BYTES.min(half / 8) {
                        unchecked = 0;
                        progress(Progress { phase: "wal", done_bytes, total_bytes });
                        if replay.heads().map(|head| head.sample_bytes).sum::<usize>() > half {
                            let later = replay.later_deletions();
                            written = self.write(replay.heads(), &later);
                        }
                    }
                })
            });
            read?;
            written?;
            self.write(replayed.heads.iter_mut(), &[])?;
        }
        Ok(())
    }

    /// Moves the samples of `heads` to blocks, except for those that `deletions` match.
    fn write<'a>(
        &self,
        heads: impl Iterator<Item = &'a mut Head>,
        deletions: &[Arc<Deletion>],
    ) -> Result<()> {
        for (shard, head) in self.shards.iter().zip(heads) {
            deletions.iter().try_for_each(|deletion| head.delete(deletion, self.setup.now).map(drop))?;
            let mut flushing = Flushing::default();
            head.freeze(head.slots(), i64::MAX, &mut flushing);
            let add = self.store.write(shard.number, flushing.series, TimeRange::ALL)?;
            self.store.change(shard, Change { add, ..Change::default() }, Disposal::Delete, |_| ());
            head.forget(head.slots(), &mut flushing.forgetting);
            head.finish_forgetting(&flushing.forgetting);
        }
        Ok(())
    }
}
