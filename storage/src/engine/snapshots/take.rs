//! Takes a snapshot.
//!
//! ```text
//! flush ─▶ <to>/blocks/ ─▶ <to>/wal/ with metric metadata ─▶ <to>/exemplars/ ─▶ contents ─▶ identity
//! ```
//!
//! The identity is written last. Data without an identity is refused, so a partial snapshot cannot be used.

use crate::directory::Directory;
use crate::engine::Engine;
use crate::engine::blocks::flush::Maintained;
use crate::engine::damage::contents;
use crate::{Result, coverage, identity};
use disk::log::{self, Log};
use model::ShardSet;
use std::path::Path;

/// The size of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub blocks: u64,
    /// Total size of the blocks.
    pub bytes: u64,
}

impl Engine {
    /// Creates a snapshot in `to`, which must be new or empty and on the same file system as the data. With `with_head`
    /// it contains all acknowledged samples, otherwise only those in blocks. It can be opened like any data directory.
    pub fn snapshot(&self, to: &Path, with_head: bool) -> Result<Snapshot> {
        self.snapshot_covering(&ShardSet::all(self.identity.shards), to, with_head)
    }

    /// Like [`Engine::snapshot`], for a node that holds only the shards `covered`. See [`coverage`].
    pub fn snapshot_covering(&self, covered: &ShardSet, to: &Path, with_head: bool) -> Result<Snapshot> {
        // The maintenance lock keeps block files from being deleted.
        let mut maintenance = self.tasks.maintenance.lock();
        if with_head {
            self.flush_everything(&mut maintenance, &mut Maintained::default())?;
        }
        let (vfs, copy) = (&*self.dir.vfs, Directory { path: to.to_owned(), ..self.dir.clone() });
        vfs.create_dir_all(to)?;
        if !vfs.list(to)?.is_empty() {
            return Err(copy.refusal("a snapshot needs a new or empty directory"));
        }
        let mut snapshot = Snapshot::default();
        let mut all = Vec::new();
        for shard in &self.shards {
            let blocks = shard.state.lock().blocks.shared().clone();
            let folder = copy.blocks(shard.number);
            vfs.create_dir_all(&folder)?;
            for block in blocks.iter() {
                vfs.link(&block.meta().path, &folder.join(&*block.meta().file_name()))?;
                snapshot.blocks += 1;
                snapshot.bytes += block.meta().bytes;
            }
            vfs.sync_dir(&folder)?;
            all.push(blocks);
        }
        coverage::write(&copy, covered)?;
        let log = self.log_of_metadata(&copy.wal())?;
        self.exemplars.copy_to(&copy)?;
        let first = log.segments().first().map(|info| info.segment).unwrap_or_default();
        self.damage.copy_to(&copy)?;
        self.copy_cold_locations(&copy)?;
        let deletions = self.deletions_for_snapshot();
        deletions.write(&copy)?;
        contents::write(&copy, (log.id(), first), deletions.needs_file(), &all)?;
        identity::write(vfs, to, &self.identity)?;
        Ok(snapshot)
    }

    /// Creates a WAL in `dir` that contains only the metric metadata.
    fn log_of_metadata(&self, dir: &Path) -> Result<Log> {
        self.dir.vfs.create_dir_all(dir)?;
        let options = log::Options { preallocate: false, opens_when_full: false, ..self.options.wal.clone() };
        let (log, _) = Log::recover(self.dir.vfs.clone(), dir, options, &mut |_| ())?;
        self.metadata.log_all(|record| Ok(log.append(record).map(drop)?))?;
        log.commit(log.appended())?;
        log.close();
        Ok(log)
    }
}
