//! The storage engine of a process, with its commit loop and maintenance thread in simulated time.

use super::{DATA, Program, SHORT_WINDOW_MS};
use crate::checks::Check;
use crate::drills::Drill;
use crate::ghost::Ghosted;
use crate::node::Process;
use crate::random::mix;
use crate::swarm::FaultKind;
use crate::values::rows;
use crate::world::Out;
use cluster_core::view::View;
use cluster_node::Directory;
use disk::Vfs;
use model::value::Value;
use model::{Replica, Samples, SeriesId, SeriesKey, Sink, TimeRange};
use std::path::Path;
use std::sync::Arc;
use storage::block::{Files, Meta, Reader};
use storage::{Engine as Storage, Options, identity::Identity};

/// Interval between maintenance runs.
const MAINTAIN_MS: u64 = 2_000;
/// Bytes of blocks scrubbed per maintenance run.
const SCRUB_BYTES: u64 = 64 << 10;

pub struct Engine {
    pub replica: Arc<Storage>,
    /// `replica`, wrapped to record durable rows.
    pub ghosted: Arc<Ghosted>,
    syncing: bool,
}

/// Returns the predicate for whether a row that was once durable must still exist ([`crate::ghost::Owed`]).
fn owed(out: &Out<'_>, key: SeriesKey) -> impl Fn(SeriesId, i64, Option<&Value>, bool) -> bool {
    let (rots, values, ledger) = (out.env.has_rot(out.me), &out.env.values, &out.env.ledger);
    move |id, t, found, is_repaired| {
        let is_it = |number: &u16| key.id(values.labels(*number).as_bytes()) == id;
        let least = (0..values.len()).find(is_it).and_then(|number| ledger.winner_at(values, number, t));
        !(rots || is_repaired)
            || least.is_some_and(|least| found.is_none_or(|found| found.cmp_conflict(&least).is_lt()))
    }
}

/// Verifies the block at `path` and returns its rows.
fn read_block(
    vfs: Arc<dyn Vfs>,
    key: SeriesKey,
    path: &Path,
) -> Result<Vec<(SeriesId, i64, Value)>, storage::Error> {
    let block = Reader::open(&Files::new(vfs, 0), path)?;
    block.verify(key)?;
    if block.meta().cold.is_some() {
        // Only histories have stubs, and the reference model checks their rows.
        return Ok(Vec::new());
    }
    let mut samples = Samples::default();
    let mut all = Vec::new();
    for series in 0..block.series_count() {
        let id = key.id(block.labels(series)?.as_bytes());
        samples.clear();
        block.read(series, TimeRange::ALL, &mut samples)?;
        all.extend(rows(&samples).into_iter().map(|(t, value)| (id, t, value)));
    }
    Ok(all)
}

/// Returns the rows that a start replays from the log. The faults of the disk do not apply.
fn read_log(out: &Out<'_>, blocks: &[Meta]) -> Result<Vec<(SeriesId, i64, Value)>, model::Error> {
    let files = out.disk.files();
    for block in blocks {
        files.remove(&block.path).map_err(storage::Error::from)?;
    }
    let options = Options { replay_threads: Some(1), ..Options::new(DATA, || 0) };
    let engine = Storage::open_read_only(Arc::new(files), options, out.clock.reader(0), &|_| ())?;
    let mut all = Vec::new();
    engine.dump(&out.env.values.matchers(0), TimeRange::ALL, &mut |labels, samples| {
        let id = engine.key().id(labels.as_bytes());
        all.extend(rows(samples).into_iter().map(|(t, value)| (id, t, value)));
    })?;
    Ok(all)
}

impl Engine {
    /// Checks, with the clock set to the true time, that every durable row is present or reported as damaged.
    fn look(&self, out: &mut Out<'_>) {
        let check = || self.ghosted.check(&out.env.values, &owed(out, self.replica.key()));
        let there = out.clock.by_true_time(out.now_ms(), check);
        if let Err(what) = there {
            out.env.violated(
                Check::Durability,
                format!("{} says that it has no other damage and {what}", out.me),
            );
        }
    }
}

