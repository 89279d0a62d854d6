//! Takes blocks that are corrupt, or stay unreadable, out of use. Their files are kept in `quarantine/` until their
//! samples are verified to be back.
//!
//! Salvaging a large block takes minutes. It therefore first waits for its bad pages from a peer, and is then left to
//! compaction, so that flushes and retention continue.
//!
//! See [`super::list`] for the order of the steps.

use super::list::{self, Finding};
use super::salvage::Salvaged;
use crate::Result;
use crate::block::{self, Problem};
use crate::directory::{Directory, QUARANTINE_FOLDER};
use crate::engine::Engine;
use crate::engine::blocks::flush::Maintenance;
use crate::engine::blocks::store::Disposal;
use crate::engine::blocks::writer::BlockWriter;
use crate::shard::{Change, ShardStore};
use disk::{OpenMode, if_exists};
use model::{BLOCK_PAGE, BlockPage, Digest, Recovery, Replica, Shard, TimeRange};
use planted::plant;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of files from which a peer gets the same page.
const COPIES_MAX: usize = 8;
/// Time for which a large block waits for its pages.
const PAGES_WAIT_MS: u64 = 30_000;

/// A block file that belongs in quarantine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Quarantined {
    pub shard: Shard,
    /// The name that the file had as a block.
    pub name: String,
    pub id: u128,
    pub range: TimeRange,
}

impl Quarantined {
    /// Returns `None` if `shard` is not a number. A file whose name is not that of a block has the id 0 and covers all
    /// time.
    pub fn parse(shard: &str, name: &str) -> Option<Quarantined> {
        Some(Quarantined {
            shard: Shard(shard.parse().ok()?),
            name: name.to_owned(),
            id: block::Header::id_of_file_name(name).unwrap_or_default(),
            range: block::Header::range_of_file_name(name).unwrap_or(TimeRange::ALL),
        })
    }

    pub fn path(&self, dir: &Directory) -> PathBuf {
        dir.path.join(QUARANTINE_FOLDER).join(format!("{}.{}", self.shard.0, self.name))
    }
}

/// Durably moves a block file to quarantine. The damage may be that the file is missing.
pub(in crate::engine) fn add(dir: &Directory, shard: Shard, path: &Path) -> Result<()> {
    let folder = dir.path.join(QUARANTINE_FOLDER);
    dir.vfs.create_dir_all(&folder)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if if_exists(dir.vfs.rename(path, &folder.join(format!("{}.{name}", shard.0))))?.is_some() {
        // Sync the new name first, so that the file always has a durable name.
        dir.vfs.sync_dir(&folder)?;
        dir.vfs.sync_dir(path.parent().unwrap_or(&dir.path))?;
    }
    Ok(())
}

/// Returns the block files in the folder, each with its length.
pub(in crate::engine) fn list(dir: &Directory) -> Result<Vec<(Quarantined, u64)>> {
    let file = |entry: &disk::Entry| {
        let (shard, name) = entry.name.split_once('.')?;
        Some((Quarantined::parse(shard, name)?, entry.len))
    };
    Ok(dir.list(&dir.path.join(QUARANTINE_FOLDER))?.iter().filter_map(file).collect())
}

/// Durably deletes a quarantined file, if it exists.
pub(in crate::engine) fn remove(dir: &Directory, path: &Path) -> Result<()> {
    if if_exists(dir.vfs.remove(path))?.is_some() {
        dir.vfs.sync_dir(path.parent().unwrap_or(path))?;
    }
    Ok(())
}

fn page_of(block: &block::Reader, at: u64) -> BlockPage {
    let meta = block.meta();
    BlockPage { shard: meta.shard, range: meta.range, file_bytes: meta.bytes, at }
}

fn bad_pages(block: &block::Reader) -> Result<Vec<BlockPage>> {
    Ok(block.bad_pages()?.into_iter().map(|at| page_of(block, at)).collect())
}

impl Engine {
    /// Retries the unreadable blocks, and quarantines those that are corrupt or have been unreadable for too long. Also
    /// drops the records of damage to data that has expired.
    pub(in crate::engine) fn quarantine(&self, maintenance: &mut Maintenance) -> Result<()> {
        let mut outcome = self.damage.expire(self.retention.removable());
        let now_ms = self.clock.running_ms();
        let before = std::mem::take(&mut maintenance.unreadable_since_ms);
        let mut large = Vec::new();
        for (shard, block, _) in list::failing_blocks(&self.shards) {
            block.retry();
            let Some(problem) = block.problem() else { continue };
            let since_ms = before.get(&block.meta().id).copied().unwrap_or(now_ms);
            maintenance.unreadable_since_ms.insert(block.meta().id, since_ms);
            let (grace_ms, what) = match problem {
                Problem::Unreadable(what) => (self.options.unreadable_grace_ms, what),
                Problem::Corrupt(what) => (if self.awaits_pages(&block) { PAGES_WAIT_MS } else { 0 }, what),
            };
            if now_ms - since_ms < grace_ms {
                continue;
            }
            if block.meta().bytes >= self.options.large_block_bytes {
                large.push((block, what));
                continue;
            }
            let salvage = self.salvage(&block, block.deletions(), &mut || true);
            outcome =
                outcome.and(salvage.and_then(|salvage| self.replace_damaged(shard, &block, &what, salvage)));
        }
        *self.blocks.to_salvage.lock() = large;
        outcome.and(self.sweep(maintenance))
    }

