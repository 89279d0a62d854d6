//! The engine of one node.
//!
//! ```text
//! append ─▶ head of each shard ─▶ log record, under the shard's lock ─▶ fsync by the thread of the commit loop
//! maintain ─▶ cut: new generation, carry over ─▶ flush: write blocks ─▶ delete log segments before the cut
//! select ─▶ head and blocks of each shard, in one consistent view per shard
//! ```
//!
//! An open engine has no threads or clock of its own. The server passes in the clock and calls [`Engine::commit_loop`]
//! and [`Engine::maintain`].
//!
//! Invariants:
//! * A sample leaves the head only in the step that makes its block visible. Its WAL segment is deleted only after that
//!   block is durable.
//! * A series' definition precedes its use in the WAL, because records are appended under the shard's lock.
//! * Replay is idempotent, because the conflict rule resolves duplicates.

mod append;
mod blocks;
mod cardinality;
mod clean;
mod compact;
mod contents;
mod damage;
mod deletion;
mod digests;
mod exemplars;
mod expiry;
mod flush;
mod forget;
mod health;
mod levels;
mod lookup;
mod options;
mod read;
mod recent;
mod recovery;
mod replica;
mod scrub;
mod sealed;
mod selection;
mod size;
mod snapshot;

pub use compact::Compacted;
pub(crate) use digests::Digests;
pub use expiry::{Amount, Lowered, Shortened};
pub use flush::Maintained;
pub use options::{Cardinality, Durability, Options, Progress, Stats};
pub use scrub::{ScrubProgress, pace};
pub use snapshot::Snapshot;

use crate::critical::Critical;
use crate::identity::Identity;
use crate::shard::ShardStore;
use crate::{Result, block};
use disk::Vfs;
use disk::log::Log;
use model::{Clock, Matcher, Metadata, SeriesKey, Timestamp};
use parking_lot::{Condvar, Mutex, RwLock};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// One node's storage.
pub struct Engine {
    vfs: Arc<dyn Vfs>,
    files: Arc<block::Files>,
    /// Cache of label name and label value queries.
    lookups: recent::Recent<lookup::Question, lookup::Found>,
    /// Cache of the block series that match each selector.
    selections: recent::Recent<Vec<Matcher>, selection::Found>,
    options: Options,
    kept: Kept,
    clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// The source of `clock`, which also tracks whether the time can be trusted.
    time: Clock,
    expiry: Mutex<expiry::Expiry>,
    identity: Identity,
    key: SeriesKey,
    /// The WAL. Appends use the handle in their shard's state, which is replaced under the shard's lock.
    log: RwLock<Arc<Log>>,
    shards: Box<[ShardStore]>,
    metadata: Mutex<BTreeMap<String, Metadata>>,
    exemplars: Mutex<exemplars::Exemplars>,
    maintenance: Mutex<flush::Maintenance>,
    compacting: Mutex<()>,
    counters: Counters,
    read_only: Mutex<Option<health::ReadOnly>>,
    /// Whether `read_only` is `Some`, readable without the lock.
    is_read_only: AtomicBool,
    damage: Mutex<damage::Ledger>,
    /// Value of [`crate::block::found_damaged`] at the last scan for damaged blocks.
    damage_seen: AtomicU64,
    scrub: Mutex<scrub::Scrub>,
    /// Deletion state. Appends, flushes and other movers of rows hold the read lock; a deletion holds the write lock.
    deleted: RwLock<deletion::Noted>,
    imports: sealed::Imports,
    left_over: blocks::LeftOver,
    contents: contents::Contents,
    closing: Mutex<bool>,
    closed: Condvar,
    /// Lock on the data directory, which excludes other processes.
    _lock: Option<Box<dyn Send + Sync>>,
}

/// The options that may change while the engine is open.
struct Kept {
    /// `i64::MAX` means forever.
    retention_ms: AtomicI64,
    /// Interval between fsyncs. 0 means that each write waits for its fsync.
    interval_ms: AtomicU64,
    /// Maximum total size of all blocks. `u64::MAX` means unlimited.
    bytes_max: AtomicU64,
}

impl Kept {
    fn new(options: &Options) -> Kept {
        let kept = Kept {
            retention_ms: AtomicI64::new(0),
            interval_ms: AtomicU64::new(0),
            bytes_max: AtomicU64::new(options.retention_bytes.unwrap_or(u64::MAX)),
        };
        kept.set(options.retention_ms, options.durability);
        kept
    }

    fn set(&self, retention_ms: Option<i64>, durability: Durability) {
        let interval_ms = match durability {
            Durability::Fsync => 0,
            Durability::Interval(interval) => u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1),
        };
        self.retention_ms.store(retention_ms.unwrap_or(i64::MAX), Relaxed);
        self.interval_ms.store(interval_ms, Relaxed);
    }
}

/// Counters reported in [`Stats`]. All but `series` are monotonic.
#[derive(Default)]
struct Counters {
    series: AtomicU64,
    series_created: AtomicU64,
    series_dropped: AtomicU64,
    floats: AtomicU64,
    histograms: AtomicU64,
    out_of_order: AtomicU64,
    too_old: AtomicU64,
    future: AtomicU64,
    series_limit: AtomicU64,
    id_collision: AtomicU64,
    wal_bytes: AtomicU64,
    wal_commits: AtomicU64,
    flushes: AtomicU64,
    flushed_bytes: AtomicU64,
    blocks_expired: AtomicU64,
    blocks_merged: AtomicU64,
    merged_bytes: AtomicU64,
}

impl Engine {
    pub fn identity(&self) -> Identity {
        self.identity
    }

    pub fn clock(&self) -> &Clock {
        &self.time
    }

    /// Returns the number of series in the heads, with one atomic load.
    pub fn series_count(&self) -> u64 {
        self.counters.series.load(Relaxed)
    }

