//! Engine configuration and statistics.

use crate::identity::Identity;
use disk::log;
use model::downsample::Downsampling;
use resources::memory::Ledger;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub struct Options {
    pub dir: PathBuf,
    /// Number of shards, a power of two. Fixed when the directory is created. Ignored if `identity` is set.
    pub shards: u32,
    /// Identity that the directory must have, or is given if empty. With `None`, an empty directory gets a random one.
    pub identity: Option<Identity>,
    /// Age beyond which samples are rejected and hidden. `None` keeps them forever.
    pub retention_ms: Option<i64>,
    /// Maximum total size of the blocks. See [`super::Engine::set_size_limit`].
    pub retention_bytes: Option<u64>,
    /// See [`super::Engine::set_replicated`].
    pub is_replicated: bool,
    /// Uptime for which samples must be expired, or a lower size limit must be set, before they are deleted.
    pub retention_grace_ms: u64,
    /// See [`super::Engine::set_downsampling`].
    pub downsampling: BTreeMap<String, Downsampling>,
    /// Maximum distance into the future of an accepted sample.
    pub future_max_ms: i64,
    /// Time range covered by a flushed block, aligned to the epoch.
    pub block_window_ms: i64,
    /// Number of flushes in a block window, which it must divide. Their blocks are merged when the window has ended.
    pub flushes_per_window: i64,
    /// Maximum size of the inputs of a merge, and the size at which a block is completed.
    pub block_bytes_max: u64,
    /// Number of series at which a block is completed.
    pub block_series_max: usize,
    /// Size from which a damaged block waits for its pages from a peer, and is salvaged by compaction.
    pub large_block_bytes: u64,
    /// Total size of their own indexes up to which adjacent blocks get no catalog.
    pub catalog_index_bytes_min: u64,
    /// Uptime without a new block before a time range is compacted. Backfills write to the same windows repeatedly.
    pub compaction_quiet_ms: u64,
    /// Uptime for which a block must stay unreadable before it is quarantined, so that repair replaces it.
    pub unreadable_grace_ms: u64,
    /// The node's memory budget. The engine counts its memory there, and derives the limits of its heads and its
    /// background work from it.
    pub ledger: Ledger,
    /// Maximum number of active series.
    pub series_max: u64,
    /// Total head memory above which the heads are flushed early. A small budget in `ledger` lowers it.
    pub head_bytes_max: u64,
    /// Total size of the block page cache and the label and selector caches.
    pub block_cache_bytes: u64,
    /// Maximum number of blocks and catalogs that stay open between reads.
    pub open_files_max: usize,
    /// WAL size above which the heads are flushed early, which bounds the replay time.
    pub wal_bytes_max: u64,
    /// Replaces a larger `wal_bytes_max` in deciding when a backfill is flushed. A start must replay every late row.
    pub backfill_bytes_max: u64,
    /// Number of WAL replay threads; `None` means one per CPU.
    pub replay_threads: Option<usize>,
    /// Number of shards that are flushed at once, and of those that are merged at once. At least 1.
    pub block_threads: usize,
    /// Maximum number of metric families with stored metadata.
    pub metadata_max: usize,
    /// Maximum number of exemplars. One series may use at most 1% of them.
    pub exemplars_max: usize,
    /// Free disk space below which writes are rejected, so that flushes, retention and cleaning still work.
    pub disk_reserve_bytes: u64,
    /// The same file system with reserved space. A full disk must not keep the engine from recording a deletion, or the
    /// removal of blocks.
    pub reserved: Option<Arc<dyn disk::Vfs>>,
    pub wal: log::Options,
    pub past_deletions: PastDeletions,
    /// Whether no other node has replicas. If so, missing files make opening fail, so the operator can decide.
    pub alone: bool,
    pub durability: Durability,
    /// Source of 128 random bits, for block ids and the identity of a new directory.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
}

/// The cluster's knowledge of the deletions that a data directory has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastDeletions {
    Unknown,
    /// The cluster has made none, so those of the directory are from an earlier cluster.
    None,
    /// The directory has applied some that the cluster cannot repeat.
    Applied,
}

/// Determines when a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After its fsync.
    Fsync,
    /// Immediately. The WAL is fsynced at this interval.
    Interval(Duration),
}

