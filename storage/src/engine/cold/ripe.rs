//! Finds the blocks that can go cold.

use crate::block::Reader;
use crate::engine::Engine;
use crate::engine::blocks::levels;
use model::{Error, Lane, SealedBlock, Shard, TimeRange};
use std::sync::Arc;

/// Local blocks that are old and final. They overlap each other, and no other block of their shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ripe {
    pub range: TimeRange,
    /// Usually one block. Each has a digest.
    pub blocks: Vec<SealedBlock>,
}

/// Divides blocks into groups that overlap, and returns them with their ranges, oldest first.
fn groups(mut blocks: Vec<Arc<Reader>>) -> Vec<(TimeRange, Vec<Arc<Reader>>)> {
    blocks.sort_by_key(|block| (block.meta().range.min, block.meta().id));

    let mut groups: Vec<(TimeRange, Vec<Arc<Reader>>)> = Vec::new();
    for block in blocks {
        let own = block.meta().range;
        match groups.last_mut().filter(|(range, _)| range.overlaps(&own)) {
            Some((range, group)) => {
                *range = range.hull(own);
                group.push(block);
            }
            None => groups.push((own, vec![block])),
        }
    }
    groups
}

fn is_whole_and_local(block: &Arc<Reader>) -> bool {
    let meta = block.meta();
    meta.cold.is_none() && meta.digest.is_some() && block.problem().is_none() && block.deletions().is_empty()
}

impl Engine {
    /// Returns the samples of a shard that are older than [`Engine::set_cold_after`], merged and summarized, oldest first.
    pub fn ripe_blocks(&self, shard: Shard) -> Result<Vec<Ripe>, Error> {
        let shard = self.shard(shard)?;
        let Some(cut_off) = self.cold.after_ms().and_then(|after_ms| self.clock.cut_off(Some(after_ms)))
        else {
            return Ok(Vec::new());
        };
        // On a full disk, going cold is what makes room for the merge.
        if let Some(due) = self.due(shard)
            && self.has_room_to_merge(&due)?
        {
            return Ok(Vec::new());
        }

        let cell_ms = self.cells().last().copied().unwrap_or(self.options.block_window_ms);
        let has_tiers = self.summaries.has_tiers();
        let state = shard.state.lock();
        let changing = self.changing(&state, self.quiet_ms());
        let unsummarized = if has_tiers { state.unsummarized_days() } else { Vec::new() };
        let is_final = |range: TimeRange| {
            let cell = levels::cell(range, cell_ms).unwrap_or(range);
            let is_changing =
                state.head.spans().overlaps(cell) || changing.iter().any(|one| one.overlaps(&cell));
            !is_changing && !unsummarized.iter().any(|days| days.overlaps(&range))
        };

        let old = TimeRange::new(self.retention.cut_off().min(cut_off - 1), cut_off - 1);
        let mut groups = groups(state.blocks.to_vec());
        groups.retain(|(range, blocks)| {
            Lane::of(*range) == Lane::Samples
                && old.contains(range.max.0)
                && blocks.iter().all(is_whole_and_local)
                && is_final(*range)
        });

        let seal = |(range, blocks): (TimeRange, Vec<Arc<Reader>>)| Ripe {
            range,
            blocks: blocks.iter().map(|block| block.sealed()).collect(),
        };
        Ok(groups.into_iter().map(seal).collect())
    }
}
