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
use crate::block::catalog::Catalog;
use crate::block::cold::Object;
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
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The action to take on an obsolete block file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Disposal {
    /// Delete a block that has expired, or whose shard was given up.
    Delete,
    /// Delete a catalog, or a new block that never entered a shard's list.
    Discard,
    /// Delete the input of a merge, once the contents list no longer has it.
    Replace,
    /// Move the damaged file of this shard to quarantine.
    Quarantine(Shard),
    /// Sync the folder of a file that is gone. Until then, a crash may bring the file back.
    Sync,
}

/// A block or catalog file that waits for its removal.
#[derive(Clone)]
struct Obsolete {
    disposal: Disposal,
    /// For a catalog, the ids of the blocks whose labels it has.
    block_ids: Vec<u128>,
    /// For a stub, its object.
    object: Option<Object>,
    /// Whether it was already obsolete when the current sweep began.
    is_marked: bool,
}

impl From<Disposal> for Obsolete {
    fn from(disposal: Disposal) -> Obsolete {
        Obsolete { disposal, block_ids: Vec::new(), object: None, is_marked: false }
    }
}

impl Obsolete {
    fn block(block: &block::Reader, disposal: Disposal) -> Obsolete {
        Obsolete { object: block.meta().cold.map(|cold| cold.object), ..disposal.into() }
    }

    fn catalog(block_ids: Vec<u128>) -> Obsolete {
        Obsolete { block_ids, ..Disposal::Discard.into() }
    }
}

/// Marks blocks whose labels are being written to a catalog, until it is dropped.
pub(in crate::engine) struct Cataloging<'a> {
    store: &'a BlockStore,
    block_ids: &'a [u128],
    _shared: RwLockReadGuard<'a, ()>,
}

impl Drop for Cataloging<'_> {
    fn drop(&mut self) {
        self.store.cataloging.lock().retain(|id| !self.block_ids.contains(id));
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
    /// The blocks of the catalogs that are being written, and a lock that each of these holds.
    cataloging: Mutex<Vec<u128>>,
    catalog_writers: RwLock<()>,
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
            cataloging: Mutex::default(),
            catalog_writers: RwLock::default(),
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

    /// Gives a staged block its name, and [adopts](BlockStore::adopt) it.
    pub fn publish(&self, staged: block::Staged<'_>) -> Result<Arc<block::Reader>> {
        let path = staged.path().to_owned();
        self.adopt(&path, || staged.publish())
    }

    /// Schedules the removal of a file that is in no shard's list.
    pub fn dispose(&self, path: &Path, disposal: Disposal) {
        self.obsolete.lock().insert(path.to_owned(), disposal.into());
    }

    /// Schedules the deletion of blocks that never entered a shard's list.
    pub fn discard<'a>(&self, blocks: impl IntoIterator<Item = &'a Arc<block::Reader>>) {
        for block in blocks {
            self.obsolete.lock().insert(block.meta().path.clone(), Obsolete::block(block, Disposal::Discard));
        }
    }

    /// Cancels the pending removal of a block file.
    pub fn keep(&self, path: &Path) {
        self.obsolete.lock().remove(path);
    }

    /// Returns the ids of the blocks whose labels may be in files that no shard lists.
    pub fn obsolete_ids(&self) -> Vec<u128> {
        // A catalog becomes obsolete only after it was written, so this order cannot miss one.
        let mut ids = self.cataloging.lock().clone();
        for (path, file) in self.obsolete.lock().iter() {
            ids.extend(path.file_name().and_then(|name| block::Header::id_of_file_name(name.to_str()?)));
            ids.extend(&file.block_ids);
        }
        ids
    }

    /// Returns the objects of the stubs that no shard lists, but whose files are not durably removed.
    pub fn obsolete_objects(&self) -> Vec<Object> {
        self.obsolete.lock().values().filter_map(|file| file.object).collect()
    }

    pub fn begin_catalog<'a>(&'a self, block_ids: &'a [u128]) -> Cataloging<'a> {
        let _shared = self.catalog_writers.read();
        self.cataloging.lock().extend(block_ids);
        Cataloging { store: self, block_ids, _shared }
    }

    /// Waits until the catalogs that are being written are listed or obsolete.
    pub fn await_catalogs(&self) {
        drop(self.catalog_writers.write());
    }

    /// Schedules the removal of a catalog that is in no shard's list.
    pub fn dispose_catalog(&self, path: &Path, block_ids: &[u128]) {
        self.obsolete.lock().insert(path.to_owned(), Obsolete::catalog(block_ids.to_vec()));
    }

    /// Replaces the catalogs `old` of a shard with `new`, and returns whether `new` is now listed. That needs all of
    /// its blocks.
    pub fn replace_catalogs(
        &self,
        shard: &ShardStore,
        old: &[Arc<Catalog>],
        new: Option<Arc<Catalog>>,
    ) -> bool {
        let mut obsolete = self.obsolete.lock();
        let mut state = shard.state.lock();
        if new.as_ref().is_some_and(|new| !state.blocks.has_ids(&new.block_ids())) {
            return false;
        }

        let before = state.blocks.catalogs();
        let kept = before.iter().filter(|catalog| !is_among(catalog, old)).cloned();
        state.blocks.set_catalogs(kept.chain(new.clone()).collect());
        let after = state.blocks.catalogs();
        dispose_unlisted(&mut obsolete, &before, &after);
        new.is_some_and(|new| is_among(&new, &after))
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
            let catalogs = state.blocks.catalogs();
            let done = state.change_blocks(self.clock.now().0, change).then(|| also(&mut state));
            dispose_unlisted(&mut obsolete, &catalogs, &state.blocks.catalogs());
            let State { head, blocks, .. } = &mut *state;
            head.restore_minutes(blocks);
            done
        }?;
        for block in removed {
            block.detach();
            obsolete.insert(block.meta().path.clone(), Obsolete::block(&block, disposal));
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

fn is_among(catalog: &Arc<Catalog>, catalogs: &[Arc<Catalog>]) -> bool {
    catalogs.iter().any(|other| Arc::ptr_eq(catalog, other))
}

/// Makes the catalogs obsolete that a shard listed `before` a change, but not `after` it.
fn dispose_unlisted(
    obsolete: &mut BTreeMap<PathBuf, Obsolete>,
    before: &[Arc<Catalog>],
    after: &[Arc<Catalog>],
) {
    for catalog in before.iter().filter(|catalog| !is_among(catalog, after)) {
        obsolete.insert(catalog.path().to_owned(), Obsolete::catalog(catalog.block_ids()));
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
