//! Restores the series that were active when the engine stopped, so that they keep their places.
//!
//! They are found in the replayed heads, and in the newest blocks if everything was flushed shortly before the stop.
//! They may exceed a lowered series limit, but not the memory. If that is short, the smallest metrics come first, so
//! that an explosion does not displace other series.

use crate::engine::Engine;
use crate::engine::limits::admission::metric_of;
use crate::shard::{ShardStore, State};
use crate::{Result, block, head};
use model::{Samples, TimeRange, value};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The current series of one metric in one block.
struct Metric {
    /// Total [`head::weight`] of the series.
    weight: usize,
    block: Arc<block::Reader>,
    series: Vec<u32>,
}

impl Engine {
    /// `last_use` is a time at which the engine was still running, if one is known.
    pub(super) fn restore_active(&self, last_use: Option<i64>) {
        let newest = self.shards.iter().filter_map(|shard| shard.state.lock().newest()).max();
        let Some(stopped) = newest.max(last_use) else { return };
        let since = self.admission.current_since(stopped.min(self.clock.now().0));
        let until = self.admission.active_until();
        let mut flushed = Vec::new();
        for shard in &self.shards {
            let State { head, counted, blocks, .. } = &mut *shard.state.lock();
            for slot in head.slots() {
                if head.series[slot as usize].is_current(since) {
                    head.set_active(slot, until);
                }
            }
            self.budget.update(head, counted);
            if blocks.iter().any(|block| block.meta().span.max.0 >= since) {
                flushed.push(shard);
            }
        }
        // Leave more than the reserve of the series limit.
        let bytes_max = self.budget.active_bytes_max() / 8 * 7;
        for (done, shard) in flushed.iter().enumerate() {
            let share = bytes_max.saturating_sub(self.budget.active_bytes()) / (flushed.len() - done) as u64;
            self.restore_flushed(shard, since, share as usize);
        }
    }

    /// Activates the current series of a shard's blocks, until they take `bytes` of memory.
    fn restore_flushed(&self, shard: &ShardStore, since: i64, bytes: usize) {
        // Unreadable series are admitted again like new ones. Separate readers leave the damage to queries and the scrub.
        let (files, mut metrics) = (block::Files::new(self.dir.vfs.clone(), 0), Vec::new());
        for block in shard.blocks().iter().filter(|block| block.meta().span.max.0 >= since) {
            let _ = block::Reader::open(&files, &block.meta().path).and_then(|copy| {
                find_current(&Arc::new(copy.with_deletions(block.deletions().clone())), since, &mut metrics)
            });
        }
        metrics.sort_by_key(|metric| metric.weight);
        let State { head, counted, .. } = &mut *shard.state.lock();
        let (until, before, bytes_max) =
            (self.admission.active_until(), head.series.len(), head.bytes() + bytes);
        let mut cursors = std::collections::HashMap::new();
        for metric in &metrics {
            let cursor = cursors.entry(metric.block.number()).or_insert_with(|| metric.block.cursor());
            for &number in &metric.series {
                let Some(Ok(labels)) = (head.bytes() < bytes_max).then(|| cursor.labels(number)) else {
                    break;
                };
                let id = self.key.id(labels.as_bytes());
                let slot = head.find(id).unwrap_or_else(|| head.create(id, labels.as_bytes()));
                // A later stale marker has ended the series.
                if head.series[slot as usize].bounds().is_none_or(|(_, last)| last < since) {
                    head.set_active(slot, until);
                }
            }
        }
        self.counters.series.fetch_add((head.series.len() - before) as u64, Relaxed);
        self.budget.update(head, counted);
    }
}

/// Appends the series of `block` whose last sample is at `since` or later, and is neither deleted nor a stale marker.
fn find_current(block: &Arc<block::Reader>, since: i64, into: &mut Vec<Metric>) -> Result<()> {
    let (mut cursor, mut reading) = (block.cursor(), block::SampleCursor::default());
    let (mut samples, mut name) = (Samples::default(), None);
    for number in 0..block.series_count() {
        let last = reading.span(block, number)?.max.0;
        if last < since {
            continue;
        }
        samples.clear();
        reading.read(block, number, TimeRange::new(last, last), &mut samples)?;
        if samples
            .values
            .iter()
            .chain(samples.histograms.iter().map(|row| &row.2.sum))
            .all(|&v| value::is_stale(v))
        {
            continue;
        }
        let labels = cursor.labels(number)?;
        if name.as_deref() != Some(metric_of(labels.as_bytes())) {
            name = Some(metric_of(labels.as_bytes()).to_vec());
            into.push(Metric { weight: 0, block: block.clone(), series: Vec::new() });
        }
        let metric = into.last_mut().expect("BUG: the metric was just added");
        metric.weight += head::weight(labels.as_bytes().len());
        metric.series.push(number);
    }
    Ok(())
}
