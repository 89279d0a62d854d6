//! The steps that build an engine from its files: open the blocks, replay the WAL, and assemble the parts.

use super::audit::Audit;
use super::open::{OpenFor, SpillAbove};
use super::replay::{Replay, Replayed, Setup};
use super::spill::Spill;
use crate::directory::Directory;
use crate::engine::blocks::additions::Additions;
use crate::engine::blocks::flush;
use crate::engine::blocks::store::{BlockStore, Disposal};
use crate::engine::damage::contents;
use crate::engine::damage::list::DamageLog;
use crate::engine::damage::scrub::Scrub;
use crate::engine::deletion::{DeletionLock, DeletionState};
use crate::engine::exemplars::store::Exemplars;
use crate::engine::limits::admission::Admission;
use crate::engine::limits::budget::{Budget, Level};
use crate::engine::metadata::MetadataStore;
use crate::engine::parts::{Caches, Counters, Tasks};
use crate::engine::read::lru::Lru;
use crate::engine::replica::digests::Digests;
use crate::engine::retention::history::Retention;
use crate::engine::summaries::summarize::Summaries;
use crate::engine::{Engine, Options, Progress};
use crate::head::{Head, Leftover, MINUTE_MS};
use crate::identity::Identity;
use crate::shard::{Blocks, ShardStore, State};
use crate::wal::{Health, Wal};
use crate::{Result, block};
use disk::log::{Log, Record, Recovered};
use model::{Clock, Lane, Shard};
use parking_lot::Mutex;
use std::sync::Arc;

/// Number of replayed bytes between two progress reports.
const PROGRESS_BYTES: u64 = 1 << 20;

/// The open blocks of one shard.
pub(super) type ShardBlocks = Vec<Arc<block::Reader>>;

/// The WAL after its replay.
pub(super) struct ReplayedLog {
    pub log: Log,
    pub recovered: Recovered,
    pub replayed: Replayed,
    pub setup: Setup,
    total_bytes: u64,
}

/// The inputs that all steps of a start share.
pub(super) struct Start<'a> {
    dir: Directory,
    pub options: Options,
    clock: Clock,
    progress: &'a (dyn Fn(Progress) + Sync),
    identity: Identity,
    usage: OpenFor,
    budget: Budget,
    files: Arc<block::Files>,
    caches: Caches,
}

impl<'a> Start<'a> {
    pub fn new(
        dir: Directory,
        options: Options,
        clock: Clock,
        progress: &'a (dyn Fn(Progress) + Sync),
        identity: Identity,
        usage: OpenFor,
    ) -> Start<'a> {
        let ledger = &options.ledger;
        let budget = Budget::new(ledger.clone(), options.block_threads);

        // The label cache and the selector cache get an eighth each, and the page cache gets the rest.
        let eighth = options.block_cache_bytes / 8;
        let caches = Caches {
            lookups: Lru::new(eighth, ledger.clone()),
            selections: Lru::new(eighth, ledger.clone()),
        };
        let page_bytes = options.block_cache_bytes - 2 * eighth;
        let files =
            block::Files::with_limits(dir.vfs.clone(), page_bytes, options.open_files_max, ledger.clone());