    /// Returns the number of series created since the engine was opened, with one atomic load.
    pub fn series_created(&self) -> u64 {
        self.counters.series_created.load(Relaxed)
    }

    fn blocks_dir(&self, shard: model::Shard) -> PathBuf {
        self.options.dir.join("blocks").join("default").join(shard.0.to_string())
    }

    /// Starts a new block in its shard's directory.
    fn builder(&self, header: block::Header) -> Result<block::Builder<'_>> {
        block::Builder::new(&*self.vfs, &self.blocks_dir(header.shard), header, self.options.block_window_ms)
    }

    /// Updates the counters after series were dropped from a head.
    fn count_dropped(&self, series: usize) {
        self.counters.series.fetch_sub(series as u64, Relaxed);
        self.counters.series_dropped.fetch_add(series as u64, Relaxed);
    }

    /// Returns the current durability setting.
    fn durability(&self) -> Durability {
        match self.kept.interval_ms.load(Relaxed) {
            0 => Durability::Fsync,
            ms => Durability::Interval(Duration::from_millis(ms)),
        }
    }

    /// Overrides the retention and durability from [`Options`] for operations that start afterwards. Data hidden by a
    /// shorter retention is deleted after [`Options::retention_grace_ms`]; until then, a longer retention restores it.
    pub fn keep(&self, retention_ms: Option<i64>, durability: Durability) {
        self.kept.set(retention_ms, durability);
    }

    /// Makes everything appended so far durable.
    pub fn commit(&self) -> Result<()> {
        self.commit_log(&self.log())
    }

    fn commit_log(&self, log: &Log) -> Result<()> {
        let _critical = Critical::begin("a commit");
        self.noted(log.commit(log.appended()))?;
        self.counters.wal_commits.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Runs group commits until [`Engine::close`]: one fsync covers all pending records. Run it on a dedicated thread.
    /// If the disk is full, it waits for space. Any other failure ends the loop with an error and makes the engine
    /// read-only.
    pub fn commit_loop(&self) -> Result<()> {
        let _critical = Critical::begin("the commits");
        loop {
            let log = self.log();
            let outcome = self.commit_until_closed(&log);
            let mut closing = self.closing.lock();
            while !*closing && Arc::ptr_eq(&log, &*self.log.read()) {
                if matches!(&*self.read_only.lock(), Some(health::ReadOnly::Failed(_))) {
                    return outcome;
                }
                self.closed.wait(&mut closing);
            }
            if *closing {
                return Ok(());
            }
        }
    }

    /// Commits pending records until the log is closed or fails.
    fn commit_until_closed(&self, log: &Log) -> Result<()> {
        while log.wait_pending() {
            if let Durability::Interval(interval) = self.durability() {
                let mut closing = self.closing.lock();
                if !*closing {
                    self.closed.wait_for(&mut closing, interval);
                }
            }
            self.commit_log(log)?;
        }
        Ok(())
    }

    /// Makes all data durable and stops accepting writes.
    pub fn close(&self) -> Result<()> {
        // Wait for running maintenance, so that no block is left half written.
        let _maintenance = self.maintenance.lock();
        *self.closing.lock() = true;
        self.closed.notify_all();
        let log = self.log();
        let outcome = self.commit_log(&log);
        log.close();
        outcome.and(self.save_exemplars()).and(self.close_expiry())
    }

    pub fn stats(&self) -> Stats {
        let count = |c: &AtomicU64| c.load(Relaxed);
        let c = &self.counters;
        let log = self.log();
        let mut stats = Stats {
            series: count(&c.series),
            floats: count(&c.floats),
            histograms: count(&c.histograms),
            rejected_too_old: count(&c.too_old),
            rejected_future: count(&c.future),
            rejected_series_limit: count(&c.series_limit),
            rejected_id_collision: count(&c.id_collision),
            out_of_order: count(&c.out_of_order),
            series_created: count(&c.series_created),
            series_dropped: count(&c.series_dropped),
            wal_segments: log.segments().len() as u64,
            wal_bytes: count(&c.wal_bytes),
            wal_pending_bytes: log.pending_bytes() as u64,
            wal_commits: count(&c.wal_commits),
            flushes: count(&c.flushes),
            flushed_bytes: count(&c.flushed_bytes),
            blocks_expired: count(&c.blocks_expired),
            blocks_merged: count(&c.blocks_merged),
            merged_bytes: count(&c.merged_bytes),
            read_only: self.read_only(),
            suspect: self.damage.lock().open_places().map(|(_, what)| what.to_owned()).collect(),
            ..Stats::default()
        };
        for shard in &self.shards {
            let state = shard.state.lock();
            stats.head_bytes += state.head.bytes() as u64;
            stats.head_samples += state.head.series.iter().map(|s| s.samples() as u64).sum::<u64>();
            if let (Some(a), Some(b)) = (state.head.oldest(), state.head.newest) {
                stats.head_range = Some(stats.head_range.map_or((a, b), |(c, d)| (a.min(c), b.max(d))));
            }
            for block in state.blocks.iter() {
                stats.blocks += 1;
                stats.block_bytes += block.meta().bytes;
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
        let shards = self.shards.iter();
        shards
            .flat_map(|s| s.state.lock().blocks.iter().map(|b| b.meta().clone()).collect::<Vec<_>>())
            .collect()
    }

    /// Reads and verifies every block. Returns one error per damaged file.
    pub fn verify(&self) -> Vec<crate::Error> {
        let mut damaged = Vec::new();
        for shard in &self.shards {
            let blocks = shard.state.lock().blocks.to_vec();
            damaged.extend(blocks.iter().filter_map(|block| block.verify(self.key).err()));
        }
        damaged
    }
}
