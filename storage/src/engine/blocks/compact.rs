//! Compaction: merges several blocks of a shard into one.
//!
//! ```text
//! choose blocks ([`super::levels`]) ─▶ merge series by series into a new file ─▶ atomically replace the inputs
//! ```
//!
//! Compaction does not block reads or writes: no shard lock is held while merging, and the inputs stay in use until
//! they are replaced. If an input was removed meanwhile (expired, damaged, or its shard was given up), the output is
//! discarded.
//!
//! Memory is bounded: a series is merged in slices of time, a merge takes only as many inputs as fit, and its output
//! is split if necessary ([`super::writer`]).
//!
//! Replicas compact independently. They are compared by per-window digests, which do not depend on block boundaries.

use super::levels::{self, Candidate};
use super::parallel;
use super::store::Disposal;
use super::writer::BlockWriter;
use crate::Result;
use crate::engine::Engine;
use crate::engine::deletion::clean::Effort;
use crate::shard::{Change, ShardStore, State};
use crate::{Error, block, merge};
use model::downsample::Resolution;
use model::{Labels, Pressure, Samples, Share, TimeRange};
use planted::plant;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Number of blocks above which a shard is compacted without waiting for the quiet period.
const BLOCKS_MAX: usize = 512;

/// The result of one call to [`Engine::compact`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Number of input blocks.
    pub merged: u64,
    /// Number of output blocks.
    pub written: u64,
    /// Total size of the output blocks.
    pub bytes: u64,
}

/// Whether a merge ran to completion or was cancelled by the caller's `go_on` callback.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Merge {
    Finished,
    Cancelled,
}

/// A cursor over one input block.
pub(in crate::engine) struct Input<'a> {
    pub block: &'a Arc<block::Reader>,
    labels: block::LabelCursor<'a>,
    samples: block::SampleCursor,
    /// Number of the next series to merge.
    next: u32,
    pub next_labels: Option<Labels>,
}

