//! Restores the series that were active when the engine stopped, so that they keep their places.
//!
//! They are found in the replayed heads, and in the newest blocks if everything was flushed shortly before the stop.
//! They may exceed a lowered series limit, but not the memory. If they do not all fit, the smallest metrics come first,
//! so that an explosion does not displace other series.

use crate::engine::Engine;
use crate::engine::limits::admission::metric_of;
use crate::engine::limits::budget::Level;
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
        let has_flushed = |shard: &&ShardStore| shard.blocks().iter().any(|block| is_recent(block, since));
        let flushed = Vec::from_iter(self.shards.iter().filter(has_flushed));
        let room = |bytes_max: u64| bytes_max.saturating_sub(self.budget.active_bytes());

        // The same series may take somewhat more memory than before the stop.
        let bytes_max = self.budget.bytes_max_at(Level::Flush);
        self.activate_only_replayed(since);
        if flushed.iter().all(|shard| self.restore_flushed(shard, since, room(bytes_max))) {
            return;
        }

        // The node has less memory now. Leave more than the reserve of the series limit.
        let bytes_max = self.budget.active_bytes_max() / 8 * 7;
        self.activate_only_replayed(since);
        for (done, shard) in flushed.iter().enumerate() {
            self.restore_flushed(shard, since, room(bytes_max) / (flushed.len() - done) as u64);
        }
    }

    /// Activates the series that have a current sample in a head, and releases those that have no sample there.
    fn activate_only_replayed(&self, since: i64) {
        let until = self.admission.active_until();
        for shard in &self.shards {
            let mut state = shard.state.lock();
            let head = &mut state.head;
            let had_active = head.active_count() > 0;
            for slot in head.slots() {
                head.set_active(slot, if head.series[slot as usize].is_current(since) { until } else { 0 });
            }

            let dropped = if had_active { head.drop_idle() } else { 0 };
            self.count_head(&mut state, dropped);
        }
    }

    /// Activates the current series of a shard's blocks, until they take `bytes` of memory. Returns whether all fit.
    fn restore_flushed(&self, shard: &ShardStore, since: i64, bytes: u64) -> bool {
        let blocks = shard.blocks();
        let State { head, counted, .. } = &mut *shard.state.lock();
        let is_replayed = |labels: &[u8]| {
            let bounds = head.find(self.key.id(labels)).and_then(|slot| head.series[slot as usize].bounds());
            bounds.is_some_and(|(_, last)| last >= since)
        };

        // Unreadable series are admitted again like new ones. Separate readers leave the damage to queries and the scrub.
        let files = block::Files::new(self.dir.vfs.clone(), 0);
        let mut metrics = Vec::new();
        for block in blocks.iter().filter(|block| is_recent(block, since)) {
            let _ = block::Reader::open(&files, &block.meta().path).and_then(|copy| {
                let copy = Arc::new(copy.with_deletions(block.deletions().clone()));
                find_current(&copy, since, is_replayed, &mut metrics)
            });
        }
        metrics.sort_by_key(|metric| metric.weight);

        let until = self.admission.active_until();
        let before = head.series.len();
        let bytes_max = head.bytes() as u64 + bytes;
        let mut cursors = std::collections::HashMap::new();
        for metric in &metrics {
            let cursor = cursors.entry(metric.block.number()).or_insert_with(|| metric.block.cursor());
            for &number in &metric.series {
                let has_room = (head.bytes() as u64) < bytes_max;
                let Some(Ok(labels)) = has_room.then(|| cursor.labels(number)) else { break };
                let id = self.key.id(labels.as_bytes());
                let slot = head.find(id).unwrap_or_else(|| head.create(id, labels.as_bytes()));
                head.set_active(slot, until);
            }
        }

        self.counters.series.fetch_add((head.series.len() - before) as u64, Relaxed);
        self.budget.update(head, counted);
        (head.bytes() as u64) < bytes_max
    }
}

/// Returns whether a block has local samples at `since` or later. A start must not read an object.
fn is_recent(block: &block::Reader, since: i64) -> bool {
    block.meta().span.max.0 >= since && block.meta().cold.is_none()
}

/// Appends the series of `block` whose last sample is at `since` or later, and is neither deleted nor a stale marker.
///
/// Skips the series whose labels satisfy `is_replayed`, because their later samples decide. Usually those are nearly all.
fn find_current(
    block: &Arc<block::Reader>,
    since: i64,
    is_replayed: impl Fn(&[u8]) -> bool,
    into: &mut Vec<Metric>,
) -> Result<()> {
    let mut cursor = block.cursor();
    let mut reading = block::SampleCursor::default();
    let mut labels = Vec::new();
    let mut samples = Samples::default();
    let mut name = None;
    for number in 0..block.series_count() {
        labels.clear();
        cursor.bytes(number, &mut labels)?;
        if is_replayed(&labels) {
            continue;
        }

        let last = reading.span(block, number)?.max.0;
        if last < since {
            continue;
        }
        samples.clear();
        reading.read(block, number, TimeRange::new(last, last), &mut samples)?;
        let mut values = samples.values.iter().chain(samples.histograms.iter().map(|row| &row.2.sum));
        if values.all(|&value| value::is_stale(value)) {
            continue;
        }

        if name.as_deref() != Some(metric_of(&labels)) {
            name = Some(metric_of(&labels).to_vec());
            into.push(Metric { weight: 0, block: block.clone(), series: Vec::new() });
        }
        let metric = into.last_mut().expect("BUG: the metric was just added");
        metric.weight += head::weight(labels.len());
        metric.series.push(number);
    }
    Ok(())
}