impl Program {
    /// Completes a pending sync when the process is killed. A following power loss may still discard its data.
    pub fn interrupt(&self) {
        if let Some(engine) = self.engine.as_ref().filter(|engine| engine.syncing) {
            // The process dies before it could see an error.
            let _ = engine.replica.commit();
        }
    }
}

impl Process {
    /// Returns the engine once it is open.
    pub fn replica(&self) -> Option<&Arc<Storage>> {
        self.program.engine.as_ref().map(|engine| &engine.replica)
    }

    pub fn ghosted(&self) -> Option<Arc<Ghosted>> {
        self.program.engine.as_ref().map(|engine| engine.ghosted.clone())
    }

    pub fn is_read_only(&self) -> bool {
        self.replica().is_some_and(|engine| engine.stats().read_only.is_some())
    }

    pub(super) fn open_engine(
        &mut self,
        out: &mut Out<'_>,
        directory: Directory,
        view: &Arc<View>,
    ) -> Result<Arc<Ghosted>, storage::Error> {
        let Directory { cluster, node, disk, shards } = directory;
        let mut options = Options::new(DATA, out.random_bits(2));
        options.identity = Some(Identity { cluster, node, disk, shards });
        options.ledger = self.ledger().clone();
        options.disk_reserve_bytes = 0;
        options.replay_threads = Some(1);
        // Small segments force frequent rotation and flushes. With 2 KiB, even an early joiner has blocks to copy.
        let small = mix(out.env.swarm.seed ^ mix(8)).is_multiple_of(2);
        let segment_bytes = match out.env.outside {
            // Runs of the whole database are long, and many blocks would make them slow.
            Some(_) => 64 << 10,
            None if small => 2 << 10,
            None => 8 << 10,
        };
        let is_large = out.env.swarm.has_large_shards;
        if is_large
            || mix(out.env.swarm.seed ^ mix(9)).is_multiple_of(4)
            || out.env.swarm.drill == Some(Drill::OldClock)
        {
            options.block_window_ms = SHORT_WINDOW_MS;
            options.compaction_quiet_ms = 3_000;
        }
        // Blocks reach their limits, so that flushes and merges end in several files.
        match mix(out.env.swarm.seed ^ mix(61)) % if is_large { 2 } else { 16 } {
            0 => options.block_series_max = 6,
            1 => options.block_bytes_max = 16 << 10,
            _ => {}
        }
        // Otherwise these blocks would be too small for catalogs.
        if mix(out.env.swarm.seed ^ mix(67)).is_multiple_of(3) {
            options.catalog_index_bytes_min = 0;
        }
        if let Some(&series_max) = out.env.swarm.series_limits.get(out.me) {
            crate::full::configure_engine(&mut options, series_max);
        }
        options.retention_ms = out.env.swarm.retention_ms;
        if out.env.outside.is_some() {
            database::namespace::configure_engine(&mut options, view, &super::server::settings());
            options.compaction_quiet_ms = 3_000;
        }
        // Disable the cache in runs with bit rot, so that every read sees the corruption.
        let may_rot = out.env.swarm.exceeds_tolerance
            || out.env.swarm.faults.iter().any(|(kind, _)| *kind == FaultKind::BitFlip);
        options.block_cache_bytes = if may_rot { 1 } else { 1 << 20 };
        // Some outages outlast the grace period, and some do not.
        options.unreadable_grace_ms =
            [1_000, 5_000, 20_000][(mix(out.env.swarm.seed ^ mix(19)) % 3) as usize];
        options.wal_bytes_max = 3 * segment_bytes;
        options.wal = disk::log::Options { segment_bytes, preallocate: true, ..Default::default() };
        if let Some(bytes) = out.env.swarm.capacities.log_bytes {
            options.wal.pending_bytes_max = bytes;
        }
        options.past_deletions = database::namespace::past_deletions(view);
        let replica = Storage::open(out.disk.vfs(), options, self.program.clock.clone(), &|_| ())?;
        let ghosted = Arc::new(Ghosted::new(
            replica.clone(),
            out.env.ghosts[out.me].clone(),
            &out.env.values,
            self.host.clone(),
        ));
        let on_disk = || {
            let blocks = replica.blocks();
            let in_blocks = blocks
                .iter()
                .filter_map(|meta| read_block(out.disk.contents(), replica.key(), &meta.path).ok());
            in_blocks.chain(read_log(out, &blocks)).flatten().collect()
        };
        let check = || ghosted.check_start(&out.env.values, &owed(out, replica.key()), on_disk);
        let there = out.clock.by_true_time(out.now_ms(), check);
        if let Err(what) = there {
            out.env.violated(Check::Durability, format!("{} has started again and {what}", out.me));
        }
        if let Err(what) = ghosted.check_digests() {
            out.env.violated(Check::Replicas, format!("{} has started again and {what}", out.me));
        }
        // Only bit rot may damage a block, and only an outage may keep one from opening.
        let rots = out.env.has_rot(out.me) || out.env.swarm.exceeds_tolerance;
        let lost = model::Replica::damage(&*replica);
        if let Some(block) = lost.iter().find(|damage| !rots && damage.what.contains(".block")) {
            let (me, what) = (out.me, &block.what);
            out.env.violated(
                Check::Durability,
                format!("a block of {me} is damaged, whose disk does not rot: {what}"),
            );
        }
        let stats = replica.stats();
        out.note(format_args!(
            "opens {} samples in memory, {} in {} blocks",
            stats.head_samples, stats.block_samples, stats.blocks
        ));
        self.program.engine = Some(Engine { replica, ghosted: ghosted.clone(), syncing: false });
        // A database has chores of its own.
        if out.env.outside.is_none() {
            self.after(out, MAINTAIN_MS, Process::maintain);
        }
        Ok(ghosted)
    }