impl<'a> Input<'a> {
    pub fn new(block: &'a Arc<block::Reader>) -> Result<Input<'a>> {
        Input::with_cursor(block, block::SampleCursor::default())
    }

    pub fn with_cursor(block: &'a Arc<block::Reader>, samples: block::SampleCursor) -> Result<Input<'a>> {
        let mut input = Input { block, labels: block.cursor(), samples, next: 0, next_labels: None };
        input.load_labels()?;
        Ok(input)
    }

    fn load_labels(&mut self) -> Result<()> {
        let is_there = self.next < self.block.series_count();
        self.next_labels = is_there.then(|| self.labels.labels(self.next)).transpose()?;
        Ok(())
    }

    /// Records the decoded size of the next series' samples in `range`.
    pub fn measure(&mut self, range: TimeRange, into: &mut block::Slices) -> Result<()> {
        self.samples.measure(self.block, self.next, range, into)
    }

    pub fn advance(&mut self) -> Result<()> {
        self.next += 1;
        self.load_labels()
    }
}

/// Replaces the contents of `into` with the samples in `slice` of the inputs' next series.
pub(in crate::engine) fn merge_slice(
    inputs: &mut [&mut Input<'_>],
    slice: TimeRange,
    into: &mut Samples,
) -> Result<()> {
    let mut parts = vec![Samples::default(); inputs.len()];
    for (input, part) in inputs.iter_mut().zip(&mut parts) {
        input.samples.read(input.block, input.next, slice, part)?;
    }
    plant!(
        MergeTheFirstOnly,
        parts.iter_mut().skip_while(|part| part.is_empty()).skip(1).for_each(Samples::clear)
    );
    merge::merge(&parts.iter().collect::<Vec<_>>(), into);
    plant!(MergeFloatsOnly, into.histograms.clear());
    Ok(())
}

fn cursor_bytes(blocks: &[Arc<block::Reader>]) -> usize {
    blocks.iter().map(|block| block.cursor_bytes()).sum()
}

impl Engine {
    /// Writes summaries, merges blocks until no merge is due, and rewrites blocks with deleted samples. This blocks for
    /// a long time, so run it on a dedicated low-priority thread. `go_on` is called before each slice; returning `false`
    /// cancels the current merge and leaves its inputs unchanged.
    pub fn compact(&self, go_on: &mut dyn FnMut() -> bool) -> Result<Compacted> {
        let _one_at_a_time = self.tasks.compaction.lock();
        // A failure to summarize must not stop the merges, which may free the space that it needs.
        let mut outcome = Ok(());
        let mut done = Compacted::default();
        for shard in &self.shards {
            outcome = outcome.and(self.salvage_large_blocks(go_on));
            // Expired samples stay until they are summarized, so do not wait for longer than their grace period.
            let quiet_ms = self.options.compaction_quiet_ms.min(self.options.retention_grace_ms);
            if self.is_quiet_for(&shard.state.lock(), quiet_ms) {
                match self.summarize_shard(shard, go_on, &mut done) {
                    Ok(Merge::Cancelled) => return outcome.and(self.save_summarized()).map(|()| done),
                    summarized => outcome = outcome.and(summarized.map(drop)),
                }
            }
        }

        let due = Vec::from_iter(self.shards.iter().filter(|shard| self.due(shard).is_some()));
        let is_cancelled = AtomicBool::new(false);
        let merged = parallel::map(self.options.block_threads, &due, go_on, |shard, go_on| {
            let mut done = Compacted::default();
            if !is_cancelled.load(Relaxed) && self.merge_shard(shard, go_on, &mut done)? == Merge::Cancelled {
                is_cancelled.store(true, Relaxed);
            }
            Ok((done, self.salvage_large_blocks(go_on)))
        });
        for (more, salvaged) in merged? {
            done.merged += more.merged;
            done.written += more.written;
            done.bytes += more.bytes;
            outcome = outcome.and(salvaged);
        }

        for shard in self.shards.iter().filter(|_| !is_cancelled.load(Relaxed)) {
            let may_clean = self.failed().is_none() && self.is_quiet(&shard.state.lock());
            if may_clean && self.clean_shard(shard, Effort::Background, go_on, &mut done)? == Merge::Cancelled
            {
                break;
            }
        }
        outcome.and(self.save_summarized()).map(|()| done)
    }

    /// Merges blocks of a shard until no merge is due or possible.
    fn merge_shard(
        &self,
        shard: &ShardStore,
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        while let Some(blocks) = self.due(shard) {
            if self.wal.health.check_writable().is_err()
                || self.budget.ledger.pressure() >= Pressure::Head
                || !self.has_room_to_merge(&blocks)?
            {
                break;
            }
            match self.merge(shard, &blocks, go_on, done) {
                Ok(Merge::Finished) => {}
                // Skip the damaged block. The next maintenance run recovers its readable series.
                Err(Error::Corrupt { .. }) => break,
                other => return other,
            }
        }
        Ok(Merge::Finished)
    }

    /// Writes the summaries that are due, without waiting until the shards are quiet. Blocks.
    pub fn summarize(&self) -> Result<()> {
        let _one_at_a_time = self.tasks.compaction.lock();
        for shard in &self.shards {
            self.summarize_shard(shard, &mut || true, &mut Compacted::default())?;
        }
        self.save_summarized()
    }

    /// Returns whether the shard may be summarized or cleaned: it has recently received no block before the current
    /// window, or it has too many blocks.
    fn is_quiet(&self, state: &State) -> bool {
        self.is_quiet_for(state, self.quiet_ms())
    }

    /// Returns the time for which a range must have received no block before it is merged. The steps of the cold tier come
    /// after the merges, and wait for the grace period, so with a shorter one the merges do not wait for longer.
    pub(in crate::engine) fn quiet_ms(&self) -> u64 {
        let grace_ms = self.cold.after_ms().map_or(u64::MAX, |_| self.options.retention_grace_ms);
        self.options.compaction_quiet_ms.min(grace_ms)
    }

    fn is_quiet_for(&self, state: &State, ms: u64) -> bool {
        let current = self.clock.now().0.saturating_sub(self.options.block_window_ms);
        self.changing(state, ms).iter().all(|range| range.min.0 > current)
    }

    /// Returns the ranges that have received blocks in the last `ms`, unless the shard has too many blocks to wait.
    pub(in crate::engine) fn changing(&self, state: &State, ms: u64) -> Vec<TimeRange> {
        let may_wait = state.blocks.len() <= BLOCKS_MAX;
        state.additions.within(ms, self.clock.running_ms()).filter(|_| may_wait).collect()
    }

    /// Returns the lengths of the [cells](levels::cells) of samples.
    pub(in crate::engine) fn cells(&self) -> Vec<i64> {
        let window_ms = self.options.block_window_ms;
        levels::cells(window_ms, self.effective_retention_ms(), self.cold.after_ms().unwrap_or(i64::MAX))
    }

    /// Returns whether a merge of `blocks` fits on the disk. The other threads merge shards of about the same size.
    pub(in crate::engine) fn has_room_to_merge(&self, blocks: &[Arc<block::Reader>]) -> Result<bool> {
        let bytes: u64 = blocks.iter().map(|block| block.meta().bytes).sum();
        self.dir.has_room(bytes * self.options.block_threads as u64, self.options.disk_reserve_bytes)
    }

    /// Returns the next blocks of a shard to merge.
    pub(in crate::engine) fn due(&self, shard: &ShardStore) -> Option<Vec<Arc<block::Reader>>> {
        let cells = self.cells();
        let now = self.clock.now().0;
        let mut state = shard.state.lock();
        state.additions.retain(self.options.compaction_quiet_ms, self.clock.running_ms());
        let changing = self.changing(&state, self.quiet_ms());
        let mut blocks = state.blocks.to_vec();
        let in_head = state.head.spans().clone();
        drop(state);

        blocks.retain(|block| {
            block.problem().is_none()
                && block.meta().level != block::Header::FULL
                && block.meta().cold.is_none()
        });
        let candidate = |block: &Arc<block::Reader>| {
            let meta = block.meta();
            Candidate { range: meta.range, bytes: meta.bytes }
        };
        let waits = |cell: TimeRange| {
            plant!(WaitForOldestRow, return cell.max.0 >= in_head.first().unwrap_or(now));
            cell.contains(now) || in_head.overlaps(cell) || changing.iter().any(|range| range.overlaps(&cell))
        };
        // Samples and each resolution of summaries have their own retention, and so their own cells.
        let resolution = |block: &Arc<block::Reader>| Resolution::of_row(block.meta().range.min.0);
        blocks.sort_by_key(resolution);
        let mut chosen = blocks.chunk_by(|a, b| resolution(a) == resolution(b)).find_map(|blocks| {
            let candidates: Vec<Candidate> = blocks.iter().map(candidate).collect();
            let chosen = match resolution(&blocks[0]) {
                None => levels::choose(&candidates, &cells, self.options.block_bytes_max, waits),
                Some(resolution) => {
                    let cells = resolution.cells(self.summaries.retention_ms(resolution).unwrap_or(0));
                    // The days of one group interleave, and are merged at once. Several groups wait for their last day.
                    let open =
                        resolution.rows(TimeRange::new(now.saturating_sub(model::downsample::DAY_MS), now));
                    let is_open =
                        |cell: TimeRange| cell.max.0 - cell.min.0 >= cells[0] && cell.overlaps(&open);
                    levels::choose(&candidates, &cells, self.options.block_bytes_max, |cell| {
                        waits(cell) || is_open(cell)
                    })
                }
            }?;
            Some(chosen.into_iter().map(|number| blocks[number].clone()).collect::<Vec<_>>())
        })?;
        // The largest come first. They wait for the next merge if the cursors of all would not fit.
        while chosen.len() > 2 && cursor_bytes(&chosen) > self.budget.work_bytes_max() {
            chosen.remove(0);
        }
        Some(chosen)
    }

    /// Merges `blocks`, and counts that in `done` and in the statistics.
    pub(in crate::engine) fn merge(
        &self,
        shard: &ShardStore,
        blocks: &[Arc<block::Reader>],
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        let Some(new) = self.merge_blocks(shard, blocks, go_on)? else { return Ok(Merge::Cancelled) };
        let bytes: u64 = new.iter().map(|block| block.meta().bytes).sum();
        done.merged += blocks.len() as u64;
        done.written += new.len() as u64;
        done.bytes += bytes;
        self.counters.blocks_merged.fetch_add(blocks.len() as u64, Relaxed);
        self.counters.merged_bytes.fetch_add(bytes, Relaxed);
        Ok(Merge::Finished)
    }

    /// Merges `blocks`. Returns the output, usually one block, or `None` if cancelled.
    fn merge_blocks(
        &self,
        shard: &ShardStore,
        blocks: &[Arc<block::Reader>],
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Vec<Arc<block::Reader>>>> {
        let ranges = blocks.iter().map(|block| block.meta().range);
        let range = ranges.reduce(TimeRange::hull).expect("BUG: a merge without blocks");
        let level = blocks.iter().map(|block| block.meta().level).max().unwrap_or(0).saturating_add(1);
        let kept = TimeRange::new(self.retention.removable().max(range.min.0).min(range.max.0), range.max.0);
        let mut writer = BlockWriter::new(&self.blocks, shard.number, range, level);
        writer.free_min = self.free_floor();
        let cursors = self.budget.ledger.charge(Share::Maintenance, cursor_bytes(blocks) as u64);
        let mut inputs = blocks.iter().map(Input::new).collect::<Result<Vec<_>>>()?;
        let mut merged = Samples::default();
        loop {
            let next = inputs
                .iter()
                .filter_map(|input| input.next_labels.as_ref())
                .min_by(|a, b| block::order(a, b));
            plant!(MergeKnownSeries, let next = inputs[0].next_labels.as_ref());
            let Some(labels) = next.cloned() else { break };
            let id = self.key.id(labels.as_bytes());
            let mut holding: Vec<_> =
                inputs.iter_mut().filter(|input| input.next_labels.as_ref() == Some(&labels)).collect();
            let mut slices = block::Slices::default();
            for input in &mut holding {
                input.measure(kept, &mut slices)?;
            }
            for slice in slices.split(kept) {
                if !go_on() {
                    return Ok(None);
                }
                merge_slice(&mut holding, slice, &mut merged)?;
                writer.add(id, &labels, &merged)?;
            }
            holding.into_iter().try_for_each(Input::advance)?;
        }
        drop((inputs, cursors));
        // Hold off series deletions, so that a deletion sees either the input blocks or the merged block.
        let _no_deletion = self.deleted.hold_off();
        if !shard.state.lock().has_blocks(blocks) {
            return Ok(Some(Vec::new()));
        }
        let new = writer.finish()?;
        self.replace_inputs(shard, blocks, &new, kept);
        Ok(Some(new))
    }

    /// Replaces `blocks` with `new`, or discards `new` if one of them is no longer listed.
    fn replace_inputs(
        &self,
        shard: &ShardStore,
        blocks: &[Arc<block::Reader>],
        new: &[Arc<block::Reader>],
        kept: TimeRange,
    ) {
        let first = blocks.iter().map(|block| block.meta().span.min).min();
        // The output differs from the inputs only by the expired samples that were dropped.
        let differs =
            first.filter(|first| *first < kept.min).map(|_| TimeRange::new(i64::MIN, kept.min.0 - 1));
        let change = Change { remove: blocks.to_vec(), add: new.to_vec(), differs };
        if self.blocks.change(shard, change, Disposal::Replace, |_| ()).is_none() {
            self.blocks.discard(new);
        }
    }
}
