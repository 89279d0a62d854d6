//! The block files: their creation, changes to a shard's block list, and the deferred removal of obsolete files.
//!
//! ```text
//! change: atomically replace blocks in the shard's list ─▶ their files become obsolete
//! sweep (maintenance): mark the obsolete files ─▶ update the contents list ─▶ delete or quarantine the marked ones
//! ```
//!
//! A merge may end while the contents list is written. That list still has its inputs, so they wait for the next sweep.
//!
//! After a crash between the two steps, the obsolete blocks are loaded again. Compaction inputs are then merged again,
//! and blocks that expired or belong to a forgotten shard are removed again.
//!
//! An import may bring back a block whose old file is still obsolete. The import takes the path off the obsolete list
//! before its rename, and the sweep only touches files that are on the list.
//!
//! Lock order: maintenance ▸ obsolete files ▸ shard.

use super::flush::Maintenance;
use crate::directory::{Directory, if_room};
use crate::engine::damage::contents::Contents;
use crate::engine::damage::quarantine;
use crate::engine::limits::budget::Budget;
use crate::engine::replica::sealed::Imports;
use crate::engine::{Engine, Options};
use crate::head::{MINUTE_MS, RING_MS};
use crate::shard::{Change, ShardStore, State};
use crate::{Result, block};
use model::{Clock, Ledger, Shard, TimeRange};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The action to take on an obsolete block file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Disposal {
    /// Delete a block that has expired, or whose shard was given up.
    Delete,
    /// Delete a new file that never entered a shard's list.
    Discard,
    /// Delete the input of a merge, once the contents list no longer has it.
    Replace,
    /// Move the damaged file of this shard to quarantine.
    Quarantine(Shard),
    /// Sync the folder of a file that is gone. Until then, a crash may bring the file back.
    Sync,
}

/// A block file that waits for its removal.
#[derive(Clone, Copy)]
struct Obsolete {
    disposal: Disposal,
    /// Whether it was already obsolete when the current sweep began.
    is_marked: bool,
}

impl From<Disposal> for Obsolete {
    fn from(disposal: Disposal) -> Obsolete {
        Obsolete { disposal, is_marked: false }
    }
}

/// Manages the block files in `blocks/`. Removing a block from its shard also schedules its file for removal.
pub(in crate::engine) struct BlockStore {
    pub files: Arc<block::Files>,
    pub contents: Contents,
    pub imports: Imports,
    pub ledger: Ledger,
    /// Memory of a builder at which its block is completed.
    pub builder_bytes_max: usize,
    pub bytes_max: u64,
    pub series_max: usize,
    /// The large damaged blocks that wait for compaction, each with its problem.
    pub to_salvage: Mutex<Vec<(Arc<block::Reader>, String)>>,
    pub dir: Directory,
    clock: Clock,
    pub window_ms: i64,
    random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Obsolete block files that the next maintenance run will delete or quarantine.
    obsolete: Mutex<BTreeMap<PathBuf, Obsolete>>,
}

impl BlockStore {
    pub fn new(
        dir: &Directory,
        files: Arc<block::Files>,
        clock: &Clock,
        options: &Options,
        budget: &Budget,
    ) -> BlockStore {
        BlockStore {
            files,
            contents: Contents::default(),
            imports: Imports::default(),
            ledger: budget.ledger.clone(),
            builder_bytes_max: budget.work_bytes_max(),
            bytes_max: options.block_bytes_max,
            series_max: options.block_series_max,
            to_salvage: Mutex::default(),
            dir: dir.clone(),
            clock: clock.clone(),
            window_ms: options.block_window_ms,
            random: options.random.clone(),
            obsolete: Mutex::default(),
        }
    }

