//! Removes the metadata of metric families whose series were deleted.
//!
//! A node has the metadata of all families but only the series of its shards, so it cannot know which families a
//! deletion emptied. It removes each family that the deletion's name matchers admit and that has no local series left.

use crate::engine::Engine;
use crate::{Result, block};
use model::labels::METRIC_NAME;
use model::{Deletion, Matcher};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The suffixes that metric names add to the name of their family.
const SUFFIXES: [&str; 9] =
    ["", "_total", "_created", "_bucket", "_sum", "_count", "_gsum", "_gcount", "_info"];

/// Returns the families that the metric `name` may belong to.
fn families_of(name: &str) -> impl Iterator<Item = &str> {
    SUFFIXES.into_iter().filter_map(move |suffix| name.strip_suffix(suffix))
}

/// Returns whether a selector of `deletion` can match series of `family`.
fn may_match(deletion: &Deletion, family: &str) -> bool {
    SUFFIXES.into_iter().map(|suffix| format!("{family}{suffix}")).any(|name| {
        let admits = |matcher: &Matcher| matcher.name != METRIC_NAME || matcher.matches(&name);
        deletion.selectors.iter().any(|selector| selector.iter().all(admits))
    })
}

/// Removes the families that have visible series in `block` from `families`.
fn exclude_stored(block: &block::Reader, families: &mut BTreeSet<String>) -> Result<()> {
    for name in block.label_values(METRIC_NAME)? {
        if families_of(&name).any(|family| families.contains(family)) {
            let mut series = block.select(&[Matcher::equal(METRIC_NAME, name.as_str())])?;
            block.retain_visible(&mut series)?;
            if !series.is_empty() {
                families_of(&name).for_each(|family| _ = families.remove(family));
            }
        }
    }
    Ok(())
}

impl Engine {
    /// Durably removes the metadata that `new` has left without series. The caller holds the write lock on
    /// [`Engine::deleted`], and has applied `new` to all shards.
    pub(super) fn delete_metadata(&self, new: &[Arc<Deletion>]) -> Result<()> {
        let mut families = self.metadata.families(|family| new.iter().any(|one| may_match(one, family)));
        let mut blocks = Vec::new();
        for shard in &self.shards {
            let state = shard.state.lock();
            let head = &state.head;
            for &label in head.index.labels_of(METRIC_NAME) {
                if head.index.slots(label).iter().any(|&slot| !head.series[slot as usize].is_empty()) {
                    families_of(head.index.value(label)).for_each(|family| _ = families.remove(family));
                }
            }
            blocks.extend(state.blocks.iter().cloned());
        }
        for block in &blocks {
            if !families.is_empty() {
                // An unreadable block must not fail the deletion. Senders repeat their metadata.
                let _ = exclude_stored(block, &mut families);
            }
        }
        if families.is_empty() {
            return Ok(());
        }
        let log = self.wal.log();
        self.metadata.remove(&self.wal, &log, &families)?;
        self.wal.commit(&log)
    }
}