    /// Schedules a sync of the appended rows, as the commit loop would, unless a sync is already pending.
    pub fn sync_soon(&mut self, out: &mut Out<'_>) {
        if self.program.engine.as_mut().is_some_and(|engine| !std::mem::replace(&mut engine.syncing, true)) {
            self.after_sync(out, Process::sync);
        }
    }

    fn sync(&mut self, out: &mut Out<'_>) {
        let Some(engine) = &mut self.program.engine else { return };
        engine.syncing = false;
        if let Err(e) = engine.ghosted.commit() {
            out.note(format_args!("commit: {e}"));
        }
    }

    /// Runs one iteration of the maintenance thread.
    fn maintain(&mut self, out: &mut Out<'_>) {
        let Some(engine) = &self.program.engine else { return };
        if out.disk.is_hung {
            return self.after(out, MAINTAIN_MS, Process::maintain);
        }
        // A full scrub takes a few iterations.
        if let Err(e) = engine.replica.scrub_step(SCRUB_BYTES) {
            out.note(format_args!("scrub: {e}"));
        }
        if out.env.has_rot(out.me) {
            engine.look(out);
        }
        match engine.replica.maintain() {
            Ok(done) => {
                out.env.ghosts[out.me].require_listed(|_| true);
                out.note(format_args!("maintain: {done:?}"));
            }
            Err(e) => out.note(format_args!("maintain: {e}")),
        }
        match engine.replica.compact(&mut || true) {
            Ok(done) => out.note(format_args!("compact: {done:?}")),
            Err(e) => out.note(format_args!("compact: {e}")),
        }
        if let Err(e) = engine.replica.write_catalogs(&mut || true) {
            out.note(format_args!("catalogs: {e}"));
        }
        if out.clock.is_far_off() {
            engine.look(out);
        }
        // Maintenance may have replaced a failed log, which makes pending rows durable. Record them as such.
        let _ = engine.ghosted.commit();
        self.check_status(out);
        self.after(out, MAINTAIN_MS, Process::maintain);
    }

    /// Verifies each block that is not in `known`, and so was copied from a peer, and records its rows as durable.
    pub fn check_imports(&self, out: &mut Out<'_>, known: &[u128]) {
        let Some(engine) = &self.program.engine else { return };
        for meta in engine.replica.blocks().into_iter().filter(|block| !known.contains(&block.id)) {
            out.env.imported += 1;
            out.note(format_args!("imports {}", meta.path.display()));
            match read_block(out.disk.contents(), engine.replica.key(), &meta.path) {
                Ok(rows) => engine.ghosted.came(rows),
                Err(e) => {
                    let me = out.me;
                    out.env.violated(
                        Check::CopiedBlocks,
                        format!("{me} exposes an incomplete block from another node: {e}"),
                    );
                }
            }
        }
    }
}