    /// Starts a block with a new id.
    pub fn builder(&self, shard: Shard, range: TimeRange, level: u8) -> Result<block::Builder<'_>> {
        let header = block::Header { shard, range, level, id: (self.random)() };
        // Reads compare recent data by the minute.
        let has_minutes = self.window_ms % MINUTE_MS == 0
            && range.max.0.abs_diff(range.min.0) < self.window_ms.unsigned_abs()
            && range.max.0.abs_diff(self.clock.now().0) < RING_MS.unsigned_abs();
        let digest_ms = if has_minutes { MINUTE_MS } else { self.window_ms };
        block::Builder::new(&*self.dir.vfs, &self.dir.blocks(shard), header, digest_ms)
    }

    pub fn open(&self, path: &Path) -> Result<Arc<block::Reader>> {
        block::Reader::open(&self.files, path).map(Arc::new)
    }

    /// Opens the new block at `path` if `publish`, which gives it that name, succeeds. After an error the file is deleted,
    /// because a restart would load it without the deletions that were made in between.
    pub fn adopt(
        &self,
        path: &Path,
        publish: impl FnOnce() -> Result<block::Meta>,
    ) -> Result<Arc<block::Reader>> {
        let opened = publish().and_then(|_| self.open(path));
        opened.inspect_err(|_| self.dispose(path, Disposal::Discard))
    }

    /// Schedules the removal of a file that is in no shard's list.
    pub fn dispose(&self, path: &Path, disposal: Disposal) {
        self.obsolete.lock().insert(path.to_owned(), disposal.into());
    }

    /// Schedules the deletion of blocks that never entered a shard's list.
    pub fn discard<'a>(&self, blocks: impl IntoIterator<Item = &'a Arc<block::Reader>>) {
        for block in blocks {
            self.dispose(&block.meta().path, Disposal::Discard);
        }
    }

    /// Cancels the pending removal of a block file.
    pub fn keep(&self, path: &Path) {
        self.obsolete.lock().remove(path);
    }

    pub fn obsolete_ids(&self) -> Vec<u128> {
        let id = |path: &PathBuf| block::Header::id_of_file_name(path.file_name()?.to_str()?);
        self.obsolete.lock().keys().filter_map(id).collect()
    }

    /// Applies `change` and runs `also` under one shard lock, so that reads see both or neither. Returns `None` and
    /// changes nothing if a block to remove is no longer listed.
    pub fn change<T>(
        &self,
        shard: &ShardStore,
        change: Change,
        disposal: Disposal,
        also: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        let (removed, is_new) = (change.remove.clone(), change.remove.is_empty() && !change.add.is_empty());
        let mut obsolete = self.obsolete.lock();
        let done = {
            let mut state = shard.state.lock();
            for block in change.add.iter().filter(|_| is_new) {
                state.additions.add(block.meta().range, self.clock.running_ms());
            }
            if is_new || matches!(disposal, Disposal::Quarantine(_)) {
                change
                    .add
                    .iter()
                    .chain(&removed)
                    .for_each(|block| state.summarized.changed(block.meta().span));
            }
            let done = state.change_blocks(self.clock.now().0, change).then(|| also(&mut state));
            let State { head, blocks, .. } = &mut *state;
            head.restore_minutes(blocks);
            done
        }?;
        for block in removed {
            block.detach();
            obsolete.insert(block.meta().path.clone(), disposal.into());
        }
        Some(done)
    }

    /// Marks all obsolete files, and returns their disposals.
    fn mark_obsolete(&self) -> Vec<Disposal> {
        let mut disposals = Vec::new();
        for file in self.obsolete.lock().values_mut() {
            file.is_marked = true;
            disposals.push(file.disposal);
        }
        disposals
    }

    /// Removes the marked files whose disposal passes `is_due`.
    fn remove_marked(&self, is_due: impl Fn(Disposal) -> bool) -> Result<()> {
        let paths: Vec<PathBuf> = self.obsolete.lock().keys().cloned().collect();
        for path in &paths {
            let mut obsolete = self.obsolete.lock();
            let Some(file) = obsolete.get_mut(path).filter(|file| file.is_marked && is_due(file.disposal))
            else {
                continue;
            };
            match file.disposal {
                Disposal::Sync => {}
                Disposal::Quarantine(shard) => quarantine::add(&self.dir, shard, path)?,
                _ => _ = disk::if_exists(self.dir.vfs.remove(path))?,
            }
            file.disposal = Disposal::Sync;
        }

        let mut removed = self.obsolete.lock().clone();
        removed.retain(|_, file| file.disposal == Disposal::Sync);
        for folder in BTreeSet::from_iter(removed.keys().filter_map(|path| path.parent())) {
            disk::if_exists(self.dir.vfs.sync_dir(folder))?;
        }
        self.obsolete.lock().retain(|_, file| file.disposal != Disposal::Sync);
        Ok(())
    }
}

impl Engine {
    /// Deletes or quarantines the files of blocks that were replaced, expired or damaged.
    pub(in crate::engine) fn sweep(&self, _only_maintenance: &Maintenance) -> Result<()> {
        let marked = self.blocks.mark_obsolete();
        if marked.is_empty() {
            return Ok(());
        }

        // The reserve is spent only if the new list lets files go.
        let frees_space = marked.iter().any(|one| matches!(one, Disposal::Delete | Disposal::Replace));
        let dir = if frees_space { &self.reserved_dir } else { &self.dir };
        if if_room(self.list_contents_through(dir, None))?.is_none() {
            // A full disk must not prevent freeing space, so expired blocks and forgotten shards go even while they are
            // listed. Other files wait: a crash would make them count as missing, and their samples as lost.
            self.blocks.remove_marked(|one| matches!(one, Disposal::Delete | Disposal::Discard))?;
            if self.blocks.obsolete.lock().is_empty() {
                return Ok(());
            }
            self.list_contents(None)?;
        }

        // A move to quarantine may need space, so it comes last.
        self.blocks.remove_marked(|one| !matches!(one, Disposal::Quarantine(_)))?;
        self.blocks.remove_marked(|_| true)
    }
}
