//! Opens a data directory: checks its identity, opens the blocks, and replays the WAL into the heads.
//!
//! Invariant: reads depend on no write of the start. On a full disk those are skipped, and maintenance repeats them.

use super::audit::Audit;
use super::start::Start;
use crate::Result;
use crate::directory::{Directory, LOCK_FILE, if_room};
use crate::engine::{Engine, Options, PastDeletions, Progress};
use crate::identity::Identity;
use disk::{ReadOnlyVfs, Vfs};
use model::Clock;
use std::sync::Arc;

/// The mode in which a directory is opened, with its directory lock.
pub(super) enum OpenFor {
    Serve(Box<dyn Send + Sync>, SpillAbove),
    Inspect(Option<Box<dyn Send + Sync>>),
}

/// The size of the heads above which a replay writes blocks.
#[derive(Clone, Copy)]
pub(super) enum SpillAbove {
    /// The size up to which a running engine takes new series.
    HeadShare,
    /// The node's whole memory budget, for a disk that has no room for blocks.
    Budget,
}

impl Engine {
    /// Opens a data directory, or initializes an empty one.
    ///
    /// Fails if another process has it open, if its identity or format does not match, or on a disk error. With
    /// [`Options::alone`], it also fails if files are missing. Other damage is reported in [`crate::engine::Stats::suspect`].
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
        let engine = match if_room(open(SpillAbove::HeadShare))? {
            Some(engine) => engine,
            None => open(SpillAbove::Budget)?,
        };

        if options.past_deletions == PastDeletions::None && engine.deleted.read().applied() > 0 {
            // A new cluster counts its deletions from 1, so the directory becomes a snapshot of itself.
            engine.flush_all()?;
            engine.deletions_for_snapshot().write(&dir)?;
            drop(engine);
            return open(SpillAbove::HeadShare);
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
        let Some(lock) = dir.vfs.lock(&dir.path.join(LOCK_FILE))? else {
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
        let lock = disk::if_exists(dir.vfs.lock_shared(&dir.path.join(LOCK_FILE)))?;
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
        let is_read_only = matches!(usage, OpenFor::Inspect(_));
        let mut audit = Audit::open(&dir, &options, is_read_only)?;
        options.shards = identity.shards;
        options.wal.reach = true;
        options.wal.opens_when_full = true;
        options.wal.skips_unreadable = is_read_only || !audit.has_manifest;
        let start = Start::new(dir, options, clock, progress, identity, usage);

        let mut blocks = start.open_blocks(&mut audit)?;
        let mut deleted = audit.open_deletions(&start.options, &mut blocks)?;
        let log = start.replay(&blocks, &mut deleted)?;
        audit.find_losses(&start.options, &blocks, &log)?;

        let is_log_outdated = log.recovered.is_outdated;
        let is_flush_listed = log.replayed.is_listed;
        let has_spilled = log.replayed.is_too_large;
        let (engine, last_use) = start.assemble(blocks, deleted, log, audit)?;

        engine.restore_summarized()?;
        engine.open_catalogs()?;
        if !is_read_only {
            engine.restore_active(last_use);
            if is_log_outdated && engine.wal.health.check_writable().is_ok() {
                if_room(engine.wal.leave_outdated_segment())?;
            }
            engine.prepare_for_writes(is_flush_listed)?;
        }
        if has_spilled {
            // Truncate the WAL, or the next start would write the same blocks again.
            if_room(engine.flush_all())?;
        }
        Ok(Arc::new(engine))
    }

    /// Brings the files up to date with what the start has found, as far as the disk has room.
    fn prepare_for_writes(&self, is_flush_listed: bool) -> Result<()> {
        let mut maintenance = self.tasks.maintenance.lock();
        // Nothing else uses the engine yet, so no rows move.
        let unlogged = self.deleted.read().unlogged();
        if_room(self.delete_metadata(self.families_leaving_blocks(&unlogged)))?;

        if_room(self.create_list(is_flush_listed))?;
        if_room(self.sweep(&maintenance))?;
        if_room(self.check_free_space(&mut maintenance))?;
        Ok(())
    }
}
