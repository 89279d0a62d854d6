//! The [`Engine`] and its parts, and the operations that belong to no single subject.

use super::blocks::flush::Maintenance;
use super::blocks::store::BlockStore;
use super::damage::list::DamageLog;
use super::damage::scrub::Scrub;
use super::deletion::DeletionLock;
use super::exemplars::store::Exemplars;
use super::limits::admission::Admission;
use super::limits::budget::Budget;
use super::metadata::MetadataStore;
use super::read::lookup::CachedTexts;
use super::read::lru::Lru;
use super::read::selection::CachedSeries;
use super::retention::history::Retention;
use super::summaries::summarize::Summaries;
use super::{Durability, Options, ScrubProgress, Stats};
use crate::directory::Directory;
use crate::identity::Identity;
use crate::shard::{ShardStore, State};
use crate::wal::Wal;
use crate::{Result, block};
use model::{Clock, SeriesKey};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// One node's storage.
pub struct Engine {
    pub(super) options: Options,
    pub(super) dir: Directory,
    /// `dir` on [`Options::reserved`].
    pub(super) reserved_dir: Directory,
    pub(super) damaged_copies: Vec<String>,
    pub(super) identity: Identity,
    pub(super) key: SeriesKey,
    pub(super) clock: Clock,
    pub(super) shards: Box<[ShardStore]>,
    pub(super) budget: Budget,
    pub(super) admission: Admission,
    pub(super) wal: Wal,
    pub(super) blocks: BlockStore,
    pub(super) retention: Retention,
    pub(super) summaries: Summaries,
    pub(super) cold: super::cold::Settings,
    pub(super) damage: DamageLog,
    pub(super) deleted: DeletionLock,
    pub(super) metadata: MetadataStore,
    pub(super) exemplars: Exemplars,
    pub(super) snapshots: super::snapshots::Inventory,
    pub(super) caches: Caches,
    pub(super) tasks: Tasks,
    pub(super) counters: Counters,
    /// Lock on the data directory, which excludes other processes. It is dropped last.
    pub(super) _lock: Option<Box<dyn Send + Sync>>,
}

/// Caches of query results.
pub(super) struct Caches {
    /// Label names and label values.
    pub(super) lookups: Lru<CachedTexts>,
    /// The block series that match each selector.
    pub(super) selections: Lru<CachedSeries>,
}

/// The state of each background task. A task holds its lock while it runs. Lock order: compaction ▸ maintenance.
pub(super) struct Tasks {
    pub(super) compaction: Mutex<()>,
    pub(super) cataloging: Mutex<super::catalogs::Pace>,
    pub(super) maintenance: Mutex<Maintenance>,
    pub(super) scrub: Mutex<Scrub>,
    /// The progress after the last step of `scrub`, for readers that must not wait for the disk.
    pub(super) scrubbed: Mutex<ScrubProgress>,
}

/// Counters reported in [`Stats`]. All but `series` are monotonic.
#[derive(Default)]
pub(super) struct Counters {
    pub(super) series: AtomicU64,
    pub(super) series_created: AtomicU64,
    pub(super) series_dropped: AtomicU64,
    pub(super) floats: AtomicU64,
    pub(super) histograms: AtomicU64,
    pub(super) out_of_order: AtomicU64,
    /// Number of rows that arrived later than [`super::blocks::flush::delay_ms`].
    pub(super) late_rows: AtomicU64,
    /// Size of the series definitions that were written to the WAL.
    pub(super) logged_label_bytes: AtomicU64,
    pub(super) flushes: AtomicU64,
    pub(super) flushed_bytes: AtomicU64,
    pub(super) blocks_expired: AtomicU64,
    pub(super) blocks_merged: AtomicU64,
    pub(super) merged_bytes: AtomicU64,
    pub(super) catalogs_damaged: AtomicU64,
}

