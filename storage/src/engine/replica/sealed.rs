//! Copies block files between nodes: the engine's implementation of [`SealedBlocks`].
//!
//! A block may expire while a peer copies it, so each read looks the file up again and reports if it is gone. An
//! incoming block is a [`Part`] until all of its pages are verified, and then becomes visible like a flushed block.
//!
//! Lock order: an import's lock ▸ shard ([`crate::shard`]). The import table is locked only briefly, and may be locked
//! while an import's lock is held.

use crate::block::{self, PART, Part};
use crate::engine::Engine;
use crate::engine::blocks::store::Disposal;
use crate::shard::Change;
use disk::OpenMode;
use model::{Error, Import, SealedBlock, SealedBlocks, Shard};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// Maximum number of concurrent imports. Each holds an open file and 5 bytes per page.
const IMPORTS_MAX: usize = 256;

/// One block being copied from a peer, or `None` if the copy is not running. Writing pages takes the read lock;
/// starting and finishing take the write lock.
type Open = Arc<RwLock<Option<Part>>>;

#[derive(Default)]
pub(in crate::engine) struct Imports {
    /// Running imports, by shard and block id.
    running: Mutex<BTreeMap<(Shard, u128), Open>>,
    /// Number of finished imports, and of those that are known to be in the contents list.
    finished: AtomicU64,
    listed: AtomicU64,
}

impl Imports {
    fn get(&self, shard: Shard, id: u128) -> Option<Open> {
        self.running.lock().get(&(shard, id)).cloned()
    }

    fn forget(&self, shard: Shard, id: u128) {
        self.running.lock().remove(&(shard, id));
    }
}

impl Engine {
    pub(in crate::engine) fn find_block(
        &self,
        shard: Shard,
        id: u128,
    ) -> Result<Option<Arc<block::Reader>>, Error> {
        let state = self.shard(shard)?.state.lock();
        Ok(state.blocks.iter().find(|block| block.meta().id == id).cloned())
    }

    /// Checks that a file of `bytes` bytes fits on the disk without using the reserve.
    fn check_room(&self, bytes: u64) -> Result<(), Error> {
        let free = self.dir.free_bytes()?;
        let reserve = self.options.disk_reserve_bytes;
        if free < bytes.saturating_add(reserve) {
            let [bytes, free, reserve] = [bytes, free, reserve].map(crate::directory::print_size);
            return Err(Error::ReadOnly {
                reason: format!(
                    "no room to copy a block of {bytes}: the disk of {} has {free} free, and {reserve} are kept in reserve (`limits.disk_free_min`); free some space",
                    self.dir.path.display()
                ),
            });
        }
        Ok(())
    }

    fn begin(&self, shard: Shard, block: &SealedBlock, tail: &[u8]) -> Result<Import, Error> {
        let open = {
            let mut imports = self.blocks.imports.running.lock();
            if imports.len() >= IMPORTS_MAX && !imports.contains_key(&(shard, block.id)) {
                return Err(Error::Busy(model::Busy::TooManyImports));
            }
            imports.entry((shard, block.id)).or_default().clone()
        };
        let mut part = open.write();
        let missing = match &*part {
            Some(part) if !part.has_failed() => part.missing(),
            _ => {
                self.check_room(block.bytes)?;
                let dir = self.dir.blocks(shard);
                self.dir.vfs.create_dir_all(&dir).map_err(crate::Error::from)?;
                part.insert(Part::open(&*self.dir.vfs, &dir, shard, block, tail)?).missing()
            }
        };
        Ok(Import::Missing(missing))
    }

    /// See [`SealedBlocks::abandon_imports`].
    pub(in crate::engine) fn discard_imports(
        &self,
        shard: &crate::shard::ShardStore,
        only: Option<u128>,
    ) -> crate::Result<()> {
        let (number, dir) = (shard.number, self.dir.blocks(shard.number));
        let open: Vec<Open> = {
            let mut imports = self.blocks.imports.running.lock();
            let (first, last) = only.map_or((0, u128::MAX), |id| (id, id));
            let ids: Vec<u128> =
                imports.range((number, first)..=(number, last)).map(|(key, _)| key.1).collect();
            ids.into_iter().filter_map(|id| imports.remove(&(number, id))).collect()
        };
        // Taking the write lock waits for page writes in progress.
        open.iter().for_each(|open| drop(open.write().take()));
        let entries = self.dir.list(&dir)?;
        let ending = only.map_or(PART.to_owned(), |id| format!("-{id:032x}{PART}"));
        for entry in entries.iter().filter(|entry| entry.name.ends_with(&ending)) {
            self.dir.vfs.remove(&dir.join(&entry.name))?;
            // The file may contain deleted samples, so a crash must not bring it back.
            self.dir.vfs.sync_dir(&dir)?;
        }
        Ok(())
    }
}