    fn awaits_pages(&self, block: &block::Reader) -> bool {
        block.meta().bytes >= self.options.large_block_bytes
            && block.has_only_bad_pages()
            && self.retention.is_replicated.load(Relaxed)
    }

    /// See [`Replica::bad_pages`].
    pub(in crate::engine) fn bad_pages_in_use(&self) -> Vec<BlockPage> {
        let blocks =
            list::failing_blocks(&self.shards).into_iter().filter(|(_, block, _)| self.awaits_pages(block));
        blocks.flat_map(|(_, block, _)| bad_pages(&block).unwrap_or_default()).collect()
    }

    /// See [`Replica::restore_page`].
    pub(in crate::engine) fn restore_page_in_use(&self, page: &BlockPage, bytes: &[u8]) -> Result<bool> {
        let mut is_restored = false;
        for (_, block, _) in list::failing_blocks(&self.shards) {
            is_restored |= page_of(&block, page.at) == *page && block.restore_page(page.at, bytes)?;
        }
        Ok(is_restored)
    }

    /// Salvages the blocks that [`Engine::quarantine`] has left to compaction.
    pub(in crate::engine) fn salvage_large_blocks(&self, go_on: &mut dyn FnMut() -> bool) -> Result<()> {
        let blocks = std::mem::take(&mut *self.blocks.to_salvage.lock());
        for (block, what) in blocks {
            let shard = &self.shards[usize::from(block.meta().shard.0)];
            let is_due =
                || block.problem().is_some() && shard.state.lock().has_blocks(std::slice::from_ref(&block));
            if !is_due() {
                continue;
            }
            let salvage = self.salvage(&block, block.deletions(), go_on)?;
            let maintenance = self.tasks.maintenance.lock();
            if go_on() && is_due() {
                self.replace_damaged(shard, &block, &what, salvage)?;
                self.sweep(&maintenance)?;
            }
        }
        Ok(())
    }