impl Options {
    /// Returns the default options.
    pub fn new(dir: impl Into<PathBuf>, random: impl Fn() -> u128 + Send + Sync + 'static) -> Options {
        Options {
            dir: dir.into(),
            shards: 64,
            identity: None,
            retention_ms: None,
            retention_bytes: None,
            is_replicated: false,
            retention_grace_ms: 86_400_000,
            downsampling: BTreeMap::new(),
            future_max_ms: 10 * 60_000,
            block_window_ms: model::time::WINDOW_MS,
            flushes_per_window: 4,
            block_bytes_max: 4 << 30,
            block_series_max: 4 << 20,
            large_block_bytes: 2 << 20,
            catalog_index_bytes_min: model::BLOCK_PAGE,
            compaction_quiet_ms: 10 * 60_000,
            unreadable_grace_ms: 5 * 60_000,
            ledger: Ledger::unlimited(),
            series_max: 10_000_000,
            head_bytes_max: 4 << 30,
            block_cache_bytes: 256 << 20,
            open_files_max: crate::block::Files::OPEN_MAX,
            wal_bytes_max: 4 << 30,
            backfill_bytes_max: 4 << 30,
            replay_threads: None,
            block_threads: 1,
            metadata_max: 100_000,
            exemplars_max: 100_000,
            disk_reserve_bytes: 64 << 20,
            wal: log::Options::default(),
            reserved: None,
            past_deletions: PastDeletions::Unknown,
            alone: false,
            durability: Durability::Fsync,
            random: Arc::new(random),
        }
    }

    /// Returns the time between two regular flushes.
    pub const fn flush_interval_ms(&self) -> i64 {
        self.block_window_ms / self.flushes_per_window
    }
}

/// Progress of opening a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Current phase: `blocks` or `wal`.
    pub phase: &'static str,
    /// Work done in this phase: bytes for `wal`, shards for `blocks`.
    pub done_bytes: u64,
    /// Total work in this phase, in the same unit.
    pub total_bytes: u64,
}

/// Engine statistics. Counters start at zero when the engine is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Series in memory.
    pub series: u64,
    /// Series that count against the series limit.
    pub active_series: u64,
    /// Samples in memory, including out-of-order duplicates that are not merged yet.
    pub head_samples: u64,
    /// Approximate memory usage of all heads.
    pub head_bytes: u64,
    /// Oldest and newest timestamp in the heads.
    pub head_range: Option<(i64, i64)>,
    /// Floats accepted.
    pub floats: u64,
    /// Histograms accepted.
    pub histograms: u64,
    /// Rows that missed the fast path: out-of-order floats, floats with a start timestamp, and histograms.
    pub out_of_order: u64,
    pub series_created: u64,
    /// Idle or deleted series dropped from memory.
    pub series_dropped: u64,
    /// Past days of all shards that are summarized, that are due, and that wait for a flush. `None` without downsampling.
    pub summary_days: Option<[u64; 3]>,
    pub wal_segments: u64,
    /// Total bytes appended to the WAL.
    pub wal_bytes: u64,
    /// Bytes appended that are not yet durable.
    pub wal_pending_bytes: u64,
    /// WAL commits, each with one fsync.
    pub wal_commits: u64,
    pub blocks: u64,
    pub block_bytes: u64,
    /// Total size of the objects of the stubs.
    pub cold_bytes: u64,
    pub block_samples: u64,
    /// Completed flushes.
    pub flushes: u64,
    /// Bytes of blocks written by flushes.
    pub flushed_bytes: u64,
    /// Blocks removed by retention.
    pub blocks_expired: u64,
    /// Input blocks of compactions.
    pub blocks_merged: u64,
    /// Bytes of blocks written by compactions.
    pub merged_bytes: u64,
    pub snapshots: model::SnapshotTotals,
    /// Total size of the catalogs in use.
    pub catalog_bytes: u64,
    /// Blocks that wait for a catalog.
    pub uncataloged_blocks: u64,
    /// Catalogs that were discarded because a read failed.
    pub catalogs_damaged: u64,
    /// The reason, if writes are currently rejected.
    pub read_only: Option<String>,
    /// Descriptions of all unrepaired damage.
    pub suspect: Vec<String>,
}

/// Cardinality statistics of the heads, to help users find the source of excess series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cardinality {
    /// Series in memory.
    pub series: u64,
    /// Number of distinct name-value pairs.
    pub label_pairs: u64,
    /// Metric names with the most series.
    pub series_by_metric: Vec<(String, u64)>,
    /// Label names with the most distinct values.
    pub values_by_label: Vec<(String, u64)>,
    /// Label names with the largest total value length in bytes, summed over series.
    pub bytes_by_label: Vec<(String, u64)>,
    /// Labels, as `name=value`, with the most series.
    pub series_by_label_pair: Vec<(String, u64)>,
}