impl SealedBlocks for Engine {
    fn flush(&self, shard: Shard) -> Result<(), Error> {
        Ok(self.flush_for_copy(self.shard(shard)?)?)
    }

    fn list(&self, shard: Shard) -> Result<Vec<SealedBlock>, Error> {
        let blocks = self.shard(shard)?.blocks();
        // Include expired blocks, so that the new replica can restore them if the retention is extended. Exclude blocks
        // with pending deletions, because their files still contain the deleted samples.
        let whole = |block: &&Arc<block::Reader>| block.problem().is_none() && block.deletions().is_empty();
        Ok(blocks.iter().filter(whole).map(|block| block.sealed()).collect())
    }

    fn read(&self, shard: Shard, id: u128, at: u64, into: &mut [u8]) -> Result<bool, Error> {
        let found = self.find_block(shard, id)?.filter(|block| block.deletions().is_empty());
        let Some(block) = found else { return Ok(false) };
        let file = disk::if_exists(self.dir.vfs.open(&block.meta().path, OpenMode::Read));
        let Some(file) = file.map_err(crate::Error::from)? else { return Ok(false) };
        Ok(block.read_raw(&*file, at, into)?)
    }

    fn begin_import(
        &self,
        shard: Shard,
        block: &SealedBlock,
        tail: &[u8],
        deleted: i64,
    ) -> Result<Import, Error> {
        let _no_deletion = self.deleted.hold_off();
        self.deleted.read().admit(deleted)?;
        self.wal.health.check_writable()?;
        if self.find_block(shard, block.id)?.is_some() {
            return Ok(Import::Here);
        }
        if tail.len() as u64 > SealedBlock::TAIL_BYTES_MAX {
            return Err(Error::Limit {
                what: "size of a block's checksums in bytes",
                key: model::error::FIXED,
                max: SealedBlock::TAIL_BYTES_MAX,
                got: tail.len() as u64,
            });
        }
        self.begin(shard, block, tail).inspect_err(|_| self.blocks.imports.forget(shard, block.id))
    }

    fn import(&self, shard: Shard, id: u128, at: u64, piece: &[u8]) -> Result<(), Error> {
        let not_begun = || Error::Busy(model::Busy::ImportNotStarted);
        let open = self.blocks.imports.get(shard, id).ok_or_else(not_begun)?;
        let part = open.read();
        let part = part.as_ref().filter(|part| !part.has_failed()).ok_or_else(not_begun)?;
        let written = part.write(at, piece);
        if part.has_failed() {
            // Discard the file after a failed write or fsync. Resuming is unsafe even after a process restart, because
            // the OS page cache may show bytes that never reach the disk.
            part.discard(&*self.dir.vfs)?;
        }
        Ok(written?)
    }

    fn finish_import(&self, shard: Shard, id: u128) -> Result<(), Error> {
        // Hold off series deletions. They cannot filter an incomplete file, so they would abort this import.
        let _no_deletion = self.deleted.hold_off();
        if self.find_block(shard, id)?.is_some() {
            return Ok(());
        }
        let not_begun = || Error::Busy(model::Busy::ImportNotStarted);
        let open = self.blocks.imports.get(shard, id).ok_or_else(not_begun)?;
        let mut part = open.write();
        self.blocks.imports.forget(shard, id);
        let taken = part.take().filter(|part| !part.has_failed()).ok_or_else(not_begun)?;
        // An earlier copy of this block may still be scheduled for deletion under the same path.
        let folder = self.dir.blocks(shard);
        let path = folder.join(taken.file_name());
        self.complete_quarantine(shard, id, &path).inspect_err(|_| _ = taken.discard(&*self.dir.vfs))?;
        self.blocks.keep(&path);

        let finish = || taken.finish(&self.blocks.files, &folder, self.key, self.options.shards);
        // It is unknown which part of the file is bad, so the import must start over.
        let block = self.blocks.adopt(&path, finish).inspect_err(|_| _ = taken.discard(&*self.dir.vfs))?;
        let change = Change { differs: Some(block.meta().span), add: vec![block], ..Change::default() };
        self.blocks.change(self.shard(shard)?, change, Disposal::Delete, |_| ());
        self.blocks.imports.finished.fetch_add(1, SeqCst);
        Ok(())
    }

    fn record_imports(&self) -> Result<(), Error> {
        let Imports { finished, listed, .. } = &self.blocks.imports;
        let count = finished.load(SeqCst);
        // A flush can take minutes, so only new imports are worth waiting for one.
        if listed.load(SeqCst) < count {
            let _no_flush = self.tasks.maintenance.lock();
            self.list_contents(None)?;
            listed.fetch_max(count, SeqCst);
        }
        Ok(())
    }

    fn abandon_imports(&self, shard: Shard, only: Option<u128>) -> Result<(), Error> {
        Ok(self.discard_imports(self.shard(shard)?, only)?)
    }
}