    /// Replaces a block with a copy of its readable series, and records the damage.
    fn replace_damaged(
        &self,
        shard: &ShardStore,
        block: &Arc<block::Reader>,
        what: &str,
        (salvaged, writer): (Salvaged, BlockWriter<'_>),
    ) -> Result<()> {
        let meta = block.meta();
        // Hold off series deletions, so that each finds either the damaged block or its replacement.
        let _no_deletion = self.deleted.hold_off();
        let add = writer.finish()?;
        let replace = |blocks: &mut Vec<_>| {
            blocks.retain(|other| !Arc::ptr_eq(other, block));
            blocks.extend_from_slice(&add);
        };
        let whole = meta.digest.map(|file| match self.digest_with(shard, meta.span, replace) {
            Ok(rest) => rest + Digest(file.0.wrapping_sub(salvaged.digest.0)),
            // Another block of that time is damaged too. The file's own digest is only harder to match.
            Err(_) => file,
        });
        let finding =
            Finding::of_block(shard.number, &meta.file_name(), what, whole.map(|whole| (meta.span, whole)));
        let change = Change { remove: vec![block.clone()], add: add.clone(), differs: Some(meta.span) };
        let record = |_: &mut _| self.damage.replace(finding, salvaged.digest);
        if self.blocks.change(shard, change, Disposal::Quarantine(shard.number), record).is_none() {
            self.blocks.discard(&add);
        }
        Ok(())
    }

    /// Moves the file at `path` to quarantine, if the block `id` has a damage record. No block in use may have that file.
    ///
    /// A peer's copy of the block gets the same path. If it replaced the file, the record could never be closed by it.
    pub(in crate::engine) fn complete_quarantine(&self, shard: Shard, id: u128, path: &Path) -> Result<()> {
        let has_record = self.damage.files().iter().any(|file| (file.shard, file.id) == (shard, id));
        if has_record && self.dir.vfs.exists(path)? {
            self.damage.save()?;
            add(&self.dir, shard, path)?;
        }
        Ok(())
    }

    /// See [`Replica::recover`].
    pub(in crate::engine) fn recover_damage(&self, number: u64) -> Result<Recovery, model::Error> {
        let Some((entry, file)) = self.damage.get(number) else { return Ok(Recovery::Lacks(Vec::new())) };
        let shard = self.shard(list::shard_of(number))?;
        let is_back =
            |(span, whole): &(TimeRange, Digest)| self.digest_of(shard, *span).is_ok_and(|now| now == *whole);
        let recovery = match file {
            _ if entry.digest.as_ref().is_some_and(is_back) => Recovery::Complete,
            Some(file) => self.salvage_again(number, &file, entry.salvaged)?,
            None => Recovery::Lacks(Vec::new()),
        };
        if recovery == Recovery::Complete {
            // The digests include rows that are only in memory.
            Replica::commit(self)?;
            self.mark_repaired(number)?;
        }
        Ok(recovery)
    }

    /// Stores the readable samples of a quarantined file, unless they have the digest `stored`.
    fn salvage_again(
        &self,
        number: u64,
        file: &Quarantined,
        stored: Digest,
    ) -> Result<Recovery, model::Error> {
        let shard = self.shard(file.shard)?;
        let (applied, deletions) = {
            let deleted = self.deleted.read();
            (deleted.applied(), deleted.pending(file.id))
        };
        // A file that was missing may have come back. A block of its name that is in use has been copied from a peer.
        let former = self.dir.blocks(file.shard).join(&file.name);
        let is_in_use = shard.blocks().iter().any(|block| block.meta().path == former);
        if !is_in_use {
            self.complete_quarantine(file.shard, file.id, &former)?;
        }
        let opened = block::Reader::open_as(&self.blocks.files, &file.path(&self.dir));
        plant!(DropUnreadable if opened.is_err(), return Ok(Recovery::Complete));
        let block = opened?;
        let meta = block.meta();
        if (meta.shard, meta.id) != (file.shard, file.id) {
            // The file was overwritten with another block, so it says nothing about the lost one.
            return Ok(Recovery::Lacks(Vec::new()));
        }
        if meta.cold.is_some() {
            return self.restore_stub(shard, &block.with_deletions(deletions.into()), applied);
        }

        let mut found = self.read_intact(&block, &deletions, &mut || true, |_, _, _| Ok(()))?;
        if found.digest != stored && found.digest != Digest::default() {
            let writer;
            (found, writer) = self.salvage(&block, &deletions, &mut || true)?;
            let _no_deletion = self.deleted.hold_off();
            self.deleted.read().admit(applied)?;
            let change = Change { add: writer.finish()?, differs: Some(meta.span), ..Change::default() };
            self.blocks.change(shard, change, Disposal::Delete, |_| ());
            self.damage.note_salvaged(number, found.digest);
        }
        if found.is_whole {
            return Ok(Recovery::Complete);
        }
        Ok(Recovery::Lacks(bad_pages(&block)?))
    }

    /// Lists a copy of a quarantined stub, if all its pages are intact. `stub` has the deletions up to number `applied`.
    fn restore_stub(
        &self,
        shard: &ShardStore,
        stub: &block::Reader,
        applied: i64,
    ) -> Result<Recovery, model::Error> {
        let pages = bad_pages(stub)?;
        if !pages.is_empty() {
            return Ok(Recovery::Lacks(pages));
        }

        let staged = stub.restage_stub(self.stub_target(shard.number))?;
        let _no_deletion = self.deleted.hold_off();
        self.deleted.read().admit(applied)?;
        let add = vec![self.blocks.publish(staged)?];
        let change = Change { add, differs: Some(stub.meta().span), ..Change::default() };
        self.blocks.change(shard, change, Disposal::Delete, |_| ());
        Ok(Recovery::Complete)
    }

    /// See [`Replica::read_page`].
    pub(in crate::engine) fn read_page_of_copies(&self, page: &BlockPage) -> Vec<Vec<u8>> {
        let wanted = (page.shard, page.range, page.file_bytes);
        let in_use = self.shard(page.shard).map(ShardStore::blocks).unwrap_or_default();
        let in_use = in_use.iter().map(|block| block.meta());
        let in_use = in_use
            .filter(|meta| (meta.shard, meta.range, meta.bytes) == wanted)
            .map(|meta| meta.path.clone());
        let quarantined = list(&self.dir).unwrap_or_default().into_iter();
        let quarantined = quarantined.filter(|(file, bytes)| (file.shard, file.range, *bytes) == wanted);
        let read = |path: PathBuf| {
            let mut bytes = vec![0; page.file_bytes.saturating_sub(page.at).min(BLOCK_PAGE) as usize];
            let file = self.dir.vfs.open(&path, OpenMode::Read).ok()?;
            file.read_exact_at(&mut bytes, page.at).ok()?.then_some(bytes)
        };
        in_use
            .chain(quarantined.map(|(file, _)| file.path(&self.dir)))
            .filter_map(read)
            .take(COPIES_MAX)
            .collect()
    }
}