        Start { dir, options, clock, progress, identity, usage, budget, files, caches }
    }

    fn is_read_only(&self) -> bool {
        matches!(self.usage, OpenFor::Inspect(_))
    }

    /// Returns the blocks of each shard.
    pub fn open_blocks(&self, audit: &mut Audit) -> Result<Vec<ShardBlocks>> {
        let shards = u64::from(self.options.shards);
        let mut blocks = Vec::new();
        for shard in 0..shards {
            blocks.push(audit.open_blocks(&self.files, Shard(shard as u16))?);
            (self.progress)(Progress { phase: "blocks", done_bytes: shard + 1, total_bytes: shards });
        }
        Ok(blocks)
    }

    /// Opens the WAL, and replays it into a head for each shard.
    pub fn replay(&self, blocks: &[ShardBlocks], deleted: &mut DeletionState) -> Result<ReplayedLog> {
        let total_bytes = self.dir.list(&self.dir.wal())?.iter().map(|entry| entry.len).sum();
        let now = self.clock.now().0;
        let heads = blocks.iter().map(|blocks| head_after(blocks, now)).collect();
        let bytes_at = |level| match self.usage {
            OpenFor::Inspect(_) => u64::MAX,
            OpenFor::Serve(_, SpillAbove::HeadShare) => self.budget.bytes_max_at(level),
            OpenFor::Serve(_, SpillAbove::Budget) => self.budget.ledger.budget(),
        };
        let setup = Setup {
            key: self.identity.key(),
            now,
            ledger: self.options.ledger.clone(),
            // The log keeps growing during a flush, so a crash can leave more than the size that starts one.
            bytes_max: bytes_at(Level::NewSeries),
            series_bytes_max: bytes_at(Level::Flush),
        };

        let threads = self.options.replay_threads;
        let (opened, replayed) = Replay::run(threads, &setup, heads, deleted.logged(), |replay| {
            let opened = self.read_log(replay, total_bytes);
            // The records of these deletions are lost, so the next replay would apply them to new rows too.
            deleted.mark_unlogged(&replay.later_deletions());
            opened
        });
        let (log, recovered) = opened.map_err(|error| contents::explain_unreadable(&self.dir, error))?;

        (self.progress)(Progress { phase: "wal", done_bytes: total_bytes, total_bytes });
        Ok(ReplayedLog { log, recovered, replayed, setup, total_bytes })
    }

    /// Passes each record of the WAL to `replay`.
    fn read_log(
        &self,
        replay: &mut Replay,
        total_bytes: u64,
    ) -> std::result::Result<(Log, Recovered), disk::Error> {
        let mut done_bytes = 0;
        let mut reported_bytes = 0;
        let mut visit = |record: Record<'_>| {
            replay.record(record);
            done_bytes += record.payload.len() as u64;
            if done_bytes - reported_bytes > PROGRESS_BYTES {
                reported_bytes = done_bytes;
                (self.progress)(Progress { phase: "wal", done_bytes, total_bytes });
            }
        };

        let open = if self.is_read_only() { Log::read } else { Log::recover };
        open(self.dir.vfs.clone(), &self.dir.wal(), self.options.wal.clone(), &mut visit)
    }

    /// Opens the remaining files. Returns the engine, and the time at which the directory was last in use.
    pub fn assemble(
        self,
        blocks: Vec<ShardBlocks>,
        deleted: DeletionState,
        ReplayedLog { log, replayed, setup, total_bytes, .. }: ReplayedLog,
        mut audit: Audit,
    ) -> Result<(Engine, Option<i64>)> {
        let is_read_only = self.is_read_only();
        let Start { ref dir, ref options, ref clock, ref budget, .. } = self;
        let exemplars =
            Exemplars::open(dir, options.exemplars_max, budget, deleted.applied(), setup.now, is_read_only)?;
        let damaged_copies = audit.save(&deleted)?;
        let scrub = Scrub::open(dir)?;

        let log = Arc::new(log);
        let generation = replayed.generation + 1;
        let series: u64 = replayed.heads.iter().map(|head| head.series.len() as u64).sum();
        let shards = self.shards(replayed.heads, blocks, &log, generation);

        let store = BlockStore::new(dir, self.files.clone(), clock, options, budget);
        for (shard, path) in &audit.unreadable {
            store.dispose(path, Disposal::Quarantine(*shard));
        }
        if replayed.is_too_large {
            let spill = Spill {
                setup: &setup,
                options: &options.wal,
                store: &store,
                shards: &shards,
                deleted: &deleted,
            };
            spill.run(&replayed.weights, total_bytes, self.progress)?;
            for shard in &shards {
                let mut state = shard.state.lock();
                state.head = head_after(&state.blocks, setup.now);
            }
        }

        let last_use = Retention::last_use(dir)?;
        let retention = Retention::open(dir, options, clock, &shards)?;
        if last_use.is_none() && !is_read_only {
            retention.save_first_use();
        }

        let tasks = Tasks {
            compaction: Mutex::new(()),
            cataloging: Mutex::default(),
            maintenance: Mutex::new(flush::Maintenance::new(generation, clock.now())),
            scrubbed: Mutex::new(scrub.progress),
            scrub: Mutex::new(scrub),
        };
        let (lock, health) = match self.usage {
            OpenFor::Serve(lock, _) if deleted.unlogged().is_empty() => (Some(lock), Health::default()),
            OpenFor::Serve(lock, _) => (Some(lock), Health::interrupted()),
            OpenFor::Inspect(lock) => (lock, Health::read_only()),
        };
        let wal = Wal::new(log, health);
        wal.set_durability(options.durability);
        let reserved_dir = match &options.reserved {
            Some(vfs) if !is_read_only => Directory { vfs: vfs.clone(), ..dir.clone() },
            _ => dir.clone(),
        };

        let engine = Engine {
            identity: self.identity,
            key: setup.key,
            shards,
            admission: Admission::new(options, clock),
            wal,
            blocks: store,
            retention,
            summaries: Summaries::new(options),
            damage: DamageLog::new(dir, options.shards, audit.damage),
            deleted: DeletionLock::new(deleted),
            metadata: MetadataStore::new(replayed.metadata, options.metadata_max, budget),
            exemplars,
            cold: Default::default(),
            snapshots: Default::default(),
            caches: self.caches,
            tasks,
            counters: Counters { series: series.into(), ..Counters::default() },
            budget: self.budget,
            options: self.options,
            dir: self.dir,
            reserved_dir,
            damaged_copies,
            clock: self.clock,
            _lock: lock,
        };
        Ok((engine, last_use))
    }

    fn shards(
        &self,
        heads: Vec<Head>,
        blocks: Vec<ShardBlocks>,
        log: &Arc<Log>,
        generation: u32,
    ) -> Box<[ShardStore]> {
        let mut shards = Vec::new();
        for (mut head, blocks) in heads.into_iter().zip(blocks) {
            head.restore_minutes(&blocks);
            let state = State {
                counted: self.budget.add(&head),
                head,
                leftover: Leftover::Nothing,
                log: log.clone(),
                generation,
                next_number: 0,
                logged: None,
                blocks: Blocks::opened(blocks),
                additions: Additions::since(self.clock.running_ms()),
                digests: Digests::default(),
                summarized: Default::default(),
            };
            shards.push(ShardStore {
                number: Shard(shards.len() as u16),
                state: Mutex::new(state),
                tenure: Mutex::default(),
            });
        }
        shards.into()
    }
}

/// Returns an empty head for a shard with these blocks.
fn head_after(blocks: &[Arc<block::Reader>], now: i64) -> Head {
    let mut head = Head::default();
    for block in blocks.iter().filter(|block| Lane::of(block.meta().span) == Lane::Samples) {
        let span = block.meta().span;
        head.minutes.seal(span.max.0);
        match block.digest_interval_ms() {
            MINUTE_MS => head.minutes.mark_mixed(now, span),
            _ => head.minutes.start_after(span.max.0),
        }
    }
    head
}