impl Engine {
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the names of the state files that were damaged or missing at the start, and whose other copy was used.
    pub fn damaged_copies(&self) -> &[String] {
        &self.damaged_copies
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the number of series in the heads, with one atomic load.
    pub fn series_count(&self) -> u64 {
        self.counters.series.load(Relaxed)
    }

    /// Returns the number of series created since the engine was opened, with one atomic load.
    pub fn series_created(&self) -> u64 {
        self.counters.series_created.load(Relaxed)
    }

    /// Updates the counters after a head has shrunk and `dropped` series.
    pub(super) fn count_head(&self, state: &mut State, dropped: usize) {
        self.budget.update(&state.head, &mut state.counted);
        self.counters.series.fetch_sub(dropped as u64, Relaxed);
        self.counters.series_dropped.fetch_add(dropped as u64, Relaxed);
    }

    /// Overrides the retention and durability from [`Options`] for operations that start afterwards. Data hidden by a
    /// shorter retention is deleted after [`Options::retention_grace_ms`]; until then, a longer retention restores it.
    pub fn set_retention_and_durability(&self, retention_ms: Option<i64>, durability: Durability) {
        self.retention.set_ms(retention_ms);
        self.wal.set_durability(durability);
    }

    /// Returns the reason if writes are rejected until a restart.
    pub fn failed(&self) -> Option<String> {
        self.wal.health.failed()
    }

    /// Returns the reason if writes are currently rejected.
    pub fn read_only(&self) -> Option<String> {
        self.wal.health.reason()
    }

    /// Makes everything appended so far durable.
    pub fn commit(&self) -> Result<()> {
        self.wal.commit(&self.wal.log())
    }

    /// Runs group commits until [`Engine::close`]: one fsync covers all pending records. Run it on a dedicated thread.
    /// If the disk is full, it waits for space. Any other failure ends the loop with an error and makes the engine
    /// read-only.
    pub fn commit_loop(&self) -> Result<()> {
        self.wal.commit_loop()
    }

    /// Makes all data durable and stops accepting writes.
    pub fn close(&self) -> Result<()> {
        // Wait for running maintenance, so that no block is left half written.
        let _maintenance = self.tasks.maintenance.lock();
        let outcome = self.wal.close().and(self.save_exemplars());
        // Save the retention state, unless the engine is read-only or its disk has failed.
        outcome.and(if self.failed().is_some() { Ok(()) } else { self.retention.save() })
    }

    pub fn stats(&self) -> Stats {
        let count = |c: &AtomicU64| c.load(Relaxed);
        let c = &self.counters;
        let mut stats = Stats {
            series: count(&c.series),
            active_series: self.active_series(),
            floats: count(&c.floats),
            histograms: count(&c.histograms),
            out_of_order: count(&c.out_of_order),
            series_created: count(&c.series_created),
            series_dropped: count(&c.series_dropped),
            flushes: count(&c.flushes),
            flushed_bytes: count(&c.flushed_bytes),
            blocks_expired: count(&c.blocks_expired),
            blocks_merged: count(&c.blocks_merged),
            merged_bytes: count(&c.merged_bytes),
            catalogs_damaged: count(&c.catalogs_damaged),
            summary_days: self.summary_days(),
            suspect: self.damage.descriptions(&self.shards),
            ..self.wal.stats()
        };
        stats.snapshots = self.snapshot_totals();
        for shard in &self.shards {
            stats.head_samples += shard.head_samples();
            stats.catalog_bytes += shard.catalogs().iter().map(|catalog| catalog.bytes()).sum::<u64>();
            stats.uncataloged_blocks += self.uncataloged_blocks(shard);
            let state = shard.state.lock();
            stats.head_bytes += state.head.bytes() as u64;
            if let (Some(a), Some(b)) = (state.head.oldest(), state.head.newest) {
                stats.head_range = Some(stats.head_range.map_or((a, b), |(c, d)| (a.min(c), b.max(d))));
            }
            for block in state.blocks.iter() {
                stats.blocks += 1;
                stats.block_bytes += block.meta().bytes;
                stats.cold_bytes += block.meta().cold.map_or(0, |cold| cold.object.bytes);
                stats.block_samples += block.meta().samples;
            }
        }
        stats
    }

    /// Estimates the size in bytes of a full copy of the data, without visiting each series.
    pub fn data_bytes(&self) -> u64 {
        let of = |shard: &ShardStore| {
            let state = shard.state.lock();
            let blocks: u64 = state.blocks.iter().map(|block| block.meta().bytes).sum();
            blocks + state.head.rows_bytes() as u64
        };
        self.shards.iter().map(of).sum()
    }

    /// Returns the metadata of every block.
    pub fn blocks(&self) -> Vec<block::Meta> {
        self.map_blocks(|block| block.meta().clone())
    }

    /// See [`Options::disk_reserve_bytes`].
    pub fn disk_reserve_bytes(&self) -> u64 {
        self.options.disk_reserve_bytes
    }

    /// Returns the range from the oldest to the newest sample of a shard that is in memory.
    pub fn head_span(&self, shard: model::Shard) -> Option<model::TimeRange> {
        self.shard(shard).ok()?.state.lock().head.span()
    }

    /// Applies `map` to every block, under its shard's lock.
    pub(super) fn map_blocks<T>(&self, map: impl Fn(&Arc<block::Reader>) -> T) -> Vec<T> {
        let mut all = Vec::new();
        self.shards.iter().for_each(|shard| all.extend(shard.state.lock().blocks.iter().map(&map)));
        all
    }

    /// Reads and verifies every block. Returns one error per damaged file.
    pub fn verify(&self) -> Vec<crate::Error> {
        let blocks = self.shards.iter().flat_map(ShardStore::blocks);
        blocks.filter_map(|block| block.verify(self.key).err()).collect()
    }
}
