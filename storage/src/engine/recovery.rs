//! Opens a data directory: checks its identity, opens the blocks, and replays the WAL into the heads.
//!
//! Invariant: reads depend on no write of the start. On a full disk those are skipped, and maintenance repeats them.

mod active;
mod replay;
mod spill;

use super::additions::Additions;
use super::admission::Admission;
use super::blocks::{BlockStore, Disposal};
use super::budget::{Budget, Level};
use super::contents::{self, List};
use super::damage::{self, DamageLog, Finding, Ledger};
use super::deletion::{self, DeletionState};
use super::digests::Digests;
use super::exemplars::Exemplars;
use super::lru::Lru;
use super::metadata::MetadataStore;
use super::retention::Retention;
use super::scrub::Scrub;
use super::{Caches, Counters, Engine, Options, PastDeletions, Progress, Tasks, flush};
use crate::directory::{Directory, if_room};
use crate::head::{Head, MINUTE_MS};
use crate::identity::{self, Identity};
use crate::note::Note;
use crate::shard::{Blocks, ShardStore, State};
use crate::wal::{Health, Wal};
use crate::{Error, Result, block};
use disk::log::Log;
use disk::{ReadOnlyVfs, Vfs};
use model::{Clock, Lane};
use parking_lot::{Mutex, RwLock};
use planted::plant;
use replay::{Replay, Setup};
use spill::Spill;
use std::sync::Arc;

/// The mode in which a directory is opened, with its directory lock.
enum OpenFor {
    Serve(Box<dyn Send + Sync>, SpillAbove),
    Inspect(Option<Box<dyn Send + Sync>>),
}

/// The size of the heads above which a replay writes blocks.
#[derive(Clone, Copy)]
enum SpillAbove {
    FlushLevel,
    /// The node's whole memory budget, for a disk that has no room for blocks.
    Budget,
}

