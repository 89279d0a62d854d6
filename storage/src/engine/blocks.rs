//! Changes to a shard's block list, and the deferred removal of obsolete block files.
//!
//! ```text
//! change: atomically replace blocks in the shard's list ─▶ their files become leftovers
//! sweep (maintenance): update the contents list ─▶ delete the leftovers, or move damaged ones to quarantine/
//! ```
//!
//! After a crash between the two steps, the obsolete blocks are loaded again. Compaction inputs are then merged again,
//! and blocks that expired or belong to a forgotten shard are removed again.
//!
//! An import may bring back a block whose old file is still a leftover. The import takes the path off the leftover list
//! before its rename, and the sweep only touches files that are on the list.
//!
//! Lock order: maintenance ▸ leftovers ▸ shard.

use super::flush::Maintenance;
use super::{Engine, damage};
use crate::shard::{Change, ShardStore, State};
use crate::{Result, block};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The action to take on an obsolete block file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Removed,
    /// Move the damaged file of this shard to quarantine.
    SetAside(model::Shard),
}

/// Obsolete block files that are waiting for the next sweep.
#[derive(Default)]
pub(super) struct LeftOver(Mutex<BTreeMap<PathBuf, Fate>>);

impl LeftOver {
    /// Cancels the pending removal of a file.
    pub fn keep(&self, path: &Path) {
        self.0.lock().remove(path);
    }

    /// Schedules a file for deletion.
    pub fn add(&self, path: PathBuf) {
        self.0.lock().insert(path, Fate::Removed);
    }

    /// Returns the block ids of the pending files.
    pub fn ids(&self) -> Vec<u128> {
        let all = self.0.lock();
        all.keys().filter_map(|path| block::Header::id_of_file_name(path.file_name()?.to_str()?)).collect()
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl Engine {
    /// Applies `change` and runs `also` under one shard lock, so that reads see both or neither. Returns `None` and
    /// changes nothing if a block to remove is no longer listed.
    pub(super) fn change<T>(
        &self,
        shard: &ShardStore,
        change: Change,
        fate: Fate,
        also: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        let (removed, is_new) = (change.remove.clone(), change.remove.is_empty() && !change.add.is_empty());
        let mut left = self.left_over.0.lock();
        let done = {
            let mut state = shard.state.lock();
            if is_new {
                state.blocks_since_ms = self.time.running_ms();
            }
            state.change_blocks(self.time.now().0, change).then(|| also(&mut state))
        }?;
        for block in removed {
            block.detach();
            left.insert(block.meta().path.clone(), fate);
        }
        Some(done)
    }

    /// Deletes or quarantines the leftover files.
    pub(super) fn sweep(&self, _only_maintenance: &Maintenance) -> Result<()> {
        if self.left_over.is_empty() {
            return Ok(());
        }
        self.list_before_removal()?;
        // Damage must be recorded durably before a damaged file is moved.
        self.damage.lock().save(&*self.vfs, &self.options.dir)?;
        let mut folders = BTreeSet::new();
        loop {
            let mut left = self.left_over.0.lock();
            let Some((path, fate)) = left.first_key_value().map(|(path, fate)| (path.clone(), *fate)) else {
                break;
            };
            match fate {
                Fate::Removed => match self.vfs.remove(&path) {
                    Err(e) if !e.is_not_found() => return Err(e.into()),
                    _ => {}
                },
                Fate::SetAside(shard) => {
                    damage::quarantine_file(&*self.vfs, &self.options.dir, shard, &path)?
                }
            }
            left.remove(&path);
            folders.extend(path.parent().map(Path::to_owned));
        }
        folders.iter().try_for_each(|folder| Ok(self.vfs.sync_dir(folder)?))
    }
}