impl Engine {
    /// Opens a data directory, or initializes an empty one.
    ///
    /// Fails if another process has it open, if its identity or format does not match, or on a disk error. With
    /// [`Options::alone`], it also fails if files are missing. Other damage is reported in [`super::Stats::suspect`].
    pub fn open(
        vfs: Arc<dyn Vfs>,
        options: Options,
        clock: impl Into<Clock>,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Arc<Engine>> {
        let dir = Directory { vfs, path: options.dir.clone() };
        let clock = clock.into();
        let open =
            |spill| Engine::lock_and_load(dir.clone(), options.clone(), clock.clone(), progress, spill);
        let engine = match if_room(open(SpillAbove::FlushLevel))? {
            Some(engine) => engine,
            None => open(SpillAbove::Budget)?,
        };

        if options.past_deletions == PastDeletions::None && engine.deleted.read().applied() > 0 {
            // A new cluster counts its deletions from 1, so the directory becomes a snapshot of itself.
            engine.flush_all()?;
            engine.deletions_for_snapshot().write(&dir)?;
            drop(engine);
            return open(SpillAbove::FlushLevel);
        }
        Ok(engine)
    }

    fn lock_and_load(
        dir: Directory,
        options: Options,
        clock: Clock,
        progress: &(dyn Fn(Progress) + Sync),
        spill: SpillAbove,
    ) -> Result<Arc<Engine>> {
        dir.vfs.create_dir_all(&dir.path)?;
        let Some(lock) = dir.vfs.lock(&dir.path.join("lock"))? else {
            return Err(
                dir.refusal("another process has it open; stop that process, or choose another directory")
            );
        };
        let identity =
            Identity::open(&*dir.vfs, &dir.path, options.identity, options.shards, &*options.random)?;
        Engine::load(dir, options, clock, progress, identity, OpenFor::Serve(lock, spill))
    }

    /// Opens a data directory for offline inspection. The engine never modifies it: it creates no segment, truncates no
    /// torn tail and deletes no leftover file. Several processes may do this at once, and need no write permission.
    /// The shard count is read from the directory.
    ///
    /// Fails like [`Engine::open`], and also if a server has the directory open or there is no data.
    pub fn open_read_only(
        vfs: Arc<dyn Vfs>,
        options: Options,
        clock: impl Into<Clock>,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Arc<Engine>> {
        let dir = Directory { vfs: Arc::new(ReadOnlyVfs(vfs)), path: options.dir.clone() };
        // A directory without a lock file is a copy. A running server would have created one.
        let lock = disk::if_exists(dir.vfs.lock_shared(&dir.path.join("lock")))?;
        if matches!(lock, Some(None)) {
            return Err(dir.refusal("a server has it open; ask that server (`--url`), or stop it first"));
        }
        let identity = Identity::existing(&*dir.vfs, &dir.path)?;
        Engine::load(dir, options, clock.into(), progress, identity, OpenFor::Inspect(lock.flatten()))
    }

    fn load(
        dir: Directory,
        mut options: Options,
        clock: Clock,
        progress: &(dyn Fn(Progress) + Sync),
        identity: Identity,
        usage: OpenFor,
    ) -> Result<Arc<Engine>> {
        let (vfs, is_read_only) = (&dir.vfs, matches!(usage, OpenFor::Inspect(_)));
        options.shards = identity.shards;
        options.wal.reach = true;
        options.wal.opens_when_full = true;
        let reserved = options.reserved.clone().filter(|_| !is_read_only);
        let reserved_dir = Directory { vfs: reserved.unwrap_or_else(|| vfs.clone()), ..dir.clone() };

        // An administrator who removes the file manifest accepts the loss of whatever cannot be read. A replica need not
        // lose anything, so it still takes the copy to find out what to repair.
        let has_list = dir.has(contents::FILE)?;
        let list = if has_list || options.is_replicated { List::open(&dir)? } else { Note::Missing };
        options.wal.skips_unreadable = is_read_only || !has_list;
        let mut ledger = Ledger::open(&dir)?;
        if list == Note::Corrupt {
            ledger.add(contents::corrupt());
        }
        let list = list.valid();

        let mut unreadable = Vec::new();
        let mut blocks = Vec::new();
        // The label cache and the selector cache get an eighth each, and the page cache gets the rest.
        let eighth = options.block_cache_bytes / 8;
        let budget = Budget::new(options.ledger.clone(), options.block_threads);
        let page_bytes = options.block_cache_bytes - 2 * eighth;
        let files = block::Files::with_ledger(vfs.clone(), page_bytes, options.ledger.clone());
        for shard in 0..options.shards {
            let number = model::Shard(shard as u16);
            let (opened, failed) = open_blocks(&dir, &files, number, is_read_only, &mut ledger)?;
            blocks.push(opened);
            for (name, error) in failed {
                let digest = list.as_ref().and_then(|list| list.digest_of(number, &name));
                ledger.add(Finding::of_block(number, &name, &error.to_string(), digest));
                unreadable.push((number, dir.blocks(number).join(name)));
            }
            progress(Progress {
                phase: "blocks",
                done_bytes: u64::from(shard) + 1,
                total_bytes: u64::from(options.shards),
            });
        }

        let mut lost: Vec<(String, String)> = Vec::new();
        let mut deleted = DeletionState::open(&dir, &options, list.as_ref(), &mut blocks, &mut lost)?;
        let has_lost_deletions = !lost.is_empty();
        let wal = dir.wal();
        let total_bytes = dir.list(&wal)?.iter().map(|entry| entry.len).sum();
        let (threads, key, now) = (options.replay_threads, identity.key(), clock.now().0);
        let heads = blocks.iter().map(|blocks| head_after(blocks, now)).collect();
        let bytes_max = match usage {
            OpenFor::Inspect(_) => u64::MAX,
            OpenFor::Serve(_, SpillAbove::FlushLevel) => budget.bytes_at(Level::Flush),
            OpenFor::Serve(_, SpillAbove::Budget) => budget.ledger.budget(),
        };
        let setup = Setup { key, now, ledger: options.ledger.clone(), bytes_max };
        let (outcome, replayed) = Replay::run(threads, &setup, heads, deleted.logged(), |replay| {
            let (mut done_bytes, mut told) = (0u64, 0u64);
            let mut visit = |record: disk::log::Record<'_>| {
                replay.record(record);
                done_bytes += record.payload.len() as u64;
                if done_bytes - told > 1 << 20 {
                    told = done_bytes;
                    progress(Progress { phase: "wal", done_bytes, total_bytes });
                }
            };
            let recover = if is_read_only { Log::read } else { Log::recover };
            let outcome = recover(vfs.clone(), &wal, options.wal.clone(), &mut visit);
            // The records of these deletions are lost, so the next replay would apply them to new rows too.
            deleted.mark_unlogged(&replay.later_deletions());
            outcome
        });
        let (log, recovered) = outcome.map_err(|error| contents::explain_unreadable(&dir, error))?;
        progress(Progress { phase: "wal", done_bytes: total_bytes, total_bytes });
        let removable = Retention::removable_at_start(&dir, &options, now)?;
        let mut missing = match list.as_ref().filter(|_| replayed.is_listed) {
            None => Vec::new(),
            Some(list) => list.missing(&contents::Found {
                log: &log,
                blocks: &blocks,
                unreadable: &unreadable,
                ledger: &ledger,
                removable,
            }),
        };
        // If the start of the WAL is missing, the check against the file manifest has already reported it.
        let first = log.segments().first().map(|info| info.segment).unwrap_or_default();
        let is_reported = missing.iter().any(|finding| finding.shard.is_none());
        for range in recovered.corrupt.iter().filter(|range| !(is_reported && range.segment < first)) {
            // The damage key includes the end offset, so a corrupt range that has grown since its repair counts as new
            // damage.
            let source = format!("log/{}/{}-{}", range.segment.0, range.from, range.to);
            match recovered.missing.iter().find(|gap| (gap.0, 0) == (range.segment, range.from)) {
                Some(gap) => missing.push(contents::missing_segments(*gap, source)),
                None => lost.push((
                    source,
                    format!(
                        "log segment {}, bytes {} to {}: corrupt; the acknowledged samples in this range are lost on this node",
                        range.segment.0, range.from, range.to
                    ),
                )),
            }
        }
        if recovered.is_end_unknown && has_list {
            let what = "the log's end is incomplete and `wal.end` is damaged or missing, so acknowledged samples may be lost";
            lost.push(("wal.end".to_owned(), what.to_owned()));
        }
        plant!(TakeMissingForEmpty, missing.clear());
        // A run of missing WAL segments that has grown keeps its damage key, but may now include the segments that held
        // the repaired rows. Report it as new damage.
        missing
            .iter()
            .filter(|finding| finding.shard.is_none())
            .for_each(|gap| ledger.remove_if_changed(gap));
        // Refuse to start only if there is a file manifest. Without one, an administrator has accepted the data loss,
        // or an older version has already run with it.
        if options.alone && has_list && !is_read_only {
            let news = missing.iter().filter(|finding| !ledger.has_entry(&finding.source));
            let news: Vec<&str> = news.map(|finding| &*finding.what).collect();
            if !news.is_empty() {
                return Err(dir.refusal(contents::refusal(&news)));
            }
        }
        lost.extend(replayed.malformed.iter().map(|(segment, offset)| {
            let place = format!("log segment {} at byte {offset}", segment.0);
            let source = format!("log/record/{}", place.replace(' ', "-"));
            (source, format!("{place}: the record is malformed and was skipped"))
        }));
        let exemplars =
            Exemplars::open(&dir, options.exemplars_max, &budget, deleted.applied(), now, is_read_only)?;
        let orphans: u64 = replayed.orphans.values().sum();
        if let Some((newest, _)) = replayed.orphans.last_key_value().filter(|_| orphans > 0) {
            let what = format!(
                "{orphans} samples in the log belong to series whose labels are missing from it, and were skipped"
            );
            lost.push((format!("log/orphans/{newest}/{orphans}"), what));
        }

        // For data lost from the WAL, the shard and time range are unknown.
        let found =
            lost.iter().map(|(source, _)| source).chain(missing.iter().map(|finding| &finding.source));
        ledger.drop_repaired(&found.cloned().collect::<Vec<_>>());
        missing.into_iter().for_each(|finding| ledger.add(finding));
        for (source, what) in lost {
            ledger.add(Finding::anywhere(source, what));
        }
        let mut damaged_copies = Vec::new();
        if !is_read_only {
            let listed = has_list.then_some(contents::FILE);
            for name in [identity::FILE, deletion::FILE, damage::FILE].into_iter().chain(listed) {
                damaged_copies.extend(dir.restore_mirrored(name)?);
            }
            if if_room(ledger.save(&dir))?.is_some() {
                ledger.sweep_quarantine(&dir)?;
                if has_lost_deletions {
                    if_room(deleted.write(&dir))?;
                }
            }
        }
        let scrub = Scrub::open(&dir)?;

        let log = Arc::new(log);
        let generation = replayed.generation + 1;
        let mut series = 0u64;
        let shards =
            replayed.heads.into_iter().zip(blocks).enumerate().map(|(number, (mut head, blocks))| {
                head.restore_minutes(&blocks);
                series += head.series.len() as u64;
                let state = State {
                    counted: budget.add(&head),
                    head,
                    has_deleted_series: false,
                    log: log.clone(),
                    generation,
                    next_number: 0,
                    logged: None,
                    blocks: Blocks::opened(blocks),
                    additions: Additions::since(clock.running_ms()),
                    digests: Digests::default(),
                    summarized: Default::default(),
                };
                ShardStore { number: model::Shard(number as u16), state: Mutex::new(state) }
            });
        let shards: Box<[ShardStore]> = shards.collect();
        let store = BlockStore::new(&dir, files, &clock, &options, &budget);
        for (shard, path) in &unreadable {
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
            spill.run(&replayed.weights, total_bytes, progress)?;
            for shard in &shards {
                let mut state = shard.state.lock();
                state.head = head_after(&state.blocks, now);
            }
        }
        let last_use = Retention::last_use(&dir)?;
        let retention = Retention::open(&dir, &options, &clock, &shards)?;
        if last_use.is_none() && !is_read_only {
            retention.save_first_use();
        }
        let maintenance = Mutex::new(flush::Maintenance::new(generation, clock.now()));
        let (lock, health) = match usage {
            OpenFor::Serve(lock, _) if deleted.unlogged().is_empty() => (Some(lock), Health::default()),
            OpenFor::Serve(lock, _) => (Some(lock), Health::interrupted()),
            OpenFor::Inspect(lock) => (lock, Health::read_only()),
        };
        let wal = Wal::new(log, health);
        wal.set_durability(options.durability);
        let engine = Arc::new(Engine {
            identity,
            key,
            shards,
            admission: Admission::new(&options, &clock),
            wal,
            blocks: store,
            retention,
            summaries: super::summarize::Summaries::new(&options),
            damage: DamageLog::new(&dir, options.shards, ledger),
            deleted: RwLock::new(deleted),
            metadata: MetadataStore::new(replayed.metadata, options.metadata_max, &budget),
            exemplars,
            caches: Caches {
                lookups: Lru::new(eighth, budget.ledger.clone()),
                selections: Lru::new(eighth, budget.ledger.clone()),
            },
            tasks: Tasks {
                compaction: Mutex::new(()),
                maintenance,
                scrubbed: Mutex::new(scrub.progress),
                scrub: Mutex::new(scrub),
            },
            counters: Counters { series: series.into(), ..Counters::default() },
            budget,
            options,
            dir,
            reserved_dir,
            damaged_copies,
            clock,
            _lock: lock,
        });
        engine.restore_summarized()?;
        if !is_read_only {
            engine.restore_active(last_use);
            if recovered.is_outdated && engine.wal.health.check_writable().is_ok() {
                if_room(engine.wal.leave_outdated_segment())?;
            }
            engine.prepare_for_writes(replayed.is_listed)?;
        }
        if replayed.is_too_large {
            // Truncate the WAL, or the next start would write the same blocks again.
            if_room(engine.flush_all())?;
        }
        Ok(engine)
    }

    /// Brings the files up to date with what the start has found, as far as the disk has room.
    fn prepare_for_writes(&self, is_flush_listed: bool) -> Result<()> {
        let mut maintenance = self.tasks.maintenance.lock();
        let deleted = self.deleted.write();
        let unlogged = deleted.unlogged();
        if !unlogged.is_empty() {
            if_room(self.delete_metadata(&unlogged))?;
        }
        drop(deleted);

        if_room(self.create_list(is_flush_listed))?;
        if_room(self.sweep(&maintenance))?;
        if_room(self.check_free_space(&mut maintenance))?;
        Ok(())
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

/// The blocks that have opened, and the names of the other block files with their errors.
type Opened = (Vec<Arc<block::Reader>>, Vec<(String, Error)>);

/// Opens the blocks of one shard and deletes temporary files. A file that is corrupt, or that the disk cannot read, does
/// not prevent the start.
fn open_blocks(
    dir: &Directory,
    files: &Arc<block::Files>,
    shard: model::Shard,
    is_read_only: bool,
    ledger: &mut Ledger,
) -> Result<Opened> {
    let folder = dir.blocks(shard);
    let mut blocks = Vec::new();
    let mut failed = Vec::new();
    for entry in dir.list(&folder)? {
        let path = folder.join(&entry.name);
        if entry.name.ends_with(".tmp") {
            if !is_read_only {
                dir.vfs.remove(&path)?;
            }
        } else if entry.name.ends_with(".block") {
            match block::Reader::open(files, &path) {
                Ok(reader) => {
                    let source = damage::block_source(shard, &entry.name);
                    // A block in the ledger is either waiting for quarantine or was restored by the operator.
                    if ledger.has_entry(&source) && reader.verify_bytes().is_ok() {
                        ledger.remove(&source);
                    }
                    blocks.push(Arc::new(reader));
                }
                Err(Error::Disk(error)) if !error.is_device_error() => return Err(error.into()),
                Err(error) => {
                    if let Some(found) = block::later_version(&*dir.vfs, &path) {
                        return Err(disk::Error::Version { path, found, known: block::FORMAT_VERSION }.into());
                    }
                    failed.push((entry.name, error));
                }
            }
        }
    }
    Ok((blocks, failed))
}
